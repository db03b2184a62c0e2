"""Verifies the responses of several hosts' event readers, and merges them into one page of an account's events.

Event readers are not trusted to return everything. A module signs the end of each account's hash chain, so missing
events are detected, unless the query filters by an attribute or ends in the past.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.audit.blocks import ACCOUNT_USES, NO_USE, AccountEnd, AccountUses, account_digest
from keystead.core.audit.reading import AuditEntry, entries_in
from keystead.core.protocols.event_lookup import (
    FOREVER,
    MOST_EVENTS,
    STATEMENTS,
    AccountStatement,
    EventQuery,
    TrailEvents,
    TrailPlace,
)
from keystead.errors import FormatError, TrailBroken
from keystead.identifiers import ModuleId

FRESH: Final = 60_000
"""How long a module's signed statement counts as current."""


class FoundEvents(msgspec.Struct, gc=False):
    """The verified events of one module."""

    module: ModuleId
    entries: list[tuple[AuditEntry, bytes]]
    """The newest events, oldest first, each with the digest of its AccountRecords. Paging removes them.

    One more than fits on a page is enough to know where the next page starts.
    """
    rest: AccountEnd
    """The end of the account's hash chain before these events."""
    has_more: bool
    """Whether there are older events."""
    until: int
    """Time up to which all events are known, in milliseconds since the Unix epoch; 0 if unknown."""
    is_present: bool
    """Whether a recent signed statement of the module confirms ``until``."""
    since: int
    """Time since which events are known; 0 if that covers the whole query."""

    @property
    def place(self) -> TrailPlace:
        """The position at which the next page starts."""
        if self.entries:
            entry, digest = self.entries[-1]
            return TrailPlace(self.module, AccountEnd(entry.account_number, digest))
        return TrailPlace(self.module, self.rest if self.has_more else NO_USE)


def verified_events(
    answer: TrailEvents, query: EventQuery, end: AccountEnd | None, ed25519: bytes | None, now: int, *, is_first: bool
) -> FoundEvents:
    """Verify an event reader's response about one module; raises Refusal if events are missing or altered.

    ``end`` is where the previous page ended, or None if it had no events of this module. ``ed25519`` is the module's
    public key, or None if it is no longer a member. ``is_first`` is true for the first page.
    """
    said = _stated(answer, query, ed25519) if answer.statement and ed25519 is not None else None
    if said is not None and is_first and query.end == FOREVER:
        end = said.end
    uses = [_decoded(encoded, query) for encoded in answer.uses]
    digests = list(map(account_digest, answer.uses))
    last = FOREVER if end is None else end.uses
    if query.attribute:
        _require_order(last, uses)
    else:
        _require_all(answer, query.start, end, uses, digests)
    if answer.has_more and not uses:
        raise TrailBroken("the reader says that there are more events, and shows none")
    entries: list[tuple[AuditEntry, bytes]] = []
    for used, digest in zip(uses, digests, strict=True):
        if query.start <= used.time <= query.end and len(entries) <= MOST_EVENTS:
            entries += [(entry, digest) for entry in _newest(answer.module, used, last)]
    since = max(answer.since, 0 if said is None else said.since)
    return FoundEvents(
        module=answer.module,
        entries=entries[::-1],
        rest=uses[-1].before if uses else end or NO_USE,
        has_more=answer.has_more,
        until=answer.until if said is None else said.time,
        is_present=said is not None and said.time > now - FRESH,
        since=since if since > query.start else 0,
    )


def _newest(module: ModuleId, used: AccountUses, last: int) -> list[AuditEntry]:
    """Return up to one page plus one of the records up to sequence number ``last``, newest first."""
    end = min(len(used.uses), last - used.before.uses)
    start = max(end - MOST_EVENTS - 1, 0)
    before = replace(used.before, uses=used.before.uses + start)
    found = list(entries_in(module, replace(used, uses=used.uses[start:end], before=before)))
    if any(":" in entry.standing.action for entry in found):  # as in the trail of an authentication service
        raise FormatError("the reader shows events that no module writes")
    return found[::-1]


def _stated(answer: TrailEvents, query: EventQuery, ed25519: bytes) -> AccountStatement:
    """Verify and return the module's signed statement about its audit trail; raises Refusal."""
    statement = STATEMENTS.decode(answer.statement)
    STATEMENTS.verify(ed25519, answer.statement)
    # Stops a reader from hiding events behind a genuine statement about another module or an idle account.
    if (statement.module, statement.account) != (answer.module, query.account):
        raise TrailBroken("the reader shows a statement about something else")
    return statement


def _decoded(encoded: bytes, query: EventQuery) -> AccountUses:
    used = ACCOUNT_USES.decode(encoded)
    # A faulty or malicious reader must not leak one account's events to another.
    if used.account != query.account:
        raise FormatError("the reader shows events of another account")
    return used


def _require_order(last: int, uses: Iterable[AccountUses]) -> None:
    """Raise TrailBroken unless sequence numbers descend from ``last``. Otherwise paging might never end."""
    for used in uses:
        if used.last > last or not used.uses:
            raise TrailBroken("the reader shows events again")
        last = used.before.uses


def _require_all(
    answer: TrailEvents, start: int, rest: AccountEnd | None, uses: Sequence[AccountUses], digests: Sequence[bytes]
) -> None:
    """Raise TrailBroken unless the records form an unbroken chain up to ``expected_end``.

    If ``expected_end`` is None, newer records may be missing.
    """
    for used, digest in zip(uses, digests, strict=True):
        # Stops a reader from omitting, altering or inventing events inside the chain.
        if rest is not None and digest != rest.digest:
            raise TrailBroken("the reader left out or changed events")
        rest = used.before
    # Stops a reader from silently cutting off the old end of the chain.
    has_first = rest is None or rest.uses == 0 or (uses and uses[-1].time < start)
    if not (has_first or answer.has_more or answer.since):
        raise TrailBroken("the reader left out the oldest events")


def best(found: Iterable[FoundEvents]) -> list[FoundEvents]:
    """Return one result for each module, preferring one that the module's current statement confirms.

    An event reader therefore cannot invent events for a module on another host, unless that module is unreachable.
    """
    trails: dict[ModuleId, FoundEvents] = {}
    for one in found:
        other = trails.setdefault(one.module, one)
        if (one.is_present, one.until) > (other.is_present, other.until):
            trails[one.module] = one
    return list(trails.values())


def take_newest(trails: Iterable[FoundEvents], limit: int) -> list[AuditEntry]:
    """Remove the newest events of all modules from ``trails`` and return them, newest first.

    Returns fewer than ``limit`` if the next event may be one that a reader has not sent yet.
    """
    trails, taken = list(trails), list[AuditEntry]()
    while len(taken) < limit and not any(trail.has_more and not trail.entries for trail in trails):
        ready = [trail for trail in trails if trail.entries]
        if not ready:
            break
        newest = max(ready, key=lambda trail: (trail.entries[-1][0].time, trail.module))
        taken.append(newest.entries.pop()[0])
    return taken


def away(trails: Iterable[FoundEvents], members: Mapping[ModuleId, bytes]) -> dict[ModuleId, int]:
    """Map each module whose events may be incomplete to the time up to which they are known, or to 0."""
    found = {trail.module: trail for trail in trails}
    return {
        module: found[module].until if module in found else 0
        for module in sorted(members)
        if module not in found or not found[module].is_present
    }
