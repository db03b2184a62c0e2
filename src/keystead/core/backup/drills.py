"""The records of drills, which alone show that the operators still have the secrets of a way back."""

from collections.abc import Iterable
from typing import Annotated, Final

import msgspec

DEFAULT_INTERVAL_DAYS: Final = 180
_DAY_MS: Final = 86_400_000
NO_MEMBER: Final = "none"
"""The member of a drill that has tried only the recovery key."""
STORED_OBJECTS: Final = "stored-objects"
"""In place of a recovery key: an operator has declared a test of their own copy of the embedded object store."""


class Drill(msgspec.Struct, frozen=True):
    """A drill that has restored a region."""

    member: str
    """The hexadecimal ID of the recovery member or HSM module that opened the keys; empty for the root secrets."""
    domain_version: int
    time: int
    recipient: str = ""
    """The fingerprint of the recovery key; empty if that is not known."""
    is_declared: bool = False
    """Whether only somebody's word shows the drill, so that it releases no backup."""
    backup: str = ""
    """The path in the target of the backup that it opened."""
    is_chosen: bool = False
    """Whether the operator chose that backup with ``--backup``."""


class FailedDrill(msgspec.Struct, frozen=True):
    """A drill of the newest backup with a current recovery key, which has failed because of the backup."""

    time: int
    reason: str


class DrillLog(msgspec.Struct, frozen=True):
    """What an installation knows of its drills."""

    drills: tuple[Drill, ...] = ()
    interval_days: Annotated[int, msgspec.Meta(ge=0)] = 0
    """The operators' limit on the age of a drill; 0 if they have set none."""
    domain_reverted_at: int = 0
    """When a backup target last showed that the domain had gone back in time."""

    def is_due(self, tried: int | None, now: int) -> bool:
        """Whether a drill is needed. The distance counts in both directions, because the clock may have been ahead."""
        return tried is None or abs(now - tried) >= (self.interval_days or DEFAULT_INTERVAL_DAYS) * _DAY_MS

    @property
    def objects_tried(self) -> int | None:
        """When a copy of the embedded object store was last declared to work."""
        return max((drill.time for drill in self.drills if drill.recipient == STORED_OBJECTS), default=None)


def add_drills(earlier: Iterable[Drill], new: Iterable[Drill]) -> tuple[Drill, ...]:
    """Return the last drill of each combination of secrets. A declared drill never replaces a real one."""
    last = {(drill.member, drill.recipient, drill.is_declared): drill for drill in (*earlier, *new)}
    return tuple(last.values())
