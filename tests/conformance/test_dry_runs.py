"""DryRun on each operation that supports it."""

from typing import Any

import pytest
from botocore.session import get_session

from tests.conformance.requests import create_key, expect_error, prepare_request, send

pytestmark = pytest.mark.slow

MODEL = get_session().get_service_model("kms")
DRY_RUN_OPERATIONS = [
    name
    for name in MODEL.operation_names
    if "DryRun" in getattr(MODEL.operation_model(name).input_shape, "members", ())
]
DRY_RUN_SUCCESS_ERROR = ("DryRunOperationException", "The request would have succeeded, but the DryRun option is set.")
READ_OPERATIONS = ("DescribeKey", "GetKeyPolicy", "ListAliases", "ListGrants", "ListKeyPolicies", "ListResourceTags")


def read_key_snapshot(kms: Any, key: dict[str, Any]) -> list[dict[str, Any]]:
    """Return everything that the service reports about a key."""
    return [send(kms, operation, KeyId=key["KeyId"]) for operation in READ_OPERATIONS]


@pytest.mark.parametrize("operation", DRY_RUN_OPERATIONS)
def test_a_dry_run_changes_nothing(kms: Any, operation: str) -> None:
    """The error says that the request would succeed, which it then does without DryRun."""
    key, members = prepare_request(kms, operation)
    before = read_key_snapshot(kms, key)
    assert expect_error(kms, operation, DryRun=True, **members) == DRY_RUN_SUCCESS_ERROR
    assert read_key_snapshot(kms, key) == before
    send(kms, operation, DryRun=False, **members)


@pytest.mark.parametrize("operation", DRY_RUN_OPERATIONS)
def test_a_dry_run_fails_like_the_real_request(kms: Any, operation: str) -> None:
    key, members = prepare_request(kms, operation)
    wrong = {**members, "GrantId": "0" * 64} if "GrantId" in members else members
    if wrong is members:
        send(kms, "DisableKey", KeyId=key["KeyId"])
    response = expect_error(kms, operation, DryRun=True, **wrong)
    assert response == expect_error(kms, operation, **wrong)
    assert response[0] == ("DisabledException" if wrong is members else "NotFoundException")


def test_a_dry_run_can_ignore_the_ciphertext(kms: Any) -> None:
    """Decrypt and ReEncrypt then check only the permission."""
    key, _ = prepare_request(kms, "Decrypt")
    name, ignore = key["KeyId"], {"DryRun": True, "DryRunModifiers": ["IGNORE_CIPHERTEXT"]}
    for more in ({}, {"CiphertextBlob": b"none"}):
        assert expect_error(kms, "Decrypt", KeyId=name, **more, **ignore) == DRY_RUN_SUCCESS_ERROR
        assert (
            expect_error(kms, "ReEncrypt", SourceKeyId=name, DestinationKeyId=name, **more, **ignore)
            == DRY_RUN_SUCCESS_ERROR
        )
    assert (
        expect_error(kms, "Decrypt", KeyId=name, CiphertextBlob=b"none", DryRun=True)[0] == "InvalidCiphertextException"
    )
    code, message = expect_error(kms, "Decrypt", CiphertextBlob=b"none", **ignore)
    assert (code, "'keyId'" in message) == ("ValidationException", True)
    other = create_key(kms, "mac")["KeyId"]
    assert expect_error(kms, "Decrypt", KeyId=other, **ignore)[0] == "InvalidKeyUsageException"
    send(kms, "DisableKey", KeyId=name)
    assert expect_error(kms, "Decrypt", KeyId=name, **ignore)[0] == "DisabledException"
