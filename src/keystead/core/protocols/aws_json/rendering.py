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
        "AccessDeniedException": 400,
        "ExpiredTokenException": 400,
        "IncompleteSignatureException": 400,
        "InvalidNextTokenException": 400,
        "InvalidSignatureException": 400,
        "InvalidTimeRangeException": 400,
        "KeyMaterialSupersededException": 400,
        "MissingAuthenticationTokenException": 400,
        "RequestEntityTooLargeException": 400,
        "SerializationException": 400,
        "ThrottlingException": 400,
        "UnknownOperationException": 400,
        "UnrecognizedClientException": 400,
        "ValidationException": 400,
        "InternalFailure": 500,
        "ServiceUnavailableException": 503,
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
