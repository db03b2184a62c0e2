"""Authorization of operations, with the production authorizer and operations."""

import json
from contextlib import nullcontext
from typing import Any

import msgspec
import pytest

from keystead.core.keys.metadata import DAY_MS, encode_metadata
from keystead.core.keys.record import POLICY_ATTACHMENT, KeyRecord, compute_attachment_digest
from keystead.core.operations.authorizer import PolicyAuthorizer
from keystead.core.operations.context import ActionOnResource, OperationContext
from keystead.core.policy.decision import NAMED_KEY_ADVICE
from keystead.core.policy.document import PolicyDocument, parse_policy
from keystead.core.policy.request import RequestContext, get_time_conditions
from keystead.core.protocols.aws_json.extension import OPERATIONS as MODEL
from keystead.core.protocols.aws_json.shapes import (
    CreateKeyRequest,
    DisableKeyRequest,
    EncryptRequest,
    GrantConstraints,
    RecipientInfo,
    Tag,
)
from keystead.core.protocols.proof import CONNECTION_CONDITION_KEYS, CREDENTIAL_CONDITION_KEYS, IdentityPolicyClaims
from keystead.errors import FormatError, RecordError, ServiceError
from keystead.identifiers import KeyId, PrincipalArn
from keystead.primitives.cache import CacheBudget
from tests.simulators.operations import ACCOUNT, OTHER_ACCOUNT, SimulatedService, expect_service_error

USER = f"arn:aws:iam::{ACCOUNT}:user/alice"
INVALID_PRINCIPAL_MESSAGE = "Policy contains a statement with one or more invalid principals: "
LOCKOUT_ERROR_MESSAGE = "The new key policy will not allow you to update the key policy in the future."


def _make_policy(*statements: dict[str, Any], root: bool = True) -> str:
    account = {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "kms:*", "Resource": "*"}
    return json.dumps({"Version": "2012-10-17", "Statement": [*([account] if root else []), *statements]})


def _make_deny_policy(action: str, **condition: Any) -> str:
    denial = {"Effect": "Deny", "Principal": "*", "Action": action, "Resource": "*", "Condition": condition}
    return _make_policy(denial)


@pytest.fixture
def service() -> SimulatedService:
    """A service that evaluates policies."""
    return SimulatedService(policies=PolicyAuthorizer())


def test_the_default_policy_gives_the_account_full_access(service: SimulatedService) -> None:
    """This holds for every operation. Another account's root user has no access."""
    key_id = service.create()
    service.call("CreateAlias", alias_name="alias/app", target_key_id=key_id)
    service.call("RotateKeyOnDemand", key_id=key_id)
    assert service.decrypt(service.encrypt("alias/app")) == b"attack at dawn"
    assert len(service.call("ListKeys").keys) == len(service.call("ListAliases").aliases) == 1
    service.call("GenerateRandom", number_of_bytes=1)
    with expect_service_error("AccessDeniedException"):
        service.call("Encrypt", OTHER_ACCOUNT, key_id=service.read_key_metadata(key_id).arn, plaintext=b"x")


def test_policies_can_test_the_encryption_context(service: SimulatedService) -> None:
    """This holds for both encryption and decryption."""
    key_id = service.create()
    secret, free = ({"level": level} for level in ("secret", "free"))
    ciphertexts = [service.encrypt(key_id, encryption_context=context) for context in (secret, free)]
    for action in ("kms:Encrypt", "kms:Decrypt"):
        policy = _make_deny_policy(action, StringEquals={"kms:EncryptionContext:level": "secret"})
        service.call("PutKeyPolicy", key_id=key_id, policy=policy)
        with expect_service_error("AccessDeniedException"):
            _use(service, action, key_id, ciphertexts[0], secret)
        _use(service, action, key_id, ciphertexts[1], free)
        (other,) = {"kms:Encrypt", "kms:Decrypt"} - {action}
        _use(service, other, key_id, ciphertexts[0], secret)


def _use(service: SimulatedService, action: str, key_id: KeyId, ciphertext: bytes, context: dict[str, str]) -> None:
    if action == "kms:Encrypt":
        service.encrypt(key_id, encryption_context=context)
    else:
        service.decrypt(ciphertext, encryption_context=context)


CONDITIONS: dict[str, tuple[str, dict[str, Any], dict[str, Any]]] = {
    # description: operation, condition of the Deny statement, members of a request that it denies
    "the caller's account": ("DescribeKey", {"StringEquals": {"kms:CallerAccount": ACCOUNT}}, {}),
    "that the caller is not an AWS service": ("DescribeKey", {"Bool": {"aws:PrincipalIsAWSService": "false"}}, {}),
    "the region": ("DescribeKey", {"StringEquals": {"aws:RequestedRegion": "eu-central-1"}}, {}),
    "the moment": ("DescribeKey", {"NumericGreaterThan": {"aws:EpochTime": "1789999999"}}, {}),
    "a tag of the key": ("DescribeKey", {"StringEquals": {"aws:ResourceTag/Team": "red"}}, {}),
    "an alias of the key": ("DescribeKey", {"ForAnyValue:StringEquals": {"kms:ResourceAliases": "alias/app"}}, {}),
    "the spec of the key": ("DescribeKey", {"StringEquals": {"kms:KeySpec": "SYMMETRIC_DEFAULT"}}, {}),
    "the usage of the key": ("DescribeKey", {"StringEquals": {"kms:KeyUsage": "ENCRYPT_DECRYPT"}}, {}),
    "the spec by its former name": (
        "DescribeKey",
        {"StringEquals": {"kms:CustomerMasterKeySpec": "SYMMETRIC_DEFAULT"}},
        {},
    ),
    "the usage by its former name": (
        "DescribeKey",
        {"StringEquals": {"kms:CustomerMasterKeyUsage": "ENCRYPT_DECRYPT"}},
        {},
    ),
    "the origin of the key": ("DescribeKey", {"StringEquals": {"kms:KeyOrigin": "AWS_KMS"}}, {}),
    "a single Region": ("DescribeKey", {"Bool": {"kms:MultiRegion": "false"}}, {}),
    "the account of the key": ("DescribeKey", {"StringEquals": {"aws:ResourceAccount": ACCOUNT}}, {}),
    "the policy that is read": ("GetKeyPolicy", {"StringEquals": {"kms:PolicyName": "default"}}, {}),
    "the alias that names the key": (
        "DescribeKey",
        {"StringEquals": {"kms:RequestAlias": "alias/app"}},
        {"key_id": "alias/app"},
    ),
    "the keys of an encryption context": (
        "GenerateDataKey",
        {"ForAnyValue:StringEquals": {"kms:EncryptionContextKeys": "Level"}},
        {"encryption_context": {"Level": "1"}, "key_spec": "AES_256"},
    ),
    "the algorithm": (
        "GenerateDataKey",
        {"StringEquals": {"kms:EncryptionAlgorithm": "SYMMETRIC_DEFAULT"}},
        {"key_spec": "AES_256"},
    ),
    "the days before deletion": (
        "ScheduleKeyDeletion",
        {"NumericLessThan": {"kms:ScheduleKeyDeletionPendingWindowInDays": "14"}},
        {"pending_window_in_days": 13},
    ),
    "a tag that is put": (
        "TagResource",
        {"StringEquals": {"aws:RequestTag/cost": "none"}},
        {"tags": [Tag(tag_key="Cost", tag_value="none")]},
    ),
    "the key of a tag that is put": (
        "TagResource",
        {"ForAnyValue:StringEquals": {"aws:TagKeys": "Cost"}},
        {"tags": [Tag(tag_key="Cost", tag_value="none")]},
    ),
    "the key of a tag that is removed": (
        "UntagResource",
        {"ForAnyValue:StringEquals": {"aws:TagKeys": "Cost"}},
        {"tag_keys": ["Cost"]},
    ),
}


