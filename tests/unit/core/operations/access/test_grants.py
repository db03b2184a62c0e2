"""CreateGrant, ListGrants, RevokeGrant and RetireGrant, with the production authorizer and operations."""

import json
from base64 import b64decode, b64encode
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from keystead.core.keys.attachments import decode_grants, encode_grants
from keystead.core.keys.metadata import encode_metadata
from keystead.core.keys.record import GRANTS_ATTACHMENT, KeyRecord
from keystead.core.operations.access import grants
from keystead.core.operations.access.grant_index import GrantIndex
from keystead.core.operations.access.grant_tokens import GrantToken, decode_grant_token
from keystead.core.operations.authorizer import PolicyAuthorizer
from keystead.core.policy.principals import build_principal
from keystead.core.protocols.aws_json.extension import OPERATIONS as MODEL
from keystead.core.protocols.aws_json.shapes import GrantConstraints
from keystead.core.protocols.proof import IdentityPolicyClaims
from keystead.errors import RecordError
from keystead.identifiers import AccountId, KeyId, PrincipalArn, Region, root_arn
from keystead.primitives.cache import PROCESS_BUDGET
from keystead.primitives.digest import sha256
from tests.cache_memory import expect_full_charge
from tests.simulators.operations import (
    ACCOUNT,
    OTHER_ACCOUNT,
    REGION,
    START_TIME_MS,
    SimulatedService,
    expect_service_error,
)

ALICE = f"arn:aws:iam::{ACCOUNT}:user/alice"
BOB = f"arn:aws:iam::{ACCOUNT}:user/bob"
ROOT = f"arn:aws:iam::{ACCOUNT}:root"
NO_GRANT = "0" * 64
NO_KEY = "00000000-0000-8000-8000-000000000000"
NOT_AUTHORIZED_MESSAGE = (
    f"User: {root_arn(OTHER_ACCOUNT)} is not authorized to perform: kms:RetireGrant on this resource because the "
    "resource does not exist in this Region, no resource-based policies allow access, or a resource-based policy "
    "explicitly denies access"
)
DRY_RUN_MESSAGE = "The request would have succeeded, but the DryRun option is set."


@pytest.fixture
def service() -> SimulatedService:
    """A service that evaluates policies and grants."""
    return SimulatedService(policies=PolicyAuthorizer())


@pytest.fixture
def key_id(service: SimulatedService) -> KeyId:
    """A new key with the default policy, which names no user."""
    return service.create()


def _call_as(service: SimulatedService, who: str, name: str, **members: Any) -> Any:
    """Send a request as a user."""
    service.proofs += 1
    claims = service.make_claims(name, AccountId(who.split(":")[4]))
    return service.call_with_claims(
        name, MODEL[name].input(**members), msgspec.structs.replace(claims, principal=PrincipalArn(who))
    )


def _grant(service: SimulatedService, key_id: str, *operations: str, grantee: str = ALICE, **members: Any) -> str:
    answer = service.call(
        "CreateGrant", key_id=key_id, grantee_principal=grantee, operations=list(operations), **members
    )
    return str(answer.grant_id)


def _encrypt(service: SimulatedService, key_id: str, who: str = ALICE, **members: Any) -> bytes:
    return bytes(_call_as(service, who, "Encrypt", key_id=key_id, plaintext=b"x", **members).ciphertext_blob)


def _list_grant_ids(service: SimulatedService, key_id: str, **members: Any) -> list[str]:
    return [entry.grant_id for entry in service.call("ListGrants", key_id=key_id, **members).grants]


def test_an_invalid_constraint_is_refused_before_policies_are_evaluated(service: SimulatedService) -> None:
    """It may have thousands of names, each of which would be a condition key."""
    allowed = {"Effect": "Allow", "Principal": {"AWS": ROOT}, "Action": "kms:*", "Resource": "*"}
    names = {"ForAnyValue:StringEquals": {"kms:EncryptionContextKeys": "n0"}}
    denied = allowed | {"Effect": "Deny", "Action": "kms:CreateGrant", "Condition": names}
    key = service.create(policy=json.dumps({"Version": "2012-10-17", "Statement": [allowed, denied]}))
    for most, code in ((8, "AccessDeniedException"), (9, "ValidationException")):
        pairs = {f"n{n}": "v" * 384 for n in range(most)}
        with expect_service_error(code):
            _grant(service, key, "Encrypt", constraints=_make_constraints("Equals", **pairs))


