"""Re-encrypts (rewraps) all key records that are under old domain keys: list, rewrap and store, in batches.

Rewrapped keys are no longer listed, so an interrupted pass simply starts again. Memory use does not depend on the
number of keys, because every queue is bounded.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from math import inf
from typing import Final

from keystead.core.domain_key_rotation import repository
from keystead.core.ports import Clock
from keystead.core.protocols.module_session.rewrapping import (
    KeyRewrapResult,
    decode_rewrap_response,
    encode_rewrap_request,
)
from keystead.errors import ConflictError, FormatError, OutdatedRecord
from keystead.identifiers import DomainKeyId, KeyId
from keystead.transport.modules.frame_client import ModuleBatchClient

_RATE_WINDOW_SECONDS: Final = 1.0
KEYS_PER_BATCH_WHILE_BUSY: Final = 32
"""Keys per message to a module while customers use the modules. Delays their requests by 1 to 2 ms at most."""
KEYS_PER_BATCH_WHILE_IDLE: Final = 128
"""Keys per message to a module while the modules are idle. Delays the next customer's request by a few ms, once."""
SECONDS_UNTIL_MODULES_COUNT_AS_IDLE: Final = 1.0
"""Modules count as idle after this long without a customer's request."""
KEYS_PER_LISTING: Final = 1024
"""Keys to list at once, because each listing has a fixed cost."""
MIN_KEY_ID: Final = KeyId("")
"""Sorts before every key."""
_MAX_QUEUED_PAGES: Final = 16
"""Maximum number of pages that wait to be stored. Limits memory use and the size of transactions."""
_MIN_KEYS_PER_TRANSACTION: Final = 512
"""Each transaction has a fixed cost, so pages are gathered up to this size, for ``_MAX_GATHERING_SECONDS``."""
_MAX_GATHERING_SECONDS: Final = 0.1
_WORKERS_PER_MODULE: Final = 3
"""Three workers keep a module busy: one waits for it, one has the next request ready, one decodes a response."""
_IDLE_TO_WORK_RATIO_UNDER_LOAD: Final = 4
"""Delay after a frame while customers use any module, as a multiple of the frame's duration.

The delay applies to idle modules too, because they may share the host's CPUs with busy ones.
"""
_CONFIRMATION_TIMEOUT_SECONDS: Final = 3.0
"""For one page of keys left behind. No other change of the domain is installed in the meantime."""
_MAX_REPORTED_KEYS: Final = 8
"""Maximum number of rejected keys to name in the status."""
_THROTTLE_DURATION_SECONDS: Final = 0.1
"""Modules count as busy for this long after a customer's request."""
_MAX_SLEEP_SECONDS: Final = 0.1
"""A low limit makes a page wait for minutes. A pause, an abort or another limit takes effect after this time."""


class RewrapRateLimiter:
    """Measures the progress of a rotation, and limits its rate. Used on the event loop."""

    def __init__(self, clock: Clock) -> None:
        self.limit = 0
        """Maximum number of keys per second; 0 for no limit."""
        self.remaining_keys = 0
        """The number of keys still to rewrap, as far as known."""
        self._clock = clock
        self._turn = asyncio.Lock()
        self._last_start, self._last_count = -inf, 0
        self._recent: deque[tuple[float, int]] = deque()

    @property
    def rate(self) -> int:
        """Keys rewrapped in the last second."""
        self._discard_old_counts()
        return sum(count for _, count in self._recent)

    def record_rewrapped_keys(self, count: int) -> None:
        """Update the measured rate and the number of remaining keys after ``count`` more keys were rewrapped."""
        self.remaining_keys = max(0, self.remaining_keys - count)
        self._recent.append((self._clock.monotonic(), count))
        self._discard_old_counts()

    async def acquire(self, count: int, may_continue: Callable[[], bool]) -> bool:
        """Wait until the rate limit allows this many more keys. Return False as soon as ``may_continue`` does."""
        arrival = self._clock.monotonic()
        async with self._turn:
            while may_continue():
                start = max(arrival, self._last_start + self._last_count / self.limit) if self.limit else arrival
                remaining = start - self._clock.monotonic()
                if remaining > 0:
                    await asyncio.sleep(min(remaining, _MAX_SLEEP_SECONDS))
                if remaining <= _MAX_SLEEP_SECONDS:
                    self._last_start, self._last_count = start, count
                    return may_continue()
        return False

    def _discard_old_counts(self) -> None:
        oldest = self._clock.monotonic() - _RATE_WINDOW_SECONDS
        while self._recent and self._recent[0][0] < oldest:
            self._recent.popleft()


