"""The keys that a sweep reports to operators because they are about to be destroyed (``spec/clock-gaps.md``)."""

from collections.abc import Iterator
from typing import Final, Literal, TypeAlias

import msgspec

from keystead.core.clock_gaps import ClockHistory, Time
from keystead.core.keys.metadata import MIN_SHREDDING_NOTICE_MS
from keystead.core.keys.schedule import KeySchedule
from keystead.identifiers import KeyId

MAX_NAMED_KEYS: Final = 100
EndingKind: TypeAlias = Literal["held", "due soon", "pending deletion"]


class Ending(msgspec.Struct, frozen=True):
    """A key that its rule or its scheduled deletion will destroy."""

    key: KeyId
    kind: EndingKind
    due: Time
    """0 for a deletion that waits for replicas."""
    held_until: Time = 0
    """When the key is marked if Keystead keeps running; 0 unless disuse makes it due."""


class Endings(msgspec.Struct):
    """The result of one sweep. Each kind has its own limit, so that many held keys hide no others."""

    checked: Time = 0
    counts: dict[EndingKind, int] = {}
    named: list[Ending] = []

    def add(self, ending: Ending) -> bool:
        """Count a key, and return whether there was room to name it."""
        self.counts[ending.kind] = self.counts.get(ending.kind, 0) + 1
        has_room = self.counts[ending.kind] <= MAX_NAMED_KEYS
        if has_room:
            self.named.append(ending)
        return has_room


def find_endings(key: KeyId, schedule: KeySchedule, marking_date: int, history: ClockHistory) -> Iterator[Ending]:
    """Yield what operators must know about a key that the sweep has not marked."""
    due = schedule.rule_date
    if 0 < due <= min(marking_date, history.seen + MIN_SHREDDING_NOTICE_MS):
        held_until = marking_date if marking_date > max(due, history.seen) else 0
        yield Ending(key, "held" if due <= history.seen else "due soon", due, held_until)
    if schedule.is_pending_deletion and history.gaps:  # a restore may have lost the cancellation
        yield Ending(key, "pending deletion", schedule.deletion)
