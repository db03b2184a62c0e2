"""The keys that a sweep reports to operators because they are about to be destroyed (``spec/clock-gaps.md``)."""

from collections.abc import Iterator
from typing import Final, Literal, TypeAlias

import msgspec

from keystead.core.clock_gaps import ClockHistory, Time
from keystead.core.keys.metadata import DAY_MS, MIN_SHREDDING_NOTICE_MS
from keystead.core.keys.schedule import HoldTerms, KeySchedule
from keystead.identifiers import KeyId

MAX_NAMED_KEYS: Final = 100
REQUEST_MEMORY_MS: Final = 3 * DAY_MS
"""How long a refused request is reported. It outlasts a weekend."""
EndingKind: TypeAlias = Literal["held", "due soon", "pending deletion", "expiring", "suspended", "requested"]
_KINDS_OF_VERSION_8: Final = ("held", "due soon", "pending deletion")


class Ending(msgspec.Struct, frozen=True):
    """A key that a date will destroy or leave without material, or that only its owner's secret opens."""

    key: KeyId
    kind: EndingKind
    due: Time
    """0 for a suspension, and for a deletion that waits for replicas. For ``requested``, the last refused request."""
    held_until: Time = 0
    """When the key is marked if Keystead keeps running; 0 if there is no hold."""
    may_be_outdated: bool | msgspec.UnsetType = msgspec.UNSET
    """Set if the key is kept because a change to it may be lost."""
    has_signers: bool | msgspec.UnsetType = msgspec.UNSET


class Endings(msgspec.Struct):
    """The result of one sweep. Each kind has its own limit, so that many held keys hide no others."""

    checked: Time = 0
    counts: dict[EndingKind, int] = {}
    named: list[Ending] = []
    other_counts: dict[EndingKind, int] = {}
    others: list[Ending] = []
    """The stored format keeps these kinds out of ``named``."""

    @property
    def earliest_expiry(self) -> int:
        """When the first of the listed imported material expires; 0 if there is none."""
        return min((ending.due for ending in self.others if ending.kind == "expiring"), default=0)

    def add(self, ending: Ending) -> bool:
        """Count a key, and return whether there was room to name it."""
        is_known = ending.kind in _KINDS_OF_VERSION_8
        counts, named = (self.counts, self.named) if is_known else (self.other_counts, self.others)
        counts[ending.kind] = counts.get(ending.kind, 0) + 1
        has_room = counts[ending.kind] <= MAX_NAMED_KEYS
        if has_room:
            named.append(ending)
        return has_room


def find_endings(
    key: KeyId,
    schedule: KeySchedule,
    terms: HoldTerms,
    history: ClockHistory,
    *,
    awaits_backup: bool,
    requested: int = 0,
) -> Iterator[Ending]:
    """Yield what operators must know about a key that the sweep has not marked, and last refused at ``requested``."""
    now, due = history.seen, schedule.rule_date
    soon = now + MIN_SHREDDING_NOTICE_MS
    marking_date = schedule.compute_marking_date(terms)
    is_extended_by_loss = marking_date > schedule.compute_marking_date(HoldTerms(uptime=terms.uptime))
    may_be_outdated = is_extended_by_loss or (awaits_backup and 0 < marking_date <= now) or msgspec.UNSET
    has_signers = schedule.has_signers or msgspec.UNSET
    if 0 < due <= min(marking_date, soon):
        held_until = marking_date if marking_date > max(due, now) else 0
        yield Ending(key, "held" if due <= now else "due soon", due, held_until, may_be_outdated, has_signers)
    # The data may lack a cancellation, an import with a later expiry, or a reinstatement.
    may_lack_changes = awaits_backup or bool(history.gaps)
    if schedule.is_pending_deletion and may_lack_changes:
        yield Ending(
            key, "pending deletion", schedule.deletion, may_be_outdated=may_be_outdated, has_signers=has_signers
        )
    if schedule.expiry and (may_lack_changes or schedule.expiry <= soon):
        yield Ending(key, "expiring", schedule.expiry)
    if schedule.is_suspended and may_lack_changes:
        yield Ending(key, "suspended", 0)
    if abs(now - requested) < REQUEST_MEMORY_MS and (schedule.is_pending_deletion or 0 < due <= now):
        yield Ending(key, "requested", requested)