def test_tags_that_differ_only_in_case_are_both_tested(service: SimulatedService) -> None:
    """A deny applies to the value of either."""
    tags = [Tag(tag_key="Dept", tag_value="law"), Tag(tag_key="dept", tag_value="finance")]
    policy = _make_deny_policy("kms:DescribeKey", StringEquals={"aws:ResourceTag/DEPT": "finance"})
    later, together = service.create(policy=policy), service.create(policy=policy, tags=tags)
    service.call("TagResource", key_id=later, tags=tags[:1])
    service.call("DescribeKey", key_id=later)
    service.call("TagResource", key_id=later, tags=tags[1:])
    for key_id in (later, together):
        assert service.call("ListResourceTags", key_id=key_id).tags == tags
        with expect_service_error("AccessDeniedException"):
            service.call("DescribeKey", key_id=key_id)
        service.call("TagResource", key_id=key_id, tags=tags)
        service.call("UntagResource", key_id=key_id, tag_keys=["dept"])
        service.call("DescribeKey", key_id=key_id)


def test_a_second_spelling_of_a_name_does_not_avoid_a_deny(service: SimulatedService) -> None:
    """The request has two names that differ only in case.

    Either may have the denied value, or lack the required one.
    """
    key_id = service.create()
    for condition in ("StringEquals", "StringNotEquals"):
        denial = _make_deny_policy("kms:Encrypt", **{condition: {"kms:EncryptionContext:Dept": "law"}})
        service.call("PutKeyPolicy", key_id=key_id, policy=denial)
        for context in ({"Dept": "law", "dept": "finance"}, {"Dept": "finance", "dept": "law"}):
            with expect_service_error("AccessDeniedException"):
                service.encrypt(key_id, encryption_context=context)
        same = "finance" if condition == "StringEquals" else "law"
        context = {"Dept": same, "dept": same}
        assert service.decrypt(service.encrypt(key_id, encryption_context=context), encryption_context=context)


@pytest.mark.parametrize(("operation", "condition", "members"), CONDITIONS.values(), ids=CONDITIONS)
def test_policies_can_test_each_condition_key(
    service: SimulatedService, operation: str, condition: dict[str, Any], members: dict[str, Any]
) -> None:
    """A deny with the condition applies to this request, and one with another value does not."""
    key_id = service.create(tags=[Tag(tag_key="team", tag_value="red")])
    service.call("CreateAlias", alias_name="alias/app", target_key_id=key_id)
    members = {"key_id": key_id} | members
    service.call("PutKeyPolicy", key_id=key_id, policy=_make_deny_policy(f"kms:{operation}", **condition))
    with expect_service_error("AccessDeniedException"):
        service.call(operation, **members)
    ((operator, asked),) = condition.items()
    other = {operator: dict.fromkeys(asked, "9999999999" if "Greater" in operator else "0")}
    if operator == "Bool":
        other = {operator: {key: "true" if value == "false" else "false" for key, value in asked.items()}}
    service.call("PutKeyPolicy", key_id=key_id, policy=_make_deny_policy(f"kms:{operation}", **other))
    service.call(operation, **members)


def test_reencrypt_is_authorized_on_both_sides(service: SimulatedService) -> None:
    """Each side has its own encryption context, and the condition key ``kms:ReEncryptOnSameKey``."""
    source, destination = service.create(), service.create()
    ciphertext = service.encrypt(source, encryption_context={"side": "from"})
    members: dict[str, Any] = {
        "ciphertext_blob": ciphertext,
        "source_encryption_context": {"side": "from"},
        "destination_encryption_context": {"side": "to"},
    }
    for key_id, side, other in ((source, "from", "to"), (destination, "to", "from")):
        for value, denies in ((side, True), (other, False)):
            condition = {"StringEquals": {"kms:EncryptionContext:side": value}}
            service.call("PutKeyPolicy", key_id=key_id, policy=_make_deny_policy("kms:ReEncrypt*", **condition))
            if denies:
                with expect_service_error("AccessDeniedException"):
                    service.call("ReEncrypt", destination_key_id=destination, **members)
            else:
                service.call("ReEncrypt", destination_key_id=destination, **members)
    same = _make_deny_policy("kms:ReEncryptFrom", Bool={"kms:ReEncryptOnSameKey": "true"})
    service.call("PutKeyPolicy", key_id=source, policy=same)
    service.call("ReEncrypt", destination_key_id=destination, **members)
    with expect_service_error("AccessDeniedException"):
        service.call("ReEncrypt", destination_key_id=source, **members)


