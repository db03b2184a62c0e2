"""Verifies the responses of several hosts' event readers, and merges them into one page of an account's events.

An event reader could omit events. To detect this, the events of each account form a hash chain whose newest link the
module signs. The check is incomplete if the query filters by an attribute or ends in the past.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final, Protocol

import msgspec
from msgspec.structs import replace

from keystead.core.audit.blocks import (
    ACCOUNT_RECORDS_CODEC,
    HEAD_OF_EMPTY_HASH_CHAIN,
    AuditRecordsForAccount,
    HashChainHead,
    compute_account_digest,
)
from keystead.core.audit.reading import AuditEntry, iter_entries
from keystead.core.protocols.event_lookup import (
    MAX_EVENTS_PER_PAGE,
    SIGNED_CHAIN_HEAD_CODEC,
    UNBOUNDED_END_MS,
    AuditTrailCursor,
    AuditTrailEvents,
    EventQuery,
    SignedAuditChainHead,
)
from keystead.errors import FormatError, TrailBroken
from keystead.identifiers import ModuleId

MAX_MODULE_SIGNATURE_AGE_MS: Final = 60_000
"""How long a module's signature on the end of an account's hash chain counts as current."""


class QueryResultForModule(Protocol):
    """The events or counts of one module. The properties are described in VerifiedEvents."""

    @property
    def module(self) -> ModuleId:
        """The module whose audit trail has the events."""

    @property
    def since(self) -> int:
        """The start of the period for which the module's events are available."""

    @property
    def until(self) -> int:
        """The end of the period for which the module's events are available."""

    @property
    def is_current(self) -> bool:
        """Whether the module recently confirmed, with its signature, that all events up to ``until`` are included."""


class VerifiedEvents(msgspec.Struct, gc=False):
    """The verified events of one module."""

    module: ModuleId
    entries: list[tuple[AuditEntry, bytes]]
    """The newest events, oldest first, each with the digest of its AuditRecordsForAccount. Paging removes them.

    Holding one event more than fits on a page is enough to know where the next page starts.
    """
    older_end: HashChainHead
    """The end of the account's hash chain before these events."""
    has_more: bool
    """Whether there are older events."""
    until: int
    """Time up to which all events are known, in milliseconds since the Unix epoch; 0 if unknown."""
    is_current: bool
    """Whether a recent signed statement from the module confirms ``until``."""
    since: int
    """Time of the start of the available events; 0 if they go back at least to the start of the queried period."""

    @property
    def next_cursor(self) -> AuditTrailCursor:
        """The position at which the next page starts."""
        if self.entries:
            entry, digest = self.entries[-1]
            return AuditTrailCursor(self.module, HashChainHead(entry.account_number, digest))
        return AuditTrailCursor(self.module, self.older_end if self.has_more else HEAD_OF_EMPTY_HASH_CHAIN)


def verify_events(
    response: AuditTrailEvents,
    query: EventQuery,
    end: HashChainHead | None,
    ed25519: bytes | None,
    now: int,
    *,
    is_first: bool,
) -> VerifiedEvents:
    """Verify the audit events returned for one security module; raises Refusal if any are missing or altered.

    ``end`` is the position in the account's hash chain at which the previous page stopped, or None if that page had no
    events of this module. ``ed25519`` is the module's Ed25519 public key, or None if the module has left the domain.
    ``is_first`` is true for the first page.
    """
    statement = verify_signed_chain_head(response.statement, response.module, query.account, ed25519)
    if statement is not None and is_first and query.end == UNBOUNDED_END_MS:
        end = statement.end
    uses = [_decode_account_records(encoded, query) for encoded in response.uses]
    digests = list(map(compute_account_digest, response.uses))
    last = UNBOUNDED_END_MS if end is None else end.uses
    if query.attribute:
        _require_descending_order(last, uses)
    else:
        _require_unbroken_hash_chain(response, query.start, end, uses, digests)
    if response.has_more and not uses:
        raise TrailBroken("the event reader reported more events, but returned none")
    entries: list[tuple[AuditEntry, bytes]] = []
    for records, digest in zip(uses, digests, strict=True):
        if query.start <= records.time <= query.end and len(entries) <= MAX_EVENTS_PER_PAGE:
            entries += [(entry, digest) for entry in _list_newest_entries(response.module, records, last)]
    since = max(response.since, 0 if statement is None else statement.since)
    return VerifiedEvents(
        module=response.module,
        entries=entries[::-1],
        older_end=uses[-1].before if uses else end or HEAD_OF_EMPTY_HASH_CHAIN,
        has_more=response.has_more,
        until=response.until if statement is None else statement.time,
        is_current=statement is not None and statement.time > now - MAX_MODULE_SIGNATURE_AGE_MS,
        since=since if since > query.start else 0,
    )


