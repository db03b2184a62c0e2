"""The state machine of a domain key rotation, and the conditions for starting and finishing one."""

from collections.abc import Iterable, Mapping, Sequence
from enum import IntEnum, unique
from typing import Final

import msgspec

from keystead.core.domain.state import DomainKeyStatus, DomainState
from keystead.core.failures import Failure, FailureCode
from keystead.errors import RotationDenied
from keystead.identifiers import DomainKeyId

UNSET_TIMESTAMP: Final = 0


@unique
class RotationStage(IntEnum):
    """The stage that a rotation has reached. Numbers are never reused."""

    PLANNED = 1
    """The new domain key is not installed yet."""
    ADDED = 2
    """All members have the new domain key."""
    FENCED = 3
    """The key repository accepts no more records under the old domain keys."""
    RESEALING = 4
    """Modules rewrap the records."""
    RESEALED = 5
    """Only keys marked for shredding still depend on an old domain key."""
    RETIRED = 6
    """Members no longer decrypt with the old domain keys. This can be undone."""
    DROPPED = 7
    """The old domain keys are deleted everywhere."""
    ABORTED = 8
    """An operator aborted the rotation. The old domain keys remain. If writes under them were blocked, they stay
    blocked.
    """
    TAKEN_OVER = 9
    """A newer rotation started before the old domain keys were dropped, and includes them."""


@unique
class RotationEvent(IntEnum):
    """An event that moves a rotation to another stage. Numbers are never reused."""

    INSTALLED_EVERYWHERE = 1
    """All members have a newer domain key."""
    OLD_KEYS_FENCED = 2
    """The key repository rejects new records under the old domain keys."""
    REWRAP_STARTED = 3
    ALL_REWRAPPED = 4
    RECORDS_FOUND = 5
    """A record needs rewrapping again, for example after a backup was restored."""
    OLD_KEYS_RETIRED = 6
    OLD_KEYS_REINSTATED = 7
    OLD_KEYS_DROPPED = 8
    ABORT_ORDERED = 9
    NEXT_ROTATION_STARTED = 10


TRANSITIONS: Final[Mapping[tuple[RotationStage, RotationEvent], RotationStage]] = {
    (RotationStage.PLANNED, RotationEvent.INSTALLED_EVERYWHERE): RotationStage.ADDED,
    (RotationStage.ADDED, RotationEvent.OLD_KEYS_FENCED): RotationStage.FENCED,
    (RotationStage.FENCED, RotationEvent.REWRAP_STARTED): RotationStage.RESEALING,
    (RotationStage.RESEALING, RotationEvent.ALL_REWRAPPED): RotationStage.RESEALED,
    (RotationStage.RESEALED, RotationEvent.RECORDS_FOUND): RotationStage.RESEALING,
    (RotationStage.RESEALED, RotationEvent.OLD_KEYS_RETIRED): RotationStage.RETIRED,
    (RotationStage.RESEALED, RotationEvent.OLD_KEYS_DROPPED): RotationStage.DROPPED,
    (RotationStage.RETIRED, RotationEvent.OLD_KEYS_REINSTATED): RotationStage.RESEALED,
    (RotationStage.RETIRED, RotationEvent.OLD_KEYS_DROPPED): RotationStage.DROPPED,
    (RotationStage.RETIRED, RotationEvent.NEXT_ROTATION_STARTED): RotationStage.TAKEN_OVER,
    (RotationStage.PLANNED, RotationEvent.ABORT_ORDERED): RotationStage.ABORTED,
    (RotationStage.ADDED, RotationEvent.ABORT_ORDERED): RotationStage.ABORTED,
    (RotationStage.FENCED, RotationEvent.ABORT_ORDERED): RotationStage.ABORTED,
    (RotationStage.RESEALING, RotationEvent.ABORT_ORDERED): RotationStage.ABORTED,
    (RotationStage.RESEALED, RotationEvent.ABORT_ORDERED): RotationStage.ABORTED,
}
"""The next stage, by current stage and event. The coordinator stores each stage before it starts that stage's work, so
that it can continue after a restart.
"""

FINAL_STAGES: Final = frozenset({RotationStage.DROPPED, RotationStage.ABORTED, RotationStage.TAKEN_OVER})
"""Another rotation may start once the previous one is in one of these stages."""


@unique
class RotationCause(IntEnum):
    """Why a rotation started. Numbers are never reused."""

    ORDER = 1
    """An operator requested the rotation."""
    AGE = 2
    """The newest domain key reached its maximum age."""
    OPERATIONS = 3
    """The newest domain key reached its maximum number of operations."""


