"""First stage: find the operation that an HTTP request names. Its signature has not been verified yet."""

from typing import Final

import msgspec

from keystead.core.operations.operation import Operation
from keystead.core.operations.table import OPERATIONS
from keystead.core.protocols.authentication import AuthenticationRequest
from keystead.core.protocols.aws_json.model import TAGGING_API_NAME
from keystead.core.protocols.aws_json.rendering import CONTENT_TYPE
from keystead.core.protocols.rpc_cbor.decoding import is_cbor_map
from keystead.errors import ServiceError
from keystead.primitives.digest import sha256
from keystead.transport.http.messages import HttpRequest

API_PATH: Final = b"/"
_MAX_QUOTED_TARGET_CHARACTERS: Final = 128
_CONTENT_TYPE: Final = CONTENT_TYPE.encode()
OPERATIONS_BY_TARGET: Final = {operation.target.encode(): operation for operation in OPERATIONS.values()}


class ReceivedRequest(msgspec.Struct, frozen=True, gc=False):
    """An unauthenticated request for one operation."""

    operation: Operation
    body: bytes
    """Exactly as sent: the signature covers these bytes."""
    signed: AuthenticationRequest
    """The parts of the request that the authentication service verifies."""


def receive_request(request: HttpRequest) -> ReceivedRequest:
    """Determine which KMS operation an HTTP request calls, and return the parsed, still unauthenticated request.

    Raises:
        ServiceError: UnknownOperationException unless the request is a POST to ``/`` with a known ``X-Amz-Target``;
            SerializationException if the content type is wrong, or the body is CBOR.
    """
    if request.method != b"POST" or request.path != API_PATH:
        raise build_unknown_operation_error(request)
    names, values, body = request.names, request.values, request.body
    # If a header is repeated, its last value counts here. The authentication service rejects a repeated X-Amz-Target or
    # Content-Type.
    operation = None if names.target is None else OPERATIONS_BY_TARGET.get(values[names.target])
    if operation is None:
        raise build_unknown_operation_error(request)
    content_type = b"" if names.content_type is None else values[names.content_type]
    if content_type != _CONTENT_TYPE:
        check_content_type(content_type, CONTENT_TYPE)
    if is_cbor_map(body):
        raise ServiceError("SerializationException", "The request body is not valid UTF-8.")
    signed = AuthenticationRequest(request.query, names.text, values, sha256(body), request.source, request.secure)
    return ReceivedRequest(operation, body, signed)


def build_unknown_operation_error(request: HttpRequest) -> ServiceError:
    """Return the error for a request that names no operation of this endpoint."""
    if request.method != b"POST" or request.path != API_PATH or request.names.target is None:
        return _build_refusal("The request is not a POST to / with an X-Amz-Target header.")
    return build_unknown_target_error(request.values[request.names.target])


def build_unknown_target_error(target: bytes) -> ServiceError:
    """Return the error for an operation that this endpoint does not serve."""
    if TAGGING_API_NAME.encode() in target:
        return _build_refusal("Of the Resource Groups Tagging API, only GetResources is supported.")
    quoted = target.decode("latin-1")[:_MAX_QUOTED_TARGET_CHARACTERS]
    return _build_refusal(f"The operation {quoted!a} is not supported.")


def _build_refusal(problem: str) -> ServiceError:
    return ServiceError("UnknownOperationException", f"{problem} This endpoint serves the AWS KMS API.")


def check_content_type(value: bytes, expected: str) -> None:
    """Raise ServiceError for a wrong content type, ignoring parameters and case (RFC 9110, section 8.3.1)."""
    if value.partition(b";")[0].strip().lower() != expected.encode():
        raise ServiceError("SerializationException", f"The content type must be {expected}.")
