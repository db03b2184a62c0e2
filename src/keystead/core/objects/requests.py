"""Parses S3 requests into operation, bucket, object, query parameters and headers."""

import re
from collections.abc import Callable, Mapping
from typing import Final
from urllib.parse import unquote_to_bytes

import msgspec

from keystead.core.objects.headers import (
    AMZ_HEADER_PREFIX,
    COPY_SOURCE_HEADER,
    KMS_KEY_HEADER,
    add_headers_from_query_string,
    check_headers,
    prefer_named_key,
    remove_neutral_headers,
)
from keystead.core.objects.operations import ObjectOperation, Scope, find_operation
from keystead.core.protocols.sigv4.query import unquote_query_component
from keystead.errors import ServiceError

SYSTEM_BUCKET: Final = "keystead-system"
"""The bucket in which the storage service stores its own records. Clients cannot access it."""
MAX_KEY_BYTES: Final = 1024
"""Maximum length of an object key in UTF-8."""
MAX_HEAD_BYTES: Final = 128 * 1024
"""Limit for the path, query and headers together, which go to the authentication service. Amazon S3 allows 8 KB."""
_BUCKET_NAME_PATTERN: Final = re.compile(r"(?!\d+\.\d+\.\d+\.\d+$)[a-z0-9](?:[a-z0-9.-]{1,61})[a-z0-9]")
_SIGNATURE_PARAMETERS: Final = frozenset(
    f"X-Amz-{name}"
    for name in ("Algorithm", "Credential", "Date", "Expires", "Security-Token", "Signature", "SignedHeaders")
)
"""The query parameters that make up the signature of a presigned URL."""
_IGNORED_PARAMETER_PREFIX: Final = "x-"
"""Amazon S3 ignores such parameters, except for headers. SDKs add ``x-id``, and applications their own for logs."""
_API_VERSION: Final = "2006-03-01"
_SIGV2_PARAMETER: Final = "AWSAccessKeyId"
"""Marks a URL that is presigned with Signature Version 2."""


class ObjectName(msgspec.Struct, frozen=True, gc=False):
    """An object, or a version of it."""

    bucket: str
    key: str
    version: str = ""
    """Empty for the newest version."""

    @property
    def arn(self) -> str:
        """The ARN of the object, which all its versions share."""
        return f"arn:aws:s3:::{self.bucket}/{self.key}"