MAC = {"key_spec": "HMAC_256", "key_usage": "GENERATE_VERIFY_MAC"}
LEGACY_SPEC_PARAMETERS = {"customer_master_key_spec": "HMAC_256", "key_usage": "GENERATE_VERIFY_MAC"}
CREATIONS: dict[str, tuple[str, str, dict[str, Any]]] = {
    # description: condition key and value, and members of a request that has it
    "its spec": ("kms:KeySpec", "HMAC_256", MAC),
    "the default key spec": ("kms:KeySpec", "SYMMETRIC_DEFAULT", {}),
    "its usage": ("kms:KeyUsage", "GENERATE_VERIFY_MAC", MAC),
    "the default key usage": ("kms:KeyUsage", "ENCRYPT_DECRYPT", {}),
    "its spec by its former name": ("kms:CustomerMasterKeySpec", "HMAC_256", LEGACY_SPEC_PARAMETERS),
    "its usage by its former name": ("kms:CustomerMasterKeyUsage", "GENERATE_VERIFY_MAC", MAC),
    "its origin": ("kms:KeyOrigin", "EXTERNAL", {"origin": "EXTERNAL"}),
    "the default origin": ("kms:KeyOrigin", "AWS_KMS", {}),
    "a single Region": ("kms:MultiRegion", "false", {}),
    "a family of Regions": ("kms:MultiRegion", "true", {"multi_region": True}),
    "its place in the family": ("kms:MultiRegionKeyType", "PRIMARY", {"multi_region": True}),
    "a net under the policy": ("kms:BypassPolicyLockoutSafetyCheck", "false", {}),
    "a tag": ("aws:RequestTag/team", "red", {"tags": [Tag(tag_key="Team", tag_value="red")]}),
    "a tag key": ("aws:TagKeys", "Team", {"tags": [Tag(tag_key="Team", tag_value="red")]}),
}


@pytest.mark.parametrize(("name", "value", "members"), CREATIONS.values(), ids=CREATIONS)
def test_policies_can_test_the_new_key(
    service: SimulatedService, name: str, value: str, members: dict[str, Any]
) -> None:
    """A conditional permission for CreateKey applies exactly if the condition matches."""
    for asked, may in ((value, True), ("another", False)):
        policy = _make_identity_policy("Allow", "kms:*", **{"ForAnyValue:StringEquals": {name: asked}})
        attached = IdentityPolicyClaims("AIDA1", "", (policy,), "", ())
        claims = msgspec.structs.replace(
            service.make_claims("CreateKey"), principal=PrincipalArn(USER), attached=attached
        )
        with nullcontext() if may else expect_service_error("AccessDeniedException"):
            service.call_with_claims("CreateKey", CreateKeyRequest(**members), claims)


def test_policies_can_test_the_multi_region_key_type(service: SimulatedService) -> None:
    """The type is primary or replica."""
    key_id = service.create(multi_region=True)
    policy = _make_deny_policy("kms:DescribeKey", StringEquals={"kms:MultiRegionKeyType": "PRIMARY"})
    service.call("PutKeyPolicy", key_id=key_id, policy=policy)
    with expect_service_error("AccessDeniedException"):
        service.call("DescribeKey", key_id=key_id)


def test_a_second_spelling_does_not_affect_other_conditions(service: SimulatedService) -> None:
    """The request is allowed with and without conditions."""
    key_id = service.create()
    twins = {"Level": "1", "level": "2"}
    service.encrypt(key_id, encryption_context=twins)
    service.call(
        "PutKeyPolicy", key_id=key_id, policy=_make_deny_policy("kms:Encrypt", Bool={"aws:SecureTransport": "false"})
    )
    assert service.decrypt(service.encrypt(key_id, encryption_context=twins), encryption_context=twins)


def test_a_deny_that_would_be_ignored_is_refused(service: SimulatedService) -> None:
    policy = _make_policy({"Effect": "Deny", "Principal": "*", "Action": "kms:Decrypt"})
    for name, members in (("CreateKey", {}), ("PutKeyPolicy", {"key_id": service.create()})):
        with pytest.raises(ServiceError, match="has no effect"):
            service.call(name, policy=policy, bypass_policy_lockout_safety_check=True, **members)


def test_callers_cannot_lock_themselves_out(service: SimulatedService) -> None:
    """CreateKey and PutKeyPolicy refuse such a policy, unless the caller bypasses the check."""
    locked = _make_policy(
        {"Effect": "Allow", "Principal": {"AWS": USER}, "Action": "kms:*", "Resource": "*"}, root=False
    )
    with expect_service_error("MalformedPolicyDocumentException", LOCKOUT_ERROR_MESSAGE):
        service.create(policy=locked)
    key_id = service.create()
    with expect_service_error("MalformedPolicyDocumentException", LOCKOUT_ERROR_MESSAGE):
        service.call("PutKeyPolicy", key_id=key_id, policy=locked)
    service.call("PutKeyPolicy", key_id=key_id, policy=locked, bypass_policy_lockout_safety_check=True)
    with expect_service_error("AccessDeniedException"):
        service.call("DescribeKey", key_id=key_id)
    service.create(policy=locked, bypass_policy_lockout_safety_check=True)


@pytest.mark.parametrize(
    ("condition", "value", "passes"),
    [
        ("aws:ResourceTag/team", "red", True),
        ("aws:ResourceAccount", ACCOUNT, True),
        ("aws:RequestTag/team", "red", False),
    ],
)
def test_the_lockout_check_ignores_conditions_of_the_present_request(
    service: SimulatedService, condition: str, value: str, *, passes: bool
) -> None:
    """PutKeyPolicy will not have the condition keys of CreateKey."""
    everything = {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "kms:*", "Resource": "*"}
    policy = _make_policy(everything | {"Condition": {"StringEquals": {condition: value}}}, root=False)
    tags = [Tag(tag_key="team", tag_value="red")]
    with nullcontext() if passes else expect_service_error("MalformedPolicyDocumentException", LOCKOUT_ERROR_MESSAGE):
        key_id = service.create(policy=policy, tags=tags)
        service.call("PutKeyPolicy", key_id=key_id, policy=policy)


def test_a_policy_has_a_maximum_size(service: SimulatedService) -> None:
    """The limit is 32,768 bytes of UTF-8, even if the lockout check is bypassed."""
    with expect_service_error("LimitExceededException"):
        service.create(policy="é" * 16_385, bypass_policy_lockout_safety_check=True)


def test_users_without_identity_policies_need_the_key_policy(service: SimulatedService) -> None:
    """The account's permission does not extend to them."""
    named = {"Effect": "Allow", "Principal": {"AWS": USER}, "Action": "kms:Encrypt", "Resource": "*"}
    key_id = service.create(policy=_make_policy(named))
    claims = msgspec.structs.replace(service.make_claims("Encrypt"), principal=PrincipalArn(USER), id=bytes(16))
    service.call_with_claims("Encrypt", EncryptRequest(key_id=key_id, plaintext=b"x"), claims)
    with expect_service_error("AccessDeniedException"):
        service.call_with_claims("DisableKey", DisableKeyRequest(key_id=key_id), claims)
    with expect_service_error("AccessDeniedException"):
        service.call_with_claims("CreateKey", CreateKeyRequest(), claims)
    for wrong in ({"principal": "nobody"}, {"account": OTHER_ACCOUNT}):
        with pytest.raises(FormatError):
            service.call_with_claims("CreateKey", CreateKeyRequest(), msgspec.structs.replace(claims, **wrong))


