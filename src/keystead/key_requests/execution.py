"""Third stage: have a module execute the request, and store its changes durably."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from copy import copy
from typing import Any, Final

import msgspec
from msgspec import structs

from keystead import errors
from keystead.core import emergency_mode
from keystead.core.backoff import Backoff
from keystead.core.keys.record import KeyTransaction
from keystead.core.keys.repository import KeyWriter
from keystead.core.operations.access.aliases import build_alias_exists_error
from keystead.core.operations.operation import Operation
from keystead.core.operations.quotas import CREATE_KEY_QUOTA, build_throttling_error
from keystead.core.ports import Randomness
from keystead.core.protocols.aws_json import extension
from keystead.core.protocols.aws_json.rendering import INTERNAL_ERROR_STATUS, get_error_status
from keystead.core.protocols.module_session import work
from keystead.core.protocols.module_session.work import (
    NOT_READY_ERROR_CODE,
    PARTIAL_BATCH_STATUS_CODE,
    UNCONFIRMED_MATERIAL_ERROR_CODE,
    WorkItem,
    WorkItemResult,
    resume_batch,
)
from keystead.identifiers import AccountId
from keystead.key_requests.admission import AdmissionController, AdmittedRequest
from keystead.key_requests.change_results import ChangeResultReporter
from keystead.key_requests.forwarded_uses import ForwardedUseWatcher
from keystead.key_requests.last_uses import LastUseWriter, UnstoredUses
from keystead.key_requests.location import KeyRecordLoader, RequestWithKeyRecords
from keystead.key_requests.ports import KeyStoreService, SecurityModules
from keystead.key_requests.records_cache import RecordsCache
from keystead.transport.replies import ensure_task

MAX_WRITE_ATTEMPTS: Final = 8
"""Attempts to make a change that keeps conflicting with concurrent changes to the same key."""
_INITIAL_RETRY_DELAY_SECONDS: Final = 0.05
_MAX_RETRY_DELAY_SECONDS: Final = 0.4
_MAX_RETRIES_WHILE_MODULE_IS_BUSY: Final = 52
"""Retries while a module prepares something, such as an RSA key.