@pytest.mark.parametrize("end", ["RevokeGrant", "RetireGrant"])
def test_a_grant_allows_its_operations_to_its_grantee_until_it_is_revoked(
    service: SimulatedService, key_id: KeyId, end: str
) -> None:
    """It allows no other operation or principal. The key metadata names no grants afterwards."""
    with expect_service_error("AccessDeniedException"):
        _encrypt(service, key_id)
    grant = _grant(service, key_id, "Encrypt")
    ciphertext = _encrypt(service, key_id)
    with expect_service_error("AccessDeniedException"):
        _call_as(service, ALICE, "Decrypt", ciphertext_blob=ciphertext)
    with expect_service_error("AccessDeniedException"):
        _encrypt(service, key_id, BOB)
    assert service.call(end, key_id=key_id, grant_id=grant) is None
    with expect_service_error("AccessDeniedException"):
        _encrypt(service, key_id)
    assert service.read_key_metadata(key_id).grants == b""


def test_a_grant_works_across_accounts_with_an_identity_policy(service: SimulatedService, key_id: KeyId) -> None:
    """The root user of the other account needs no identity policy."""
    _grant(service, key_id, "Encrypt", "DescribeKey", grantee=root_arn(OTHER_ACCOUNT))
    arn = service.read_key_metadata(key_id).arn
    assert service.call("DescribeKey", OTHER_ACCOUNT, key_id=arn).key_metadata.arn == arn
    with expect_service_error("AccessDeniedException"):
        service.call("GenerateDataKey", OTHER_ACCOUNT, key_id=arn, key_spec="AES_256")