def test_a_malformed_stored_policy_allows_nothing(service: SimulatedService) -> None:
    """This holds even if the key metadata has the policy's digest."""
    key_id: KeyId = service.create()
    record, text = service.records[key_id], b"no policy"
    metadata = msgspec.structs.replace(service.read_key_metadata(key_id), policy=compute_attachment_digest(text))
    sealed = service.vault.encrypt_metadata(encode_metadata(metadata)).head
    service.records[key_id] = KeyRecord(sealed, record.tokens, {POLICY_ATTACHMENT: text})
    with pytest.raises(RecordError, match="policy"):
        service.encrypt(key_id)


def test_policies_can_test_the_bypass_of_the_lockout_check(service: SimulatedService) -> None:
    """It can be denied separately."""
    key_id = service.create()
    insisting = _make_deny_policy("kms:PutKeyPolicy", Bool={"kms:BypassPolicyLockoutSafetyCheck": "true"})
    service.call("PutKeyPolicy", key_id=key_id, policy=insisting)
    with expect_service_error("AccessDeniedException"):
        service.call("PutKeyPolicy", key_id=key_id, policy=_make_policy(), bypass_policy_lockout_safety_check=True)
    service.call("PutKeyPolicy", key_id=key_id, policy=_make_policy())


def test_policies_can_test_the_policy_name(service: SimulatedService) -> None:
    """The condition key is set whether or not the request has the name."""
    only = {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "kms:*", "Resource": "*"}
    policy = _make_policy(only | {"Condition": {"StringEquals": {"kms:PolicyName": "default"}}}, root=False)
    key_id = service.create(policy=policy)
    service.call("PutKeyPolicy", key_id=key_id, policy=policy)
    service.call("PutKeyPolicy", key_id=key_id, policy=policy, policy_name="default")


def test_policies_are_cached_by_digest(monkeypatch: pytest.MonkeyPatch) -> None:
    """A policy is parsed once, even if many keys have it."""
    read: list[str | bytes] = []

    def noted(text: str | bytes, *how: Any, **more: Any) -> PolicyDocument:
        read.append(text)
        return parse_policy(text, *how, **more)

    service = SimulatedService(policies=PolicyAuthorizer())
    keys = [service.create(policy=_make_deny_policy("kms:DisableKey")) for _ in range(2)]
    monkeypatch.setattr("keystead.core.operations.authorizer.parse_policy", noted)
    for key_id in keys:
        service.encrypt(key_id)
        with expect_service_error("AccessDeniedException"):
            service.call("DisableKey", key_id=key_id)
    assert read == [_make_deny_policy("kms:DisableKey").encode()]


@pytest.mark.parametrize("most", [0, 5_000, 30_000])
def test_the_caches_are_limited(most: int) -> None:
    """Policies over the limit are not cached."""
    memory = CacheBudget(most)
    authorizer = PolicyAuthorizer(memory)
    service = SimulatedService(policies=authorizer)
    for number in range(4):
        service.create(policy=_make_deny_policy("kms:DisableKey", StringNotEquals={"kms:ViaService": str(number)}))
    for key_id in (*service.records, *service.records):
        service.encrypt(key_id)
        with expect_service_error("AccessDeniedException"):
            service.call("DisableKey", key_id=key_id)
        assert memory.used_bytes <= most
    assert (memory.used_bytes > 0) is (most > 0)


def test_a_cached_decision_that_read_the_encryption_context_still_depends_on_other_condition_keys() -> None:
    service = SimulatedService(policies=PolicyAuthorizer())
    conditions = {"kms:EncryptionContext:tenant": "a", "aws:SourceIp": "192.0.2.1"}
    key_id = service.create(policy=_make_deny_policy("kms:Encrypt", StringLike=conditions))
    for _ in range(2):  # the first use changes the record
        service.encrypt(key_id, encryption_context={"tenant": "a"})
    claims = msgspec.structs.replace(service.make_claims("Encrypt"), context={"aws:sourceip": "192.0.2.1"})
    request = MODEL["Encrypt"].input(key_id=key_id, plaintext=b"x", encryption_context={"tenant": "a"})
    with expect_service_error("AccessDeniedException"):
        service.call_with_claims("Encrypt", request, claims)


def test_creating_keys_with_similar_policies_is_not_throttled() -> None:
    service = SimulatedService(policies=PolicyAuthorizer())
    policy = _make_deny_policy("kms:DisableKey", StringEquals={"kms:ViaService": ["a"] * 280})
    for _ in range(50):
        service.create(policy=policy)


def test_service_control_policies_count_towards_the_size_of_the_cache() -> None:
    """They are part of each cached authorization request."""
    memory = CacheBudget()
    authorizer = PolicyAuthorizer(memory)
    service = SimulatedService(policies=authorizer)
    key_id, policy = service.create(), _make_identity_policy("Allow", "kms:*") + " " * 5_000
    before = memory.used_bytes
    for name in ("DescribeKey", "GetKeyPolicy"):
        claims = msgspec.structs.replace(service.make_claims(name), account_policies=(policy,))
        service.call_with_claims(name, MODEL[name].input(key_id=key_id), claims)
    assert memory.used_bytes - before > 3 * len(policy)


def _call_as(service: SimulatedService, who: str, name: str = "DescribeKey", **members: Any) -> Any:
    service.proofs += 1
    claims = msgspec.structs.replace(service.make_claims(name), principal=PrincipalArn(who))
    return service.call_with_claims(name, MODEL[name].input(**members), claims)


class _CountingAuthorizer(PolicyAuthorizer):
    """Counts the requests that the cache did not cover."""

    asked = 0

    def authorize(self, context: OperationContext, access: ActionOnResource) -> RequestContext | None:
        """Count and delegate."""
        self.asked += 1
        return super().authorize(context, access)


