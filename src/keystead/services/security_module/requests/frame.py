"""Executes the customers' requests in one frame.

A frame is one encrypted message in which a front end sends many requests. It also contains the key records that they
need, and *vouchers*: the encrypted session keys with which the module verifies the authentication service's proof of
each request. The front end is not trusted. ``RequestExecutor.execute_frame`` passes all requests through the functions
of ``stages``:

1. ``verify_request_authentication`` checks that an authentication service vouches for exactly this request body.
2. ``decode_authenticated_request`` parses and validates the body.
3. ``load_keys`` decrypts the key records, and rejects outdated ones, and those with new material that is not confirmed.
4. ``authorize_and_execute_request`` checks that these are the keys that the request names, evaluates policies and key
   states, and runs the operation.

A request that fails in one stage gets its error as its outcome and skips the remaining stages. It does not affect the
other requests. The outcomes are written to the audit trail before any of them leaves the module.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final, cast

from keystead.core.audit.writing import AuditTrail
from keystead.core.domain.state import DomainState
from keystead.core.keys.metadata import KeyMetadata
from keystead.core.operations.authorizer import PolicyAuthorizer
from keystead.core.operations.context import AuditDataForBatchItems
from keystead.core.operations.table import OPERATIONS_THAT_NEED_CONFIRMATION
from keystead.core.policy.budget import EvaluationThrottle
from keystead.core.policy.decision import AccessDenied
from keystead.core.ports import Buffer, Clock
from keystead.core.protocols.module_session.work import (
    NOT_READY_ERROR_CODE,
    EncodedWorkItem,
    ResponseFrame,
    WorkItemResult,
    decode_request_frame,
    encode_response_frame,
)
from keystead.errors import (
    DeviceUnavailable,
    KeyStoreRequired,
    NoDomain,
    NotInDevice,
    NotReady,
    OutdatedRecord,
    RecordError,
    Refusal,
    ServiceError,
)
from keystead.identifiers import KeyId, OperatorId
from keystead.primitives.cache import PROCESS_BUDGET
from keystead.primitives.digest import Mac, sha256
from keystead.primitives.secret import wipe
from keystead.services.security_module.event_log import EventLog
from keystead.services.security_module.requests.audit_trail import build_audit_block
from keystead.services.security_module.requests.corrections import UnconfirmedChanges
from keystead.services.security_module.requests.forwarded import PendingKeyUpdateQueue
from keystead.services.security_module.requests.new_material import KeyMaterialCommitTracker
from keystead.services.security_module.requests.records import (
    DecryptedKeyRecordCache,
    KeyRecordDecryptor,
    RollbackGuard,
)
from keystead.services.security_module.requests.refused_keys import note_ending_keys
from keystead.services.security_module.requests.sessions import SessionManager
from keystead.services.security_module.requests.stages import (
    AuthenticatedRequest,
    DecodedRequest,
    ExternalPartyInterfaces,
    RequestDependencies,
    RequestWithDecryptedKeys,
    authorize_and_execute_request,
    decode_authenticated_request,
    encode_response,
    load_keys,
    verify_request_authentication,
)
from keystead.services.security_module.vault.vault import DomainVault

INTERNAL_ERROR_CODE: Final = "KMSInternalException"
BATCH_CPU_BUDGET_SECONDS: Final = 0.01
"""CPU time after which a frame's batch operations return unfinished, so that the module can serve other clients."""
BATCH_TIMEOUT_SECONDS: Final = 0.05
"""Wall-clock time after which batch operations return unfinished anyway, so that front ends do not assume a hang."""


def apply_stage_to_each_item[T, U, E](
    stage: Callable[[T], U], items: Sequence[T | E], final_type: type[E], on_error: Callable[[int, Exception], E]
) -> list[U | E]:
    """Call ``stage`` on each item, and return the results.

    Items of the type ``final_type`` are finished, and pass through unchanged. If ``stage`` raises, the item's result is
    ``on_error(index, error)``. Running all items through one stage at a time is faster than finishing them one by one.
    """
    results: list[U | E] = []
    for item in items:
        if isinstance(item, final_type):
            results.append(item)
            continue
        try:
            results.append(stage(item))  # type: ignore[arg-type]  # not final, as checked above
        except Exception as error:  # noqa: BLE001 - no error may keep the frame's other items from being served
            results.append(on_error(len(results), error))
    return results


