"""Answers a KMIP request message: runs its batch in order, and turns every failure into a KMIP error."""

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.kmip import messages, ttlv
from keystead.core.kmip.constants import BatchOption, Operation, Reason
from keystead.core.kmip.messages import BatchItem, Request
from keystead.core.ports import Clock
from keystead.errors import KmipError, ServiceError
from keystead.services.kmip.object_store import KmipCaller
from keystead.services.kmip.operations import DENIAL_ERROR_CODES, BatchContext, KmipOperations
from keystead.services.kmip.refusal_log import RefusalLog

_KMIP_REASON_BY_ERROR_CODE: Final = {
    "AlreadyExistsException": Reason.INVALID_FIELD,
    "NotFoundException": Reason.ITEM_NOT_FOUND,
    "UnrecognizedClientException": Reason.AUTHENTICATION_NOT_SUCCESSFUL,
    "ValidationException": Reason.INVALID_FIELD,
    **dict.fromkeys(DENIAL_ERROR_CODES, Reason.PERMISSION_DENIED),
}
_MUTATING_OPERATIONS: Final = frozenset(
    {
        Operation.CREATE,
        Operation.CREATE_KEY_PAIR,
        Operation.REGISTER,
        Operation.ADD_ATTRIBUTE,
        Operation.MODIFY_ATTRIBUTE,
        Operation.DELETE_ATTRIBUTE,
        Operation.ACTIVATE,
        Operation.REVOKE,
        Operation.DESTROY,
    }
)
_METRIC_LABEL_BY_OPERATION: Final[dict[int, str]] = {
    operation: "Kmip" + operation.name.title().replace("_", "") for operation in Operation
}
_UNKNOWN_OPERATION_LABEL: Final = "KmipUnknown"


class KmipApplication:
    """Turns requests into responses. Owned by one event loop."""

    def __init__(
        self,
        operations: KmipOperations,
        clock: Clock,
        report_failure: Callable[[str, str], None],
        refusals: RefusalLog,
    ) -> None:
        """``report_failure`` gets the operation and the kind of each failure that is not the client's fault."""
        self.identify = operations.identify
        self._handlers = operations.handlers
        self._refusals = refusals
        self._clock = clock
        self._report_failure = report_failure
        self._outcomes: Counter[tuple[str, str]] = Counter()

    def collect_samples(self) -> Iterator[Sample]:
        """Yield the number of operations, by outcome."""
        for labels, count in self._outcomes.items():
            yield metrics.FRONT_END_REQUESTS_METRIC.sample(count, *labels)

    async def respond(self, caller: KmipCaller, data: bytes) -> bytes:
        """Return the response to a complete message, in the message's own protocol version."""
        version = messages.V1_0
        try:
            message = ttlv.decode(data)
            version = messages.read_version(message)
            request = messages.read_request(message)
        except KmipError as error:
            return self.reject(caller, error, version)
        results = await self._run_batch(BatchContext(caller, version), request)
        return messages.encode_response(version, self._clock.now() // 1000, results)

    def reject(self, caller: KmipCaller, error: KmipError, version: messages.Version = messages.V1_0) -> bytes:
        """Return the error response to a message that cannot be parsed.

        It uses KMIP 1.0, which every client understands, unless the message's version is known.
        """
        self._outcomes[_UNKNOWN_OPERATION_LABEL, "client_error"] += 1
        self._refusals.report(caller.source, caller.client, error.message, operation=_UNKNOWN_OPERATION_LABEL)
        failure = messages.encode_failure(None, error, version)
        return messages.encode_response(version, self._clock.now() // 1000, [failure])

    async def _run_batch(self, context: BatchContext, request: Request) -> list[bytes]:
        results: list[bytes] = []
        free_bytes = request.max_response_bytes - messages.RESPONSE_OVERHEAD_BYTES
        for item in request.items:
            label = _METRIC_LABEL_BY_OPERATION.get(item.operation, _UNKNOWN_OPERATION_LABEL)
            try:
                result, outcome = await self._run_batch_item(context, request, item, free_bytes), "success"
            except Exception as error:  # noqa: BLE001 - the client gets a response, and other requests continue
                failure = self._convert_error(error, label)
                self._refusals.report(context.caller.source, context.caller.client, failure.message, operation=label)
                result = messages.encode_failure(item, failure, context.version)
                outcome = "server_error" if failure.reason == Reason.GENERAL_FAILURE else "client_error"
            self._outcomes[label, outcome] += 1
            results.append(result)
            free_bytes -= len(result)
            if outcome != "success" and request.on_error is not BatchOption.CONTINUE:
                break
        return results

    async def _run_batch_item(self, context: BatchContext, request: Request, item: BatchItem, free_bytes: int) -> bytes:
        handler = self._handlers.get(item.operation)
        if handler is None:
            raise KmipError(Reason.OPERATION_NOT_SUPPORTED, f"The operation {item.operation} is not supported.")
        if request.on_error is BatchOption.UNDO and _may_need_undo(request):
            raise KmipError(
                Reason.FEATURE_NOT_SUPPORTED,
                "The Batch Error Continuation Option Undo is not supported. Use Stop or Continue.",
            )
        if any(other.has_critical_extension for other in request.items):
            raise KmipError(
                Reason.FEATURE_NOT_SUPPORTED,
                "The request has a critical Message Extension, but this server supports no extensions.",
            )
        result = messages.encode_success(item, await handler(context, item.payload))
        # Skip the size limit for changes. They are stored by now, and an error would make the client believe that they
        # are not.
        if len(result) > free_bytes and item.operation not in _MUTATING_OPERATIONS:
            raise KmipError(Reason.RESPONSE_TOO_LARGE, f"The response exceeds {request.max_response_bytes} bytes.")
        return result

    def _convert_error(self, error: Exception, operation: str) -> KmipError:
        if isinstance(error, KmipError):
            return error
        if not isinstance(error, ServiceError):
            self._report_failure(operation, type(error).__name__)
            return KmipError(Reason.GENERAL_FAILURE, "An internal error occurred.")
        reason = _KMIP_REASON_BY_ERROR_CODE.get(error.code, Reason.GENERAL_FAILURE)
        if reason is Reason.GENERAL_FAILURE:
            self._report_failure(operation, error.code)
        return KmipError(reason, error.message or error.code)


def _may_need_undo(request: Request) -> bool:
    """Whether an item of the batch could fail after an earlier one has changed something."""
    return any(item.operation in _MUTATING_OPERATIONS for item in request.items[:-1])
