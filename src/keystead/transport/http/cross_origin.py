"""Allows web pages of any origin to use the service from a browser, as AWS KMS does (CORS, in the Fetch standard).

This is safe because browsers hold no credentials for the service: a page must sign requests with its own access key.
"""

from http import HTTPStatus
from typing import Final

from keystead.core.request_ids import format_request_id
from keystead.transport.http.messages import HttpRequest, HttpResponse, encode_response_head

CORS_HEADERS: Final = (
    b"Access-Control-Allow-Origin: *\r\n"
    b"Access-Control-Expose-Headers: x-amzn-RequestId,x-amzn-ErrorType,x-amzn-ErrorMessage,Date\r\n"
)
"""Headers of every response to a request with ``Origin``."""
_PREFLIGHT_RESPONSE_HEAD: Final = encode_response_head(
    HTTPStatus.OK.value, {"Access-Control-Allow-Methods": "POST", "Access-Control-Max-Age": "172800"}
)


def is_preflight(request: HttpRequest) -> bool:
    """Return whether this is a CORS preflight request."""
    return request.method == b"OPTIONS" and request.names.origin is not None


def build_preflight_response(request: HttpRequest, request_id: bytes) -> HttpResponse:
    """Return a preflight response that allows all the headers that the browser requested."""
    headers = dict(zip(request.names.text.split(b";"), request.values, strict=True))
    requested_headers = headers.get(b"access-control-request-headers", b"")
    head = b"%bAccess-Control-Allow-Headers: %b\r\nx-amzn-RequestId: %b\r\n" % (
        _PREFLIGHT_RESPONSE_HEAD,
        requested_headers,
        format_request_id(request_id),
    )
    return HttpResponse(head, b"")
