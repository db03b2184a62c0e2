"""References to keys in requests, and the errors for missing ones."""

from itertools import product
from typing import Any

import pytest

from keystead.core.keys.metadata import DAY_MS
from keystead.core.operations.authorizer import PolicyAuthorizer
from keystead.core.operations.references import (
    AliasReference,
    KeyIdReference,
    find_alias,
    parse_key_id_reference,
    parse_key_reference,
    require_alias,
)
from keystead.core.protocols.aws_json.shapes import RecipientInfo
from keystead.errors import RecordError
from keystead.identifiers import AccountId, AliasName, KeyId, root_arn
from tests.simulators.operations import ACCOUNT, OTHER_ACCOUNT, REGION, SimulatedService, expect_service_error

UUID = KeyId("1234abcd-12ab-34cd-56ef-1234567890ab")
MRK = KeyId("mrk-1234abcd12ab34cd56ef1234567890ab")
ARN = f"arn:aws:kms:{REGION}"
MALFORMED_REFERENCES = {
    "a UUID in capitals": (UUID.upper(), UUID.upper()),
    "a UUID without dashes": (UUID.replace("-", ""), UUID.replace("-", "")),
    "a multi-Region id that is too short": (MRK[:-1], MRK[:-1]),
    "a name without a prefix": ("app", "app"),
    "the ARN of another service": (f"arn:aws:s3:{REGION}:{ACCOUNT}:key/{UUID}",) * 2,
    "the ARN of another partition": (f"arn:aws-cn:kms:{REGION}:{ACCOUNT}:key/{UUID}",) * 2,
    "an ARN without an account": (f"{ARN}::key/{UUID}",) * 2,
    "an ARN of neither key nor alias": (f"{ARN}:{ACCOUNT}:grant/{UUID}",) * 2,
    "the ARN of no key id": (f"{ARN}:{ACCOUNT}:key/app", "app"),
    "a trailing line end": (f"{UUID}\n",) * 2,
}


@pytest.mark.parametrize("key_id", [UUID, MRK])
def test_keys_are_named_by_id_and_arn(key_id: KeyId) -> None:
    """A key id refers to the caller's account, an ARN to its own."""
    for text, account in ((key_id, ACCOUNT), (f"{ARN}:{OTHER_ACCOUNT}:key/{key_id}", OTHER_ACCOUNT)):
        for reference in (parse_key_id_reference, parse_key_reference):
            assert reference(text, ACCOUNT, REGION) == KeyIdReference(account, REGION, key_id)


def test_aliases_are_named_by_name_and_arn() -> None:
    """An alias name refers to the caller's account. Operations on keys only refuse it."""
    name = AliasName("alias/a/b:c")
    for text, account in ((name, ACCOUNT), (f"{ARN}:{OTHER_ACCOUNT}:{name}", OTHER_ACCOUNT)):
        assert parse_key_reference(text, ACCOUNT, REGION) == AliasReference(account, REGION, name)
        with expect_service_error("InvalidArnException", "Key Aliases are not supported for this operation."):
            parse_key_id_reference(text, ACCOUNT, REGION)


@pytest.mark.parametrize(("text", "shown"), MALFORMED_REFERENCES.values(), ids=MALFORMED_REFERENCES)
def test_malformed_references_are_refused(text: str, shown: str) -> None:
    """The error quotes the invalid part."""
    for reference in (parse_key_id_reference, parse_key_reference):
        with expect_service_error("NotFoundException", f"Invalid keyId '{shown}'"):
            reference(text, ACCOUNT, REGION)


def test_arns_of_other_regions_are_refused() -> None:
    """Without a lookup."""
    with expect_service_error("NotFoundException", "Invalid arn us-west-2"):
        parse_key_reference(f"arn:aws:kms:us-west-2:{ACCOUNT}:key/{UUID}", ACCOUNT, REGION)


def test_errors_have_the_arn_of_the_missing_key() -> None:
    """Or of the missing alias."""
    service = SimulatedService()
    with expect_service_error("NotFoundException", f"Key '{ARN}:{ACCOUNT}:key/{UUID}' does not exist"):
        service.call("DescribeKey", key_id=UUID)
    with expect_service_error("NotFoundException", f"Alias {ARN}:{ACCOUNT}:alias/app is not found."):
        service.call("DescribeKey", key_id="alias/app")


@pytest.mark.parametrize(
    ("operation", "members"),
    [("Encrypt", {"plaintext": b"x"}), ("DisableKey", {}), ("RetireGrant", {"grant_id": "0" * 64})],
)
def test_missing_keys_of_other_accounts_look_like_denied_ones(operation: str, members: dict[str, Any]) -> None:
    """So callers do not learn which keys exist."""
    service = SimulatedService()
    with expect_service_error("AccessDeniedException", _format_denial_message(operation, "this resource")):
        service.call(operation, key_id=f"{ARN}:{OTHER_ACCOUNT}:key/{UUID}", **members)


