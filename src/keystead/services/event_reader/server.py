"""Serves the front ends' queries for audit events, once a module has authorized them."""

import asyncio
import sqlite3
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from typing import Final

from keystead.core.audit.archiving import RetentionPolicy
from keystead.core.audit.blocks import ACCOUNT_RECORDS_CODEC, AuditRecordsForAccount
from keystead.core.audit.lookup import filter_by_attribute
from keystead.core.common_metrics import Sample
from keystead.core.domain.state import DomainState
from keystead.core.metrics import EVENT_INDEX_LAG_METRIC, EVENT_INDEX_REACH_METRIC
from keystead.core.ports import Clock, Network
from keystead.core.protocols.event_counts import (
    AUDIT_EVENT_COUNTS_CODEC,
    SIGNED_COUNT_QUERY_CODEC,
    AuditTrailCounts,
    CountQuery,
)
from keystead.core.protocols.event_lookup import (
    ACCESS_KEY_ATTRIBUTE,
    LOOKUP_AUTHORIZATION_CODEC,
    RESPONSE_CODEC,
    SIGNED_CHAIN_HEAD_CODEC,
    UNBOUNDED_END_MS,
    AuditTrailEvents,
    EventPageRequest,
    EventQuery,
    PageToken,
    decode_page_token,
)
from keystead.core.protocols.signed import get_active_member_keys, verify_module_message
from keystead.errors import FormatError, PeerUnavailable, Refusal
from keystead.identifiers import ModuleId
from keystead.persistence.events.event_index import EventIndex
from keystead.services.event_reader.follower import Reporter, TrailFollower
from keystead.transport.unix import MAX_MESSAGE_BYTES

POLL_INTERVAL_SECONDS: Final = 1.0
CLEANUP_INTERVAL_SECONDS: Final = 1.0
"""Short, because requests with large encryption contexts can add gigabytes in a minute."""
_UPGRADE_PAUSE_SECONDS: Final = 0.02
"""A query takes many turns of the event loop. Without a pause, each of them would wait for a batch."""
CATCH_UP_TIMEOUT_SECONDS: Final = 2.0
"""How long a query waits for a module and its newest events."""
MAX_EVENT_BYTES_PER_MODULE: Final = 256 * 1024
"""Once a response has this much from one module, no more of that module's events are added."""


