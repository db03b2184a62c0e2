"""Last stage: build the HTTP response."""

from functools import cache
from http import HTTPStatus
from typing import Final

from keystead.core.ports import Buffer
from keystead.core.protocols.aws_json.rendering import CONTENT_TYPE, encode_error_body, get_error_status
from keystead.core.request_ids import format_request_id
from keystead.errors import ChangesStopped, KeyRolledBack, PeerUnavailable, ServiceError
from keystead.key_requests.execution import ExecutedRequest
from keystead.transport.http.messages import HttpResponse, encode_response_head

STATUS_OK: Final = HTTPStatus.OK.value
"""A plain integer, because looking up an enum member for every request is slower."""
NO_CACHE_HEADERS: Final = {
    "Cache-Control": "no-cache, no-store, must-revalidate, private",
    "Expires": "0",
    "Pragma": "no-cache",
}
DEPENDENCY_TIMEOUT_ERROR: Final = ServiceError(
    "DependencyTimeoutException", "The system timed out while trying to fulfill the request."
)
KMS_INTERNAL_ERROR: Final = ServiceError(
    "KMSInternalException", "The request was rejected because an internal error occurred."
)
_DATA_LOSS_ERRORS: Final[dict[type, ServiceError]] = {
    ChangesStopped: ServiceError(
        KMS_INTERNAL_ERROR.code,
        "Changes are stopped because the database has lost data. Disabling keys and revoking grants still work. "
        "Contact the operator of this service.",
    ),
    KeyRolledBack: ServiceError(
        KMS_INTERNAL_ERROR.code,
        "The key cannot be used because the database has lost changes to it. Contact the operator of this service.",
    ),
}


def render_response(executed: ExecutedRequest, request_id: bytes) -> HttpResponse:
    """Return the module's response, byte for byte, or its error."""
    outcome = executed.outcome
    if outcome.code:
        return _build_error_response(outcome.code, outcome.message, request_id)
    return _build_response(STATUS_OK, outcome.body, request_id)


def render_error(error: Exception, request_id: bytes) -> HttpResponse:
    """Return the response to a failed request. It reveals nothing about internal errors."""
    client_error = to_client_error(error)
    return _build_error_response(client_error.code, client_error.message, request_id)


def to_client_error(error: Exception) -> ServiceError:
    """Return the error that the caller sees. Internal errors reveal only whether a retry may help."""
    if isinstance(error, ServiceError):
        return error
    return (
        DEPENDENCY_TIMEOUT_ERROR
        if isinstance(error, PeerUnavailable)
        else _DATA_LOSS_ERRORS.get(type(error), KMS_INTERNAL_ERROR)
    )


def _build_error_response(code: str, message: str | None, request_id: bytes) -> HttpResponse:
    return _build_response(get_error_status(code), encode_error_body(code, message), request_id)


def _build_response(status: int, body: Buffer, request_id: bytes) -> HttpResponse:
    return HttpResponse(
        b"%bx-amzn-RequestId: %b\r\n" % (_encode_status_line_and_common_headers(status), format_request_id(request_id)),
        body,
    )


@cache
def _encode_status_line_and_common_headers(status: int) -> bytes:
    """Return the status line and the headers that are the same in all responses with this status."""
    return encode_response_head(status, {"Content-Type": CONTENT_TYPE, **NO_CACHE_HEADERS})