def test_an_explicit_deny_in_the_key_policy_overrides_a_grant(service: SimulatedService, key_id: KeyId) -> None:
    """Retiring the grant remains possible, because key policies do not apply to it."""
    grant = _grant(service, key_id, "Encrypt", "RetireGrant")
    account = {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "kms:*", "Resource": "*"}
    denial = {"Effect": "Deny", "Principal": {"AWS": ALICE}, "Action": "kms:*", "Resource": "*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [account, denial]})
    service.call("PutKeyPolicy", key_id=key_id, policy=policy)
    with expect_service_error("AccessDeniedException"):
        _encrypt(service, key_id)
    _call_as(service, ALICE, "RetireGrant", key_id=key_id, grant_id=grant)


CONSTRAINT_CASES = [
    ("Equals", {"a": "1"}, True),
    ("Equals", {"a": "1", "b": "2"}, False),
    ("Equals", {"A": "1"}, False),
    ("Subset", {"b": "2", "a": "1"}, True),
    ("Subset", {"b": "2"}, False),
    ("Subset", None, False),
]


def _make_constraints(kind: str, **pairs: str) -> GrantConstraints:
    if kind == "Equals":
        return GrantConstraints(encryption_context_equals=pairs)
    return GrantConstraints(encryption_context_subset=pairs)


@pytest.mark.parametrize(("kind", "context", "allowed"), CONSTRAINT_CASES)
def test_a_constraint_restricts_the_encryption_context(
    service: SimulatedService, key_id: KeyId, kind: str, context: dict[str, str] | None, *, allowed: bool
) -> None:
    """It is case-sensitive and ignores order. Subset allows additional pairs, and DescribeKey needs none."""
    _grant(service, key_id, "Encrypt", "DescribeKey", constraints=_make_constraints(kind, a="1"))
    _call_as(service, ALICE, "DescribeKey", key_id=key_id)
    if allowed:
        _encrypt(service, key_id, encryption_context=context)
    else:
        with expect_service_error("AccessDeniedException"):
            _encrypt(service, key_id, encryption_context=context)


@pytest.mark.parametrize("kind", ["Equals", "Subset"])
def test_an_empty_constraint_beside_the_other_kind_is_ignored(
    service: SimulatedService, key_id: KeyId, kind: str
) -> None:
    """Terraform always sends both members, and leaves empty the one that is not configured."""
    equals, subset = ({"a": "1"}, {}) if kind == "Equals" else ({}, {"a": "1"})
    both = GrantConstraints(encryption_context_equals=equals, encryption_context_subset=subset)
    _grant(service, key_id, "Encrypt", constraints=both)
    (listed,) = service.call("ListGrants", key_id=key_id).grants
    assert listed.constraints == _make_constraints(kind, a="1")
    _encrypt(service, key_id, encryption_context={"a": "1"})
    with expect_service_error("AccessDeniedException"):
        _encrypt(service, key_id)


@pytest.mark.parametrize(("equals", "subset"), [({}, {}), ({}, None), (None, {}), ({"a": "1"}, {"a": "1"})])
def test_constraints_need_pairs_in_exactly_one_member(
    service: SimulatedService, key_id: KeyId, equals: dict[str, str] | None, subset: dict[str, str] | None
) -> None:
    """A constraint that is empty by mistake must not become a grant for every encryption context."""
    constraints = GrantConstraints(encryption_context_equals=equals, encryption_context_subset=subset)
    with expect_service_error("ValidationException"):
        _grant(service, key_id, "Encrypt", constraints=constraints)


@pytest.mark.parametrize("permission", ["ReEncryptFrom", "ReEncryptTo"])
def test_reencrypt_checks_the_constraint_of_each_side(
    service: SimulatedService, key_id: KeyId, permission: str
) -> None:
    """The source grant is checked against the source context, the destination grant against the destination context."""
    ciphertext = service.encrypt(key_id, encryption_context={"side": "source"})
    sides = {"ReEncryptFrom": "source", "ReEncryptTo": "destination"}
    for name, side in sides.items():
        wrong = "neither" if name == permission else side
        _grant(service, key_id, name, constraints=_make_constraints("Subset", side=wrong))
    members = {
        "ciphertext_blob": ciphertext,
        "destination_key_id": key_id,
        "source_encryption_context": {"side": "source"},
        "destination_encryption_context": {"side": "destination"},
    }
    with expect_service_error("AccessDeniedException"):
        _call_as(service, ALICE, "ReEncrypt", **members)
    with expect_service_error("AccessDeniedException"):
        _call_as(service, ALICE, "ReEncrypt", ciphertext_blob=service.encrypt(key_id), destination_key_id=key_id)
    _grant(service, key_id, permission, constraints=_make_constraints("Equals", side=sides[permission]))
    _call_as(service, ALICE, "ReEncrypt", **members)


def test_a_grantee_cannot_grant_more_than_it_has(service: SimulatedService, key_id: KeyId) -> None:
    """Operations and constraint limit the new grant. Revoking the parent grant keeps the child."""
    constraints = _make_constraints("Subset", a="1")
    parent = _grant(service, key_id, "CreateGrant", "Encrypt", constraints=constraints)
    offered = {"key_id": key_id, "grantee_principal": BOB}
    for operations, narrowed in (
        (["Decrypt"], constraints),
        (["Encrypt"], None),
        (["Encrypt"], _make_constraints("Subset", b="2")),
    ):
        with expect_service_error("AccessDeniedException"):
            _call_as(service, ALICE, "CreateGrant", operations=operations, constraints=narrowed, **offered)
    narrower = _make_constraints("Equals", a="1", b="2")
    _call_as(service, ALICE, "CreateGrant", operations=["Encrypt"], constraints=narrower, **offered)
    service.call("RevokeGrant", key_id=key_id, grant_id=parent)
    _encrypt(service, key_id, BOB, encryption_context={"a": "1", "b": "2"})
    with expect_service_error("AccessDeniedException"):
        _call_as(service, BOB, "CreateGrant", operations=["Encrypt"], **offered)


def test_a_cached_authorization_does_not_allow_another_grant(service: SimulatedService, key_id: KeyId) -> None:
    """A dry run caches the authorization; a request that differs only in the new grant is still evaluated."""
    _grant(service, key_id, "CreateGrant", "Encrypt")
    offered = {"key_id": key_id, "grantee_principal": BOB}
    with expect_service_error("DryRunOperationException"):
        _call_as(service, ALICE, "CreateGrant", operations=["Encrypt"], dry_run=True, **offered)
    with expect_service_error("AccessDeniedException"):
        _call_as(service, ALICE, "CreateGrant", operations=["Decrypt"], **offered)


@pytest.mark.parametrize(
    ("condition", "denied"),
    [
        ({"StringEquals": {"kms:GranteePrincipal": ALICE}}, True),
        ({"StringEquals": {"kms:GranteePrincipal": BOB}}, False),
        ({"StringEquals": {"kms:RetiringPrincipal": BOB}}, True),
        ({"StringEquals": {"kms:GrantConstraintType": "EncryptionContextSubset"}}, True),
        ({"StringEquals": {"kms:GrantConstraintType": "EncryptionContextEquals"}}, False),
        ({"StringEquals": {"kms:EncryptionContext:a": "1"}}, True),
        ({"ForAnyValue:StringEquals": {"kms:GrantOperations": "Decrypt"}}, True),
        ({"ForAnyValue:StringEquals": {"kms:GrantOperations": "Sign"}}, False),
        ({"ForAnyValue:StringEquals": {"kms:EncryptionContextKeys": "a"}}, True),
        ({"Bool": {"kms:GrantIsForAWSResource": "false"}}, True),
        ({"Bool": {"kms:GrantIsForAWSResource": "true"}}, False),
    ],
)
def test_policies_can_test_the_condition_keys_of_grants(
    service: SimulatedService, key_id: KeyId, condition: dict[str, Any], *, denied: bool
) -> None:
    """Each has the value in the request."""
    account = {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "kms:*", "Resource": "*"}
    denial = {"Effect": "Deny", "Principal": "*", "Action": "kms:CreateGrant", "Resource": "*", "Condition": condition}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [account, denial]})
    service.call("PutKeyPolicy", key_id=key_id, policy=policy)
    members: dict[str, Any] = {"retiring_principal": BOB, "constraints": _make_constraints("Subset", a="1")}
    if denied:
        with expect_service_error("AccessDeniedException"):
            _grant(service, key_id, "Decrypt", "Encrypt", **members)
    else:
        _grant(service, key_id, "Decrypt", "Encrypt", **members)


