"""Messages for counting one account's events (``spec/event-lookup.md``, section 6).

As for a lookup, a module authorizes the request by signing a *permit*, which the front end sends to the event readers.
"""

from typing import Annotated, Final

import msgspec
from msgspec import Meta

from keystead.core.encoding import Milliseconds, ModuleIdField, StrictCodec
from keystead.core.protocols.signed import SignedMessageCodec
from keystead.primitives.labels import DomainSeparationLabel

TIME_SLOT_DURATION_MS: Final = 900_000
"""Events are counted by quarter of an hour, so that a period can start at a full hour in every time zone."""
MAX_PERIODS_PER_QUERY: Final = 1_000
MAX_RANKING_ENTRIES: Final = 1_000
"""The number of callers, keys and operations that an event reader returns for each module."""

EventCount = Annotated[int, Meta(ge=0, le=2**48)]
Ranking = Annotated[tuple[tuple[str, EventCount], ...], Meta(max_length=MAX_RANKING_ENTRIES)]
"""Names with their numbers of events, most frequent first."""


class CountQuery(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Selects the events of one account to count. An empty filter matches every event."""

    account: str
    first_slot: Annotated[int, Meta(ge=0)]
    """The start of the first period, in slots since the Unix epoch."""
    slots_per_period: Annotated[int, Meta(ge=1)]
    periods: Annotated[int, Meta(ge=1, le=MAX_PERIODS_PER_QUERY)]
    key: str = ""
    """A key ID or key ARN."""
    user_name: str = ""
    """The name of a user, role or session; or ``user/NAME``, ``role/NAME`` or ``assumed-role/ROLE/SESSION``."""
    effects: tuple[str, ...] = ()
    """The categories of operations to count: ``use``, ``reading`` or ``change`` (``Operation.effect``)."""
    has_error: bool | None = None

    @property
    def time_slots(self) -> range:
        """The 15-minute intervals that the query covers, numbered from the Unix epoch."""
        return range(self.first_slot, self.first_slot + self.slots_per_period * self.periods)


class CountPermit(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A module's signed statement that its bearer may get the counts of these events from an event reader."""

    module: ModuleIdField
    expires: Milliseconds
    query: CountQuery


class AuditTrailCounts(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An event reader's counts for one module. The first four fields are as in AuditTrailEvents."""

    module: ModuleIdField
    statement: bytes
    since: Milliseconds
    until: Milliseconds
    periods: tuple[tuple[EventCount, EventCount], ...]
    """The numbers of successful and of failed requests in each period, oldest first."""
    callers: Ranking
    """Users and roles are named ``user/NAME`` and ``role/NAME``. Event readers of version 0.12 send the name alone.

    Ends with 0.14.
    """
    operations: Ranking
    keys: Ranking
    keys_since: Milliseconds
    """``keys`` covers only the events from this time on; 0 if it covers all periods."""


SIGNED_COUNT_QUERY_CODEC: Final[SignedMessageCodec[CountPermit]] = SignedMessageCodec(
    CountPermit, DomainSeparationLabel.EVENT_COUNT_PERMIT, "a permit to count events"
)
AUDIT_EVENT_COUNTS_CODEC: Final[StrictCodec[tuple[AuditTrailCounts, ...]]] = StrictCodec(
    tuple[AuditTrailCounts, ...], "counts from an event reader"
)