def test_irrelevant_statements_do_not_prevent_caching() -> None:
    """Conditions that cannot improve the decision are not read, nor are grants of others."""
    authorizer = _CountingAuthorizer()
    service = SimulatedService(policies=authorizer)
    allow = {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "kms:*", "Resource": "*"}
    secret = allow | {"Condition": {"StringEquals": {"kms:EncryptionContext:level": "secret"}}}
    key_id = service.create(policy=_make_policy(secret, allow, secret, root=False))
    constraint = GrantConstraints(encryption_context_subset={"level": "secret"})
    service.call("CreateGrant", key_id=key_id, grantee_principal=USER, operations=["Encrypt"], constraints=constraint)
    service.encrypt(key_id)  # records the use in the key metadata, so the next request is not equal
    before = authorizer.asked
    for number in range(3):
        service.encrypt(key_id, encryption_context={"level": str(number)})
    assert authorizer.asked == before + 1


def test_equal_requests_are_evaluated_once() -> None:
    """Only the condition keys that policies read matter. Requests with other values are evaluated."""
    authorizer = _CountingAuthorizer()
    service = SimulatedService(policies=authorizer)
    key_id = service.create(
        policy=_make_deny_policy("kms:Encrypt", StringEquals={"kms:EncryptionContext:level": "secret"})
    )
    service.encrypt(key_id)  # records the use in the key metadata, so the next request is not equal
    before = authorizer.asked
    for number in range(3):
        service.encrypt(key_id, encryption_context={"level": "free", "number": str(number)})
    assert authorizer.asked == before + 1
    for number in range(3):
        with expect_service_error("AccessDeniedException"):
            service.encrypt(key_id, encryption_context={"level": "secret", "number": str(number)})
    assert authorizer.asked == before + 4


def test_condition_keys_read_for_one_request_apply_to_all(service: SimulatedService) -> None:
    """A condition that one request does not reach may decide the next one."""
    both = {"kms:EncryptionContext:level": "secret", "kms:EncryptionContext:place": "abroad"}
    key_id = service.create(policy=_make_deny_policy("kms:Encrypt", StringEquals=both))
    for _ in range(2):
        for level, place in (("free", "abroad"), ("secret", "home"), ("free", "home")):
            service.encrypt(key_id, encryption_context={"level": level, "place": place})
        with expect_service_error("AccessDeniedException"):
            service.encrypt(key_id, encryption_context={"level": "secret", "place": "abroad"})


def test_each_permission_has_its_own_request_context(service: SimulatedService) -> None:
    """ReEncrypt needs two: the reverse direction is not covered by the cache."""
    secret, free = {"level": "secret"}, {"level": "free"}
    key_id = service.create(
        policy=_make_deny_policy("kms:ReEncryptTo", StringEquals={"kms:EncryptionContext:level": "free"})
    )
    ciphertexts = [service.encrypt(key_id, encryption_context=one) for one in (free, secret)]

    def reencrypt(place: int, source: dict[str, str], destination: dict[str, str]) -> None:
        service.call(
            "ReEncrypt",
            ciphertext_blob=ciphertexts[place],
            destination_key_id=key_id,
            source_encryption_context=source,
            destination_encryption_context=destination,
        )

    for _ in range(3):
        reencrypt(0, free, secret)
        with expect_service_error("AccessDeniedException"):
            reencrypt(1, secret, free)


def test_cached_authorizations_respect_dates_in_policies(service: SimulatedService) -> None:
    """A permission ends at its date."""
    end = get_time_conditions(service.clock + 2_000)["aws:currenttime"]
    key_id = service.create(policy=_make_deny_policy("kms:Encrypt", DateGreaterThanEquals={"aws:CurrentTime": end}))
    for _ in range(2):
        service.encrypt(key_id)
        service.clock += 1_000
    with expect_service_error("AccessDeniedException"):
        service.encrypt(key_id)


def test_grant_constraints_are_always_checked(service: SimulatedService) -> None:
    """The cache does not extend a grant to another encryption context."""
    key_id = service.create()
    constraint = GrantConstraints(encryption_context_subset={"level": "free"})
    service.call("CreateGrant", key_id=key_id, grantee_principal=USER, operations=["Encrypt"], constraints=constraint)
    for _ in range(2):
        _call_as(service, USER, "Encrypt", key_id=key_id, plaintext=b"x", encryption_context={"level": "free"})
        with expect_service_error("AccessDeniedException"):
            _call_as(service, USER, "Encrypt", key_id=key_id, plaintext=b"x", encryption_context={"level": "secret"})


def test_the_cache_does_not_cover_other_requests(service: SimulatedService) -> None:
    """Other principals, actions, keys and policies are evaluated after the same request was allowed."""
    allow = {"Effect": "Allow", "Principal": {"AWS": USER}, "Action": "kms:DescribeKey", "Resource": "*"}
    policy = _make_policy(allow)
    key_id, other = service.create(policy=policy), service.create()
    for _ in range(2):
        _call_as(service, USER, key_id=key_id)
        for who, name, key in (
            (USER.replace("alice", "bob"), "DescribeKey", key_id),
            (USER, "GetKeyPolicy", key_id),
            (USER, "DescribeKey", other),
        ):
            with expect_service_error("AccessDeniedException"):
                _call_as(service, who, name, key_id=key)
    service.call("PutKeyPolicy", key_id=key_id, policy=_make_policy())
    with expect_service_error("AccessDeniedException"):
        _call_as(service, USER, key_id=key_id)
    service.call("PutKeyPolicy", key_id=key_id, policy=policy)
    _call_as(service, USER, key_id=key_id)


def test_principals_in_a_new_policy_must_exist(service: SimulatedService) -> None:
    """This is checked first, and cannot be bypassed."""
    policy = _make_policy(
        {"Effect": "Allow", "Principal": {"AWS": USER}, "Action": "kms:*", "Resource": "*"}, root=False
    )
    key_id = service.create()
    service.missing = {USER}
    for name, members in (("CreateKey", {}), ("PutKeyPolicy", {"key_id": key_id})):
        for insists in (False, True):
            with pytest.raises(ServiceError, match=f"MalformedPolicyDocumentException.*{INVALID_PRINCIPAL_MESSAGE}"):
                service.call(name, policy=policy, bypass_policy_lockout_safety_check=insists, **members)
    service.missing.clear()
    with expect_service_error("MalformedPolicyDocumentException", LOCKOUT_ERROR_MESSAGE):
        service.call("PutKeyPolicy", key_id=key_id, policy=policy)
    service.call("PutKeyPolicy", key_id=key_id, policy=policy, bypass_policy_lockout_safety_check=True)