def test_repeated_requests_with_a_name_create_one_grant(service: SimulatedService, key_id: KeyId) -> None:
    """Each response has its own grant token. Another name, no name or other members create another grant."""
    members: dict[str, Any] = {"key_id": key_id, "grantee_principal": ALICE, "operations": ["Encrypt", "Decrypt"]}
    first = service.call("CreateGrant", name="app", **members)
    again = service.call("CreateGrant", name="app", **(members | {"operations": ["Decrypt", "Encrypt"]}))
    assert first.grant_id == again.grant_id
    assert first.grant_token != again.grant_token
    assert service.read_key_metadata(key_id).generation == 2
    others = [
        service.call("CreateGrant", **members),
        service.call("CreateGrant", **members),
        service.call("CreateGrant", name="other", **members),
        service.call("CreateGrant", name="app", **(members | {"operations": ["Encrypt"]})),
        service.call("CreateGrant", name="app", constraints=_make_constraints("Subset", a="1"), **members),
        service.call("CreateGrant", name="app", retiring_principal=BOB, **members),
    ]
    assert len({first.grant_id, *(one.grant_id for one in others)}) == 7
    for token in (first.grant_token, again.grant_token):
        assert decode_grant_token(token).grant_id == first.grant_id


def test_list_grants_returns_all_members(service: SimulatedService, key_id: KeyId) -> None:
    """Members that were not given are absent, except for the name, which is empty."""
    _grant(
        service,
        key_id,
        "Encrypt",
        "Decrypt",
        "Encrypt",
        name="app",
        retiring_principal=BOB,
        constraints=_make_constraints("Equals", b="2", a="1"),
    )
    (entry,) = service.call("ListGrants", key_id=key_id).grants
    assert entry.key_id == service.read_key_metadata(key_id).arn
    assert (entry.name, entry.creation_date, entry.issuing_account) == ("app", START_TIME_MS / 1000, ROOT)
    assert (entry.grantee_principal, entry.retiring_principal) == (ALICE, BOB)
    assert entry.operations == ["Decrypt", "Encrypt"]
    assert entry.constraints == _make_constraints("Equals", a="1", b="2")
    _grant(service, key_id, "Encrypt", grantee=BOB, constraints=GrantConstraints())
    (plain,) = service.call("ListGrants", key_id=key_id, grantee_principal=BOB).grants
    assert (plain.name, plain.retiring_principal, plain.constraints) == ("", None, None)


def test_grants_are_listed_in_pages_and_found_by_id_and_grantee(service: SimulatedService, key_id: KeyId) -> None:
    """Each grant is listed once even if others are revoked between pages. Markers of other lists are refused."""
    made = sorted(_grant(service, key_id, "Encrypt", grantee=who) for who in (ALICE, BOB, ALICE))
    first = service.call("ListGrants", key_id=key_id, limit=2)
    assert first.truncated
    assert not service.call("ListGrants", key_id=key_id, limit=3).truncated
    service.call("RevokeGrant", key_id=key_id, grant_id=made[0])
    rest = service.call("ListGrants", key_id=key_id, marker=first.next_marker)
    assert [entry.grant_id for entry in (*first.grants, *rest.grants)] == made
    assert (rest.truncated, rest.next_marker) == (False, None)
    assert _list_grant_ids(service, key_id, grant_id=made[1]) == [made[1]]
    assert _list_grant_ids(service, key_id, grant_id=NO_GRANT) == []
    assert _list_grant_ids(service, key_id, grantee_service_principal="s3.amazonaws.com") == []
    with expect_service_error("InvalidGrantIdException"):
        service.call("ListGrants", key_id=key_id, grant_id="short")
    with expect_service_error("InvalidMarkerException"):
        service.call("ListGrants", key_id=key_id, marker="x")
    with expect_service_error("ValidationException"):
        service.call("ListGrants", key_id=key_id, grantee_principal=ALICE, grantee_service_principal="s3.amazonaws.com")


def test_reading_grants_is_throttled(key_id: KeyId, service: SimulatedService) -> None:
    """RevokeGrant is exempt, so that a grantee cannot prevent revocation by listing grants."""
    grant = _grant(service, key_id, "Encrypt")
    service.policies, service.authorizer.step_budget = None, 0
    for name in ("ListGrants", "RetireGrant"):
        with expect_service_error("ThrottlingException"):
            service.call(name, key_id=key_id, grant_id=grant)
    service.call("RevokeGrant", key_id=key_id, grant_id=grant)


