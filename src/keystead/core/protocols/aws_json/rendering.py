"""Encodes the bodies of responses and errors (``spec/aws-json.md``)."""

from collections.abc import Mapping
from http import HTTPStatus
from types import MappingProxyType
from typing import Final

from msgspec import json

from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.aws_json.shapes import ERRORS

CONTENT_TYPE: Final = "application/x-amz-json-1.1"

COMMON_ERROR_STATUSES: Final[Mapping[str, int]] = MappingProxyType(
    {
        # Any operation can return these. Clients go by the error code, and AWS KMS returns 400 for all client errors,
        # although the generic AWS table has 403, 404 and 413 for some.
        "AccessDeniedException": HTTPStatus.BAD_REQUEST.value,
        "ExpiredTokenException": HTTPStatus.BAD_REQUEST.value,
        "IncompleteSignatureException": HTTPStatus.BAD_REQUEST.value,
        "InvalidNextTokenException": HTTPStatus.BAD_REQUEST.value,
        "InvalidParameterException": HTTPStatus.BAD_REQUEST.value,
        "InvalidSignatureException": HTTPStatus.BAD_REQUEST.value,
        "InvalidTimeRangeException": HTTPStatus.BAD_REQUEST.value,
        "KeyMaterialSupersededException": HTTPStatus.BAD_REQUEST.value,
        "MissingAuthenticationTokenException": HTTPStatus.BAD_REQUEST.value,
        "RequestEntityTooLargeException": HTTPStatus.BAD_REQUEST.value,
        "SerializationException": HTTPStatus.BAD_REQUEST.value,
        "ThrottlingException": HTTPStatus.BAD_REQUEST.value,
        "UnknownOperationException": HTTPStatus.BAD_REQUEST.value,
        "UnrecognizedClientException": HTTPStatus.BAD_REQUEST.value,
        "ValidationException": HTTPStatus.BAD_REQUEST.value,
        "InternalFailure": HTTPStatus.INTERNAL_SERVER_ERROR.value,
        "ServiceUnavailableException": HTTPStatus.SERVICE_UNAVAILABLE.value,
    }
)
"""HTTP status of errors that the service model does not declare."""

INTERNAL_ERROR_STATUS: Final = HTTPStatus.INTERNAL_SERVER_ERROR.value

_ENCODER: Final = json.Encoder()


def encode_response_body(response: Shape | None) -> bytes:
    """Return the body of a successful response; empty for an operation without output."""
    return b"" if response is None else _ENCODER.encode(response)


def encode_error_body(code: str, message: str | None) -> bytes:
    """Return the body of an error response. Like AWS KMS, omit the message member if there is no message."""
    member = "Message" if code == "AccessDeniedException" else "message"
    return _ENCODER.encode({"__type": code} if message is None else {"__type": code, member: message})


def get_error_status(code: str) -> int:
    """Return the HTTP status for an error code. An unknown code is a server error, 500."""
    modeled = ERRORS.get(code)
    return COMMON_ERROR_STATUSES.get(code, INTERNAL_ERROR_STATUS) if modeled is None else modeled.status