class _TimeBudgetForBatchOperations:
    """The time budget that all batch operations in one frame of requests share."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._start = clock.monotonic()
        self._next_check = self._start + BATCH_CPU_BUDGET_SECONDS
        self._cpu_start = -1.0
        """CPU time at the first check."""

    def is_exhausted(self, factor: float) -> bool:
        """Return whether the frame's batches have used up their shared budget. A ``factor`` above 1 extends it.

        The CPU clock is read only after enough wall-clock time has passed that the CPU budget could be used up.
        """
        now = self._clock.monotonic()
        if self._cpu_start < 0:
            self._cpu_start = self._clock.cpu_time()
        if now < self._next_check:
            return False
        left = factor * BATCH_CPU_BUDGET_SECONDS - (self._clock.cpu_time() - self._cpu_start)
        self._next_check = now + left
        return left <= 0 or now >= self._start + factor * BATCH_TIMEOUT_SECONDS


class RequestExecutor:
    """Executes customers' requests. Owned by the event loop; a frame runs without yielding to it."""

    def __init__(
        self,
        vault: DomainVault,
        sessions: SessionManager,
        event_log: EventLog,
        peers: ExternalPartyInterfaces,
        trail: AuditTrail,
        clock: Clock,
        rollback_guard: RollbackGuard,
    ) -> None:
        """Set up the caches and the authorizer."""
        self._clock = clock
        self._sessions = sessions
        self._event_log = event_log
        self._throttle = EvaluationThrottle()
        self._authorizer = PolicyAuthorizer(throttle=self._throttle)
        self.dependencies = RequestDependencies(vault, self._authorizer, peers)
        self._cache = DecryptedKeyRecordCache(vault)
        self._rsa_keys = vault.rsa_keys
        self.rollback_guard = rollback_guard
        self._material_guard = KeyMaterialCommitTracker()
        self._trail = trail
        self.unconfirmed_changes = UnconfirmedChanges(trail)
        self.refused_keys: set[KeyId] = set()
        """The ending keys that clients have asked for, until the coordinator collects them."""
        self.forwarded_changes = PendingKeyUpdateQueue()
        """Changes that the coordinator must store for services without write access."""
        self._unlogged_refusals: Counter[tuple[str, str]] = Counter()
        self.request_count = 0
        """Number of requests since the process started."""
        self.tampered_record_count = 0
        """Number of requests that were rejected because a record was tampered with."""
        self.last_tamper_reason = ""
        self.last_tamper_time = clock.monotonic()
        self.alarm_read_count = 0
        """How often the alarm was read since ``last_tamper_time``."""
        """The reason for the most recent of these rejections."""
        self.operation_counts: Counter[str] = Counter()
        """Number of authenticated requests, by operation."""
        self.refusal_counts: Counter[str] = Counter()
        """Number of rejected requests, by the name of the exception."""
        self._domain: DomainState | None = None

    @property
    def rollback_count(self) -> int:
        """The number of key records that were rejected as rolled back."""
        return self.rollback_guard.rollback_count

    @property
    def cache_sizes_in_bytes(self) -> dict[str, int]:
        """The sizes of the key record cache and the policy cache, by cache name."""
        return {name: PROCESS_BUDGET.statistics[name].size_bytes for name in ("records", "policies")}

    def set_domain_state(self, domain: DomainState) -> None:
        """Switch to a new domain state, and clear the cache of decrypted key records."""
        self._domain = domain
        self._cache.clear()

    def reject_outdated_key_record(self, metadata: KeyMetadata, now: int) -> None:
        """Raise RecordError if the module has seen a newer state of the key."""
        try:
            self.rollback_guard.check(metadata, now)
        except ServiceError, OutdatedRecord:
            raise RecordError("the supplied key record is outdated: the module has seen a newer one") from None

    def execute_frame(self, content: Buffer, audience: OperatorId, now: int) -> bytearray:
        """Execute the requests in one message from a front end, and return the encoded response.

        The caller must wipe the returned buffer. After an exception, none of the requests gets a response.

        Raises:
            FormatError: the message is malformed.
            NotWrittenDown: the audit trail cannot be written.
            DeviceUnavailable, NotInDevice: the HSM is unavailable or lacks a key, so another module must take over.
        """
        work = decode_request_frame(content)
        self.request_count += len(work.items)
        vouchers = [self._open_authentication_session(token, now) for token in work.vouchers]
        records = KeyRecordDecryptor(work.records, self._cache, self.rollback_guard, self._throttle, now)
        # A frame with records but no requests is how a front end announces the changes that it has committed.
        if not work.items:
            records.mark_records_committed(self._material_guard)

        def build_error_outcome(index: int, error: Exception) -> WorkItemResult:
            return self._convert_error_to_outcome(work.items[index], error)

        verified = apply_stage_to_each_item(
            lambda item: verify_request_authentication(item, vouchers[item.voucher], audience, now),
            work.items,
            WorkItemResult,
            build_error_outcome,
        )
        decoded = apply_stage_to_each_item(decode_authenticated_request, verified, WorkItemResult, build_error_outcome)
        self._count_operations(decoded)
        with_keys = apply_stage_to_each_item(
            lambda item: load_keys(item, records, self._material_guard, now),
            decoded,
            WorkItemResult,
            build_error_outcome,
        )
        batches: list[tuple[RequestWithDecryptedKeys, tuple[AuditDataForBatchItems, ...]]] = []
        is_time_up = _TimeBudgetForBatchOperations(self._clock).is_exhausted
        executed: list[WorkItemResult] = []

        def execute(item: RequestWithDecryptedKeys) -> WorkItemResult:
            executed.append(self._execute(item, now, batches, is_time_up))
            return executed[-1]

        try:
            outcomes = apply_stage_to_each_item(execute, with_keys, WorkItemResult, build_error_outcome)
            self._log_refusals()
            # Record before responding, so that not even a compromised front end can use a key without a trace (M25).
            block = build_audit_block(verified, with_keys, outcomes, batches, now)
            if block is not None:
                self._trail.record(block)
            self._queue_writes_of_forwarded_requests(with_keys, outcomes)
            self._add_tickets_to_changes(verified, with_keys, outcomes, now)
            return encode_response_frame(ResponseFrame(tuple(outcomes)))
        finally:
            for outcome in executed:
                if type(outcome.body) is bytearray:
                    wipe(outcome.body)

    def _add_tickets_to_changes(
        self,
        verified: Sequence[AuthenticatedRequest | WorkItemResult],
        opened: Sequence[RequestWithDecryptedKeys | WorkItemResult],
        outcomes: list[WorkItemResult],
        now: int,
    ) -> None:
        for index, request in enumerate(opened):
            if type(request) is RequestWithDecryptedKeys and request.claims.action in OPERATIONS_THAT_NEED_CONFIRMATION:
                authenticated = cast("AuthenticatedRequest", verified[index])
                outcomes[index] = self.unconfirmed_changes.add_ticket(authenticated, request, outcomes[index], now)
        self.unconfirmed_changes.write_confirmations_if_idle()

    def _count_operations(self, items: Sequence[DecodedRequest | WorkItemResult]) -> None:
        for item in items:
            if isinstance(item, DecodedRequest):
                self.operation_counts[item.operation.name] += 1

    def _queue_writes_of_forwarded_requests(
        self, items: Sequence[RequestWithDecryptedKeys | WorkItemResult], outcomes: Sequence[WorkItemResult]
    ) -> None:
        for item, outcome in zip(items, outcomes, strict=True):
            if (
                outcome.change is not None
                and isinstance(item, RequestWithDecryptedKeys)
                and item.claims.is_request_on_callers_behalf
            ):
                self.forwarded_changes.add(outcome.change)

    @property
    def _state(self) -> DomainState:
        if self._domain is None:
            raise NoDomain("the module has not joined a domain yet")
        return self._domain

    def _log_refusals(self) -> None:
        """Log the requests rejected since the last call, with one line for each error type and reason."""
        for (kind, reason), count in self._unlogged_refusals.items():
            if kind == RecordError.__name__:
                self.tampered_record_count, self.last_tamper_reason = self.tampered_record_count + count, reason
                self.last_tamper_time, self.alarm_read_count = self._clock.monotonic(), 0
            self.refusal_counts[kind] += count
            self._event_log.log("items refused", level="warning", kind=kind, reason=reason, count=count)
        self._unlogged_refusals.clear()

    def _open_authentication_session(self, token: bytes, now: int) -> Mac | Refusal:
        try:
            return self._sessions.open_authentication_session(token, now)
        except Refusal as refusal:
            return refusal

    def _execute(
        self,
        request: RequestWithDecryptedKeys,
        now: int,
        batches: list[tuple[RequestWithDecryptedKeys, tuple[AuditDataForBatchItems, ...]]],
        is_time_up: Callable[[float], bool],
    ) -> WorkItemResult:
        """Execute a request, and return its encoded response.

        Encoding wipes the result's secrets, so it is done before the next request runs. A batch request is also
        appended to ``batches``, with the results of its items.
        """
        self._rsa_keys.request_id = request.claims.id
        try:
            result = authorize_and_execute_request(request, now, self._state, self.dependencies, is_time_up)
        except ServiceError as error:
            if not isinstance(error, AccessDenied):  # that caller would not miss the key
                note_ending_keys(self.refused_keys, request, now)
            raise
        if result.uses:
            note_ending_keys(self.refused_keys, request, now)  # the items of a batch fail one by one
            batches.append((request, result.uses))
        return encode_response(request.claims.body, result)

    def _convert_error_to_outcome(self, item: EncodedWorkItem, error: Exception) -> WorkItemResult:
        if isinstance(error, DeviceUnavailable | NotInDevice):  # another module can execute the whole frame
            raise error
        if isinstance(error, ServiceError):
            return WorkItemResult(sha256(item.body), error.code, error.message, b"")
        if isinstance(error, KeyStoreRequired):
            return WorkItemResult(sha256(item.body), "", None, b"", key_store_request=error.key_store_request)
        if isinstance(error, NotReady):
            return WorkItemResult(sha256(item.body), NOT_READY_ERROR_CODE, None, b"")
        if isinstance(error, Refusal):
            self._unlogged_refusals[type(error).__name__, str(error)] += 1
        else:
            # Log only the source location: the exception's message could contain a secret or request data.
            self._event_log.log(
                "item failed", level="error", kind=type(error).__name__, place=_get_error_location(error)
            )
        return WorkItemResult(sha256(item.body), INTERNAL_ERROR_CODE, None, b"")


def _get_error_location(error: Exception) -> str:
    """Return the file and line at which an exception was raised, without any values."""
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    return "" if trace is None else f"{trace.tb_frame.f_code.co_filename.rpartition('/')[2]}:{trace.tb_lineno}"
