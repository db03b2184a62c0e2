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
        "AccessDenied": HTTPStatus.FORBIDDEN.value,
        "ConcurrentModification": HTTPStatus.CONFLICT.value,
        "DeleteConflict": HTTPStatus.CONFLICT.value,
        "EntityAlreadyExists": HTTPStatus.CONFLICT.value,
        "ExpiredToken": HTTPStatus.FORBIDDEN.value,
        "ExpiredTokenException": HTTPStatus.BAD_REQUEST.value,
        "IDPCommunicationError": HTTPStatus.BAD_REQUEST.value,
        "IDPRejectedClaim": HTTPStatus.FORBIDDEN.value,
        "IncompleteSignature": HTTPStatus.BAD_REQUEST.value,
        "InvalidAction": HTTPStatus.BAD_REQUEST.value,
        "InvalidClientTokenId": HTTPStatus.FORBIDDEN.value,
        "InvalidIdentityToken": HTTPStatus.BAD_REQUEST.value,
        "InvalidInput": HTTPStatus.BAD_REQUEST.value,
        "InvalidParameterValue": HTTPStatus.BAD_REQUEST.value,
        "LimitExceeded": HTTPStatus.CONFLICT.value,
        "MalformedHttpRequest": HTTPStatus.BAD_REQUEST.value,
        "MalformedPolicyDocument": HTTPStatus.BAD_REQUEST.value,
        "MissingAuthenticationToken": HTTPStatus.FORBIDDEN.value,
        "NoSuchEntity": HTTPStatus.NOT_FOUND.value,
        "PackedPolicyTooLarge": HTTPStatus.BAD_REQUEST.value,
        "PolicyNotAttachable": HTTPStatus.BAD_REQUEST.value,
        "RequestEntityTooLarge": HTTPStatus.REQUEST_ENTITY_TOO_LARGE.value,
        "RequestTimeout": HTTPStatus.REQUEST_TIMEOUT.value,
        "ServiceUnavailable": HTTPStatus.SERVICE_UNAVAILABLE.value,
        "SignatureDoesNotMatch": HTTPStatus.FORBIDDEN.value,
        "Throttling": HTTPStatus.BAD_REQUEST.value,
        "UnmodifiableEntity": HTTPStatus.BAD_REQUEST.value,
        "ValidationError": HTTPStatus.BAD_REQUEST.value,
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
    """Return the HTTP status for an STS or IAM error code, such as ``AccessDenied``."""
    return _ERROR_STATUSES.get(name, HTTPStatus.INTERNAL_SERVER_ERROR.value)


def render_error(service: str, name: str, message: str | None, request_id: str, reason: str = "") -> bytes:
    """Return the XML body of an error response. ``name`` is an STS or IAM error code, such as ``AccessDenied``.

    ``reason`` is a failure code for the identity service. AWS clients ignore it.
    """
    fault = "Sender" if get_error_status(name) < HTTPStatus.INTERNAL_SERVER_ERROR else "Receiver"
    error = {"Type": fault, "Code": name, "Message": message or ""}
    if reason:
        error["KeysteadReason"] = reason
    return _encode_document(service, "ErrorResponse", {"Error": error, "RequestId": request_id})


def _encode_document(service: str, name: str, content: ResponseContent) -> bytes:
    namespace = f"https://{service}.amazonaws.com/doc/{API_VERSIONS[service]}/"
    return write_xml(name, content, namespace, replacement="\ufffd", item_name="member").encode()
