"""The first and the last stage for a request in Smithy RPC v2 CBOR. The stages in between do not tell it from JSON."""

from typing import Final

from keystead.core.protocols.authentication import AuthenticationRequest
from keystead.core.protocols.aws_json.extension import OPERATIONS as MODEL
from keystead.core.protocols.aws_json.model import TAGGING_API_NAME, get_operation_name
from keystead.core.protocols.aws_json.rendering import get_error_status
from keystead.core.protocols.rpc_cbor import rendering
from keystead.core.protocols.rpc_cbor.decoding import is_cbor_map
from keystead.core.protocols.rpc_cbor.paths import PATH_HEADER
from keystead.core.request_ids import format_request_id
from keystead.errors import ServiceError
from keystead.key_requests.execution import ExecutedRequest
from keystead.primitives.digest import sha256
from keystead.services.frontend.stages import receive, render
from keystead.transport.http.messages import HttpRequest, HttpResponse, encode_response_head

_TARGET_HEADERS: Final = frozenset({b"x-amz-target", b"x-amzn-target"})


class CborProtocol:
    """Receives and answers one request."""

    def __init__(self, target: bytes) -> None:
        """``target`` is what the request's path names."""
        self._target = target

    def receive(self, request: HttpRequest) -> receive.ReceivedRequest:
        """Return the parsed, still unauthenticated request; raises ServiceError."""
        headers = dict(zip(request.names.text.split(b";"), request.values, strict=False))
        protocol = headers.get(rendering.PROTOCOL_HEADER.encode(), b"").decode("latin-1")
        if request.method != b"POST" or protocol != rendering.PROTOCOL_NAME or not _TARGET_HEADERS.isdisjoint(headers):
            raise ServiceError(
                "UnknownOperationException",
                "A request that names its operation in the path must be a POST with the header "
                f"{rendering.PROTOCOL_HEADER}: {rendering.PROTOCOL_NAME}, and without X-Amz-Target.",
            )
        operation = receive.OPERATIONS_BY_TARGET.get(self._target)
        if operation is None:
            raise receive.build_unknown_target_error(self._target)
        receive.check_content_type(request.get_header(request.names.content_type), rendering.CONTENT_TYPE)
        if not is_cbor_map(request.body):
            raise ServiceError("SerializationException", "The request body is not a CBOR map.")
        names, values = b"%b;%b" % (PATH_HEADER.encode(), request.names.text), (request.path, *request.values)
        digest = sha256(request.body)
        signed = AuthenticationRequest(request.query, names, values, digest, request.source, request.secure)
        return receive.ReceivedRequest(operation, request.body, signed)

    def render_response(self, executed: ExecutedRequest, request_id: bytes) -> HttpResponse:
        """Return the module's response or error."""
        outcome = executed.outcome
        if outcome.code:
            return self.render_error(ServiceError(outcome.code, outcome.message), request_id)
        shape = MODEL[get_operation_name(self._target.decode())].output
        body = b"" if shape is None else rendering.translate_response(shape, outcome.body)
        return _build_response(render.STATUS_OK, body, request_id)

    def render_error(self, error: Exception, request_id: bytes) -> HttpResponse:
        """Return the response to a failed request. It reveals nothing about internal errors."""
        shown, is_tagging = render.to_client_error(error), self._target.startswith(TAGGING_API_NAME.encode())
        body = rendering.encode_error_body(shown.code, shown.message, is_tagging=is_tagging)
        return _build_response(get_error_status(shown.code), body, request_id)


def _build_response(status: int, body: bytes, request_id: bytes) -> HttpResponse:
    headers = {
        **({"Content-Type": rendering.CONTENT_TYPE} if body else {}),
        rendering.PROTOCOL_HEADER: rendering.PROTOCOL_NAME,
        **render.NO_CACHE_HEADERS,
        "x-amzn-RequestId": format_request_id(request_id).decode(),
    }
    return HttpResponse(encode_response_head(status, headers), body)