class EventReader:
    """Follows the audit trails of a host's modules, and serves queries from the index. Owned by the event loop."""

    def __init__(
        self,
        network: Network,
        modules: Callable[[], Collection[str]],
        index: EventIndex,
        retention: RetentionPolicy,
        state: Callable[[], DomainState],
        clock: Clock,
        report: Reporter,
    ) -> None:
        """``modules`` returns the addresses of the current audit trails, and ``state`` the newest domain state."""
        self._network = network
        self._modules = modules
        self._index = index
        self._retention = retention
        self._state = state
        self._clock = clock
        self._report = report
        self._followers: dict[str, TrailFollower] = {}

    def collect_samples(self) -> Iterator[Sample]:
        """Return metric samples of how far the index lags behind, and how far back it reaches."""
        now = self._clock.now()
        followed = [follower.complete_until_ms for follower in self._followers.values() if follower.complete_until_ms]
        yield EVENT_INDEX_LAG_METRIC.sample(max((now - until) / 1000 for until in followed) if followed else 0.0)
        modules = [follower.module for follower in self._followers.values() if follower.module is not None]
        with suppress(sqlite3.Error):  # the followers report it
            if starts := list(map(self._index.get_start_of_complete_events, modules)):
                yield EVENT_INDEX_REACH_METRIC.sample(min(max(starts), now) / 1000)

    async def run(self) -> None:
        """Keep indexing the audit trails of all modules, including modules that start later. Runs until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._maintain_index(self.remove_expired_events))
            tasks.create_task(self._maintain_index(self.upgrade_index, _UPGRADE_PAUSE_SECONDS))
            tasks.create_task(self._maintain_index(self._index.commit_if_due))
            while True:
                for address in self.add_new_modules():
                    tasks.create_task(self._poll_module(address))
                await asyncio.sleep(POLL_INTERVAL_SECONDS)

    def add_new_modules(self) -> list[str]:
        """Create a ``TrailFollower`` for each newly discovered module, and return the new modules' addresses."""
        new = sorted(set(self._modules()) - self._followers.keys())
        self._followers |= {
            address: TrailFollower(self._network, address, self._index, self._clock, self._report) for address in new
        }
        return new

    async def _poll_module(self, address: str) -> None:
        """Index a module's new audit records periodically, until the module has stopped."""
        while address in self._modules():
            await self.catch_up(address)
            await asyncio.sleep(POLL_INTERVAL_SECONDS)
        del self._followers[address]

    async def catch_up(self, address: str) -> None:
        """Index the new records in a security module's audit trail. Module and SQLite errors are logged, not raised."""
        try:
            await self._followers[address].catch_up()
        except (PeerUnavailable, Refusal, sqlite3.Error) as error:
            self._report("trail_not_followed", reason=f"{type(error).__name__}: {error}")
            if isinstance(error, sqlite3.Error):
                self._index.recreate_if_damaged(error)

    async def _maintain_index(self, step: Callable[[], bool | None], pause_seconds: float = 0) -> None:
        """Run a step every second, and again after the pause while it has more to do. Queries are served in between."""
        while True:
            try:
                while step():  # noqa: ASYNC110 - yields, and waits for nothing
                    await asyncio.sleep(pause_seconds)
            except (sqlite3.Error, OSError) as error:
                self._report("index_not_maintained", reason=str(error))
                if isinstance(error, sqlite3.Error):
                    self._index.recreate_if_damaged(error)
            await asyncio.sleep(CLEANUP_INTERVAL_SECONDS)

    def remove_expired_events(self) -> bool:
        """Delete one batch of events; return False if none has expired. Raises sqlite3.Error, OSError."""
        now = self._clock.now()
        usage = self._index.get_disk_usage(now)
        if not usage.oldest or not self._retention.has_expired(usage, now):
            return False
        self._index.remove_oldest(now, lambda time: self._retention.has_expired(usage._replace(changed=time), now))
        return True

    def upgrade_index(self) -> bool:
        """Upgrade one batch of an older index; return False if nothing can be upgraded. Raises sqlite3.Error."""
        return self._index.upgrade(max((follower.format_level for follower in self._followers.values()), default=0))

    async def handle_request(self, permit: bytes) -> bytes:
        """Return the events or counts for a query that a module has authorized by signing it; raises Refusal."""
        members, now = get_active_member_keys(self._state()), self._clock.now()
        try:
            query = verify_module_message(SIGNED_COUNT_QUERY_CODEC, permit, members, now).query
        except FormatError:
            return await self._look_up_events(
                verify_module_message(LOOKUP_AUTHORIZATION_CODEC, permit, members, now).page
            )
        modules = self._find_modules(query.account).items()
        counts = await asyncio.gather(
            *[self._count_events(module, follower, query, len(modules)) for module, follower in modules]
        )
        return AUDIT_EVENT_COUNTS_CODEC.encode(tuple(counts))

    def _find_modules(self, account: str) -> dict[ModuleId, TrailFollower | None]:
        """Return the security modules that may have audit events of this account, each with its trail follower.

        The result includes all running modules. A stopped module is included, with None as its follower, if the index
        has events of the account from it.
        """
        followers = {follower.module: follower for follower in self._followers.values() if follower.module is not None}
        modules = sorted(followers.keys() | self._index.list_modules(account))
        return {module: followers.get(module) for module in modules}

    async def _count_events(
        self, module: ModuleId, follower: TrailFollower | None, query: CountQuery, modules: int
    ) -> AuditTrailCounts:
        statement = await self._update_index_for_account(follower, module, query.account)
        totals = self._index.count_events(module, query, modules)
        since, until = self._get_time_range(module, follower, query.account)
        if statement and not SIGNED_CHAIN_HEAD_CODEC.decode(statement).end.uses:
            since = 0  # the account never used this module, so none of its events can have been removed
        return AuditTrailCounts(
            module=module,
            statement=statement,
            since=max(since, totals.since),
            until=until,
            periods=totals.periods,
            callers=totals.callers,
            operations=totals.operations,
            keys=totals.keys,
            keys_since=totals.keys_since,
        )

    async def _look_up_events(self, page: EventPageRequest) -> bytes:
        token, modules = decode_page_token(page), self._find_modules(page.query.account).items()
        found = await asyncio.gather(
            *[self._collect_events(module, follower, page, token) for module, follower in modules]
        )
        while len(response := RESPONSE_CODEC.encode(tuple(found))) > MAX_MESSAGE_BYTES:
            # The response is too large because many modules returned very large batches. Leave out the largest: the
            # caller sees which modules are missing, and can narrow the query.
            found.remove(max(found, key=lambda events: sum(map(len, events.uses))))
        return response

    async def _collect_events(
        self, module: ModuleId, follower: TrailFollower | None, page: EventPageRequest, token: PageToken
    ) -> AuditTrailEvents:
        query = page.query
        last = next((position.end.uses for position in token.places if position.module == module), None)
        statement = await self._update_index_for_account(follower, module, query.account)
        if last is None:
            end = min(token.latest, query.end)
            ends = self._index.list_ends_of_period(module, query.account, query.start, end)
            if ends and end < UNBOUNDED_END_MS:
                last = ends[-1]
            else:
                last = self._index.find_record_number_by_time(module, query.account, end)
            if statement:  # newer events are left for the next request
                last = min(last, SIGNED_CHAIN_HEAD_CODEC.decode(statement).end.uses)
        uses, has_more = self._select_records(module, query, last, page.limit)
        since, until = self._get_time_range(module, follower, query.account)
        if query.attribute == ACCESS_KEY_ATTRIBUTE:
            since = max(since, self._index.get_start_of_access_keys(module, query.account))
        has_events = last or self._index.get_last_record_number(module, query.account)
        return AuditTrailEvents(module, statement, since if has_events else 0, until, uses, has_more)

    def _get_time_range(self, module: ModuleId, follower: TrailFollower | None, account: str) -> tuple[int, int]:
        """Return the start and end of the period for which the index has an account's events from one module.

        The start is 0 if the index goes back to the account's first event.
        """
        since, until = self._index.get_time_range(module, account)
        until = follower.complete_until_ms if follower is not None and follower.is_index_complete() else until
        return min(since, self._clock.now()), until

    async def _update_index_for_account(self, follower: TrailFollower | None, module: ModuleId, account: str) -> bytes:
        """Index the audit records that a security module has written for an account so far.

        Returns the module's signed statement of which record is the account's latest. Returns empty bytes if the module
        or the disk fails or is too slow.
        """
        if follower is not None:
            with suppress(PeerUnavailable, Refusal, sqlite3.Error, TimeoutError):
                async with asyncio.timeout(CATCH_UP_TIMEOUT_SECONDS):
                    statement = await follower.fetch_signed_end_of_audit_trail(account)
                    end = SIGNED_CHAIN_HEAD_CODEC.decode(statement).end
                    if self._index.get_last_record_number(module, account) != end.uses:
                        await follower.catch_up()
                    return statement
        return b""

    def _select_records(
        self, module: ModuleId, query: EventQuery, last: int, limit: int
    ) -> tuple[tuple[bytes, ...], bool]:
        """Return enough audit records for a page, newest first, and whether there are more.

        Unless the query filters by an attribute, records are returned in the groups in which they were stored, because
        a group can be verified only as a whole. The result then also includes the last group before the query's start
        time, if there is one.
        """
        found: list[bytes] = []
        events = size = 0
        ends = self._index.list_ends_of_period(module, query.account, query.start, min(query.end, self._clock.now()))
        for time, encoded in self._index.iter_records(module, query.account, last, query.attribute, query.value):
            uses = ACCOUNT_RECORDS_CODEC.decode(encoded)
            # If the clock was behind for a while, more records of the period precede this one.
            is_older = time < query.start and (not ends or uses.before.uses < ends[0])
            if is_older and query.attribute:
                break
            if not is_older and (events >= limit or size >= MAX_EVENT_BYTES_PER_MODULE):
                return tuple(found), True
            wanted = _encode_matching_records(module, uses, query, last) if query.attribute else [encoded]
            found += wanted
            events += len(wanted) if query.attribute else min(uses.last_sequence_number, last) - uses.before.uses
            size += sum(map(len, wanted))
            if is_older:
                break
        return tuple(found), False


def _encode_matching_records(
    module: ModuleId, uses: AuditRecordsForAccount, query: EventQuery, last: int
) -> list[bytes]:
    """Return each audit record that matches the query, encoded separately, newest first."""
    found = [record for record in filter_by_attribute(module, uses, query) if record.before.uses < last]
    return [ACCOUNT_RECORDS_CODEC.encode(record) for record in reversed(found)]