def choose_batch_size(idle_seconds: float) -> int:
    """Return how many keys to send to a module in one message, given the time since the last customer request."""
    return (
        KEYS_PER_BATCH_WHILE_IDLE if idle_seconds >= SECONDS_UNTIL_MODULES_COUNT_AS_IDLE else KEYS_PER_BATCH_WHILE_BUSY
    )


class KeyPaginator:
    """Lists the keys to rewrap, page by page. Used on the event loop.

    It stays one listing ahead, because the modules would otherwise be idle during each listing's rollback check.
    """

    def __init__(
        self,
        reader: repository.KeysToRewrapReader,
        domain_key: DomainKeyId,
        may_continue: Callable[[], bool],
        tasks: asyncio.TaskGroup,
    ) -> None:
        """``may_continue`` returns whether the pass may continue. The listings run in ``tasks``."""
        self._reader = reader
        self._may_continue = may_continue
        self._domain_key = domain_key
        self._tasks = tasks
        self._lock = asyncio.Lock()
        self._buffered_keys: list[repository.KeyToRewrap] = []
        self._next_listing: asyncio.Task[list[repository.KeyToRewrap]] | None = self._start_listing(MIN_KEY_ID)

    def _start_listing(self, after: KeyId) -> asyncio.Task[list[repository.KeyToRewrap]]:
        listing = self._reader.list_keys_under_domain_key(self._domain_key, after, KEYS_PER_LISTING)
        return self._tasks.create_task(listing)

    async def next_page(self, limit: int) -> list[repository.KeyToRewrap]:
        """Return up to ``limit`` more keys to rewrap.

        Returns an empty list when no keys are left, or when ``may_continue`` returns False.
        """
        async with self._lock:
            if not self._may_continue():
                return []
            if not self._buffered_keys and self._next_listing is not None:
                self._buffered_keys = await self._next_listing
                is_last = len(self._buffered_keys) < KEYS_PER_LISTING
                self._next_listing = None if is_last else self._start_listing(self._buffered_keys[-1].key_id)
            page, self._buffered_keys = self._buffered_keys[:limit], self._buffered_keys[limit:]
            return page


class RewrappedRecordWriter:
    """Stores the rewrapped records of one pass over all keys. Used on the event loop."""

    def __init__(
        self, writer: repository.RewrappedKeyWriter, clock: Clock, pace: RewrapRateLimiter, rotation: int
    ) -> None:
        self._writer = writer
        self._clock = clock
        self._pace = pace
        self._rotation = rotation
        self._queue: asyncio.Queue[Sequence[repository.RewrapOutcome] | None] = asyncio.Queue(_MAX_QUEUED_PAGES)
        self.skipped_count = 0
        """Number of keys that were skipped because their stored material changed during the rewrap."""

    async def put(self, rewrapped: Sequence[repository.RewrapOutcome]) -> None:
        """Queue a page; waits while the queue is full."""
        await self._queue.put(rewrapped)

    async def signal_end_of_input(self) -> None:
        """Signal that this rewrapping pass has no more pages."""
        await self._queue.put(None)

    async def run(self) -> None:
        """Write the queued key records to the database, until ``signal_end_of_input``; raises RepositoryError.

        Customers' requests need the same database lock. So if a batch blocked another writer, this method pauses for as
        long as the batch took. That is long enough for a blocked SQLite writer to get the lock, because SQLite's retry
        delay never exceeds the time already spent waiting.
        """
        may_continue = True
        while may_continue:
            batch, may_continue = await self._next_batch()
            begun = self._clock.monotonic()
            stored = await self._write(batch)
            self._pace.record_rewrapped_keys(stored.replaced)
            if may_continue and stored.others_wait:
                await asyncio.sleep(self._clock.monotonic() - begun)

    async def _next_batch(self) -> tuple[list[repository.RewrapOutcome], bool]:
        """Wait until rewrapped key records are queued, and briefly for more.

        Return all of them, with a flag that is true if more may follow.
        """
        batch: list[repository.RewrapOutcome] = []
        page = await self._queue.get()
        try:
            async with asyncio.timeout(_MAX_GATHERING_SECONDS):
                while page is not None:
                    batch += page
                    if self._queue.empty() and len(batch) >= _MIN_KEYS_PER_TRANSACTION:
                        return batch, True
                    page = await self._queue.get()
        except TimeoutError:
            return batch, True
        return batch, False

    async def _write(self, rewrapped: Sequence[repository.RewrapOutcome]) -> repository.RewrapResult:
        """Store the records in one transaction. After a conflict, store them one by one, and skip conflicting ones."""
        if not rewrapped:
            return repository.RewrapResult(0)
        try:
            return await self._writer.rewrap(self._rotation, rewrapped, self._clock.now())
        except ConflictError:
            if len(rewrapped) == 1:
                self.skipped_count += 1
                return repository.RewrapResult(0)
        results = [await self._write((record,)) for record in rewrapped]
        return repository.RewrapResult(
            sum(result.replaced for result in results), any(result.others_wait for result in results)
        )