RETIREMENT_CASES = [
    (ROOT, True),
    (BOB, True),
    (ALICE, False),
    (f"arn:aws:iam::{ACCOUNT}:user/carol", False),
    (f"arn:aws:iam::{OTHER_ACCOUNT}:root", False),
]


@pytest.mark.parametrize(("who", "may"), RETIREMENT_CASES)
@pytest.mark.parametrize("by_token", [True, False])
def test_retiring_principal_and_issuing_account_can_retire_a_grant(
    service: SimulatedService, key_id: KeyId, who: str, *, may: bool, by_token: bool
) -> None:
    """The grantee can only if the grant allows RetireGrant."""
    made = service.call(
        "CreateGrant", key_id=key_id, grantee_principal=ALICE, operations=["Encrypt"], retiring_principal=BOB
    )
    by_id = {"key_id": service.read_key_metadata(key_id).arn, "grant_id": made.grant_id}
    named = {"grant_token": made.grant_token} if by_token else by_id
    if may:
        with expect_service_error("DryRunOperationException", DRY_RUN_MESSAGE):
            _call_as(service, who, "RetireGrant", dry_run=True, **named)
        _call_as(service, who, "RetireGrant", **named)
        with expect_service_error("NotFoundException"):
            _call_as(service, who, "RetireGrant", **named)
    else:
        with expect_service_error("AccessDeniedException"):
            _call_as(service, who, "RetireGrant", **named)


@pytest.mark.parametrize(("effect", "may"), [("Allow", True), ("Deny", False)])
def test_an_identity_policy_can_allow_or_deny_retirement(
    service: SimulatedService, key_id: KeyId, effect: str, *, may: bool
) -> None:
    """It gives the issuing account's permission to a user, or denies it to a retiring principal."""
    grant = _grant(service, key_id, "Encrypt", "RetireGrant", grantee=ALICE if effect == "Deny" else BOB)
    statement = {"Effect": effect, "Action": "kms:RetireGrant", "Resource": "*"}
    attached = IdentityPolicyClaims(
        "AIDAALICE", "", (json.dumps({"Version": "2012-10-17", "Statement": statement}),), "", ()
    )
    claims = msgspec.structs.replace(
        service.make_claims("RetireGrant"), principal=PrincipalArn(ALICE), attached=attached, id=b"retiring a grant"
    )
    request = MODEL["RetireGrant"].input(key_id=key_id, grant_id=grant)
    if may:
        service.call_with_claims("RetireGrant", request, claims)
        assert _list_grant_ids(service, key_id) == []
        return
    with expect_service_error("AccessDeniedException"):
        service.call_with_claims("RetireGrant", request, claims)


def test_a_grantee_can_retire_a_grant_with_retire_grant(service: SimulatedService, key_id: KeyId) -> None:
    """RetireGrant is among the grant's operations."""
    grant = _grant(service, key_id, "RetireGrant")
    _call_as(service, ALICE, "RetireGrant", key_id=key_id, grant_id=grant)
    assert _list_grant_ids(service, key_id) == []


def test_retire_grant_does_not_reveal_keys_of_other_accounts(service: SimulatedService, key_id: KeyId) -> None:
    """An unknown grant results in the same error whether or not the key exists."""
    stranger, arn = root_arn(OTHER_ACCOUNT), service.read_key_metadata(key_id).arn
    gone = GrantToken(ACCOUNT, REGION, key_id, NO_GRANT, NO_GRANT).encode()
    for named in ({"key_id": arn}, {"key_id": arn.replace(key_id, NO_KEY)}):
        with expect_service_error("AccessDeniedException", NOT_AUTHORIZED_MESSAGE):
            _call_as(service, stranger, "RetireGrant", grant_id=NO_GRANT, **named)
        with expect_service_error("InvalidGrantIdException"):
            _call_as(service, stranger, "RetireGrant", grant_id="x", **named)
    with expect_service_error("AccessDeniedException", NOT_AUTHORIZED_MESSAGE):
        _call_as(service, stranger, "RetireGrant", grant_token=gone)


