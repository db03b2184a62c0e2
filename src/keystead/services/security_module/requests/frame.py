"""Executes the requests of a frame.

Each request is verified, decoded, executed and recorded on its own: a bad one gets an error and does not affect the
others. No outcome leaves the module before it is in the audit trail.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final, TypeVar

from keystead.core.audit.blocks import UseBlock
from keystead.core.domain.state import DomainState
from keystead.core.keys.metadata import KeyMetadata
from keystead.core.operations.authorizer import PolicyAuthorizer
from keystead.core.operations.context import KeyUse
from keystead.core.policy.budget import EvaluationThrottle
from keystead.core.ports import Buffer, Clock
from keystead.core.protocols.module_session.work import (
    NOT_READY,
    Outcome,
    Outcomes,
    PackedItem,
    decode_work,
    encode_outcomes,
)
from keystead.errors import (
    DeviceUnavailable,
    KeyStoreRequired,
    NoDomain,
    NotInDevice,
    NotReady,
    RecordError,
    Refusal,
    ServiceError,
)
from keystead.identifiers import OperatorId
from keystead.primitives.digest import Mac, sha256
from keystead.primitives.secret import wipe
from keystead.services.security_module.event_log import EventLog
from keystead.services.security_module.requests.audit_trail import audit_block
from keystead.services.security_module.requests.forwarded import RememberedChanges
from keystead.services.security_module.requests.records import FrameRecords, OpenedKeyCache, RollbackGuard
from keystead.services.security_module.requests.sessions import Sessions
from keystead.services.security_module.requests.stages import (
    Dependencies,
    ItemWithKeys,
    Peers,
    decode_item,
    encode_answer,
    execute_item,
    load_keys,
    verify_item,
)
from keystead.services.security_module.vault.vault import DomainVault

T = TypeVar("T")
U = TypeVar("U")
E = TypeVar("E")
INTERNAL: Final = "KMSInternalException"
FOR_BATCHES: Final = 0.01
"""Seconds of processor time after which the batches of a frame are left unfinished, so that the module can serve
others."""
LONGEST: Final = 0.05
"""Seconds after which they are left unfinished anyway. Front ends must not think that the module stands still."""


def run_stage(
    stage: Callable[[T], U], items: Sequence[T | E], end: type[E], failed: Callable[[int, Exception], E]
) -> list[U | E]:
    """Return the result of a stage for each item. Items that already ended keep their end.

    ``failed`` returns the end for an exception of the item at that index. All items finish one stage before any starts
    the next, which is faster than item by item.
    """
    results: list[U | E] = []
    for item in items:
        if isinstance(item, end):
            results.append(item)
            continue
        try:
            results.append(stage(item))  # type: ignore[arg-type]  # not an end, as checked above
        except Exception as error:  # noqa: BLE001 - whatever it is, the other items of the frame are served
            results.append(failed(len(results), error))
    return results


class _TimeForBatches:
    """The time that the batches of one frame have together."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._start = clock.monotonic()
        self._end = self._start + FOR_BATCHES
        self._began = -1.0
        """Processor time at the first question."""

    def is_up(self, times: float) -> bool:
        """Whether to leave the rest unfinished after this many times the usual time, 1 or a little more.

        Looks at the processor time only when it may be up.
        """
        now = self._clock.monotonic()
        if self._began < 0:
            self._began = self._clock.processor()
        if now < self._end:
            return False
        left = times * FOR_BATCHES - (self._clock.processor() - self._began)
        self._end = now + left
        return left <= 0 or now >= self._start + times * LONGEST