class Rewrapper:
    """Has modules rewrap the key records under old domain keys, in repeated passes. Used on the event loop."""

    def __init__(
        self,
        reader: repository.KeysToRewrapReader,
        writer: repository.RewrappedKeyWriter,
        frame_client: ModuleBatchClient,
        clock: Clock,
        pace: RewrapRateLimiter,
    ) -> None:
        self._reader = reader
        self._writer = writer
        self._frame_client = frame_client
        self._clock = clock
        self.pace = pace
        """Progress and rate limit."""
        self.rejected_count = 0
        """Number of records that modules rejected in the current pass, not counting outdated ones."""
        self.rejected_keys: tuple[KeyId, ...] = ()
        """The IDs of the first rejected keys."""
        self._outdated: list[tuple[KeyId, bytes]] = []
        """The first outdated records of the current pass."""
        self._previously_outdated: list[tuple[KeyId, bytes]] = []
        self._responses_in_pass = 0
        self._last_busy_at = -inf
        """When a module last reported customers' requests."""

    @property
    def rolled_back_keys(self) -> list[KeyId]:
        """The first keys with the same outdated record in two passes, which rules out a race with a change."""
        return [key_id for key_id, head in self._outdated if (key_id, head) in self._previously_outdated]

    async def is_complete(self, old: Sequence[DomainKeyId]) -> bool:
        """Whether no record under these domain keys needs rewrapping."""
        for domain_key in await self._reader.filter_used_domain_keys(old):
            if await self._reader.has_keys_under_domain_key(domain_key):
                return False
        return True

    async def requeue_live_keys(self, old: Iterable[DomainKeyId]) -> list[KeyId]:
        """Have the next pass rewrap the keys left behind that no module confirms as shredded, and name the first ones.

        Raises the errors of ``run_pass``, and TimeoutError.
        """
        found: list[KeyId] = []
        module_slots = asyncio.Semaphore()
        for domain_key in old:
            after = MIN_KEY_ID
            while page := await self._reader.list_keys_left_behind(domain_key, after, KEYS_PER_BATCH_WHILE_IDLE):
                after = page[-1].key_id
                async with asyncio.timeout(_CONFIRMATION_TIMEOUT_SECONDS):
                    outcomes = zip(page, await self._rewrap(page, module_slots), strict=True)
                found += [record.key_id for record, outcome in outcomes if not outcome.left_behind]
        # This comes last, so that a retry after a module's failure finds the same keys.
        for key_id in found:
            await self._writer.unmark_left_behind(key_id)
        return found[:_MAX_REPORTED_KEYS]

    async def run_pass(self, rotation: int, old: Sequence[DomainKeyId], may_continue: Callable[[], bool]) -> None:
        """Go once through the KMS keys that are encrypted under the ``old`` domain keys, and rewrap them.

        Stops early if ``may_continue`` returns False. A KMS key that is modified in the meantime is left for the next
        call.

        Raises RepositoryError, PeerUnavailable, or the security module's error if it rejects a whole batch. Keys that
        were already stored stay rewrapped.
        """
        self.rejected_count, self.rejected_keys = 0, ()
        self._previously_outdated, self._outdated = self._outdated, []
        self._responses_in_pass = 0
        for domain_key in old:
            storage = RewrappedRecordWriter(self._writer, self._clock, self.pace, rotation)
            try:
                async with asyncio.TaskGroup() as tasks:
                    tasks.create_task(storage.run())
                    await self._rewrap_all(domain_key, may_continue, storage)
                    await storage.signal_end_of_input()
            except BaseExceptionGroup as group:
                raise _find_first_error(group) from None  # the others were cancelled, or failed for the same reason
            finally:
                self.rejected_count += storage.skipped_count

    async def _rewrap_all(
        self, domain_key: DomainKeyId, may_continue: Callable[[], bool], storage: RewrappedRecordWriter
    ) -> None:
        modules = len(self._frame_client.modules)
        module_slots = asyncio.Semaphore(modules)
        async with asyncio.TaskGroup() as tasks:
            pages = KeyPaginator(self._reader, domain_key, may_continue, tasks)
            for _ in range(_WORKERS_PER_MODULE * modules):
                tasks.create_task(self._run_worker(pages, may_continue, module_slots, storage))

    async def _run_worker(
        self,
        pages: KeyPaginator,
        may_continue: Callable[[], bool],
        module_slots: asyncio.Semaphore,
        storage: RewrappedRecordWriter,
    ) -> None:
        while page := await pages.next_page(choose_batch_size(self._measure_idle_seconds())):
            if not await self.pace.acquire(len(page), may_continue):
                return
            outcomes = await self._rewrap(page, module_slots)
            rewrapped = []
            for record, outcome in zip(page, outcomes, strict=True):
                if outcome.refusal_number == OutdatedRecord.number:
                    outdated = [*self._outdated, (record.key_id, record.resting.head)]
                    self._outdated = sorted(outdated)[:_MAX_REPORTED_KEYS]
                elif outcome.refusal_number:
                    self.rejected_count += 1
                    self.rejected_keys = (*self.rejected_keys, record.key_id)[:_MAX_REPORTED_KEYS]
                else:
                    rewrapped.append(_build_rewrap_outcome(record, outcome))
            await storage.put(rewrapped)

    def _measure_idle_seconds(self) -> float:
        """Return the time since the last customer's request; 0 until the modules have reported their load."""
        is_load_known = self._responses_in_pass >= len(self._frame_client.modules)
        return self._seconds_since(since=self._last_busy_at) if is_load_known else 0

    def _seconds_since(self, since: float) -> float:
        return self._clock.monotonic() - since

    async def _rewrap(
        self, page: Sequence[repository.KeyToRewrap], module_slots: asyncio.Semaphore
    ) -> tuple[KeyRewrapResult, ...]:
        """Have a module rewrap a page of keys.

        If the modules are also serving customers, pause before the next page.
        """
        content = encode_rewrap_request(tuple([record.resting for record in page]))
        await module_slots.acquire()
        delay = 0.0
        try:
            begun = self._clock.monotonic()
            response = decode_rewrap_response(await self._frame_client.send_to_any_module(content))
            now = self._clock.monotonic()
            self._responses_in_pass += 1
            if response.customer_request_count:
                self._last_busy_at = now
            if self._seconds_since(since=self._last_busy_at) < _THROTTLE_DURATION_SECONDS:
                delay = (now - begun) * _IDLE_TO_WORK_RATIO_UNDER_LOAD
        finally:
            asyncio.get_running_loop().call_later(delay, module_slots.release)
        if len(response.outcomes) != len(page):
            raise FormatError("the module returned a wrong number of records")
        return tuple(map(_discard_if_outdated, page, response.outcomes, strict=False))


def _discard_if_outdated(listed: repository.KeyToRewrap, outcome: KeyRewrapResult) -> KeyRewrapResult:
    """Keep the result for an outdated record away from the database, in case the module has restarted (L3).

    The module is asked first, because only it can tell an outdated record from a damaged one.
    """
    if listed.is_outdated and not outcome.refusal_number:
        return KeyRewrapResult(refusal_number=OutdatedRecord.number)
    return outcome


def _find_first_error(group: BaseExceptionGroup[BaseException]) -> BaseException:
    """Return the first individual exception in a possibly nested exception group."""
    error: BaseException = group
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


def _build_rewrap_outcome(listed: repository.KeyToRewrap, outcome: KeyRewrapResult) -> repository.RewrapOutcome:
    if outcome.change is not None and outcome.change.key_id != listed.key_id:
        raise FormatError("the module returned the record of another key")
    return repository.RewrapOutcome(listed, outcome.change, outcome.left_behind)