def test_retire_grant_needs_either_token_or_ids(service: SimulatedService, key_id: KeyId) -> None:
    """Tokens of other regions are refused."""
    token = service.call("CreateGrant", key_id=key_id, grantee_principal=ALICE, operations=["Encrypt"]).grant_token
    for members in (
        {},
        {"key_id": key_id},
        {"grant_id": NO_GRANT},
        {"grant_token": token, "key_id": key_id, "grant_id": NO_GRANT},
        {"grant_token": token, "key_id": key_id},
    ):
        with expect_service_error("ValidationException", "Specify either GrantToken, or KeyId and GrantId."):
            service.call("RetireGrant", **members)
    elsewhere = msgspec.structs.replace(decode_grant_token(token), region=Region("eu-west-1")).encode()
    for text in (elsewhere, "x"):
        with expect_service_error("InvalidGrantTokenException"):
            service.call("RetireGrant", grant_token=text)


def test_a_dry_run_changes_nothing(service: SimulatedService, key_id: KeyId) -> None:
    """CreateGrant and RevokeGrant report whether they would have succeeded."""
    grant = _grant(service, key_id, "Encrypt")
    with expect_service_error("DryRunOperationException", DRY_RUN_MESSAGE):
        _grant(service, key_id, "Decrypt", dry_run=True)
    with expect_service_error("DryRunOperationException", DRY_RUN_MESSAGE):
        service.call("RevokeGrant", key_id=key_id, grant_id=grant, dry_run=True)
    with expect_service_error("NotFoundException", f"Grant ID {NO_GRANT} not found"):
        service.call("RevokeGrant", key_id=key_id, grant_id=NO_GRANT, dry_run=True)
    assert _list_grant_ids(service, key_id) == [grant]


def test_principals_of_a_grant_must_exist(service: SimulatedService, key_id: KeyId) -> None:
    """This applies to the grantee and the retiring principal, and in dry runs."""
    service.missing = {ALICE}
    for members in ({}, {"grantee": BOB, "retiring_principal": ALICE}, {"dry_run": True}):
        with expect_service_error("InvalidArnException", f"ARN does not refer to a valid principal: {ALICE}"):
            _grant(service, key_id, "Encrypt", **members)
    _grant(service, key_id, "Encrypt", grantee=BOB, retiring_principal=ROOT)


@pytest.mark.parametrize("member", ["grantee_principal", "retiring_principal"])
def test_grants_accept_principals_only_as_arns(service: SimulatedService, key_id: KeyId, member: str) -> None:
    """An account number or unique id would avoid a policy's deny on this ARN."""
    service.unique_ids = {ALICE: "AIDAEXAMPLEEXAMPLE1"}
    for name in (ACCOUNT, "AIDAEXAMPLEEXAMPLE1"):
        members = {"grantee_principal": BOB, member: name}
        with expect_service_error("InvalidArnException", f"ARN does not refer to a valid principal: {name}"):
            service.call("CreateGrant", key_id=key_id, operations=["Encrypt"], **members)


def test_a_grant_stays_with_its_principal_when_the_arn_is_reused(service: SimulatedService, key_id: KeyId) -> None:
    """Grants store the unique id, which ListGrants uses as well."""
    service.unique_ids = {ALICE: "AIDAEXAMPLEEXAMPLE1"}
    grant = _grant(service, key_id, "Encrypt", retiring_principal=ALICE)
    (listed,) = service.call("ListGrants", key_id=key_id).grants
    assert (listed.grantee_principal, listed.retiring_principal) == ("AIDAEXAMPLEEXAMPLE1",) * 2
    assert _list_grant_ids(service, key_id, grantee_principal=ALICE) == [grant]
    service.unique_ids = {ALICE: "AIDAEXAMPLEEXAMPLE2"}
    assert _list_grant_ids(service, key_id, grantee_principal=ALICE) == []
    with expect_service_error("AccessDeniedException"):
        _encrypt(service, key_id)


def test_grants_are_shown_with_arns() -> None:
    """Unique ids of existing principals are replaced, and only where the member is a principal."""
    context = {"EncryptionContextEquals": {"GranteePrincipal": "AIDA1"}}
    kept = {"GranteePrincipal": "AIDA1", "RetiringPrincipal": "AIDA2", "Constraints": context}
    answer = {"Grants": [kept, {"GranteePrincipal": "AIDA2"}], "Truncated": False}
    shown = [kept | {"GranteePrincipal": ALICE}, {"GranteePrincipal": "AIDA2"}]
    assert grants.rename_principals_in_grants(answer, lambda name: ALICE if name == "AIDA1" else name) == {
        "Grants": shown,
        "Truncated": False,
    }