class Rotation(msgspec.Struct, frozen=True, kw_only=True):
    """The replacement of all old domain keys by a new one."""

    number: int
    """Counts up from 1."""
    cause: RotationCause
    begun: int
    """When the rotation started, in milliseconds since the epoch."""
    old: tuple[DomainKeyId, ...]
    """The domain keys that existed when the rotation started, oldest first."""
    stage: RotationStage = RotationStage.PLANNED
    paused: bool = False
    limit: int = 0
    """Maximum number of keys to rewrap per second; 0 for no limit."""
    orders: int = 0
    """The number of operator commands executed so far; it prevents the replay of a signed command."""
    waived: bool = False
    """Whether an operator waived the backup that is normally required before a drop."""
    retired: int = UNSET_TIMESTAMP
    """When the coordinator saw that all old domain keys were retired."""
    rewrapped: int = 0
    """Keys rewrapped so far."""
    last_rewrap: int = UNSET_TIMESTAMP
    """When a key was last rewrapped."""
    revision: int = 0
    """Increases with every stored change, except changes of ``rewrapped`` and ``last_rewrap``."""

    @property
    def is_unfinished(self) -> bool:
        """Whether the rotation has work left, which is the case in every stage except those in FINAL_STAGES."""
        return self.stage not in FINAL_STAGES

    @property
    def is_paused(self) -> bool:
        """Whether the rotation waits for an operator to resume it. A pause ends with its rotation."""
        return self.paused and self.is_unfinished

    @property
    def is_stopped(self) -> bool:
        """Whether an operator has paused or aborted the rotation."""
        return self.is_paused or self.stage is RotationStage.ABORTED

    def apply_event(self, event: RotationEvent) -> Rotation:
        """Return the rotation after an event; raises RotationDenied if the event is impossible at this stage."""
        next_stage = TRANSITIONS.get((self.stage, event))
        if next_stage is None:
            raise RotationDenied(f"this step is not possible while the rotation is {self.stage.name.lower()}")
        return msgspec.structs.replace(self, stage=next_stage)


class RotationLimits(msgspec.Struct, frozen=True):
    """The limits at which a rotation starts automatically; 0 disables a limit."""

    age: int = 0
    """Maximum age of the newest domain key in milliseconds."""
    operations: int = 0
    """Maximum number of operations under the newest domain key, by all members."""

    def get_reason_to_rotate(self, age: int, operations: int) -> RotationCause | None:
        """Return why the domain key is due for rotation: its age or its number of operations. None if it is not due."""
        if 0 < self.age <= age:
            return RotationCause.AGE
        if 0 < self.operations <= operations:
            return RotationCause.OPERATIONS
        return None


def detect_rotation_event(rotation: Rotation, state: DomainState) -> RotationEvent | None:
    """Compare a rotation with the domain's current state, and return the event that has occurred, or None.

    The new domain key may have been installed, or the old ones retired, reinstated or dropped. Only a quorum can retire
    or drop a key, so the rotation has to detect these steps.
    """
    listed = {entry.id: entry for entry in state.domain_keys}
    remaining = [listed[key] for key in rotation.old if key in listed]
    if rotation.stage is RotationStage.PLANNED and state.domain_keys[-1].id not in rotation.old:
        return RotationEvent.INSTALLED_EVERYWHERE
    if rotation.stage in {RotationStage.RESEALED, RotationStage.RETIRED}:
        return _detect_status_change_of_old_keys(
            rotation.stage, [entry.status is DomainKeyStatus.RETIRED for entry in remaining]
        )
    return None


def _detect_status_change_of_old_keys(stage: RotationStage, retired: list[bool]) -> RotationEvent | None:
    if not retired:
        return RotationEvent.OLD_KEYS_DROPPED
    if stage is RotationStage.RESEALED:
        return RotationEvent.OLD_KEYS_RETIRED if all(retired) else None
    return None if all(retired) else RotationEvent.OLD_KEYS_REINSTATED


def list_reasons_to_keep_old_keys(
    rotation: Rotation,
    state: DomainState,
    live: int,
    backups: Iterable[frozenset[DomainKeyId]],
    now: int,
    replicas_behind: Sequence[str] = (),
) -> tuple[Failure, ...]:
    """Return the reasons why the old domain keys cannot be destroyed yet. The reasons appear in JSON output.

    ``backups`` lists the domain keys that each backup needs, for the backups started after the last rewrap. At least
    one of these must need none of the old domain keys, or no restorable backup would remain.

    A lagging database replica is also a reason to wait. It may still have records under the old domain keys, and could
    become the primary.
    """
    reasons = []
    wait_ms = rotation.retired + state.parameters.retirement_ms - now
    if rotation.stage is not RotationStage.RETIRED:
        reasons.append(Failure("all keys must be re-encrypted, and the old domain keys out of use"))
    if live:
        reasons.append(Failure(f"{live} keys still depend on the old domain keys"))
    if rotation.stage is RotationStage.RETIRED and wait_ms > 0:
        reasons.append(Failure(f"the old domain keys must be retired for {_round_up_to_seconds(wait_ms)} s more"))
    if not (rotation.waived or any(needed.isdisjoint(rotation.old) for needed in backups)):
        text = "there is no backup that was begun after the last rewrap and does not need the old domain keys"
        reasons.append(Failure(text, FailureCode.DROP_NEEDS_BACKUP))
    return (*reasons, *(Failure(f"replicas of the database may lack rewrapped keys: {lag}") for lag in replicas_behind))


def find_dropped_domain_keys(before: DomainState, after: DomainState) -> frozenset[DomainKeyId]:
    """Return the domain keys that a change deletes."""
    return _get_domain_key_ids(before) - _get_domain_key_ids(after)


def find_newly_retired_domain_keys(before: DomainState, after: DomainState) -> frozenset[DomainKeyId]:
    """Return the domain keys that a change retires."""
    return after.retired_key_ids - before.retired_key_ids


def _get_domain_key_ids(state: DomainState) -> frozenset[DomainKeyId]:
    return frozenset(DomainKeyId(entry.id) for entry in state.domain_keys)


def _round_up_to_seconds(milliseconds: int) -> int:
    return -(-milliseconds // 1000)
