"""Serves the front ends' event queries that a module has permitted."""

import asyncio
import sqlite3
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from typing import Final

from keystead.core.audit.archiving import Retention
from keystead.core.audit.blocks import ACCOUNT_USES, AccountUses
from keystead.core.audit.lookup import matching
from keystead.core.domain.state import DomainState
from keystead.core.metrics import EVENTS_BEHIND, Sample
from keystead.core.ports import Clock, Network
from keystead.core.protocols.event_lookup import (
    ANSWERS,
    PERMITS,
    STATEMENTS,
    EventPage,
    EventQuery,
    PageToken,
    TrailEvents,
    read_token,
)
from keystead.core.protocols.signed import active_members, verified
from keystead.errors import PeerUnavailable, Refusal
from keystead.identifiers import ModuleId
from keystead.persistence.event_index import EventIndex
from keystead.services.event_reader.follower import Follower, Report
from keystead.transport.unix import LIMIT

INTERVAL: Final = 1.0
CLEANING: Final = 60.0
"""How often to check whether the index has exceeded its age or size limit."""
PATIENCE: Final = 2.0
"""How long a query waits for a module and its newest events."""
ENOUGH: Final = 256 * 1024
"""Once a response has this much from one module, no more of that module's events are added."""


class EventReader:
    """Follows the audit trails of a host's modules, and serves queries from the index. Owned by the event loop."""

    def __init__(
        self,
        network: Network,
        modules: Callable[[], Collection[str]],
        index: EventIndex,
        retention: Retention,
        state: Callable[[], DomainState],
        clock: Clock,
        report: Report,
    ) -> None:
        """``modules`` returns the addresses of the current audit trails, and ``state`` the newest domain state."""
        self._network = network
        self._modules = modules
        self._index = index
        self._retention = retention
        self._state = state
        self._clock = clock
        self._report = report
        self._followers: dict[str, Follower] = {}

    def samples(self) -> Iterator[Sample]:
        """Return a metric sample of how far the index lags behind."""
        now = self._clock.now()
        followed = [follower.until for follower in self._followers.values() if follower.until]
        yield EVENTS_BEHIND.sample(max((now - until) / 1000 for until in followed) if followed else 0.0)

    async def run(self) -> None:
        """Follow every module, including those that start later, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._clean())
            while True:
                for address in self.new_modules():
                    tasks.create_task(self._follow(address))
                await asyncio.sleep(INTERVAL)

    def new_modules(self) -> list[str]:
        """Create a follower for each module that has none yet, and return the addresses of those modules."""
        new = sorted(set(self._modules()) - self._followers.keys())
        self._followers |= {one: Follower(self._network, one, self._index, self._clock, self._report) for one in new}
        return new

    async def _follow(self, address: str) -> None:
        """Follow a module until it has stopped."""
        while address in self._modules():
            await self.follow(address)
            await asyncio.sleep(INTERVAL)
        del self._followers[address]

    async def follow(self, address: str) -> None:
        """Index what a module has written so far. Failures of the module or the disk are only logged."""
        try:
            await self._followers[address].follow()
        except (PeerUnavailable, Refusal, sqlite3.Error) as error:
            self._report("trail_not_followed", reason=f"{type(error).__name__}: {error}")
            if isinstance(error, sqlite3.Error):
                self._index.renew_if_damaged(error)

    async def _clean(self) -> None:
        while True:
            with suppress(sqlite3.Error, OSError):  # retried in the next round
                while self._retention.is_over(usage := self._index.usage(), self._clock.now()) and usage.oldest:
                    self._index.remove_oldest()
                    await asyncio.sleep(0)
            await asyncio.sleep(CLEANING)

    async def answer(self, permit: bytes) -> bytes:
        """Return the events that a module's permit covers; raises Refusal if the permit is invalid."""
        page = verified(PERMITS, permit, active_members(self._state()), self._clock.now()).page
        token = read_token(page)
        present = {follower.module: follower for follower in self._followers.values() if follower.module is not None}
        modules = sorted(present.keys() | self._index.modules(page.query.account))
        found = await asyncio.gather(*[self._events(module, present.get(module), page, token) for module in modules])
        while len(answer := ANSWERS.encode(tuple(found))) > LIMIT:
            # Many modules returned very large batches. The caller sees which are missing, and can narrow the query.
            found.remove(max(found, key=lambda one: sum(map(len, one.uses))))
        return answer

    async def _events(
        self, module: ModuleId, follower: Follower | None, page: EventPage, token: PageToken
    ) -> TrailEvents:
        query = page.query
        last = next((place.end.uses for place in token.places if place.module == module), None)
        statement = b""
        if follower is not None:
            with suppress(PeerUnavailable, Refusal, sqlite3.Error, TimeoutError):
                async with asyncio.timeout(PATIENCE):
                    statement = await self._complete(follower, module, query.account)
        if last is None:
            last = self._index.uses_until(module, query.account, min(token.latest, query.end))
            if statement:  # newer events are left for the next request
                last = min(last, STATEMENTS.decode(statement).end.uses)
        uses, has_more = self._select(module, query, last, page.limit)
        since, until = self._index.known(module, query.account)
        until = follower.until if follower is not None and follower.until else until
        return TrailEvents(module, statement, min(since, self._clock.now()) if last else 0, until, uses, has_more)

    async def _complete(self, follower: Follower, module: ModuleId, account: str) -> bytes:
        """Return the module's statement of where the account's records end, once the index has all of them.

        Raises the same errors as ``TrailFollower.catch_up``.
        """
        statement = await follower.account_end(account)
        if self._index.last_use(module, account) != STATEMENTS.decode(statement).end.uses:
            await follower.follow()
        return statement

    def _select(self, module: ModuleId, query: EventQuery, last: int, limit: int) -> tuple[tuple[bytes, ...], bool]:
        """Return enough audit records for a page, newest first, and whether there are more.

        Unless the query filters by an attribute, the last records predate the query's start time.
        """
        found: list[bytes] = []
        events = size = 0
        for time, encoded in self._index.uses(module, query.account, last, query.attribute, query.value):
            is_older = time < query.start
            if is_older and query.attribute:
                break
            if not is_older and (events >= limit or size >= ENOUGH):
                return tuple(found), True
            uses = ACCOUNT_USES.decode(encoded)
            wanted = _matching(module, uses, query, last) if query.attribute else [encoded]
            found += wanted
            events += len(wanted) if query.attribute else min(uses.last, last) - uses.before.uses
            size += sum(map(len, wanted))
            if is_older:
                break
        return tuple(found), False


def _matching(module: ModuleId, uses: AccountUses, query: EventQuery, last: int) -> list[bytes]:
    """Return each audit record that matches the query, encoded separately, newest first."""
    found = [one for one in matching(module, uses, query) if one.before.uses < last]
    return [ACCOUNT_USES.encode(one) for one in reversed(found)]
