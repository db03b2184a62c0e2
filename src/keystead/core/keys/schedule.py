"""When a key is refused, and when it is marked. Between the two, an unused key is held (``spec/shredding.md``)."""

from typing import Final

import msgspec

from keystead.core.encoding import Milliseconds
from keystead.core.keys.metadata import DAY_MS, KeyMetadata, get_rule_dates

MIN_HOLD_DAYS: Final = 30


class KeySchedule(msgspec.Struct, frozen=True, array_like=True):
    """The dates at which a key that is not marked falls due. Each is 0 for never."""

    age_limit: Milliseconds
    disuse: Milliseconds
    hold_ms: Milliseconds
    """How long the key is held after ``disuse``, because the stored last use may not be the real one."""
    deletion: Milliseconds
    is_pending_deletion: bool
    """Also true for a primary key whose deletion has no date yet."""

    @property
    def rule_date(self) -> int:
        """When the shredding rule has the key refused."""
        return _find_earliest(self.age_limit, self.disuse)

    def compute_marking_date(self, skipped_ms: int = 0) -> int:
        """Return when the key may be marked. ``skipped_ms`` is the time since ``disuse`` that was no running time."""
        end_of_hold = self.disuse + self.hold_ms + skipped_ms if self.disuse else 0
        return _find_earliest(self.age_limit, self.deletion, end_of_hold)


def build_schedule(metadata: KeyMetadata) -> KeySchedule:
    """Return a key's dates."""
    age_limit, disuse = get_rule_dates(metadata)
    hold_days = max(metadata.rule.unused if metadata.rule else 0, MIN_HOLD_DAYS)
    deletion = 0 if metadata.replicas else metadata.deletion
    is_pending = metadata.state in {"PendingDeletion", "PendingReplicaDeletion"}
    return KeySchedule(age_limit, disuse, hold_days * DAY_MS, deletion, is_pending)


def _find_earliest(*dates: int) -> int:
    return min(filter(None, dates), default=0)