After 20 seconds in total, the request is throttled. The proof of its authentication stays valid for longer than that.
"""
MAX_WAITING_REQUESTS_PER_ACCOUNT: Final = 16
"""Requests that may wait for a module to become ready; further ones are throttled."""
ACCESS_REVOKING_OPERATIONS: Final = frozenset({"DisableKey", "RetireGrant", "RevokeGrant"})
"""Operations that only remove access, and are therefore allowed even after the database has lost changes."""
_CONFLICT_DELAY_STEP_SECONDS: Final = 0.004
"""Each conflicting attempt adds this much to the maximum delay before the next one."""


class KeyStoreRelay:
    """Relays requests from modules to custom key stores, which modules cannot reach themselves. Stateless."""

    def __init__(self, modules: SecurityModules, key_stores: KeyStoreService) -> None:
        """Submit requests to ``modules``, and send the resulting key store requests to ``key_stores``."""
        self._modules = modules
        self._key_stores = key_stores

        self.submit = modules.submit
        """Sends a request to a module, and returns the outcome. See also ``relay_requests_to_key_store``."""
        self.broadcast_committed_metadata = modules.broadcast_committed_metadata
        self.change_results = ChangeResultReporter(modules)

    async def relay_requests_to_key_store(
        self, item: WorkItem, voucher: bytes, outcome: WorkItemResult
    ) -> WorkItemResult:
        """Relay messages between a security module and a custom key store, and return the module's final result.

        After each response from the key store, the client's request (``item``) is submitted to a module again, with
        that response attached. Raises PeerUnavailable.
        """
        await ensure_task()
        while outcome.key_store_request:
            if len(item.key_store_responses) == work.MAX_KEY_STORE_CALLS_PER_REQUEST:
                raise errors.PeerUnavailable(
                    "a security module made too many custom key store requests for one client request"
                )
            response = await self._key_stores.send_request(outcome.key_store_request)
            item = structs.replace(item, key_store_responses=(*item.key_store_responses, response))
            outcome = await self._modules.submit(item, voucher)
        return outcome


class ExecutedRequest(msgspec.Struct, frozen=True, gc=False):
    """A request that a module has executed or rejected."""

    outcome: WorkItemResult


class _BatchResults(msgspec.Struct, rename="pascal", omit_defaults=True, kw_only=True):
    """The response to all or part of a batch operation, with the individual results left encoded."""

    key_id: str | None = None
    items: list[msgspec.Raw]


_batch_results_decoder: Final = msgspec.json.Decoder(_BatchResults)


class RequestExecutor:
    """Executes requests in one region. Owned by one event loop.

    A requested change is durable before the client gets its response. A key's last-use time
    (``core.operations.lifecycle.last_usage``) is also written before the response, and the request is retried if the
    key has changed meanwhile. A failure to write that time never fails the request.
    """

    def __init__(
        self,
        records: KeyRecordLoader,
        cache: RecordsCache,
        modules: KeyStoreRelay,
        writer: KeyWriter,
        admission: AdmissionController,
        randomness: Randomness,
        on_written: Callable[[KeyTransaction], Awaitable[None]] | None = None,
        unstored_uses: UnstoredUses | None = None,
    ) -> None:
        """``on_written``, if given, is awaited after each change and before the client gets its response."""
        self._records = records
        self._cache = cache
        self._modules = modules
        self._writer = writer
        self._admission = admission
        self._randomness = randomness
        self._on_written = on_written
        self._waiting: Counter[AccountId] = Counter()
        """The number of each account's requests that wait for a module."""
        self._unstored_uses = unstored_uses or UnstoredUses()
        self._last_uses = LastUseWriter(writer, cache, modules.broadcast_committed_metadata, self._unstored_uses)
        self._forwarded_uses: ForwardedUseWatcher | None = None

    def watch_forwarded_uses(self) -> None:
        """Check in the background that uses are stored, in a service that leaves the writing to the coordinator."""
        self._forwarded_uses = ForwardedUseWatcher(self._records, self.execute, self._unstored_uses)

    @property
    def change_results(self) -> ChangeResultReporter:
        """Tells this region's modules whether their changes were stored."""
        return self._modules.change_results

    def copy_with_tracing(self, wrap: Callable[[Any], Any]) -> RequestExecutor:
        """Return a copy of this executor whose key loader, security module client and database writers are traced.

        ``wrap`` adds the tracing to each of them. The copy and the original share all state.
        """
        traced = copy(self)
        for name in ("_records", "_modules", "_writer", "_last_uses"):
            setattr(traced, name, wrap(getattr(self, name)))
        return traced

    async def execute(self, admitted: AdmittedRequest, done: int = 0) -> ExecutedRequest:
        """Execute a request, and return its outcome once its changes are durable.

        A module may need several calls to execute a batch. Leave ``done`` at 0 to have all of them made. A higher value
        skips that many entries, and executes only as many of the rest as a module handles in one call.

        The request is retried with freshly read key records:

        - if a record was changed concurrently, in which case the module's change is not written;
        - if a stale cached record may have caused a rejection;
        - after confirming that new key material is durable.

        Raises:
            ServiceError: a key identifier is malformed, or the key does not exist. AlreadyExistsException if a name is
                taken. LimitExceededException if the account has too many keys. ThrottlingException if the change keeps
                conflicting with others, the account creates keys too fast, or no module is ready in time.
            RepositoryError, RecordError: a key record cannot be read or written.
            PeerUnavailable: no module responded.
        """
        voucher = admitted.authenticated.voucher
        self._reject_unless_served_now(admitted)
        # Changes bypass the cache, because a change computed from a stale record could not be written.
        located = None if admitted.operation.has_extra_stages else self._records.locate_cached(admitted)
        outdated_items: list[WorkItem] = []
        unrecorded_item = None
        for attempt in range(MAX_WRITE_ATTEMPTS):
            if located is None:
                located = await self._records.locate(admitted)
                self._reject_unless_served_now(admitted)  # emergency mode may have begun during the read
            item = _skip_completed_part_of_batch(located, done)
            outcome = await self._modules.submit(item, voucher, admitted.digest)
            if outcome.code == NOT_READY_ERROR_CODE:
                await ensure_task()
                located, outcome = await self._retry_until_ready(admitted, done)
            if outcome.key_store_request:
                outcome = await self._modules.relay_requests_to_key_store(located.item, voucher, outcome)
            if outcome.change is None:
                is_done = _is_outcome_final(outcome, located) and (
                    not _needs_durability_check(admitted.operation, outcome)
                    or await self._are_records_durable(admitted, located)
                )
            elif not admitted.operation.mutates:
                # If a write fails twice for the same records, the cause is a write fence, which may last.
                is_last_try = item == unrecorded_item or attempt == MAX_WRITE_ATTEMPTS - 1
                is_done = await self._record_uses(admitted, outcome.change, item, is_last_try=is_last_try)
                unrecorded_item = item
            else:
                outcome = await self._give_up_taken_names(admitted, item, outcome, outcome.change)
                is_done = outcome.change is not None and await self._write(admitted, outcome, outcome.change, attempt)
            if is_done:
                is_first = outcome.code == PARTIAL_BATCH_STATUS_CODE and not done
                return await self._finish_batch(admitted, outcome) if is_first else ExecutedRequest(outcome)
            await self._back_off_after_conflict(outcome, attempt)
            self._reject_if_rolled_back(item, outcome, outdated_items)
            located = (
                await self._report_durable_keys_to_modules(admitted)
                if outcome.code == UNCONFIRMED_MATERIAL_ERROR_CODE
                else None
            )
        raise errors.ServiceError(
            "ThrottlingException", "Too many concurrent requests are changing this key or creating keys."
        )

    async def _give_up_taken_names(
        self, admitted: AdmittedRequest, item: WorkItem, outcome: WorkItemResult, change: KeyTransaction
    ) -> WorkItemResult:
        """If other KMIP objects have names that a cancellation restores, have the module leave them out."""
        taken = await self._records.list_taken_names(change) if admitted.operation.name == "CancelKeyDeletion" else []
        if not taken:
            return outcome
        await self.change_results.report_refusal(outcome, "AlreadyExistsException")
        return await self._modules.submit(structs.replace(item, names=tuple(taken)), admitted.authenticated.voucher)

    def _reject_if_rolled_back(self, item: WorkItem, outcome: WorkItemResult, outdated_items: list[WorkItem]) -> None:
        """Raise KeyRolledBack if the primary keeps returning the same records, and modules have seen newer ones."""
        if outcome.code != work.OUTDATED_RECORDS_ERROR_CODE:
            return
        outdated_items.append(item)
        may_lag = self._cache.standbys is not None and self._cache.standbys.are_in_use()
        if not may_lag and outdated_items.count(item) == MAX_WRITE_ATTEMPTS - 1:
            raise errors.KeyRolledBack("a module has seen a newer record of this key than the database has")

    def _reject_unless_served_now(self, admitted: AdmittedRequest) -> None:
        if self._cache.standbys is not None and self._cache.standbys.is_in_emergency_mode():
            emergency_mode.require_served_operation(admitted.operation.name)

    async def _are_records_durable(self, admitted: AdmittedRequest, located: RequestWithKeyRecords) -> bool:
        """Wait until a database failover can no longer lose the request's key records, and read them again.

        Returns whether they are the same as the records that were read earlier (``located``).
        """
        return not located.item.keys or (await self._records.locate(admitted, durable=True)).item == located.item

    async def _report_durable_keys_to_modules(self, admitted: AdmittedRequest) -> RequestWithKeyRecords:
        """Tell the security modules that the request's key records are durable.

        The modules do not use new key material before that. This method first waits until a database failover can no
        longer lose the records, and returns the records as read at that point.
        """
        located = await self._records.locate(admitted, durable=True)
        self._modules.broadcast_committed_metadata([key.head for key in located.item.keys])
        return located

    async def _finish_batch(self, admitted: AdmittedRequest, outcome: WorkItemResult) -> ExecutedRequest:
        """Execute the remaining parts of a batch, and return the combined results or the error that ended it."""
        parts = []
        done = 0
        while outcome.code == PARTIAL_BATCH_STATUS_CODE:
            parts.append(_batch_results_decoder.decode(outcome.body))
            done += len(parts[-1].items)
            outcome = (await self.execute(admitted, done)).outcome
        if outcome.code:
            return ExecutedRequest(outcome)
        parts.append(_batch_results_decoder.decode(outcome.body))
        key_id = next((part.key_id for part in parts if part.key_id is not None), None)
        whole = _BatchResults(key_id=key_id, items=[item for part in parts for item in part.items])
        return ExecutedRequest(structs.replace(outcome, body=msgspec.json.encode(whole)))

    async def _retry_until_ready(
        self, admitted: AdmittedRequest, done: int
    ) -> tuple[RequestWithKeyRecords, WorkItemResult]:
        """Resubmit a request while the security module is not ready, such as while it generates an RSA key."""
        account = admitted.authenticated.account
        if self._waiting[account] >= MAX_WAITING_REQUESTS_PER_ACCOUNT:
            raise build_throttling_error(
                f"The account has {MAX_WAITING_REQUESTS_PER_ACCOUNT} requests that wait for a security module, such as "
                "for new RSA keys. This limit cannot be raised."
            )
        self._waiting[account] += 1
        try:
            backoff = Backoff(_INITIAL_RETRY_DELAY_SECONDS, _MAX_RETRY_DELAY_SECONDS)
            for _ in range(_MAX_RETRIES_WHILE_MODULE_IS_BUSY):
                await asyncio.sleep(backoff.next_delay())
                located = await self._records.locate(admitted)
                outcome = await self._modules.submit(
                    _skip_completed_part_of_batch(located, done), admitted.authenticated.voucher
                )
                if outcome.code != NOT_READY_ERROR_CODE:
                    return located, outcome
            raise errors.ServiceError(
                "ThrottlingException",
                "No security module was ready for this request in time: they are generating key pairs, or have started "
                "and wait for the coordinator. Try again. If this continues, ask an operator to run keystead status.",
            )
        finally:
            self._waiting[account] -= 1
            if not self._waiting[account]:
                del self._waiting[account]

    async def _write(
        self, admitted: AdmittedRequest, outcome: WorkItemResult, change: KeyTransaction, attempt: int
    ) -> bool:
        """Write an outcome's change to the database, and return False if the request must be retried."""
        # If the CreateKey quota is exceeded, retry the request: by then another request may have created the key
        # that it needs.
        is_admitted = self._admission.try_consume_key_creation_quota(admitted, change)
        async with self.change_results.report_errors(outcome):
            is_stored = is_admitted and await self._write_change(change, admitted.operation)
        if not is_stored:
            error_code = "ConflictException" if is_admitted else "ThrottlingException"
            await self.change_results.report_refusal(outcome, error_code)
            if not is_admitted and attempt == MAX_WRITE_ATTEMPTS - 1:
                raise self._admission.build_quota_error(CREATE_KEY_QUOTA)
        elif not outcome.replication_message:  # otherwise the other region can still refuse the change
            await self.change_results.confirm(outcome)
        return is_stored

    async def _record_uses(
        self, admitted: AdmittedRequest, change: KeyTransaction, item: WorkItem, *, is_last_try: bool
    ) -> bool:
        """Write last-use times, and return False if only a retry can record them."""
        if self._forwarded_uses is not None:
            self._forwarded_uses.watch(admitted, change, item)
            self._cache.invalidate(change)
            return True
        is_done = await self._last_uses.apply(change, item)
        if is_last_try and not is_done:
            self._unstored_uses.add("the key keeps changing, or its domain key is closed for writes")
        return is_done or is_last_try

    async def _write_change(self, change: KeyTransaction, operation: Operation) -> bool:
        """Write a requested change; return False if it conflicts with a concurrent change."""
        try:
            await self._writer.apply(
                change,
                revokes_access=operation.name in ACCESS_REVOKING_OPERATIONS,
                records_use=operation.name in extension.ENCRYPTING_WRITE_OPERATIONS,
            )
        except errors.ConflictError, errors.FencedError:
            return False
        except errors.DuplicateError:
            if operation.creates_named_key:
                return False
            for alias in change.aliases:
                raise build_alias_exists_error(alias) from None
            raise
        except errors.QuotaExceeded:
            raise errors.ServiceError(
                "LimitExceededException", "The request was rejected because a length constraint or quota was exceeded."
            ) from None
        finally:
            self._cache.invalidate(change)
        self._modules.broadcast_committed_metadata([key.head for key in change.keys])
        if self._on_written is not None:
            await self._on_written(change)
        return True

    async def _back_off_after_conflict(self, outcome: WorkItemResult, attempt: int) -> None:
        """Wait for a random time that grows with each attempt, so that colliding requests do not collide again."""
        if outcome.change is None:
            return
        await asyncio.sleep(_CONFLICT_DELAY_STEP_SECONDS * (attempt + 1) * self._randomness.generate_bytes(1)[0] / 256)