def test_missing_aliases_of_other_accounts_look_like_denied_ones() -> None:
    """Even if the request is invalid in another way."""
    service = SimulatedService(policies=PolicyAuthorizer())
    service.call("CreateAlias", alias_name="alias/app", target_key_id=service.create())
    wrong: tuple[dict[str, Any], ...] = ({}, {"grant_tokens": ["x"]}, {"recipient": RecipientInfo()})
    for name, members in product(("app", "other"), wrong):
        with expect_service_error(
            "AccessDeniedException", _format_denial_message("GenerateDataKey", "this resource", OTHER_ACCOUNT)
        ):
            named = f"{ARN}:{ACCOUNT}:alias/{name}"
            service.call("GenerateDataKey", OTHER_ACCOUNT, key_id=named, key_spec="AES_256", **members)


def test_ciphertexts_of_missing_keys_look_like_denied_ones() -> None:
    """The error names the permission needed on that key."""
    service, elsewhere = SimulatedService(proofs=1), SimulatedService()
    key_id = service.create()
    ciphertext = elsewhere.encrypt(elsewhere.create())
    what = "the resource associated with this ciphertext"
    with expect_service_error("AccessDeniedException", _format_denial_message("Decrypt", what)):
        service.decrypt(ciphertext)
    with expect_service_error("AccessDeniedException", _format_denial_message("ReEncryptFrom", what)):
        service.call("ReEncrypt", ciphertext_blob=ciphertext, destination_key_id=key_id)
    with expect_service_error(
        "AccessDeniedException", _format_denial_message("ReEncryptFrom or kms:ReEncryptTo", "this resource")
    ):
        missing = f"{ARN}:{OTHER_ACCOUNT}:key/{UUID}"
        service.call("ReEncrypt", ciphertext_blob=service.encrypt(key_id), destination_key_id=missing)


def _format_denial_message(action: str, what: str, account: AccountId = ACCOUNT) -> str:
    return (
        f"User: {root_arn(account)} is not authorized to perform: kms:{action} on {what} "
        "because the resource does not exist in this Region, no resource-based policies allow access, "
        "or a resource-based policy explicitly denies access"
    )


def test_references_without_arn_mean_the_callers_account() -> None:
    """Other accounts need the ARN, and an operation that works across accounts."""
    service = SimulatedService()
    key_id = service.create()
    arn = service.read_key_metadata(key_id).arn
    service.call("CreateAlias", alias_name="alias/app", target_key_id=key_id)
    with expect_service_error("NotFoundException", f"Alias {ARN}:{OTHER_ACCOUNT}:alias/app is not found."):
        service.call("Encrypt", OTHER_ACCOUNT, key_id="alias/app", plaintext=b"x")
    for form in (arn, f"{ARN}:{ACCOUNT}:alias/app"):
        assert service.call("Encrypt", OTHER_ACCOUNT, key_id=form, plaintext=b"x").key_id == arn
        assert service.call("DescribeKey", OTHER_ACCOUNT, key_id=form).key_metadata.arn == arn
    with expect_service_error(
        "AccessDeniedException", _format_denial_message("DisableKey", "this resource", OTHER_ACCOUNT)
    ):
        service.call("DisableKey", OTHER_ACCOUNT, key_id=arn)


def test_the_key_id_in_a_ciphertext_may_belong_to_any_account() -> None:
    """Decrypt and ReEncrypt accept it like the ARN. Only the owner learns that the key is gone."""
    service = SimulatedService()
    key_id, theirs = service.create(), service.create(OTHER_ACCOUNT)
    named = {"ciphertext_blob": service.encrypt(key_id)}
    arn = service.read_key_metadata(key_id).arn
    assert service.call("Decrypt", OTHER_ACCOUNT, key_id=key_id, **named).key_id == arn
    moved = service.call("ReEncrypt", OTHER_ACCOUNT, source_key_id=key_id, destination_key_id=theirs, **named)
    assert moved.source_key_id == arn
    what = "the resource associated with this ciphertext"
    service.policies = PolicyAuthorizer()
    with expect_service_error("AccessDeniedException", _format_denial_message("Decrypt", what, OTHER_ACCOUNT)):
        service.call("Decrypt", OTHER_ACCOUNT, key_id=key_id, **named)
    service.call("ScheduleKeyDeletion", key_id=key_id)
    service.clock += 30 * DAY_MS
    with expect_service_error("AccessDeniedException", _format_denial_message("Decrypt", what, OTHER_ACCOUNT)):
        service.call("Decrypt", OTHER_ACCOUNT, key_id=key_id, **named)
    with expect_service_error("NotFoundException", f"Key '{arn}' does not exist"):
        service.call("Decrypt", key_id=key_id, **named)


def test_a_missing_alias_of_a_verified_key_is_reported() -> None:
    """By operations that rely on it."""
    service = SimulatedService()
    key = service.open(service.records[service.create()])
    assert find_alias(key, "alias/app") is None
    with pytest.raises(RecordError):
        require_alias(key, AliasName("alias/app"))


def test_overlong_aliases_do_not_exist() -> None:
    """In any account."""
    name = AliasName("alias/" + "x" * 250)
    assert parse_key_reference(name, ACCOUNT, REGION) == AliasReference(ACCOUNT, REGION, name)
    for text in (f"{name}x", f"{ARN}:{ACCOUNT}:{name}x"):
        with expect_service_error("NotFoundException", f"Alias {ARN}:{ACCOUNT}:{name}x is not found."):
            parse_key_reference(text, ACCOUNT, REGION)