PAIRS = {f"k{number}": "" for number in range(9)}
INVALID_GRANT_CASES: list[tuple[str, dict[str, Any]]] = [
    ("InvalidArnException", {"grantee_principal": "alice"}),
    ("InvalidArnException", {"grantee_principal": ALICE, "retiring_principal": "arn:aws:iam::1:user/x"}),
    ("ValidationException", {}),
    ("ValidationException", {"grantee_principal": ALICE, "grantee_service_principal": "s3.amazonaws.com"}),
    ("ValidationException", {"grantee_principal": ALICE, "retiring_service_principal": "s3.amazonaws.com"}),
    ("ValidationException", {"grantee_principal": ALICE, "operations": []}),
    ("ValidationException", {"grantee_principal": ALICE, "operations": ["Sign"]}),
    ("ValidationException", {"grantee_principal": ALICE, "operations": ["GetPublicKey"]}),
    ("ValidationException", {"grantee_principal": ALICE, "constraints": _make_constraints("Subset", **PAIRS)}),
    ("ValidationException", {"grantee_principal": ALICE, "constraints": _make_constraints("Subset")}),
    ("ValidationException", {"grantee_principal": ALICE, "constraints": _make_constraints("Equals", k="v" * 385)}),
    (
        "ValidationException",
        {
            "grantee_principal": ALICE,
            "constraints": GrantConstraints(encryption_context_equals={"a": ""}, encryption_context_subset={"a": ""}),
        },
    ),
    ("ValidationException", {"grantee_principal": ALICE, "operations": ["CreateGrant"]}),
    (
        "ValidationException",
        {"grantee_principal": ALICE, "constraints": GrantConstraints(source_arn="arn:aws:s3:::bucket/one")},
    ),
]


@pytest.mark.parametrize(("code", "members"), INVALID_GRANT_CASES)
def test_invalid_grants_are_refused(
    service: SimulatedService, key_id: KeyId, code: str, members: dict[str, Any]
) -> None:
    """Invalid principals, operations that the key does not support, and constraints over the limits."""
    with expect_service_error(code):
        service.call("CreateGrant", **({"key_id": key_id, "operations": ["Encrypt"]} | members))
    assert service.read_key_metadata(key_id).generation == 1


def test_grantable_operations_depend_on_key_usage(service: SimulatedService, key_id: KeyId) -> None:
    """Only grants on symmetric encryption keys can have constraints."""
    record = service.records[key_id]
    metadata = msgspec.structs.replace(service.read_key_metadata(key_id), spec="ECC_NIST_P256", usage="SIGN_VERIFY")
    service.records[key_id] = KeyRecord(
        service.vault.encrypt_metadata(encode_metadata(metadata)).head, record.tokens, record.attachments
    )
    with expect_service_error("ValidationException"):
        _grant(service, key_id, "Encrypt")
    with expect_service_error("ValidationException"):
        _grant(service, key_id, "Sign", constraints=_make_constraints("Subset", a="1"))
    _grant(service, key_id, "Sign", "GetPublicKey", "DescribeKey")
    _call_as(service, ALICE, "DescribeKey", key_id=key_id)


