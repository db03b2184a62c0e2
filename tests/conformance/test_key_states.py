"""Each operation on a key in each possible state, as in AWS's table "Key states of AWS KMS keys"."""

from typing import Any

import pytest

from tests.conformance.requests import CRYPTOGRAPHIC_OPERATIONS, expect_error, prepare_request, send

pytestmark = pytest.mark.slow

USES = (*CRYPTOGRAPHIC_OPERATIONS, "CreateGrant", "DisableKeyRotation", "EnableKeyRotation", "RotateKeyOnDemand")
CHANGES = (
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
ALWAYS = (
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
STATES: dict[str, dict[str, dict[str, Any]]] = {
    "Enabled": {},
    "Disabled": {"DisableKey": {}},
    "PendingDeletion": {"ScheduleKeyDeletion": {"PendingWindowInDays": 7}},
}
"""What brings a new key to a state."""
PENDING = ("KMSInvalidStateException", "is pending deletion.")
NOT_PENDING = ("KMSInvalidStateException", "is not pending deletion.")
REFUSED = {
    **{(operation, "Disabled"): ("DisabledException", "is disabled.") for operation in (*USES, "GetPublicKey")},
    **{(operation, "PendingDeletion"): PENDING for operation in (*USES, *CHANGES)},
    **{("CancelKeyDeletion", state): NOT_PENDING for state in ("Enabled", "Disabled")},
}
"""What is said of the key; everything else succeeds."""


@pytest.mark.parametrize("state", STATES)
@pytest.mark.parametrize("operation", [*USES, *CHANGES, *ALWAYS, "CancelKeyDeletion"])
def test_the_key_state_decides_which_operations_succeed(kms: Any, operation: str, state: str) -> None:
    """The error begins with the key's ARN, and leaves the state unchanged."""
    key, members = prepare_request(kms, operation)
    for name, more in STATES[state].items():
        send(kms, name, KeyId=key["KeyId"], **more)
    expected = REFUSED.get((operation, state))
    if expected is None:
        send(kms, operation, **members)
        return
    code, words = expected
    assert expect_error(kms, operation, **members) == (code, f"{key['Arn']} {words}")
    response = send(kms, "DescribeKey", KeyId=key["KeyId"])["KeyMetadata"]
    assert (response["KeyState"], response["Enabled"]) == (state, state == "Enabled")