class RequestExecutor:
    """Executes customers' requests. Owned by the event loop; a frame is executed in one turn of it."""

    def __init__(
        self,
        vault: DomainVault,
        sessions: Sessions,
        event_log: EventLog,
        peers: Peers,
        record: Callable[[UseBlock], None],
        clock: Clock,
    ) -> None:
        """Take what requests are executed with. ``record`` appends to the audit trail."""
        self._clock = clock
        self._sessions = sessions
        self._event_log = event_log
        self._throttle = EvaluationThrottle()
        self._authorizer = PolicyAuthorizer(throttle=self._throttle)
        self._dependencies = Dependencies(vault, self._authorizer, peers)
        self._cache = OpenedKeyCache(vault)
        self._rollback_guard = RollbackGuard()
        self._record = record
        self.forwarded = RememberedChanges()
        """What the coordinator has to write for services that cannot."""
        self._refused: Counter[tuple[str, str]] = Counter()
        self.served = 0
        """Requests since the start."""
        self.altered = 0
        """Requests that were refused because a record was tampered with."""
        self.alarm = ""
        """Reason of the last such refusal."""
        self.operations: Counter[str] = Counter()
        """Authentic requests by operation."""
        self.refusals: Counter[str] = Counter()
        """Refused requests by the kind of refusal."""
        self._domain: DomainState | None = None

    @property
    def cached_bytes(self) -> dict[str, int]:
        """The size of each cache."""
        return {"records": self._cache.cached_bytes, "policies": self._authorizer.cached_bytes}

    def use_domain(self, domain: DomainState) -> None:
        """Use this domain from now on, and drop cached keys."""
        self._domain = domain
        self._cache.forget()

    def require_newest(self, metadata: KeyMetadata, now: int) -> None:
        """Raise RecordError if the module has seen a newer state of the key."""
        try:
            self._rollback_guard.check(metadata, now)
        except ServiceError:
            raise RecordError("the record is outdated") from None

    def work(self, content: Buffer, audience: OperatorId, now: int) -> bytearray:
        """Return the response to a frame of requests, which the caller wipes.

        Raises FormatError, NotWrittenDown if the audit trail cannot be written, and DeviceUnavailable or NotInDevice if
        another module has to execute the frame. Then no request of the frame is answered.
        """
        work = decode_work(content)
        self.served += len(work.items)
        vouchers = [self._voucher(token, now) for token in work.vouchers]
        records = FrameRecords(work.records, self._cache, self._rollback_guard, self._throttle, now)
        if not work.items:
            records.note_committed()

        def failed(place: int, error: Exception) -> Outcome:
            return self._failed(work.items[place], error)

        verified = run_stage(
            lambda item: verify_item(item, vouchers[item.voucher], audience, now), work.items, Outcome, failed
        )
        decoded = run_stage(decode_item, verified, Outcome, failed)
        self.operations.update([item.operation.name for item in decoded if not isinstance(item, Outcome)])
        with_keys = run_stage(lambda item: load_keys(item, records), decoded, Outcome, failed)
        batches: list[tuple[ItemWithKeys, tuple[KeyUse, ...]]] = []
        is_time_up = _TimeForBatches(self._clock).is_up
        answered: list[Outcome] = []

        def execute(item: ItemWithKeys) -> Outcome:
            answered.append(self._execute(item, now, batches, is_time_up))
            return answered[-1]

        try:
            outcomes = run_stage(execute, with_keys, Outcome, failed)
            self._log_refusals()
            block = audit_block(verified, with_keys, outcomes, batches, now)
            if block is not None:
                self._record(block)
            self._remember_forwarded(with_keys, outcomes)
            return encode_outcomes(Outcomes(tuple(outcomes)))
        finally:
            for outcome in answered:
                if type(outcome.body) is bytearray:
                    wipe(outcome.body)

    def _remember_forwarded(self, items: Sequence[ItemWithKeys | Outcome], outcomes: Sequence[Outcome]) -> None:
        """Remember what changed for services that cannot write it."""
        for item, outcome in zip(items, outcomes, strict=True):
            if outcome.change is not None and isinstance(item, ItemWithKeys) and item.claims.is_forwarded:
                self.forwarded.add(outcome.change)

    @property
    def _state(self) -> DomainState:
        if self._domain is None:
            raise NoDomain("the module holds no domain yet")
        return self._domain

    def _log_refusals(self) -> None:
        """Log one line per kind and reason, however many items of the frame were refused."""
        for (kind, reason), count in self._refused.items():
            if kind == RecordError.__name__:
                self.altered, self.alarm = self.altered + count, reason
            self.refusals[kind] += count
            self._event_log.event("items refused", level="warning", kind=kind, reason=reason, count=count)
        self._refused.clear()

    def _voucher(self, token: bytes, now: int) -> Mac | Refusal:
        try:
            return self._sessions.voucher(token, now)
        except Refusal as refusal:
            return refusal

    def _execute(
        self,
        request: ItemWithKeys,
        now: int,
        batches: list[tuple[ItemWithKeys, tuple[KeyUse, ...]]],
        is_time_up: Callable[[float], bool],
    ) -> Outcome:
        """Execute the request and encode its answer at once, so that secrets of one item only are in memory.

        Adds a batch to ``batches``, with what became of its items.
        """
        done = execute_item(request, now, self._state, self._dependencies, is_time_up)
        if done.uses:
            batches.append((request, done.uses))
        return encode_answer(request.claims.body, done)

    def _failed(self, item: PackedItem, error: Exception) -> Outcome:
        if isinstance(error, DeviceUnavailable | NotInDevice):  # another module can execute the whole frame
            raise error
        if isinstance(error, ServiceError):
            return Outcome(sha256(item.body), error.code, error.message, b"")
        if isinstance(error, KeyStoreRequired):
            return Outcome(sha256(item.body), "", None, b"", key_store_request=error.key_store_request)
        if isinstance(error, NotReady):
            return Outcome(sha256(item.body), NOT_READY, None, b"")
        if isinstance(error, Refusal):
            self._refused[type(error).__name__, str(error)] += 1
        else:
            # Log the place, never the message or the data.
            self._event_log.event("item failed", level="error", kind=type(error).__name__, place=_place(error))
        return Outcome(sha256(item.body), INTERNAL, None, b"")


def _place(error: Exception) -> str:
    """Return file and line of the innermost frame, without any value."""
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    return "" if trace is None else f"{trace.tb_frame.f_code.co_filename.rpartition('/')[2]}:{trace.tb_lineno}"
