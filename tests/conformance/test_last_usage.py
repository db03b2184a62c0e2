"""GetKeyLastUsage with boto3: empty for an unused key, then the last operation and its time, to the hour."""

from datetime import timedelta
from typing import Any
from uuid import UUID

import pytest
from botocore import xform_name
from cryptography.hazmat.primitives.asymmetric.mlkem import MLKEM768PublicKey
from cryptography.hazmat.primitives.serialization import load_der_public_key

from tests.conformance.requests import (
    CRYPTOGRAPHIC_OPERATIONS,
    KEM_MEMBERS,
    create_key,
    expect_error,
    prepare_request,
    send,
)

pytestmark = pytest.mark.slow

MAX_CLOCK_SKEW = timedelta(minutes=5)
"""How far clocks may differ."""
OPERATIONS_NEEDING_PRIOR_USE = frozenset({"Decapsulate", "Decrypt", "ReEncrypt", "Verify", "VerifyMac"})
"""Those that need another use before them."""


@pytest.mark.parametrize("operation", sorted({*CRYPTOGRAPHIC_OPERATIONS} - OPERATIONS_NEEDING_PRIOR_USE))
def test_only_successful_uses_are_reported(kms: Any, operation: str) -> None:
    """By key id or ARN. Descriptions and refused requests do not count."""
    key, members = prepare_request(kms, operation)
    send(kms, "DescribeKey", KeyId=key["KeyId"])
    assert expect_error(kms, operation, DryRun=True, **members)[0] == "DryRunOperationException"
    created = key["CreationDate"]
    unused = {"KeyId": key["KeyId"], "KeyLastUsage": {}, "KeyCreationDate": created, "TrackingStartDate": created}
    assert send(kms, "GetKeyLastUsage", KeyId=key["KeyId"]) == unused
    request = getattr(kms, xform_name(operation))(**members)["ResponseMetadata"]["RequestId"]
    used = send(kms, "GetKeyLastUsage", KeyId=key["Arn"])["KeyLastUsage"]
    assert (used["Operation"], used["KmsRequestId"]) == (operation, request)
    assert UUID(used["CloudTrailEventId"]) != UUID(request)
    assert abs(used["Timestamp"] - created) < MAX_CLOCK_SKEW


def test_reencrypt_counts_as_a_use_of_the_destination_key(kms: Any) -> None:
    """The source key was already used within the hour."""
    _, members = prepare_request(kms, "ReEncrypt")
    other = create_key(kms)["KeyId"]
    send(kms, "ReEncrypt", **{**members, "DestinationKeyId": other})
    assert send(kms, "GetKeyLastUsage", KeyId=other)["KeyLastUsage"]["Operation"] == "ReEncrypt"


def test_decapsulation_counts_as_a_use(kms: Any) -> None:
    """GetPublicKey does not."""
    key = create_key(kms, "encapsulation")["KeyId"]
    public = load_der_public_key(send(kms, "GetPublicKey", KeyId=key)["PublicKey"])
    assert isinstance(public, MLKEM768PublicKey)
    shared, encapsulated = public.encapsulate()
    opened = send(kms, "Decapsulate", KeyId=key, SharedSecretCiphertextBlob=encapsulated, **KEM_MEMBERS)
    assert opened["SharedSecret"] == shared
    assert send(kms, "GetKeyLastUsage", KeyId=key)["KeyLastUsage"]["Operation"] == "Decapsulate"