def _skip_completed_part_of_batch(located: RequestWithKeyRecords, done: int) -> WorkItem:
    """Return the request to send to a module, without the first ``done`` entries if it is a batch."""
    return resume_batch(located.item, done) if done else located.item


def _needs_durability_check(operation: Operation, outcome: WorkItemResult) -> bool:
    """Whether a module reported success for a change, although it returned nothing to write.

    This happens when a retry finds that the change is already stored. If the first attempt's commit failed, a database
    failover could still lose the change, so the response must wait until the change is durable.
    """
    return operation.mutates and not outcome.code and operation.name not in extension.ENCRYPTING_WRITE_OPERATIONS


def _is_outcome_final(outcome: WorkItemResult, located: RequestWithKeyRecords) -> bool:
    """Return True if a module's response can be sent to the client, and False if the request must be retried.

    An error is retried if an outdated cached key record could have caused it. This function is not called for responses
    that update the database.
    """
    if outcome.replication_message or outcome.code == PARTIAL_BATCH_STATUS_CODE:
        return True
    if outcome.code in work.RETRYABLE_ERROR_CODES:
        return False
    # A module rejects a stale cached record or alias with an internal error, but the stored ones may be valid.
    return located.is_fresh or not outcome.code or get_error_status(outcome.code) < INTERNAL_ERROR_STATUS
