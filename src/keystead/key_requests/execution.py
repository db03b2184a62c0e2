"""Third step: a module has executed the request, and its changes are durable."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any, Final

import msgspec
from msgspec import structs

from keystead import errors
from keystead.core.keys.record import Change
from keystead.core.keys.repository import KeyWriter
from keystead.core.operations.access.aliases import already_exists
from keystead.core.operations.operation import Operation
from keystead.core.operations.quotas import throttled
from keystead.core.ports import Randomness
from keystead.core.protocols.aws_json.rendering import INTERNAL_ERROR, status_of
from keystead.core.protocols.module_session import work
from keystead.core.protocols.module_session.work import NOT_READY, UNFINISHED, Item, Outcome, continued
from keystead.identifiers import AccountId
from keystead.key_requests.admission import Admission, Admitted
from keystead.key_requests.location import Located, RecordLocator
from keystead.key_requests.ports import KeyStoreService, Modules
from keystead.key_requests.records_cache import RecordsCache
from keystead.transport.replies import in_task

MAX_ATTEMPTS: Final = 8
"""Attempts to make a change while concurrent changes of the same key win."""
NOT_READY_DELAYS: Final = (0.05, 0.1, 0.2, *(0.4,) * 49)
"""Seconds between attempts while a module prepares something; after twenty in all the request is throttled.

A proof is valid for longer."""
MAX_WAITING: Final = 16
"""Requests of one account that may wait for a module to be ready; further ones are throttled."""
LAST_USE_WITHIN: Final = 1.0
"""Seconds for which a request waits until its use is written, if the database has standbys.

