"""Shows the age and the last use of access keys (``spec/last-used.md``)."""

from collections.abc import Iterable
from typing import Final

import msgspec

from keystead.core.identities.last_used import LastUses
from keystead.core.identities.principals import LongTermKey
from keystead.core.identities.session import format_iso_time
from keystead.output.formatting import format_elapsed

_IN_USE_MS: Final = 7 * 86_400_000
"""Long enough to notice a weekly job."""


class AccessKeyReport(msgspec.Struct, frozen=True):
    """An access key in JSON output. A time is empty if none is recorded."""

    id: str
    created: str
    last_used: str


class AccessKeyUsage(msgspec.Struct, frozen=True):
    """The recorded uses at one moment."""

    uses: LastUses
    now: int
    unread: frozenset[str] = frozenset()
    """The access keys whose uses could not be read."""

    def describe(self, key: LongTermKey) -> str:
        """Return the ID, the age and the last use of an access key."""
        use = self.uses.get(key.id)
        age = f"{format_elapsed(key.created, self.now)} old" if key.created else "age unknown"
        last_use = f"last use recorded {format_elapsed(use.time, self.now)} ago" if use else "no use recorded"
        if key.id in self.unread:
            last_use = "last use unknown"
        return f"{key.id}{'' if key.active else ' (inactive)'}: {age}, {last_use}"

    def build_report(self, key: LongTermKey) -> AccessKeyReport:
        """Return the same facts for programs."""
        use = self.uses.get(key.id)
        created = format_iso_time(key.created) if key.created else ""
        return AccessKeyReport(key.id, created, format_iso_time(use.time) if use else "")

    def describe_recent_use(self, key: LongTermKey) -> str:
        """Say when an active access key was used, if a client may still use it; otherwise return an empty string."""
        use = self.uses.get(key.id)
        if not key.active or use is None or self.now - use.time >= _IN_USE_MS:
            return ""
        return f"a use was recorded {format_elapsed(use.time, self.now)} ago"

    def list_warnings(self, deleted: Iterable[LongTermKey]) -> list[str]:
        """Return a warning for each of these access keys that a client may still use."""
        # Not "now fail": another host may lack the change.
        return [
            f"warning: clients that still have {key.id} will fail; {recent_use}"
            for key in deleted
            if (recent_use := self.describe_recent_use(key))
        ]