def _list_newest_entries(module: ModuleId, records: AuditRecordsForAccount, last: int) -> list[AuditEntry]:
    """Return at most MAX_EVENTS_PER_PAGE + 1 audit entries up to sequence number ``last``, newest first."""
    end = min(len(records.uses), last - records.before.uses)
    start = max(end - MAX_EVENTS_PER_PAGE - 1, 0)
    before = replace(records.before, uses=records.before.uses + start)
    found = list(iter_entries(module, replace(records, uses=records.uses[start:end], before=before)))
    if any(":" in entry.standing.action for entry in found):  # as in the trail of an authentication service
        raise FormatError("the audit events returned for a security module include actions that modules never perform")
    return found[::-1]


def verify_signed_chain_head(
    encoded: bytes, module: ModuleId, account: str, ed25519: bytes | None
) -> SignedAuditChainHead | None:
    """Verify a module's signature on the head of an account's hash chain, and return the signed data.

    Returns None if ``encoded`` is empty, or if the module has left the domain and its public key is no longer known.
    Raises FormatError or SignatureError if the data is invalid, and TrailBroken if it is for another module or account.
    """
    if not encoded or ed25519 is None:
        return None
    statement = SIGNED_CHAIN_HEAD_CODEC.decode(encoded)
    SIGNED_CHAIN_HEAD_CODEC.verify(ed25519, encoded)
    # Stops a reader from hiding events behind a genuine statement about another module or an idle account.
    if (statement.module, statement.account) != (module, account):
        raise TrailBroken("cannot verify the audit events: their signature is for a different module or account")
    return statement


def _decode_account_records(encoded: bytes, query: EventQuery) -> AuditRecordsForAccount:
    records = ACCOUNT_RECORDS_CODEC.decode(encoded)
    # A faulty or malicious reader must not leak one account's events to another.
    if records.account != query.account:
        raise FormatError("the event reader returned events of a different account")
    return records


def _require_descending_order(last: int, uses: Iterable[AuditRecordsForAccount]) -> None:
    """Raise TrailBroken unless sequence numbers descend from ``last``. Otherwise paging might never end."""
    for records in uses:
        if records.last_sequence_number > last or not records.uses:
            raise TrailBroken("the event reader returned duplicate or out-of-order events")
        last = records.before.uses


def _require_unbroken_hash_chain(
    response: AuditTrailEvents,
    start: int,
    expected_end: HashChainHead | None,
    uses: Sequence[AuditRecordsForAccount],
    digests: Sequence[bytes],
) -> None:
    """Raise TrailBroken unless the records form an unbroken chain up to ``expected_end``.

    If ``expected_end`` is None, newer records may be missing.
    """
    for records, digest in zip(uses, digests, strict=True):
        # Stops a reader from omitting, altering or inventing events inside the chain.
        if expected_end is not None and digest != expected_end.digest:
            raise TrailBroken("the event reader omitted or altered events")
        expected_end = records.before
    # Stops a reader from silently cutting off the old end of the chain.
    has_first = expected_end is None or expected_end.uses == 0 or (uses and uses[-1].time < start)
    if not (has_first or response.has_more or response.since):
        raise TrailBroken("the returned audit events are incomplete: the oldest events are missing")


def select_one_result_per_module[R: QueryResultForModule](results: Iterable[R]) -> list[R]:
    """Return one audit query result for each module, preferring a result that the module has recently signed.

    Several hosts may report on the same module. The signature covers the module's real events, so a host cannot replace
    a signed result with invented ones. An unreachable module has no recently signed result, and so lacks this
    protection.
    """
    trails: dict[ModuleId, R] = {}
    for candidate in results:
        other = trails.setdefault(candidate.module, candidate)
        if (candidate.is_current, candidate.until) > (other.is_current, other.until):
            trails[candidate.module] = candidate
    return list(trails.values())


def pop_newest_entries(trails: Iterable[VerifiedEvents], limit: int) -> list[AuditEntry]:
    """Remove up to ``limit`` of the newest events from ``trails`` and return them, newest first.

    Stops early when more events must be fetched for one of the modules. That module's next event may be newer than the
    remaining events of the others.
    """
    trails, taken = list(trails), list[AuditEntry]()
    while len(taken) < limit and not any(trail.has_more and not trail.entries for trail in trails):
        ready = [trail for trail in trails if trail.entries]
        if not ready:
            break
        newest = max(ready, key=lambda trail: (trail.entries[-1][0].time, trail.module))
        taken.append(newest.entries.pop()[0])
    return taken


def find_modules_with_stale_results(
    trails: Iterable[QueryResultForModule], members: Mapping[ModuleId, bytes]
) -> dict[ModuleId, int]:
    """Return the modules whose newest audit events may be missing from the query results.

    Each module maps to the time up to which its events are available, or to 0 if there is no result for the module.
    """
    found = {trail.module: trail for trail in trails}
    return {
        module: found[module].until if module in found else 0
        for module in sorted(members)
        if module not in found or not found[module].is_current
    }