def test_a_stored_deny_without_effect_stays_valid_for_its_key_and_principal(service, monkeypatch) -> None:
    service.unique_ids = {USER: "AIDAEXAMPLEEXAMPLE1"}
    idle = {"Effect": "Deny", "Principal": {"AWS": USER}, "Action": "kms:DeleteKey", "Resource": "*"}
    with monkeypatch.context() as earlier_version:
        earlier_version.setattr("keystead.core.operations.authorizer.require_enforceable_policy", lambda *_, **__: None)
        key_id = service.create(policy=_make_policy(idle))
    added = {"Effect": "Allow", "Principal": {"AWS": USER}, "Action": "kms:Decrypt", "Resource": "*"}
    service.call("PutKeyPolicy", key_id=key_id, policy=_make_policy(added, idle))
    for key, statement in ((key_id, idle | {"Principal": "*"}), (service.create(), idle)):
        with pytest.raises(ServiceError, match="no request needs the action"):
            service.call("PutKeyPolicy", key_id=key, policy=_make_policy(statement))


def test_a_policy_stays_with_its_principal_when_the_arn_is_reused(service: SimulatedService) -> None:
    """The new principal has another unique id."""
    service.unique_ids = {USER: "AIDAEXAMPLEEXAMPLE1"}
    statement = {"Effect": "Allow", "Principal": {"AWS": USER}, "Action": "kms:DescribeKey", "Resource": "*"}
    key_id = service.create(policy=_make_policy(statement))
    request = MODEL["DescribeKey"].input(key_id=key_id)
    for number, named in ((1, True), (2, False)):
        attached = IdentityPolicyClaims(f"AIDAEXAMPLEEXAMPLE{number}", "", (), "", ())
        claims = msgspec.structs.replace(
            service.make_claims("DescribeKey"), principal=PrincipalArn(USER), attached=attached
        )
        with nullcontext() if named else expect_service_error("AccessDeniedException"):
            service.call_with_claims("DescribeKey", request, claims)


def test_deletion_dates_are_checked_despite_the_cache(service: SimulatedService) -> None:
    """A key is gone on its date, although it could be described before."""
    key_id = service.create()
    service.call("ScheduleKeyDeletion", key_id=key_id, pending_window_in_days=7)
    for _ in range(2):
        service.call("DescribeKey", key_id=key_id)
    service.clock += 7 * DAY_MS
    with expect_service_error("NotFoundException"):
        service.call("DescribeKey", key_id=key_id)


def test_the_cache_does_not_skip_checks_of_tokens_and_recipients(service: SimulatedService) -> None:
    """Malformed grant tokens and unattested recipients are refused although the decision is cached."""
    key_id = service.create()
    for _ in range(2):  # the first use is recorded in the key metadata, so the second request is not equal
        service.call("GenerateDataKey", key_id=key_id, key_spec="AES_256")
    with expect_service_error("InvalidGrantTokenException"):
        service.call("GenerateDataKey", key_id=key_id, key_spec="AES_256", grant_tokens=["none"])
    with expect_service_error("ValidationException"):
        service.call("GenerateDataKey", key_id=key_id, key_spec="AES_256", recipient=RecipientInfo())


def test_all_permissions_are_checked_despite_the_cache(service: SimulatedService) -> None:
    """CreateKey without tags does not cover CreateKey with tags."""
    attached = IdentityPolicyClaims("AIDA1", "", (_make_identity_policy("Allow", "kms:CreateKey"),), "", ())
    claims = msgspec.structs.replace(service.make_claims("CreateKey"), principal=PrincipalArn(USER), attached=attached)
    service.call_with_claims("CreateKey", CreateKeyRequest(), claims)
    tagged = CreateKeyRequest(tags=[Tag(tag_key="team", tag_value="red")])
    words = "kms:TagResource because no identity-based policy allows the kms:TagResource action"
    message = f"User: {USER} is not authorized to perform: {words}. {NAMED_KEY_ADVICE}"
    with expect_service_error("AccessDeniedException", message):
        service.call_with_claims("CreateKey", tagged, msgspec.structs.replace(claims, id=bytes(16)))


@pytest.mark.parametrize(("effect", "may"), [("Allow", True), ("Deny", False)])
def test_tags_of_a_new_key_need_a_permission_on_all_keys(service: SimulatedService, effect: str, *, may: bool) -> None:
    """A deny of TagResource therefore prevents creating keys with tags."""
    statement = {"Effect": effect, "Action": "kms:TagResource", "Resource": f"arn:aws:kms:*:{ACCOUNT}:key/*"}
    policies = (
        _make_identity_policy("Allow", "kms:CreateKey" if may else "kms:*"),
        json.dumps({"Version": "2012-10-17", "Statement": statement}),
    )
    attached = IdentityPolicyClaims("AIDA1", "", policies, "", ())
    claims = msgspec.structs.replace(service.make_claims("CreateKey"), principal=PrincipalArn(USER), attached=attached)
    tagged = CreateKeyRequest(tags=[Tag(tag_key="team", tag_value="red")])
    if may:
        service.call_with_claims("CreateKey", tagged, claims)
        return
    with expect_service_error("AccessDeniedException"):
        service.call_with_claims("CreateKey", tagged, claims)


@pytest.mark.parametrize(("multi_region", "may"), [(True, False), (False, True)])
def test_a_deny_on_all_multi_region_keys_applies_to_new_ones(
    service: SimulatedService, *, multi_region: bool, may: bool
) -> None:
    """Their ids have a common prefix. It does not affect other new keys."""
    statement = {"Effect": "Deny", "Action": "kms:TagResource", "Resource": f"arn:aws:kms:*:{ACCOUNT}:key/mrk-*"}
    denial = json.dumps({"Version": "2012-10-17", "Statement": statement})
    attached = IdentityPolicyClaims("AIDA1", "", (_make_identity_policy("Allow", "kms:*"), denial), "", ())
    claims = msgspec.structs.replace(service.make_claims("CreateKey"), principal=PrincipalArn(USER), attached=attached)
    tagged = CreateKeyRequest(multi_region=multi_region, tags=[Tag(tag_key="team", tag_value="red")])
    if may:
        service.call_with_claims("CreateKey", tagged, claims)
        return
    words = "kms:TagResource with an explicit deny in an identity-based policy"
    with expect_service_error("AccessDeniedException", f"User: {USER} is not authorized to perform: {words}"):
        service.call_with_claims("CreateKey", tagged, claims)


