"""Admits one writer per object at a time, and none while the object's bucket is deleted or its versioning changes.

A request takes its locks three times, always in this order: in its process, on its host, and in the database that all
hosts share (``spec/storage-service.md``, section 6).
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import ExitStack, asynccontextmanager
from typing import Final

from keystead.core.backoff import Backoff
from keystead.core.ports import Randomness
from keystead.errors import RepositoryUnavailable, ServiceError
from keystead.identifiers import Region
from keystead.persistence.locking.locks import LOCK_NUMBER_BITS, LockMode, LockTable
from keystead.primitives.digest import sha256
from keystead.services.storage.handlers.bucket_changes import WHOLE_BUCKET_OPERATIONS
from keystead.services.storage.handlers.deletions import split_deletions
from keystead.services.storage.records.ttl_cache import CACHE_TTL_SECONDS
from keystead.services.storage.requests import AuthorizedRequest
from keystead.services.storage.store.writes import CONDITIONAL_WRITE_HEADERS

READ_METHODS: Final = ("GET", "HEAD")
MAX_OBJECT_WAIT_SECONDS: Final = 20.0
MAX_BUCKET_WAIT_SECONDS: Final = 10.0
"""Shorter, so that the writers that queue behind a request for the whole bucket outlast it."""
_MIN_POLL_SECONDS: Final = 0.002
_MAX_POLL_SECONDS: Final = 0.05
MAX_DECISION_AGE_SECONDS: Final = 0.5
"""A request that gets its locks later than this after its authorization began must be authorized again."""
_DELETED_BUCKET_LOCK_SECONDS: Final = CACHE_TTL_SECONDS + MAX_DECISION_AGE_SECONDS
"""A deleted bucket stays locked until no service can authorize a write with a cached copy of its record."""
_PARALLEL_OPERATIONS: Final = ("CreateMultipartUpload", "UploadPart", "UploadPartCopy")
_OBJECT_LOCK_OPERATIONS: Final = ("PutObjectLegalHold", "PutObjectRetention")


class _Claim:
    """The locks that one request holds or waits for."""

    def __init__(self, request: AuthorizedRequest) -> None:
        operation = request.parsed.operation.name
        bucket = request.parsed.target.bucket
        is_whole_bucket = operation in WHOLE_BUCKET_OPERATIONS
        is_conditional = any(name in request.parsed.headers for name in CONDITIONAL_WRITE_HEADERS)
        # The empty key stands for the bucket's settings.
        keys = [request.parsed.target.key]
        if is_whole_bucket or operation in _PARALLEL_OPERATIONS:
            keys = []
        elif operation == "DeleteObjects":
            deletions, _, _ = split_deletions(request)  # nobody may hold up objects that are denied to them
            keys = [deletion.name.key for deletion in deletions]
            is_conditional = any(deletion.etag for deletion in deletions)
        self.locks = {_compute_lock_number(bucket): LockMode.EXCLUSIVE if is_whole_bucket else LockMode.SHARED}
        self.locks |= {_compute_lock_number(f"{bucket}/{key}"): LockMode.EXCLUSIVE for key in keys}
        self.max_wait_seconds = MAX_BUCKET_WAIT_SECONDS if is_whole_bucket else MAX_OBJECT_WAIT_SECONDS
        # A copy that rewrites its own source would undo what another host changes meanwhile.
        source = request.parsed.source
        is_self_copy = source is not None and source.bucket == bucket and source.key in keys
        self.needs_all_hosts = is_whole_bucket or is_conditional or is_self_copy or operation in _OBJECT_LOCK_OPERATIONS
        """Whether the request is refused while other hosts cannot be excluded."""
        self.is_whole_bucket = is_whole_bucket
        self.has_waited = False
        self.is_running = True
        self.releases = ExitStack()
        self.ended = asyncio.Event()


class WriteLockManager:
    """Makes conflicting requests take turns. Owned by one event loop."""

    def __init__(self, host: LockTable | None, databases: Mapping[Region, LockTable], randomness: Randomness) -> None:
        """``databases`` has the regions whose repository other hosts can share."""
        self._host = host
        self._databases = databases
        self._randomness = randomness
        self._claims_by_lock: dict[int, list[_Claim]] = {}

    @asynccontextmanager
    async def hold(self, request: AuthorizedRequest) -> AsyncIterator[bool]:
        """Hold a request's locks within the block, and yield whether it had to wait. Reads take no lock.

        Raises ServiceError: SlowDown if the wait takes too long, and ServiceUnavailable if the locks are unavailable or
        get lost. A loss cancels the block.
        """
        if request.signed.method in READ_METHODS:
            yield False
            return
        claim = _Claim(request)
        loss = asyncio.timeout(None)

        def abort() -> None:
            if claim.is_running and not loss.expired():
                loss.reschedule(0)

        try:
            async with loss:
                await self._acquire(claim, request.decision.request.region, abort)
                yield claim.has_waited
            if request.parsed.operation.name == "DeleteBucket":
                asyncio.get_running_loop().call_later(_DELETED_BUCKET_LOCK_SECONDS, claim.releases.pop_all().close)
        except TimeoutError:
            if not loss.expired():
                raise
            raise ServiceError(
                "ServiceUnavailable", "The request lost its lock, and may or may not have taken effect. Try again."
            ) from None
        finally:
            claim.is_running = False
            claim.releases.close()

    async def _acquire(self, claim: _Claim, region: Region, on_loss: Callable[[], None]) -> None:
        try:
            if claim.is_whole_bucket:
                await self._wait_for_running_requests(claim)
            async with asyncio.timeout(claim.max_wait_seconds):
                await self._acquire_in_process(claim)
                for table in (self._host, self._databases.get(region)):
                    if table is not None:
                        await self._acquire_in_table(claim, table, on_loss)
        except TimeoutError:
            raise ServiceError(
                "SlowDown",
                f"Other requests kept writing to this object or bucket for {claim.max_wait_seconds:.0f} seconds. "
                "Try again when they have finished.",
            ) from None
        except RepositoryUnavailable:
            if claim.needs_all_hosts:
                raise ServiceError(
                    "ServiceUnavailable", "This request needs a lock in the database, which has no primary. Try again."
                ) from None

    async def _wait_for_running_requests(self, claim: _Claim) -> None:
        """Wait outside the queue, so that a request that times out behind a slow upload has stopped no other write."""
        running = [other.ended for number in claim.locks for other in self._claims_by_lock.get(number, ())]
        async with asyncio.timeout(claim.max_wait_seconds):
            for ended in running:
                claim.has_waited = True
                await ended.wait()

    async def _acquire_in_process(self, claim: _Claim) -> None:
        """Wait for the conflicting requests that arrived earlier."""
        earlier = []
        for number, mode in claim.locks.items():
            queue = self._claims_by_lock.setdefault(number, [])
            earlier += [other.ended for other in queue if LockMode.EXCLUSIVE in (mode, other.locks[number])]
            queue.append(claim)
        claim.releases.callback(self._release_in_process, claim)
        for ended in earlier:
            claim.has_waited = True
            await ended.wait()

    def _release_in_process(self, claim: _Claim) -> None:
        claim.ended.set()
        for number in claim.locks:
            self._claims_by_lock[number].remove(claim)
            if not self._claims_by_lock[number]:
                del self._claims_by_lock[number]

    async def _acquire_in_table(self, claim: _Claim, table: LockTable, on_loss: Callable[[], None]) -> None:
        """Poll until other processes have released the locks.

        A busy process would win every poll. So each lock has a gate, the lock with the next number, which a waiting
        request closes to newcomers. Only the bucket and the first object use theirs, to keep the table small.
        """
        gated = list(claim.locks.items())[:2]
        probes = {number + 1: LockMode.PROBE for number, _ in gated}
        open_gates = {number + 1: mode for number, mode in gated if mode is LockMode.EXCLUSIVE}
        backoff = Backoff(_MIN_POLL_SECONDS, _MAX_POLL_SECONDS, jitter=self._randomness)
        with ExitStack() as closed_gates:
            while (release := await table.try_acquire(probes | claim.locks, on_loss)) is None:
                claim.has_waited = True
                if open_gates and (reopen := await table.try_acquire(open_gates, on_loss)) is not None:
                    closed_gates.callback(reopen)
                    probes = {number: mode for number, mode in probes.items() if number not in open_gates}
                    open_gates = {}
                await asyncio.sleep(backoff.next_delay())
            claim.releases.callback(release)


def _compute_lock_number(name: str) -> int:
    """Return an even number. All versions of Keystead that run together must compute the same one."""
    return int.from_bytes(sha256(name.encode())) * 2 % (1 << LOCK_NUMBER_BITS)