def test_the_grants_of_a_key_have_a_limit(
    service: SimulatedService, key_id: KeyId, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A dry run reports it as well."""
    _grant(service, key_id, "Encrypt")
    monkeypatch.setattr(grants, "MAX_GRANTS_BYTES", 2 * len(service.records[key_id].attachments[GRANTS_ATTACHMENT]) - 3)
    for dry_run in (False, True):
        with expect_service_error("LimitExceededException"):
            _grant(service, key_id, "Encrypt", dry_run=dry_run)


def test_malformed_grant_tokens_are_refused(service: SimulatedService, key_id: KeyId) -> None:
    """This applies to all operations. Valid tokens give no permissions by themselves."""
    with expect_service_error("InvalidGrantTokenException"):
        service.encrypt(key_id, grant_tokens=["no token"])
    token = GrantToken(ACCOUNT, REGION, key_id, NO_GRANT, NO_GRANT).encode()
    service.encrypt(key_id, grant_tokens=[token])
    with expect_service_error("AccessDeniedException"):
        _encrypt(service, key_id, grant_tokens=[token])


@given(st.binary(max_size=200), st.text(max_size=200))
@pytest.mark.slow
def test_only_encoded_grant_tokens_decode(octets: bytes, text: str) -> None:
    """All other text raises the same error."""
    for candidate in (text, b64encode(octets).decode(), b64encode(b"1/" + octets).decode()):
        with expect_service_error("InvalidGrantTokenException"):
            decode_grant_token(candidate)
    written = GrantToken(ACCOUNT, REGION, KeyId("1234abcd-12ab-34cd-56ef-1234567890ab"), NO_GRANT, NO_GRANT).encode()
    assert decode_grant_token(written).encode() == written
    for place in range(len(b64decode(written))):
        key_change = bytearray(b64decode(written))
        key_change[place] ^= 0x80
        with expect_service_error("InvalidGrantTokenException"):
            decode_grant_token(b64encode(key_change).decode())


@pytest.mark.parametrize("place", [0, 1, 3, 4, 5])
def test_each_part_of_a_grant_token_is_validated(place: int) -> None:
    """Except for the region and the version."""
    parts = ["1", ACCOUNT, REGION, "1234abcd-12ab-34cd-56ef-1234567890ab", NO_GRANT, NO_GRANT]
    written = b64encode("/".join(parts).encode()).decode()
    assert decode_grant_token(written).encode() == written
    parts[place] = "2"
    for wrong in (b64encode("/".join(parts).encode()).decode(), written.replace("A=", "B=")):
        with expect_service_error("InvalidGrantTokenException"):
            decode_grant_token(wrong)


def test_a_repository_cannot_add_or_remove_grants(service: SimulatedService, key_id: KeyId) -> None:
    """The key metadata contains their digest; records that do not match are refused."""
    service.call("CreateAlias", alias_name="alias/app", target_key_id=key_id)
    _grant(service, key_id, "Encrypt")
    (stored,) = decode_grants(service.records[key_id].attachments[GRANTS_ATTACHMENT])
    forged = encode_grants((msgspec.structs.replace(stored, grantee=BOB),))

    def key_change(content: bytes | None) -> Any:
        def tamper(records: tuple[KeyRecord, ...]) -> tuple[KeyRecord, ...]:
            (record,) = records
            kept = {kind: text for kind, text in record.attachments.items() if kind != GRANTS_ATTACHMENT}
            more = {} if content is None else {GRANTS_ATTACHMENT: content}
            return (KeyRecord(record.head, record.tokens, kept | more),)

        return tamper

    for content in (forged, b"", None):
        service.tamper = key_change(content)
        with pytest.raises(RecordError):
            _encrypt(service, key_id, BOB)


def test_unsorted_or_duplicate_grants_are_refused(service: SimulatedService, key_id: KeyId) -> None:
    """The encoding is canonical."""
    for _ in range(2):
        _grant(service, key_id, "Encrypt")
    first, second = decode_grants(service.records[key_id].attachments[GRANTS_ATTACHMENT])
    for wrong in ((second, first), (first, first)):
        with pytest.raises(RecordError):
            decode_grants(msgspec.msgpack.encode(wrong))


def test_grants_of_other_principals_add_no_cost(service: SimulatedService, key_id: KeyId) -> None:
    """Two hundred grants are read only once per digest."""
    for number in range(200):
        service.clock += 200
        _grant(service, key_id, "Encrypt", grantee=f"arn:aws:iam::{ACCOUNT}:user/u{number}")
    written = service.records[key_id].attachments[GRANTS_ATTACHMENT]
    ready = GrantIndex(decode_grants(written), len(written))
    (grant,) = ready.find_matching("kms:Encrypt", build_principal(f"arn:aws:iam::{ACCOUNT}:user/u7"))
    assert grant.grantee.endswith("u7")
    assert ready.find_matching("kms:Decrypt", build_principal(f"arn:aws:iam::{ACCOUNT}:user/u7")) == ()
    assert ready.find_matching("kms:PutKeyPolicy", build_principal(ROOT)) == ()
    authorizer = PolicyAuthorizer()
    service.policies = authorizer
    _encrypt(service, key_id, f"arn:aws:iam::{ACCOUNT}:user/u7")
    _encrypt(service, key_id, f"arn:aws:iam::{ACCOUNT}:user/u8")
    assert len(vars(authorizer)["_grants"]) == 1
    with expect_full_charge():
        _encrypt(service, key_id, f"arn:aws:iam::{ACCOUNT}:user/u7")


def test_adding_a_grant_does_not_decode_the_others(service: SimulatedService, key_id: KeyId) -> None:
    """The cache has only the newest grants of the key, exactly as they are stored."""
    misses = PROCESS_BUDGET.statistics["grants"].misses
    for number in range(10):
        _grant(service, key_id, "Encrypt", grantee=f"arn:aws:iam::{ACCOUNT}:user/u{number}")
    assert PROCESS_BUDGET.statistics["grants"].misses == misses
    stored, cache = service.records[key_id].attachments[GRANTS_ATTACHMENT], vars(service.policies)["_grants"]
    assert len(cache) == 1
    assert cache.peek(sha256(stored)).grants == decode_grants(stored)


def test_a_grant_that_was_not_stored_allows_nothing(service: SimulatedService, key_id: KeyId) -> None:
    _grant(service, key_id, "Decrypt")
    before = service.records[key_id]
    _grant(service, key_id, "Encrypt", grantee=BOB)
    service.records[key_id] = before
    with expect_service_error("AccessDeniedException"):
        _encrypt(service, key_id, BOB)


def test_a_grant_token_with_too_few_parts_is_invalid() -> None:
    with expect_service_error("InvalidGrantTokenException"):
        decode_grant_token(b64encode(b"one/two").decode())