The primary may be lost, or wait for a standby that is."""
REVOKING_OPERATIONS: Final = frozenset({"DisableKey", "RetireGrant", "RevokeGrant"})
"""Operations that only take access away, and so work even while the database lacks changes."""
_STEP: Final = 0.004
"""Seconds by which the longest backoff grows with each attempt."""
_BYTE: Final = 256


class KeyStoreRequests:
    """Lets modules use custom key stores, which they cannot reach themselves. Stateless."""

    def __init__(self, modules: Modules, key_stores: KeyStoreService) -> None:
        """Submit items to ``modules``, and send their key-store requests to ``key_stores``."""
        self._modules = modules
        self._key_stores = key_stores

        self.submit = modules.submit
        """Returns the first outcome of an item; ``complete`` handles one with a key-store request."""
        self.announce = modules.announce

    async def complete(self, item: Item, voucher: bytes, outcome: Outcome) -> Outcome:
        """Send each key-store request, submit the item again with the answer, and return the last outcome.

        Raises PeerUnavailable.
        """
        await in_task()
        while outcome.key_store_request:
            if len(item.answers) == work.MAX_KEY_STORE_REQUESTS:
                raise errors.PeerUnavailable("a module does not stop making key-store requests")
            answer = await self._key_stores.send_request(outcome.key_store_request)
            item = structs.replace(item, answers=(*item.answers, answer))
            outcome = await self._modules.submit(item, voucher)
        return outcome


class Executed(msgspec.Struct, frozen=True, gc=False):
    """A request that a module executed or refused."""

    outcome: Outcome


class _BatchResults(msgspec.Struct, rename="pascal", omit_defaults=True, kw_only=True):
    """The answer to a batch, or a part of it, whose results are not decoded."""

    key_id: str | None = None
    items: list[msgspec.Raw]


_batch_results: Final = msgspec.json.Decoder(_BatchResults)


class Execution:
    """Executes requests in one region. Owned by one event loop.

    A requested change is durable before the client is answered. The time of a key's last use
    (``core.operations.lifecycle.last_usage``) is written before the answer too, but a request neither fails nor is
    repeated because that could not be written.
    """

    def __init__(
        self,
        records: RecordLocator,
        cache: RecordsCache,
        modules: KeyStoreRequests,
        writer: KeyWriter,
        admission: Admission,
        randomness: Randomness,
        written: Callable[[Change], Awaitable[None]] | None = None,
        waiting: Counter[AccountId] | None = None,
    ) -> None:
        """Await ``written``, if given, after each change and before the client is answered.

        ``waiting`` has the number of requests of each account that wait for a module, if others count them too.
        """
        self._records = records
        self._cache = cache
        self._modules = modules
        self._writer = writer
        self._admission = admission
        self._randomness = randomness
        self._written = written
        self._waiting: Counter[AccountId] = Counter() if waiting is None else waiting
        self._overdue: set[asyncio.Task[None]] = set()
        """Writes of last uses that nobody waits for any more. No further one begins meanwhile."""

    def wrapped(self, wrap: Callable[[Any], Any]) -> "Execution":
        """Return one whose parts are what ``wrap`` makes of these; both count waiting requests together."""
        records, modules, writer = map(wrap, (self._records, self._modules, self._writer))
        return Execution(
            records, self._cache, modules, writer, self._admission, self._randomness, self._written, self._waiting
        )

    async def execute(self, admitted: Admitted, done: int = 0) -> Executed:
        """Return the outcome of a request, once its changes are durable.

        Of a batch of which ``done`` items are done, return the next part. Without that, return the whole batch.

        A module computes a key's next state from the record that comes with the request. If that is no longer the
        stored one, the change is not written, and the request is repeated with the stored record. It is also repeated
        if an outdated cached record may have caused a refusal.

        Raises:
            ServiceError: as ``RecordLocator.locate`` raises it, AlreadyExistsException for a name that is taken,
                LimitExceededException if the account has too many keys, ThrottlingException if concurrent changes of
                the key keep winning, if the account makes keys too fast, or if no module is ready in time.
            RepositoryError, RecordError: as ``RecordLocator.locate`` and ``KeyWriter.apply`` raise them.
            PeerUnavailable: no module answered.
        """
        voucher = admitted.authenticated.voucher
        # Changes start from the stored record, since one computed from an outdated record could not be written.
        located = None if admitted.operation.has_extra_stages else self._records.locate_cached(admitted)
        for attempt in range(MAX_ATTEMPTS):
            if located is None:
                await in_task()
                located = await self._records.locate(admitted)
            item = _remaining(located, done)
            outcome = await self._modules.submit(item, voucher, admitted.digest)
            if outcome.code == NOT_READY:
                await in_task()
                located, outcome = await self._retry_until_ready(admitted, done)
            if outcome.key_store_request:
                outcome = await self._modules.complete(located.item, voucher, outcome)
            if outcome.change is None:
                is_done = _is_final(outcome, located)
            else:
                is_done = await self._write(admitted, outcome.change)
            if is_done:
                is_first = outcome.code == UNFINISHED and not done
                return await self._finish_batch(admitted, outcome) if is_first else Executed(outcome)
            if outcome.change is not None:
                await self._back_off(attempt)
            located = None
        raise errors.ServiceError("ThrottlingException", "Too many requests change the key or make keys at once.")

    async def _finish_batch(self, admitted: Admitted, outcome: Outcome) -> Executed:
        """Have the other parts of a batch done, and return the results of all as one; or the error that ends it."""
        parts = []
        done = 0
        while outcome.code == UNFINISHED:
            parts.append(_batch_results.decode(outcome.body))
            done += len(parts[-1].items)
            outcome = (await self.execute(admitted, done)).outcome
        if outcome.code:
            return Executed(outcome)
        parts.append(_batch_results.decode(outcome.body))
        key_id = next((part.key_id for part in parts if part.key_id is not None), None)
        whole = _BatchResults(key_id=key_id, items=[item for part in parts for item in part.items])
        return Executed(structs.replace(outcome, body=msgspec.json.encode(whole)))

    async def _retry_until_ready(self, admitted: Admitted, done: int) -> tuple[Located, Outcome]:
        """Retry until a module has prepared what the request needs, such as an RSA key."""
        account = admitted.authenticated.account
        if self._waiting[account] >= MAX_WAITING:
            raise throttled()
        self._waiting[account] += 1
        try:
            for pause in NOT_READY_DELAYS:
                await asyncio.sleep(pause)
                located = await self._records.locate(admitted)
                outcome = await self._modules.submit(_remaining(located, done), admitted.authenticated.voucher)
                if outcome.code != NOT_READY:
                    return located, outcome
            raise throttled()
        finally:
            self._waiting[account] -= 1
            if not self._waiting[account]:
                del self._waiting[account]

    async def _write(self, admitted: Admitted, change: Change) -> bool:
        """Write a change; return whether the client can be answered. Failing to write a last use does not matter."""
        await in_task()
        if admitted.operation.mutates:
            # Otherwise repeated: by then, another request may have made the key.
            is_admitted = self._admission.admits_change(admitted, change)
            return is_admitted and await self._write_change(change, admitted.operation)
        if self._cache.standbys is None:
            await self._write_last_use(change)
        elif not self._cache.standbys.are_read() and not self._overdue:
            await self._write_last_use_in_time(change)
        return True

    async def _write_last_use_in_time(self, use: Change) -> None:
        """Wait for ``LAST_USE_WITHIN`` at most. The write goes on: if it were cancelled, more of them would pile up."""
        writing = asyncio.create_task(self._write_last_use(use))
        if (await asyncio.wait((writing,), timeout=LAST_USE_WITHIN))[1]:
            self._overdue.add(writing)
            writing.add_done_callback(self._overdue.discard)

    async def _write_last_use(self, use: Change) -> None:
        """Write the time of a last use. If that fails, the next use is written."""
        try:
            await self._writer.apply(use)
            self._modules.announce([key.head for key in use.keys])
        except errors.RepositoryError:
            pass
        finally:
            self._cache.invalidate(use)

    async def _write_change(self, change: Change, operation: Operation) -> bool:
        """Write a requested change; return False if a concurrent change won."""
        try:
            await self._writer.apply(change, revokes_access=operation.name in REVOKING_OPERATIONS)
        except (errors.ConflictError, errors.FencedError):
            return False
        except errors.DuplicateError:
            if operation.creates_named_key:
                return False
            for alias in change.aliases:
                raise already_exists(alias) from None
            raise
        except errors.QuotaExceeded:
            raise errors.ServiceError(
                "LimitExceededException", "The request was rejected because a length constraint or quota was exceeded."
            ) from None
        finally:
            self._cache.invalidate(change)
        self._modules.announce([key.head for key in change.keys])
        if self._written is not None:
            await self._written(change)
        return True

    async def _back_off(self, attempt: int) -> None:
        """Wait for a random time that grows with each attempt, so that colliding requests do not collide again."""
        await asyncio.sleep(_STEP * (attempt + 1) * self._randomness.token(1)[0] / _BYTE)


def _remaining(located: Located, done: int) -> Item:
    """Return the item of a request, or what is left of a batch of which this many items are done."""
    return continued(located.item, done) if done else located.item


def _is_final(outcome: Outcome, located: Located) -> bool:
    """Whether an outcome without a change is final, not the result of an outdated record."""
    if outcome.replication_message or outcome.code == UNFINISHED:
        return True
    if outcome.code in work.RETRIED_CODES:
        return False
    # With an outdated record or alias, the module was right to refuse; the stored ones may be fine.
    return located.fresh or not outcome.code or status_of(outcome.code) < INTERNAL_ERROR
