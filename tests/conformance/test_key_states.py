"""Each operation on a key in each possible state, as in AWS's table "Key states of AWS KMS keys"."""

from typing import Any

import pytest

from tests.conformance.requests import CRYPTOGRAPHIC_OPERATIONS, expect_error, prepare_request, send

pytestmark = pytest.mark.slow

OPERATIONS_NEEDING_ENABLED_KEY = (
    *CRYPTOGRAPHIC_OPERATIONS,
    "CreateGrant",
    "DisableKeyRotation",
    "EnableKeyRotation",
    "RotateKeyOnDemand",
)
OPERATIONS_BLOCKED_BY_PENDING_DELETION = (
    "CreateAlias",
    "DisableKey",
    "EnableKey",
    "GetParametersForImport",
    "GetPublicKey",
    "ImportKeyMaterial",
    "ScheduleKeyDeletion",
    "TagResource",
    "UntagResource",
    "UpdateAlias",
    "UpdateKeyDescription",
)
ALWAYS_ALLOWED_OPERATIONS = (
    "DeleteImportedKeyMaterial",
    "DeleteAlias",
    "DescribeKey",
    "GetKeyLastUsage",
    "GetKeyPolicy",
    "GetKeyRotationStatus",
    "ListAliases",
    "ListGrants",
    "ListKeyPolicies",
    "ListKeyRotations",
    "ListResourceTags",
    "PutKeyPolicy",
    "RetireGrant",
    "RevokeGrant",
)
SETUP_REQUESTS_BY_STATE: dict[str, dict[str, dict[str, Any]]] = {
    "Enabled": {},
    "Disabled": {"DisableKey": {}},
    "PendingDeletion": {"ScheduleKeyDeletion": {"PendingWindowInDays": 7}},
}
"""What brings a new key to a state."""
PENDING_DELETION_ERROR = ("KMSInvalidStateException", "is pending deletion.")
NOT_PENDING_DELETION_ERROR = ("KMSInvalidStateException", "is not pending deletion.")
EXPECTED_ERRORS = {
    **{
        (operation, "Disabled"): ("DisabledException", "is disabled.")
        for operation in (*OPERATIONS_NEEDING_ENABLED_KEY, "GetPublicKey")
    },
    **{
        (operation, "PendingDeletion"): PENDING_DELETION_ERROR
        for operation in (*OPERATIONS_NEEDING_ENABLED_KEY, *OPERATIONS_BLOCKED_BY_PENDING_DELETION)
    },
    **{("CancelKeyDeletion", state): NOT_PENDING_DELETION_ERROR for state in ("Enabled", "Disabled")},
}
"""What is said of the key; everything else succeeds."""


@pytest.mark.parametrize("state", SETUP_REQUESTS_BY_STATE)
@pytest.mark.parametrize(
    "operation",
    [
        *OPERATIONS_NEEDING_ENABLED_KEY,
        *OPERATIONS_BLOCKED_BY_PENDING_DELETION,
        *ALWAYS_ALLOWED_OPERATIONS,
        "CancelKeyDeletion",
    ],
)
def test_the_key_state_decides_which_operations_succeed(kms: Any, operation: str, state: str) -> None:
    """The error begins with the key's ARN, and leaves the state unchanged."""
    key, members = prepare_request(kms, operation)
    for name, more in SETUP_REQUESTS_BY_STATE[state].items():
        send(kms, name, KeyId=key["KeyId"], **more)
    expected = EXPECTED_ERRORS.get((operation, state))
    if expected is None:
        send(kms, operation, **members)
        return
    code, words = expected
    assert expect_error(kms, operation, **members) == (code, f"{key['Arn']} {words}")
    response = send(kms, "DescribeKey", KeyId=key["KeyId"])["KeyMetadata"]
    assert (response["KeyState"], response["Enabled"]) == (state, state == "Enabled")
