"""Last stage: build the HTTP response."""

from functools import cache
from http import HTTPStatus
from typing import Final

from keystead.core.ports import Buffer
from keystead.core.protocols.aws_json.rendering import CONTENT_TYPE, error_body, status_of
from keystead.core.request_ids import format_request_id
from keystead.errors import ChangesStopped, KeyRolledBack, PeerUnavailable, ServiceError
from keystead.key_requests.execution import Executed
from keystead.transport.http.messages import HttpResponse, response_head

OK: Final = HTTPStatus.OK.value
"""A plain integer, because looking up an enum member for every request is slower."""
_COMMON_HEADERS: Final = {
    "Content-Type": CONTENT_TYPE,
    "Cache-Control": "no-cache, no-store, must-revalidate, private",
    "Expires": "0",
    "Pragma": "no-cache",
}
UNAVAILABLE: Final = ServiceError(
    "DependencyTimeoutException", "The system timed out while trying to fulfill the request."
)
INTERNAL: Final = ServiceError("KMSInternalException", "The request was rejected because an internal error occurred.")
_AFTER_DATA_LOSS: Final[dict[type, ServiceError]] = {
    ChangesStopped: ServiceError(
        INTERNAL.code,
        "Changes are stopped because the database has lost data. Disabling keys and revoking grants still work. "
        "Contact the operator of this service.",
    ),
    KeyRolledBack: ServiceError(
        INTERNAL.code,
        "The key cannot be used because the database has lost changes to it. Contact the operator of this service.",
    ),
}


def rendered(executed: Executed, request_id: bytes) -> HttpResponse:
    """Return the module's response, byte for byte, or its error."""
    outcome = executed.outcome
    if outcome.code:
        return _error(outcome.code, outcome.message, request_id)
    return _response(OK, outcome.body, request_id)


def rendered_error(error: Exception, request_id: bytes) -> HttpResponse:
    """Return the response to a failed request. It reveals nothing about internal errors."""
    shown = public_error(error)
    return _error(shown.code, shown.message, request_id)


def public_error(error: Exception) -> ServiceError:
    """Return the error that the caller sees. Internal errors reveal only whether a retry may help."""
    if isinstance(error, ServiceError):
        return error
    return UNAVAILABLE if isinstance(error, PeerUnavailable) else _AFTER_DATA_LOSS.get(type(error), INTERNAL)


def _error(code: str, message: str | None, request_id: bytes) -> HttpResponse:
    return _response(status_of(code), error_body(code, message), request_id)


def _response(status: int, body: Buffer, request_id: bytes) -> HttpResponse:
    return HttpResponse(b"%bx-amzn-RequestId: %b\r\n" % (_common_head(status), format_request_id(request_id)), body)


@cache
def _common_head(status: int) -> bytes:
    """Return the status line and the headers that are the same in all responses with this status."""
    return response_head(status, _COMMON_HEADERS)