def test_not_principal_does_not_exempt_callers_with_a_boundary(service: SimulatedService) -> None:
    """The deny applies even if NotPrincipal lists the caller."""
    allow = {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"}
    listed = {"AWS": [USER, f"arn:aws:iam::{ACCOUNT}:root"]}
    deny = {"Effect": "Deny", "NotPrincipal": listed, "Action": "kms:DescribeKey", "Resource": "*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [allow, deny]})
    key_id = service.create(policy=policy)
    everything = _make_identity_policy("Allow", "kms:*")
    request = MODEL["DescribeKey"].input(key_id=key_id)
    for boundary in ("", everything):
        attached = IdentityPolicyClaims("AIDA1", "", (everything,), boundary, ())
        claims = msgspec.structs.replace(
            service.make_claims("DescribeKey"), principal=PrincipalArn(USER), attached=attached
        )
        if boundary:
            with expect_service_error("AccessDeniedException"):
                service.call_with_claims("DescribeKey", request, claims)
        else:
            service.call_with_claims("DescribeKey", request, claims)


def test_contradictory_claims_are_refused_despite_the_cache(service: SimulatedService) -> None:
    """An example is an account that is not the principal's own."""
    key_id = service.create()
    _call_as(service, f"arn:aws:iam::{ACCOUNT}:root", key_id=key_id)
    claims = msgspec.structs.replace(service.make_claims("DescribeKey"), account=OTHER_ACCOUNT)
    with pytest.raises(FormatError):
        service.call_with_claims(
            "DescribeKey", MODEL["DescribeKey"].input(key_id=service.read_key_metadata(key_id).arn), claims
        )


def test_new_and_revoked_grants_take_effect_at_once(service: SimulatedService) -> None:
    """The cached key policy does not delay them."""
    key_id = service.create()
    with expect_service_error("AccessDeniedException"):
        _call_as(service, USER, key_id=key_id)
    grant = service.call("CreateGrant", key_id=key_id, grantee_principal=USER, operations=["DescribeKey"]).grant_id
    _call_as(service, USER, key_id=key_id)
    service.call("RevokeGrant", key_id=key_id, grant_id=grant)
    with expect_service_error("AccessDeniedException"):
        _call_as(service, USER, key_id=key_id)


ROLE, SESSION = f"arn:aws:iam::{ACCOUNT}:role/team/app", f"arn:aws:sts::{ACCOUNT}:assumed-role/app/web"


def _make_identity_policy(effect: str, *actions: str, **condition: Any) -> str:
    statement = {"Effect": effect, "Action": actions, "Resource": "*", "Condition": condition}
    return json.dumps({"Version": "2012-10-17", "Statement": statement})


IDENTITY_POLICY_CASES: dict[str, tuple[str, IdentityPolicyClaims | None, str]] = {
    # description: caller, attached policies, and the kind of policy without an allow, or nothing
    "a user with an identity policy": (
        USER,
        IdentityPolicyClaims("AIDA1", "", (_make_identity_policy("Allow", "kms:*"),), "", ()),
        "",
    ),
    "a user without any": (USER, IdentityPolicyClaims("AIDA1", "", (), "", ()), "no identity-based policy"),
    "a user without attached policies": (USER, None, "no identity-based policy"),
    "a policy that denies": (
        USER,
        IdentityPolicyClaims(
            "AIDA1",
            "",
            (_make_identity_policy("Allow", "kms:*"), _make_identity_policy("Deny", "kms:Describe*")),
            "",
            (),
        ),
        "explicit deny in an identity-based policy",
    ),
    "a boundary that leaves it out": (
        USER,
        IdentityPolicyClaims(
            "AIDA1", "", (_make_identity_policy("Allow", "kms:*"),), _make_identity_policy("Allow", "kms:Encrypt"), ()
        ),
        "no permissions boundary",
    ),
    "a session of a role": (
        SESSION,
        IdentityPolicyClaims("AROA1", ROLE, (_make_identity_policy("Allow", "kms:*"),), "", ()),
        "",
    ),
    "a session that was narrowed": (
        SESSION,
        IdentityPolicyClaims(
            "AROA1",
            ROLE,
            (_make_identity_policy("Allow", "kms:*"),),
            "",
            (_make_identity_policy("Allow", "kms:Encrypt"),),
        ),
        "no session policy",
    ),
    "a condition on a tag that the proof states": (
        USER,
        IdentityPolicyClaims(
            "AIDA1",
            "",
            (_make_identity_policy("Allow", "kms:*", StringEquals={"aws:PrincipalTag/team": "red"}),),
            "",
            (),
        ),
        "",
    ),
}


@pytest.mark.parametrize(("who", "attached", "lacks"), IDENTITY_POLICY_CASES.values(), ids=IDENTITY_POLICY_CASES)
def test_identity_policies_in_the_proof_apply(
    service: SimulatedService, who: str, attached: IdentityPolicyClaims | None, lacks: str
) -> None:
    """They apply if the key policy delegates to the account. A cached request gets the same decision."""
    key_id = service.create()
    for _ in range(2):
        service.proofs += 1
        claims = msgspec.structs.replace(
            service.make_claims("DescribeKey"),
            principal=PrincipalArn(who),
            attached=attached,
            context={"aws:principaltag/team": "red"},
        )
        told = ""
        try:
            service.call_with_claims("DescribeKey", MODEL["DescribeKey"].input(key_id=key_id), claims)
        except ServiceError as error:
            told = error.message or ""
        assert bool(told) is bool(lacks)
        assert lacks in told


MODULE_SUPPLIED_CONDITION_KEYS = (
    "aws:RequestTag/team",
    "aws:ResourceTag/team",
    "aws:TagKeys",
    "aws:username",
    "keystead:NewKey",
    "kms:EncryptionContext:team",
    "kms:GrantOperations",
    "kms:MultiRegionKeyType",
    "aws:VpceAccount",
    "kms:RecipientAttestation:ImageSha384",
    "kms:RequestAlias",
    "kms:ResourceAliases",
)
"""Condition keys that DescribeKey by an id does not have. A caller without a user name has no ``aws:username``."""


def _describe_with_claimed_condition_key(service: SimulatedService, key: str) -> None:
    """Describe a key whose policy denies that if the request has this condition key, with a proof that claims it."""
    key_id = service.create(policy=_make_deny_policy("kms:DescribeKey", Null={key: "false"}))
    claims = msgspec.structs.replace(service.make_claims("DescribeKey"), context={key.lower(): "claimed"})
    service.call_with_claims("DescribeKey", MODEL["DescribeKey"].input(key_id=key_id), claims)


@pytest.mark.parametrize("key", MODULE_SUPPLIED_CONDITION_KEYS)
def test_proofs_cannot_set_condition_keys_that_modules_compute(service: SimulatedService, key: str) -> None:
    """Such a condition key is absent if the request does not have it."""
    _describe_with_claimed_condition_key(service, key)


@pytest.mark.parametrize("key", sorted(CREDENTIAL_CONDITION_KEYS | CONNECTION_CONDITION_KEYS))
def test_proofs_supply_condition_keys_that_modules_cannot_compute(service: SimulatedService, key: str) -> None:
    """An example is ``aws:principaltag/``, followed by any tag key."""
    with expect_service_error("AccessDeniedException"):
        _describe_with_claimed_condition_key(service, f"{key}team" if key.endswith("/") else key)


LEFT_OUT, DENIED = "because no service control policy allows the", "with an explicit deny in a service control policy"
SERVICE_CONTROL_POLICY_CASES: dict[str, tuple[tuple[str, ...], str]] = {
    # description: service control policies, and why DescribeKey is denied, or nothing
    "none": ((), ""),
    "one that allows it": ((_make_identity_policy("Allow", "kms:*"),), ""),
    "one that leaves it out": ((_make_identity_policy("Allow", "kms:Encrypt"),), LEFT_OUT),
    "one that denies it beside one that allows it": (
        (_make_identity_policy("Allow", "kms:*"), _make_identity_policy("Deny", "kms:DescribeKey")),
        DENIED,
    ),
    "one with a condition that holds": (
        (_make_identity_policy("Allow", "kms:*", StringEquals={"aws:ResourceAccount": ACCOUNT}),),
        "",
    ),
    "one that leaves out keys of others": (
        (_make_identity_policy("Allow", "kms:*", StringEquals={"aws:ResourceAccount": OTHER_ACCOUNT}),),
        LEFT_OUT,
    ),
}


def test_service_control_policies_apply_to_the_whole_account(service: SimulatedService) -> None:
    """They also apply to requests that were cached under other policies, but not to other accounts."""
    key_id = service.create(policy=_make_policy(_make_allow_all_statement()))
    request = MODEL["DescribeKey"].input(key_id=service.read_key_metadata(key_id).arn)
    own_policy = IdentityPolicyClaims("AIDA1", "", (_make_identity_policy("Allow", "kms:*"),), "", ())
    for policies, reason in [
        *SERVICE_CONTROL_POLICY_CASES.values(),
        *reversed(SERVICE_CONTROL_POLICY_CASES.values()),
    ] * 2:
        for who, attached in ((f"arn:aws:iam::{ACCOUNT}:root", None), (USER, None), (USER, own_policy)):
            service.proofs += 1
            claims = msgspec.structs.replace(
                service.make_claims("DescribeKey"),
                principal=PrincipalArn(who),
                attached=attached,
                account_policies=policies,
            )
            told = ""
            try:
                service.call_with_claims("DescribeKey", request, claims)
            except ServiceError as error:
                told = error.message or ""
            assert bool(told) is bool(reason)
            assert reason in told
        service.call_with_claims("DescribeKey", request, service.make_claims("DescribeKey", OTHER_ACCOUNT))


def _make_allow_all_statement() -> dict[str, Any]:
    return {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"}


def test_a_proof_with_a_malformed_policy_is_refused(service: SimulatedService) -> None:
    """A proof whose session belongs to another role is also refused."""
    key_id = service.create()
    for attached in (
        IdentityPolicyClaims("AROA1", ROLE, ("no policy",), "", ()),
        IdentityPolicyClaims("AROA1", f"{ROLE}2", (), "", ()),
    ):
        claims = msgspec.structs.replace(service.make_claims("DescribeKey"), principal=SESSION, attached=attached)
        with pytest.raises(FormatError):
            service.call_with_claims("DescribeKey", MODEL["DescribeKey"].input(key_id=key_id), claims)
    claims = msgspec.structs.replace(service.make_claims("DescribeKey"), account_policies=("no policy",))
    with pytest.raises(FormatError):
        service.call_with_claims("DescribeKey", MODEL["DescribeKey"].input(key_id=key_id), claims)


def test_create_key_with_the_default_policy_needs_no_put_key_policy(service: SimulatedService) -> None:
    """With a policy in the request, the caller must be able to replace it."""
    attached = IdentityPolicyClaims("AIDA1", "", (_make_identity_policy("Allow", "kms:CreateKey"),), "", ())
    claims = msgspec.structs.replace(service.make_claims("CreateKey"), principal=PrincipalArn(USER), attached=attached)
    service.call_with_claims("CreateKey", CreateKeyRequest(), claims)
    with expect_service_error("MalformedPolicyDocumentException", LOCKOUT_ERROR_MESSAGE):
        service.call_with_claims("CreateKey", CreateKeyRequest(policy=_make_policy()), claims)


IMPORT_MEMBERS = {"import_token": b"x", "encrypted_key_material": b"x", "valid_to": 1_790_100_000.0}
SIGN_MEMBERS = {"message": b"x", "signing_algorithm": "ECDSA_SHA_256"}


@pytest.mark.parametrize(
    ("operation", "members", "key", "parameter", "default"),
    [
        (
            "PutKeyPolicy",
            {"policy": "{}"},
            "BypassPolicyLockoutSafetyCheck",
            "bypass_policy_lockout_safety_check",
            False,
        ),
        ("ImportKeyMaterial", IMPORT_MEMBERS, "ExpirationModel", "expiration_model", "KEY_MATERIAL_EXPIRES"),
        ("Sign", SIGN_MEMBERS, "MessageType", "message_type", "RAW"),
        ("EnableKeyRotation", {}, "RotationPeriodInDays", "rotation_period_in_days", 365),
        ("ScheduleKeyDeletion", {}, "ScheduleKeyDeletionPendingWindowInDays", "pending_window_in_days", 30),
    ],
)
def test_only_null_tells_an_omitted_parameter_from_its_default(service, operation, members, key, parameter, default):
    def list_denied(operator, value):
        policy = _make_deny_policy(f"kms:{operation}", **{operator: {f"kms:{key}": value}})
        key_id = service.create(policy=policy, bypass_policy_lockout_safety_check=True)
        denied = []
        for name, sent in (("omitted", {}), ("sent", {parameter: default})):
            try:
                service.call(operation, key_id=key_id, **members, **sent)
            except ServiceError as error:
                if error.code == "AccessDeniedException":
                    denied.append(name)
        return denied

    assert list_denied("Null", "true") == ["omitted"]
    assert list_denied("Null", "false") == ["sent"]
    assert list_denied("StringEquals", default) == ["omitted", "sent"]
