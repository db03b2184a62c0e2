"""Key states, and which of them allow an operation (AWS KMS Developer Guide, "Key states of AWS KMS keys").

Each row in the table of operations names one of the rules defined here. ``docs/reference/key-states.md`` is generated
from those rows.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final, TypeAlias

from keystead.core.keys.imported import is_complete
from keystead.core.keys.metadata import EXTERNAL, KeyMetadata, end_date
from keystead.core.protocols.aws_json.shapes import KeyState
from keystead.core.replication.shared import lacks_pending
from keystead.errors import ServiceError

Refusals: TypeAlias = Mapping[KeyState, str]
"""The key states that reject an operation, each with the words that describe the key in the error message."""

_DESCRIPTIONS: Final[Refusals] = MappingProxyType(
    {
        "Enabled": "not pending deletion",  # only CancelKeyDeletion rejects such a key
        "Disabled": "disabled",
        "PendingDeletion": "pending deletion",
        "PendingReplicaDeletion": "pending replica deletion",
        "PendingImport": "pending import",
        "Unavailable": "unavailable",
        "Creating": "creating",
        "Updating": "updating",
    }
)
STATES: Final = tuple(_DESCRIPTIONS)
_SWITCHED: Final = frozenset(("Enabled", "Disabled"))


def only(*allowed: KeyState) -> Refusals:
    """Return the rule that allows an operation only in these states."""
    return MappingProxyType({state: words for state, words in _DESCRIPTIONS.items() if state not in allowed})


ANY: Final = only(*STATES)
USE: Final = only("Enabled", "Updating")
"""For operations that use key material."""
CHANGE: Final = only("Enabled", "Disabled", "PendingImport", "Unavailable", "Creating", "Updating")
"""For changes of a key's aliases, tags or description."""
SWITCH: Final = only("Enabled", "Disabled", "Unavailable")
"""For EnableKey and DisableKey."""
ROTATION: Final = only("Enabled", "PendingImport", "Unavailable", "Updating")
"""For automatic rotation. The handlers themselves reject imported keys and keys in key stores, which have none."""
SCHEDULE_DELETION: Final[Refusals] = MappingProxyType(
    # Terraform's provider treats a key as deleted only if a repeated ScheduleKeyDeletion returns "is pending deletion".
    {
        **only("Enabled", "Disabled", "PendingImport", "Unavailable", "Creating"),
        "PendingReplicaDeletion": "pending deletion",
    }
)
CANCEL_DELETION: Final[Refusals] = MappingProxyType(
    dict.fromkeys(only("PendingDeletion", "PendingReplicaDeletion"), "not pending deletion")
)


def admit(metadata: KeyMetadata, refusals: Refusals, now: int, *, connected: bool = True) -> None:
    """Raise an error if the key's state does not allow the operation.

    A suspended key counts as disabled. For ``connected``, see ``get_effective_state``.

    Raises:
        ServiceError: DisabledException or KMSInvalidStateException.
    """
    words = refusals.get(effective_state(metadata, now, connected=connected))
    if words is not None:
        code = "DisabledException" if words == _DESCRIPTIONS["Disabled"] else "KMSInvalidStateException"
        raise ServiceError(code, f"{metadata.arn} is {words}.")


def is_gone(metadata: KeyMetadata, now: int) -> bool:
    """Whether the key no longer exists for callers: it is marked for shredding, or its end date has passed."""
    return metadata.shredded > 0 or 0 < end_date(metadata) <= now


def is_steady(metadata: KeyMetadata) -> bool:
    """Whether the key's state depends on its metadata alone, not on time or a key store."""
    return (
        metadata.outer_store is None
        and end_date(metadata) == 0
        and not any(version.expires for version in metadata.materials)
    )


def effective_state(metadata: KeyMetadata, now: int, *, connected: bool = True) -> KeyState:
    """Return the key state that callers see.

    ``connected`` is false if the key is in a disconnected custom key store, which makes it Unavailable. PendingImport
    is not stored: it follows from missing or expired material.
    """
    if metadata.state in _SWITCHED:
        if not connected:
            return "Unavailable"
        if metadata.origin == EXTERNAL and not is_complete(metadata, now):
            return "PendingImport"
        if metadata.suspended is not None:
            return "Disabled"
        if _steps_down(metadata):
            return "Updating"
    return metadata.state


def _steps_down(metadata: KeyMetadata) -> bool:
    """Whether the key used to be the primary, and the new primary has not acknowledged the change yet.

    This is false for a replica that is only reporting missing pending material.
    """
    related = metadata.multi_region
    return (
        related is not None
        and metadata.is_replica
        and related.primary in related.unacknowledged
        and not lacks_pending(metadata)
    )
