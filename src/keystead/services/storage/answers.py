"""Answers to clients: the headers of objects, and errors in the words of Amazon S3."""

import re
from collections.abc import Mapping
from email.utils import parsedate_to_datetime
from typing import Final

from aiohttp import ClientResponse
from aiohttp.web import Response
from multidict import CIMultiDict

from keystead.core.objects.data_keys import METADATA
from keystead.core.objects.documents import document
from keystead.core.objects.headers import ENCRYPTION, KEY
from keystead.core.protocols.sigv4.any_request import expected_region
from keystead.core.request_ids import format_request_id
from keystead.errors import PeerUnavailable, ServiceError
from keystead.services.storage.object_store import StoreError

XML: Final = "application/xml"
_OF_OBJECTS: Final = frozenset(
    (
        "cache-control",
        "content-disposition",
        "content-encoding",
        "content-language",
        "content-type",
        "etag",
        "expires",
        "last-modified",
        "x-amz-delete-marker",
        "x-amz-expiration",
        "x-amz-object-lock-legal-hold",
        "x-amz-object-lock-mode",
        "x-amz-object-lock-retain-until-date",
        "x-amz-restore",
        "x-amz-storage-class",
        "x-amz-tagging-count",
        "x-amz-version-id",
        "vary",
        "x-amz-copy-source-version-id",
        "x-amz-abort-date",
        "x-amz-abort-rule-id",
        "x-amz-bucket-region",
        "location",
        "allow",
    )
)
"""Headers of the object store that clients get."""
_METADATA: Final = "x-amz-meta-"
_NO_PARTS: Final = "-0"
_SHOWN_ETAG: Final = re.compile(rf'{_NO_PARTS}(?=["\s,]|$)')
_CONDITIONS: Final = ("if-match", "if-none-match", "if-range")
"""Ends of the names of headers with ETags."""
_STATUS: Final[Mapping[str, int]] = {
    "AccessControlListNotSupported": 400,
    "AccessDenied": 403,
    "AccessForbidden": 403,
    "BucketAlreadyExists": 409,
    "BucketAlreadyOwnedByYou": 409,
    "InternalError": 500,
    "InvalidAccessKeyId": 403,
    "InvalidObjectState": 403,
    "InvalidPartNumber": 416,
    "InvalidRange": 416,
    "MethodNotAllowed": 405,
    "MissingContentLength": 411,
    "NoSuchBucket": 404,
    "NoSuchBucketPolicy": 404,
    "NoSuchKey": 404,
    "NoSuchUpload": 404,
    "NotImplemented": 501,
    "OperationAborted": 409,
    "PreconditionFailed": 412,
    "QuotaExceeded": 403,
    "RequestTimeTooSkewed": 403,
    "ServiceUnavailable": 503,
    "SignatureDoesNotMatch": 403,
    "SlowDown": 503,
}
"""HTTP status by code; 400 for others."""
_OTHER_NAMES: Final[Mapping[str, str]] = {
    "AccessDeniedException": "AccessDenied",
    "DependencyTimeoutException": "ServiceUnavailable",
    "ExpiredTokenException": "ExpiredToken",
    "KMSInternalException": "InternalError",
    "LimitExceededException": "SlowDown",
    "ThrottlingException": "SlowDown",
    "UnrecognizedClientException": "InvalidAccessKeyId",
}
"""Codes of Amazon S3 for those of AWS KMS and of the authentication service."""
_OF_KMS: Final = "Exception"
_DELETE_MARKER_HEADERS: Final = ("x-amz-delete-marker", "x-amz-version-id")
_NOT_MODIFIED: Final = 304
_RENEWED: Final = ("Cache-Control", "ETag", "Expires", "Last-Modified", "Vary")
"""Headers of an answer without the object, which the client has (RFC 9110, 15.4.5)."""


def shown_etag(etag: str) -> str:
    """Return an ETag of the object store as clients see it, in quotes.

    That of an object that was stored at once is the MD5 of its ciphertext. Clients would compare it with the MD5 of the
    content, unless it has a number of parts.
    """
    bare = etag.strip('"')
    return f'"{bare}"' if "-" in bare else f'"{bare}{_NO_PARTS}"'


def shown_time(header: str) -> str:
    """Return the time in a header as documents have it, in the only form that most clients read there."""
    return parsedate_to_datetime(header).strftime("%Y-%m-%dT%H:%M:%S.000Z")


def stored_etags(name: str, value: str) -> str:
    """Return the value of a header with the ETags of the object store, if it has ETags that clients saw."""
    return _SHOWN_ETAG.sub("", value) if name.endswith(_CONDITIONS) else value


def object_headers(response: ClientResponse | StoreError) -> CIMultiDict[str]:
    """Return the headers of the object store that clients get."""
    return CIMultiDict(
        (name, shown_etag(value) if lowered == "etag" else value)
        for name, value in response.headers.items()
        if (lowered := name.lower()) in _OF_OBJECTS or (lowered.startswith(_METADATA) and lowered != METADATA)
    )


def xml_answer(body: bytes, headers: Mapping[str, str] | None = None) -> Response:
    """Return an answer with an XML document. A content type in ``headers`` is that of an object."""
    others = {name: value for name, value in (headers or {}).items() if name.lower() != "content-type"}
    return Response(body=body, headers=others, content_type=XML)


def encryption_headers(key_arn: str) -> dict[str, str]:
    """Return the headers that tell how an object is encrypted."""
    return {ENCRYPTION: "aws:kms", KEY: key_arn}


def shown_error(error: Exception) -> ServiceError:
    """Return the error that the client sees: internal ones only say whether a retry may help."""
    if isinstance(error, PeerUnavailable):
        return ServiceError("ServiceUnavailable", "Please reduce your request rate.")
    if not isinstance(error, ServiceError):
        return ServiceError("InternalError", "We encountered an internal error. Please try again.")
    code = _OTHER_NAMES.get(error.code, error.code)
    return ServiceError(f"KMS.{code}" if code.endswith(_OF_KMS) else code, error.message)


def error_answer(error: Exception, request_id: bytes, resource: str, *, with_body: bool) -> Response:
    """Return the response to a failed request."""
    headers = {"x-amz-request-id": format_request_id(request_id).decode()}
    shown = shown_error(error)
    status = error.status if isinstance(error, StoreError) else _STATUS.get(shown.code, 400)
    if isinstance(error, StoreError) and status == _NOT_MODIFIED:  # caches renew what they have by these
        found = object_headers(error)
        return Response(status=status, headers=headers | {name: found[name] for name in _RENEWED if name in found})
    if isinstance(error, StoreError) and "x-amz-delete-marker" in error.headers:
        headers |= {name: error.headers[name] for name in _DELETE_MARKER_HEADERS if name in error.headers}
    members = {"Code": shown.code, "Message": shown.message or shown.code, "Resource": resource}
    if region := expected_region(shown):  # some clients sign again for it
        members["Region"] = region
    members["RequestId"] = headers["x-amz-request-id"]
    body = document("Error", members, namespace="") if with_body else None  # clients look for it without a namespace
    return Response(status=status, body=body, headers=headers, content_type=XML)


def damaged() -> ServiceError:
    """Return the error for an object that is not what was stored."""
    return ServiceError("InternalError", "The object store does not have this object as it was stored.")
