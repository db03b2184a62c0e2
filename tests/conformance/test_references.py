"""Key identifiers: id, ARN, alias name and alias ARN where the model allows them, otherwise id and ARN."""

from typing import Any

import pytest

from tests.conformance.requests import (
    CRYPTOGRAPHIC_OPERATIONS,
    create_alias,
    create_key,
    expect_error,
    prepare_request,
    send,
)

pytestmark = pytest.mark.slow

ANY_IDENTIFIER_OPERATIONS = (
    *(name for name in CRYPTOGRAPHIC_OPERATIONS if name != "ReEncrypt"),
    "DescribeKey",
    "GetPublicKey",
)
ID_OR_ARN_OPERATIONS = (
    "CreateGrant",
    "DeleteImportedKeyMaterial",
    "DisableKey",
    "DisableKeyRotation",
    "EnableKey",
    "EnableKeyRotation",
    "GetKeyLastUsage",
    "GetKeyPolicy",
    "GetKeyRotationStatus",
    "GetParametersForImport",
    "ImportKeyMaterial",
    "ListAliases",
    "ListGrants",
    "ListKeyPolicies",
    "ListKeyRotations",
    "ListResourceTags",
    "PutKeyPolicy",
    "RevokeGrant",
    "RotateKeyOnDemand",
    "ScheduleKeyDeletion",
    "TagResource",
    "UntagResource",
    "UpdateKeyDescription",
)
MISSING_KEY_ID = "867f5ebb-d842-8939-a284-749b636cee34"
ALIAS_UNSUPPORTED_ERROR = ("InvalidArnException", "Key Aliases are not supported for this operation.")


def make_alias_arn(key: dict[str, Any], alias: str) -> str:
    """Return the ARN of an alias in the key's account and region."""
    return f"{key['Arn'].rpartition(':')[0]}:{alias}"


@pytest.mark.parametrize("operation", ANY_IDENTIFIER_OPERATIONS)
def test_cryptographic_operations_accept_any_identifier(kms: Any, operation: str) -> None:
    """The answer contains the key's ARN."""
    key, members = prepare_request(kms, operation)
    alias = create_alias(kms, key)
    for name in (key["KeyId"], key["Arn"], alias, make_alias_arn(key, alias)):
        answer = send(kms, operation, **{**members, "KeyId": name})
        assert answer.get("KeyId", key["Arn"]) == key["Arn"]


@pytest.mark.parametrize("operation", ID_OR_ARN_OPERATIONS)
def test_management_operations_accept_only_id_and_arn(kms: Any, operation: str) -> None:
    """Aliases are refused, as users of boto report for grants, policies and rotation."""
    for form in ("KeyId", "Arn"):
        key, members = prepare_request(kms, operation)
        alias = create_alias(kms, key)
        for name in (alias, make_alias_arn(key, alias)):
            assert expect_error(kms, operation, **{**members, "KeyId": name}) == ALIAS_UNSUPPORTED_ERROR
        answer = send(kms, operation, **{**members, "KeyId": key[form]})
        if "KeyId" in answer:
            assert answer["KeyId"] in {key["Arn"], key["KeyId"]}


@pytest.mark.parametrize(
    ("operation", "members"),
    [
        ("CancelKeyDeletion", {}),
        ("ReplicateKey", {"ReplicaRegion": "mars-north-1"}),
        ("RetireGrant", {"GrantId": "0" * 64}),
        ("UpdatePrimaryRegion", {"PrimaryRegion": "mars-north-1"}),
    ],
)
def test_an_unsupported_alias_is_refused_before_other_errors(kms: Any, operation: str, members: dict[str, str]) -> None:
    """Although the key is not pending deletion, not multi-Region or has no such grant."""
    assert expect_error(kms, operation, KeyId=create_alias(kms, create_key(kms)), **members) == ALIAS_UNSUPPORTED_ERROR


@pytest.mark.parametrize("operation", [*ANY_IDENTIFIER_OPERATIONS, *ID_OR_ARN_OPERATIONS, "CancelKeyDeletion"])
def test_a_missing_key_is_not_found(kms: Any, operation: str) -> None:
    """In this region or another, or with an impossible id."""
    key, members = prepare_request(kms, operation)
    missing = key["Arn"].replace(key["KeyId"], MISSING_KEY_ID)
    elsewhere = key["Arn"].replace(key["Arn"].split(":")[3], "mars-north-1")
    for name, message in (
        (MISSING_KEY_ID, f"Key '{missing}' does not exist"),
        (missing, f"Key '{missing}' does not exist"),
        (elsewhere, "Invalid arn mars-north-1"),
        ("no-key", "Invalid keyId 'no-key'"),
        (MISSING_KEY_ID.replace("-", ""), f"Invalid keyId '{MISSING_KEY_ID.replace('-', '')}'"),
        (MISSING_KEY_ID.upper(), f"Invalid keyId '{MISSING_KEY_ID.upper()}'"),
    ):
        assert expect_error(kms, operation, **{**members, "KeyId": name}) == ("NotFoundException", message)


@pytest.mark.parametrize("operation", ["Encrypt", "DescribeKey", "GenerateMac", "ListGrants", "GetKeyPolicy"])
def test_a_missing_key_of_another_account_is_reported_as_access_denied(kms: Any, operation: str) -> None:
    """As kubernetes-sigs/aws-encryption-provider records it for EKS with keys of another account."""
    key, members = prepare_request(kms, operation)
    missing = key["Arn"].replace(key["KeyId"], MISSING_KEY_ID).replace(key["AWSAccountId"], "111122223333")
    words = (
        f"User: arn:aws:iam::{key['AWSAccountId']}:root is not authorized to perform: kms:{operation} on this resource "
        "because the resource does not exist in this Region, no resource-based policies allow access, "
        "or a resource-based policy explicitly denies access"
    )
    assert expect_error(kms, operation, **{**members, "KeyId": missing}) == ("AccessDeniedException", words)


def test_reencrypt_accepts_any_identifier_for_both_keys(kms: Any) -> None:
    """The answer contains both ARNs."""
    key, members = prepare_request(kms, "ReEncrypt")
    other = create_key(kms)
    alias, others = create_alias(kms, key), create_alias(kms, other)
    for source, destination in ((key["Arn"], others), (alias, make_alias_arn(other, others))):
        names = {"SourceKeyId": source, "DestinationKeyId": destination}
        answer = send(kms, "ReEncrypt", **{**members, **names})
        assert (answer["SourceKeyId"], answer["KeyId"]) == (key["Arn"], other["Arn"])
    missing = key["Arn"].replace(key["KeyId"], MISSING_KEY_ID)
    for member in ("SourceKeyId", "DestinationKeyId"):
        response = expect_error(kms, "ReEncrypt", **{**members, member: MISSING_KEY_ID})
        assert response == ("NotFoundException", f"Key '{missing}' does not exist")


def test_a_missing_alias_is_not_found(kms: Any) -> None:
    """The error contains its ARN."""
    key = create_key(kms)
    arn = make_alias_arn(key, "alias/nobody")
    for name in ("alias/nobody", arn):
        assert expect_error(kms, "DescribeKey", KeyId=name) == ("NotFoundException", f"Alias {arn} is not found.")
    for operation, members in (("DeleteAlias", {}), ("UpdateAlias", {"TargetKeyId": key["KeyId"]})):
        response = expect_error(kms, operation, AliasName="alias/nobody", **members)
        assert response == ("NotFoundException", f"Alias {arn} is not found.")
