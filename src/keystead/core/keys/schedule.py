"""When a key is refused, and when it is marked. Between the two, the key is held (``spec/clock-gaps.md``)."""

from typing import Final

import msgspec

from keystead.core.clock_gaps import Time, Uptime
from keystead.core.encoding import Milliseconds
from keystead.core.keys.metadata import DAY_MS, KeyMetadata, get_rule_dates

MIN_HOLD_DAYS: Final = 30


class HoldTerms(msgspec.Struct, frozen=True, array_like=True):
    """Facts that lengthen holds. Only the coordinator knows them, so modules mark keys by the defaults."""

    lost_until: Time = 0
    """Changes before this time may have been lost."""
    uptime: Uptime = Uptime(0)

    def compute_end(self, start: int, hold_ms: int) -> int:
        """Return when a hold ends. Only running time counts, because nobody can miss a key at other times."""
        return start + hold_ms + self.uptime.measure_skipped_time(start)


DEFAULT_HOLD_TERMS: Final = HoldTerms()


class KeyDates(msgspec.Struct, frozen=True, array_like=True):
    """The dates at which a key that is not marked falls due. Each is 0 for never."""

    age_limit: Milliseconds
    disuse: Milliseconds
    hold_ms: Milliseconds
    """How long the key is held after ``disuse``, because the stored last use may not be the real one."""
    deletion: Milliseconds
    is_pending_deletion: bool
    """Also true for a primary key whose deletion has no date yet."""


class KeySchedule(KeyDates, frozen=True):
    """A key's dates, and whatever else a loss of changes may have brought back."""

    rule_set: Milliseconds = 0
    """When the owner last set the rule; 0 if that is not known."""
    expiry: Milliseconds = 0
    """The earliest expiry of imported material."""
    is_suspended: bool = False
    has_signers: bool = False

    @property
    def dates(self) -> KeyDates:
        """The part that answers ``ReadSchedules``."""
        return KeyDates(self.age_limit, self.disuse, self.hold_ms, self.deletion, self.is_pending_deletion)

    @property
    def rule_date(self) -> int:
        """When the shredding rule has the key refused."""
        return _find_earliest(self.age_limit, self.disuse)

    def compute_marking_date(self, terms: HoldTerms = DEFAULT_HOLD_TERMS) -> int:
        """Return when the key may be marked."""
        by_disuse = terms.compute_end(self.disuse, self.hold_ms) if self.disuse else 0
        by_age = self.age_limit
        if by_age and self.rule_set < terms.lost_until:  # one of the lost changes may have deleted the rule
            by_age = terms.compute_end(max(by_age, terms.lost_until), MIN_HOLD_DAYS * DAY_MS)
        return _find_earliest(by_age, self.deletion, by_disuse)


def build_schedule(metadata: KeyMetadata) -> KeySchedule:
    """Return a key's dates."""
    age_limit, disuse = get_rule_dates(metadata)
    hold_days = max(metadata.rule.unused if metadata.rule else 0, MIN_HOLD_DAYS)
    return KeySchedule(
        age_limit=age_limit,
        disuse=disuse,
        hold_ms=hold_days * DAY_MS,
        deletion=0 if metadata.replicas else metadata.deletion,
        is_pending_deletion=metadata.state in {"PendingDeletion", "PendingReplicaDeletion"},
        rule_set=_find_when_rule_was_set(metadata, age_limit),
        expiry=_find_earliest(*(version.expires for version in metadata.all_versions)),
        is_suspended=metadata.suspended is not None,
        has_signers=bool(metadata.signers),
    )


def _find_when_rule_was_set(metadata: KeyMetadata, age_limit: int) -> int:
    rule = metadata.rule
    # Owners cannot set a limit that the notice postpones. The end of the last replica has then moved ``since``.
    if rule is None or age_limit > metadata.created + rule.age * DAY_MS:
        return metadata.rule_repeated
    return max(rule.since, metadata.rule_repeated)


def _find_earliest(*dates: int) -> int:
    return min(filter(None, dates), default=0)
