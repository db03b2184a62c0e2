"""Renders AWS query protocol responses and errors as XML, and translates error codes."""

from collections.abc import Mapping, Sequence
from http import HTTPStatus
from types import MappingProxyType
from typing import Final, TypeAlias

from keystead.core.protocols.aws_query.decoding import API_VERSIONS
from keystead.core.protocols.xml_writer import write_xml

CONTENT_TYPE: Final = "text/xml"
_ERROR_NAMES: Final = MappingProxyType(
    {
        "AccessDeniedException": "AccessDenied",
        "DependencyTimeoutException": "ServiceUnavailable",
        "IncompleteSignatureException": "IncompleteSignature",
        "InvalidSignatureException": "SignatureDoesNotMatch",
        "LimitExceededException": "LimitExceeded",
        "MalformedPolicyDocumentException": "MalformedPolicyDocument",
        "MissingAuthenticationTokenException": "MissingAuthenticationToken",
        "ThrottlingException": "Throttling",
        "UnknownOperationException": "InvalidAction",
        "UnrecognizedClientException": "InvalidClientTokenId",
        "ValidationException": "ValidationError",
    }
)
"""The query protocol's error names, by their names in AWS JSON."""
_ERROR_STATUSES: Final = MappingProxyType(
    {
        "AccessDenied": 403,
        "ConcurrentModification": 409,
        "DeleteConflict": 409,
        "EntityAlreadyExists": 409,
        "ExpiredToken": 403,
        "ExpiredTokenException": 400,
        "IDPCommunicationError": 400,
        "IDPRejectedClaim": 403,
        "IncompleteSignature": 400,
        "InvalidAction": 400,
        "InvalidClientTokenId": 403,
        "InvalidIdentityToken": 400,
        "InvalidInput": 400,
        "InvalidParameterValue": 400,
        "LimitExceeded": 409,
        "MalformedHttpRequest": 400,
        "MalformedPolicyDocument": 400,
        "MissingAuthenticationToken": 403,
        "NoSuchEntity": 404,
        "PackedPolicyTooLarge": 400,
        "PolicyNotAttachable": 400,
        "RequestEntityTooLarge": 413,
        "RequestTimeout": 408,
        "ServiceUnavailable": 503,
        "SignatureDoesNotMatch": 403,
        "Throttling": 400,
        "UnmodifiableEntity": 400,
        "ValidationError": 400,
    }
)
"""The HTTP status of each error. Any other error is reported as an internal failure."""
_INTERNAL_ERROR_NAME: Final = "InternalFailure"

ResponseContent: TypeAlias = "str | Mapping[str, ResponseContent] | Sequence[ResponseContent]"
"""A string, a structure or a list."""


def render_response(service: str, action: str, content: Mapping[str, ResponseContent] | None, request_id: str) -> bytes:
    """Return the body of a response; ``content`` is None for an operation without a result."""
    result: Mapping[str, ResponseContent] = {} if content is None else {f"{action}Result": content}
    metadata: Mapping[str, ResponseContent] = {"ResponseMetadata": {"RequestId": request_id}}
    return _encode_document(service, f"{action}Response", {**result, **metadata})


def translate_error_code(code: str) -> str:
    """Return the query protocol's name for an error, given either that name or its name in AWS JSON."""
    name = _ERROR_NAMES.get(code, code)
    return name if name in _ERROR_STATUSES else _INTERNAL_ERROR_NAME


def translate_authentication_error_code(code: str) -> str:
    """Return the query protocol's name for an error about the caller's credentials, given its name in AWS JSON.

    This differs from ``translate_error_code`` because AWS STS has its own ``ExpiredTokenException``, which is about
    tokens from identity providers.
    """
    return "ExpiredToken" if code == "ExpiredTokenException" else translate_error_code(code)


def get_error_status(name: str) -> int:
    """Return the HTTP status of an error, by its name in this protocol."""
    return _ERROR_STATUSES.get(name, HTTPStatus.INTERNAL_SERVER_ERROR.value)


def render_error(service: str, name: str, message: str | None, request_id: str) -> bytes:
    """Return the body of an error, by its name in this protocol."""
    fault = "Sender" if get_error_status(name) < HTTPStatus.INTERNAL_SERVER_ERROR else "Receiver"
    error = {"Type": fault, "Code": name, "Message": message or ""}
    return _encode_document(service, "ErrorResponse", {"Error": error, "RequestId": request_id})


def _encode_document(service: str, name: str, content: ResponseContent) -> bytes:
    namespace = f"https://{service}.amazonaws.com/doc/{API_VERSIONS[service]}/"
    return write_xml(name, content, namespace, replacement="\ufffd", item_name="member").encode()