class ObjectRequest(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """A parsed S3 request whose signature has not been verified."""

    operation: ObjectOperation
    target: ObjectName
    """The key is empty for bucket operations, and the bucket is also empty for ListBuckets."""
    source: ObjectName | None
    """The object to copy from."""
    parameters: Mapping[str, str]
    """The query, without signature and headers."""
    headers: Mapping[str, str]
    """By lower-case name, including those in the query string."""

    @property
    def key_id(self) -> str | None:
        """The KMS key that the request names for a new object, or repeats for its multipart upload."""
        return self.headers.get(KMS_KEY_HEADER)


def parse_s3_request(method: str, path: bytes, query: bytes, headers: Mapping[str, str], domain: str) -> ObjectRequest:
    """Parse an S3 request; raises ServiceError with Amazon S3's error code.

    ``domain`` is the storage service's own host name. The bucket is the label before it in the Host header, or else the
    first segment of the path.
    """
    if sum(map(len, (path, query, *headers, *headers.values()))) > MAX_HEAD_BYTES:
        raise ServiceError("RequestHeaderSectionTooLarge", f"The URL and headers exceed {MAX_HEAD_BYTES} bytes.")
    bucket, key = parse_bucket_and_key(path, headers.get("host", ""), domain)
    query_values = parse_query(query)
    if query_values.get("Version") == _API_VERSION:  # Apache Libcloud sends it
        del query_values["Version"]
    parameters = {
        name: value for name, value in query_values.items() if not name.lower().startswith(_IGNORED_PARAMETER_PREFIX)
    }
    query_headers = [pair for pair in query_values.items() if pair[0].lower().startswith(AMZ_HEADER_PREFIX)]
    headers = add_headers_from_query_string(headers, query_headers)
    source = headers.get(COPY_SOURCE_HEADER)
    scope: Scope = "object" if key else "bucket" if bucket else "service"
    operation = find_operation(scope, method, parameters, has_source=source is not None)
    if bucket or key:
        check_bucket_name(bucket)
    target = ObjectName(bucket, key, parameters.get("versionId", ""))
    headers = remove_neutral_headers(operation.name, target.arn, headers)
    headers = prefer_named_key(headers)
    check_headers(operation.name, headers)
    return ObjectRequest(
        operation=operation,
        target=target,
        source=None if source is None else _parse_copy_source(source),
        parameters=parameters,
        headers=headers,
    )


def check_bucket_name(bucket: str) -> None:
    """Raise ServiceError if clients cannot use this bucket name.

    The error code is InvalidBucketName for a malformed name, and AccessDenied for the storage service's internal
    bucket.
    """
    if _BUCKET_NAME_PATTERN.fullmatch(bucket) is None:
        raise ServiceError(
            "InvalidBucketName",
            "The specified bucket is not valid. Its name must have 3 to 63 lower-case letters, digits, periods and "
            "hyphens, must begin and end with a letter or digit, and must not look like an IP address.",
        )
    if bucket == SYSTEM_BUCKET:
        raise ServiceError("AccessDenied", "This bucket is reserved for the storage service's internal data.")


def parse_query(query: bytes) -> dict[str, str]:
    """Return the query parameters, except those of the signature; raises ServiceError."""
    found: dict[str, str] = {}
    for part in query.split(b"&") if query else ():
        name, _, value = part.partition(b"=")
        text = _decode_url_component(name, unquote_query_component)
        if not part or text in _SIGNATURE_PARAMETERS:
            continue
        if text == _SIGV2_PARAMETER:
            raise ServiceError("InvalidRequest", "Please use AWS4-HMAC-SHA256.")
        if text in found:
            raise ServiceError("InvalidArgument", f"The parameter {text} is repeated.")
        found[text] = _decode_url_component(value, unquote_query_component)
    return found


def parse_bucket_and_key(path: bytes, host: str, domain: str) -> tuple[str, str]:
    """Return the bucket and the object key that a request addresses; either may be empty. Raises ServiceError."""
    name = host.rpartition(":")[0] if re.search(r":\d+$", host) else host
    rest = _decode_url_component(path.removeprefix(b"/"))
    if domain and name.lower().endswith(f".{domain}"):
        bucket, key = name[: -len(domain) - 1].lower(), rest
    else:
        bucket, _, key = rest.partition("/")
    if len(key.encode()) > MAX_KEY_BYTES:
        raise ServiceError("KeyTooLongError", f"Your key is too long. The limit is {MAX_KEY_BYTES} bytes in UTF-8.")
    return bucket, key


def _parse_copy_source(header: str) -> ObjectName:
    """Parse a copy source: ``/BUCKET/KEY``, URL-encoded, with an optional version ID.

    A plus sign means a space, because URL-encoding functions of Go and Java write it that way.
    """
    path, _, version = header.partition("?versionId=")
    source = _decode_url_component(path.encode("latin-1").removeprefix(b"/"), unquote_query_component)
    bucket, _, key = source.partition("/")
    if not key:
        raise ServiceError("InvalidArgument", "Copy Source must mention the source bucket and key: sourcebucket/key")
    check_bucket_name(bucket)
    return ObjectName(bucket, key, version)


def _decode_url_component(encoded: bytes, unquote: Callable[[bytes], bytes] = unquote_to_bytes) -> str:
    try:
        return unquote(encoded).decode()
    except UnicodeDecodeError:
        raise ServiceError("InvalidURI", "Couldn't parse the specified URI.") from None
