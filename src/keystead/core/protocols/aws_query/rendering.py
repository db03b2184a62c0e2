"""Renders AWS query protocol responses and errors as XML, and translates error codes."""

from collections.abc import Mapping, Sequence
from http import HTTPStatus
from types import MappingProxyType
from typing import Final, TypeAlias

from keystead.core.protocols.aws_query.decoding import VERSIONS
from keystead.core.protocols.xml_writer import write_xml

CONTENT_TYPE: Final = "text/xml"
_NAMES: Final = MappingProxyType(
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
_STATUSES: Final = MappingProxyType(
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
_INTERNAL: Final = "InternalFailure"

Content: TypeAlias = "str | Mapping[str, Content] | Sequence[Content]"
"""A string, a structure or a list."""


def render(service: str, action: str, content: Mapping[str, Content] | None, request_id: str) -> bytes:
    """Return the body of a response; ``content`` is None for an operation without a result."""
    result: Mapping[str, Content] = {} if content is None else {f"{action}Result": content}
    metadata: Mapping[str, Content] = {"ResponseMetadata": {"RequestId": request_id}}
    return _document(service, f"{action}Response", {**result, **metadata})


def error_name(code: str) -> str:
    """Return the query protocol's name for an error, given either that name or its name in AWS JSON."""
    name = _NAMES.get(code, code)
    return name if name in _STATUSES else _INTERNAL


def caller_error_name(code: str) -> str:
    """Return the query protocol's name for an error about the caller's credentials, given its name in AWS JSON.

    This differs from ``translate_error_code`` because AWS STS has its own ``ExpiredTokenException``, which is about
    tokens from identity providers.
    """
    return "ExpiredToken" if code == "ExpiredTokenException" else error_name(code)


def status_of(name: str) -> int:
    """Return the HTTP status of an error, by its name in this protocol."""
    return _STATUSES.get(name, HTTPStatus.INTERNAL_SERVER_ERROR.value)


def error_body(service: str, name: str, message: str | None, request_id: str) -> bytes:
    """Return the body of an error, by its name in this protocol."""
    fault = "Sender" if status_of(name) < HTTPStatus.INTERNAL_SERVER_ERROR else "Receiver"
    error = {"Type": fault, "Code": name, "Message": message or ""}
    return _document(service, "ErrorResponse", {"Error": error, "RequestId": request_id})


def _document(service: str, name: str, content: Content) -> bytes:
    namespace = f"https://{service}.amazonaws.com/doc/{VERSIONS[service]}/"
    return write_xml(name, content, namespace, replacement="\ufffd", item_name="member").encode()
