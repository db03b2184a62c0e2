"""The AWS actions that have the same effect as Keystead's own (``spec/policy.md``, Keystead's own actions).

Policies that are written for AWS shut a caller out with ``Deny kms:*``, which must not leave another way in.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple


class AwsEquivalent(NamedTuple):
    """What one of Keystead's own actions amounts to on AWS."""

    actions: tuple[str, ...] = ()
    """A Deny of any of these also denies Keystead's action."""
    conditions: Mapping[str, str] = {}
    """The condition values that such a request would always have."""


_WITHOUT_WAITING_PERIOD: Final = {"kms:schedulekeydeletionpendingwindowindays": "0"}
_EQUIVALENT_BY_ACTION: Final = {
    "keystead:LookupEvents": AwsEquivalent(("cloudtrail:LookupEvents",)),
    "keystead:ReinstateKey": AwsEquivalent(("kms:EnableKey",)),
    # Not ReEncryptFrom, because ReKey exists for callers who must not be able to read the data.
    "keystead:ReKey": AwsEquivalent(("kms:ReEncryptTo",)),
    "keystead:ReKeyToOtherKey": AwsEquivalent(("kms:ReEncryptFrom",), {"kms:reencryptonsamekey": "false"}),
    "keystead:SearchKeys": AwsEquivalent(("kms:ListKeys",)),
    "keystead:ShredKey": AwsEquivalent(("kms:ScheduleKeyDeletion",), _WITHOUT_WAITING_PERIOD),
    # Whoever suspends a key can destroy it at once, by discarding the private key.
    "keystead:SuspendKey": AwsEquivalent(("kms:DisableKey", "kms:ScheduleKeyDeletion"), _WITHOUT_WAITING_PERIOD),
    "tag:GetResources": AwsEquivalent(("kms:ListKeys",)),
}
_BY_LOWER_CASE_ACTION: Final = {action.lower(): entry for action, entry in _EQUIVALENT_BY_ACTION.items()}
_NO_EQUIVALENT: Final = AwsEquivalent()


def get_aws_equivalent(action: str) -> AwsEquivalent:
    """Return the equivalent of an action, ignoring case. It is empty for the actions of AWS KMS."""
    return _BY_LOWER_CASE_ACTION.get(action.lower(), _NO_EQUIVALENT)
