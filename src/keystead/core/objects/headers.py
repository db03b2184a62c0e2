"""Validates the ``x-amz-`` headers of S3 requests. A presigned URL may carry them in its query instead.

A header that this module does not list is rejected rather than ignored. It could restrict the request, as an MFA header
does, or ask for a feature, and the client would assume that it had taken effect. A header that only asks for what
happens anyway is removed before any other code sees it.
"""

import re
from base64 import b64decode
from collections.abc import Iterable, Mapping
from typing import Final

from msgspec import json

from keystead.core.objects.attributes import ATTRIBUTES_HEADER, PART_MARKER_HEADER, PARTS_PAGE_SIZE_HEADER
from keystead.errors import ServiceError
from keystead.identifiers import key_id_from_arn

AMZ_HEADER_PREFIX: Final = "x-amz-"
COPY_SOURCE_HEADER: Final = "x-amz-copy-source"
ACL_HEADER: Final = "x-amz-acl"
ENCRYPTION_HEADER: Final = "x-amz-server-side-encryption"
KMS_KEY_HEADER: Final = f"{ENCRYPTION_HEADER}-aws-kms-key-id"
_ENCRYPTION_CONTEXT_HEADER: Final = f"{ENCRYPTION_HEADER}-context"
ENCRYPTION_CONTEXT_KEY: Final = "aws:s3:arn"
"""The encryption context entry that holds the object's ARN, as in Amazon S3."""
BYPASS_GOVERNANCE_HEADER: Final = "x-amz-bypass-governance-retention"
STORAGE_CLASS_HEADER: Final = "x-amz-storage-class"
OBJECT_SIZE_HEADER: Final = "x-amz-mp-object-size"
OWNERSHIP_HEADER: Final = "x-amz-object-ownership"
TRANSITION_SIZE_HEADER: Final = "x-amz-transition-default-minimum-object-size"
_CREATE_OPERATIONS: Final = frozenset({"CopyObject", "CreateMultipartUpload", "PutObject"})
UPLOAD_PART_OPERATIONS: Final = frozenset({"CompleteMultipartUpload", "UploadPart", "UploadPartCopy"})
"""Operations that continue an upload. They may repeat the encryption headers of its CreateMultipartUpload."""
_CONDITIONAL_WRITE_OPERATIONS: Final = frozenset({"CompleteMultipartUpload", "CopyObject", "PutObject"})
_COPY_OPERATIONS: Final = frozenset({"CopyObject", "UploadPartCopy"})
_OPERATIONS_BY_HEADER: Final[Mapping[str, frozenset[str]]] = {
    BYPASS_GOVERNANCE_HEADER: frozenset({"DeleteObject", "DeleteObjects", "PutObjectRetention"}),
    COPY_SOURCE_HEADER: _COPY_OPERATIONS,
    ENCRYPTION_HEADER: _CREATE_OPERATIONS | UPLOAD_PART_OPERATIONS,
    KMS_KEY_HEADER: _CREATE_OPERATIONS | UPLOAD_PART_OPERATIONS | {"RewrapObject"},
    OBJECT_SIZE_HEADER: frozenset({"CompleteMultipartUpload"}),
    **dict.fromkeys(
        (ATTRIBUTES_HEADER, PARTS_PAGE_SIZE_HEADER, PART_MARKER_HEADER), frozenset({"GetObjectAttributes"})
    ),
    OWNERSHIP_HEADER: frozenset({"CreateBucket"}),
    "x-amz-bucket-object-lock-enabled": frozenset({"CreateBucket"}),
    "x-amz-copy-source-if-match": _COPY_OPERATIONS,
    "x-amz-copy-source-if-modified-since": _COPY_OPERATIONS,
    "x-amz-copy-source-if-none-match": _COPY_OPERATIONS,
    "x-amz-copy-source-if-unmodified-since": _COPY_OPERATIONS,
    "x-amz-copy-source-range": frozenset({"UploadPartCopy"}),
    "x-amz-metadata-directive": frozenset({"CopyObject"}),
    "x-amz-object-lock-legal-hold": _CREATE_OPERATIONS,
    "x-amz-object-lock-mode": _CREATE_OPERATIONS,
    "x-amz-object-lock-retain-until-date": _CREATE_OPERATIONS,
    STORAGE_CLASS_HEADER: _CREATE_OPERATIONS,
    "x-amz-tagging": _CREATE_OPERATIONS,
    "x-amz-tagging-directive": frozenset({"CopyObject"}),
}
"""Operation-specific headers, and the operations that honor each."""
_USER_METADATA_PREFIX: Final = "x-amz-meta-"
_ALWAYS_ACCEPTED_HEADERS: Final = frozenset(
    (
        # verified with the signature, the bucket's record or the body
        "x-amz-content-sha256",
        "x-amz-date",
        "x-amz-decoded-content-length",
        "x-amz-expected-bucket-owner",
        "x-amz-security-token",
        "x-amz-source-expected-bucket-owner",
        "x-amz-trailer",
        # rejected unless it grants nothing to anyone else
        ACL_HEADER,
        # about the client, or about features of Amazon S3 alone: fees, storage classes, bucket keys, ACL policies
        "x-amz-api-version",
        "x-amz-confirm-remove-self-bucket-access",
        "x-amz-optional-object-attributes",
        "x-amz-request-payer",
        "x-amz-server-side-encryption-bucket-key-enabled",
        "x-amz-te",
        TRANSITION_SIZE_HEADER,
        "x-amz-user-agent",
        # which checksums to compute; those that are sent are verified
        "x-amz-checksum-algorithm",
        "x-amz-checksum-mode",
        "x-amz-checksum-type",
        "x-amz-sdk-checksum-algorithm",
    )
)
"""Headers that every operation honors, and headers that clients add but that restrict nothing here."""
_CHECKSUM_PREFIX: Final = "x-amz-checksum-"
_ENCRYPTION_ALGORITHMS: Final = ("aws:kms", "AES256")
ALL_S3_ENCRYPTION_ALGORITHMS: Final = (*_ENCRYPTION_ALGORITHMS, "aws:kms:dsse", "aws:fsx", "aws:backup")
"""All that Amazon S3 knows, including the unsupported ones."""
BUCKET_OWNER_ENFORCED: Final = "BucketOwnerEnforced"
OBJECT_OWNERSHIPS: Final = (BUCKET_OWNER_ENFORCED, "BucketOwnerPreferred", "ObjectWriter")
OWNER_ONLY_ACLS: Final = ("private", "bucket-owner-full-control", "bucket-owner-read")
"""Canned ACLs that grant nothing to anyone but the owner."""
_ACLS_GRANTING_ACCESS_TO_OTHERS: Final = (
    "public-read",
    "public-read-write",
    "authenticated-read",
    "aws-exec-read",
    "log-delivery-write",
)
_DIRECTIVE_HEADERS: Final = ("x-amz-metadata-directive", "x-amz-tagging-directive")
_DIRECTIVES: Final = ("COPY", "REPLACE")
_NEUTRAL_VALUES_BY_HEADER: Final[Mapping[str, tuple[str, ...]]] = {
    # Some libraries send an option that is not set as an empty header.
    **dict.fromkeys((ACL_HEADER, ENCRYPTION_HEADER, KMS_KEY_HEADER, STORAGE_CLASS_HEADER, "x-amz-tagging"), ("",)),
    **dict.fromkeys((_ENCRYPTION_CONTEXT_HEADER, "x-amz-website-redirect-location", *_DIRECTIVE_HEADERS), ("",)),
    **{f"x-amz-grant-{right}": ("",) for right in ("full-control", "read", "read-acp", "write", "write-acp")},
    BYPASS_GOVERNANCE_HEADER: ("FALSE",),
    "x-amz-bucket-namespace": ("GLOBAL",),
    "x-amz-object-annotation-directive": ("COPY", "EXCLUDE"),  # no object has annotations
}
"""The values, in upper case, with which a header means the same as its absence."""
_STORAGE_CLASSES: Final = frozenset(
    ("STANDARD", "REDUCED_REDUNDANCY", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR")
)
"""The storage classes whose objects can be read immediately."""
ARCHIVE_STORAGE_CLASSES: Final = ("GLACIER", "DEEP_ARCHIVE")
"""Objects in these classes must be restored before they are read, which the storage service does not support."""
_HEADER_NAME_PATTERN: Final = re.compile(r"[a-z0-9!#$%&'*+.^_`|~-]+")
_HEADER_VALUE_PATTERN: Final = re.compile(r"[^\x00-\x08\x0a-\x1f\x7f]*")
_EMPTY_BODY_CHECKSUM: Final = ("x-amz-checksum-crc32", "AAAAAA==")
"""The AWS SDK for JavaScript signs this into every presigned upload URL, whatever the content."""


class MisplacedHeaderError(ServiceError):
    """A header belongs to other operations. Clients such as s3fs read its name from the error, and retry without it."""

    def __init__(self, header: str) -> None:
        super().__init__("InvalidArgument", f"{header} header is not supported for this operation.")
        self.header = header


def remove_neutral_headers(operation: str, object_arn: str, headers: Mapping[str, str]) -> dict[str, str]:
    """Return a request's headers without those that ask for what happens anyway.

    Policies do not see the removed headers either, so an empty one cannot satisfy a condition that requires it.
    """
    kept = dict(headers)
    for name in headers.keys() & _NEUTRAL_VALUES_BY_HEADER.keys():
        value = headers[name].upper()
        # Only CopyObject has a choice. Every other write takes its metadata and tags from the request.
        is_idle_directive = name in _DIRECTIVE_HEADERS and value in _DIRECTIVES and operation != "CopyObject"
        is_default_context = name == _ENCRYPTION_CONTEXT_HEADER and _is_default_context(headers[name], object_arn)
        if value in _NEUTRAL_VALUES_BY_HEADER[name] or is_idle_directive or is_default_context:
            del kept[name]
    return kept


def _is_default_context(encoded: str, object_arn: str) -> bool:
    """Whether an encryption context adds nothing to the one that the object gets anyway."""
    try:
        context = json.decode(b64decode(encoded, validate=True), type=dict[str, str])
    except ValueError:
        return False
    return context in ({}, {ENCRYPTION_CONTEXT_KEY: object_arn})


def is_default_key_requested(headers: Mapping[str, str]) -> bool:
    """Whether a request asks for ``AES256``, which stands for the bucket's default key."""
    return headers.get(ENCRYPTION_HEADER) == "AES256"


def prefer_named_key(headers: Mapping[str, str]) -> Mapping[str, str]:
    """Return the headers with ``aws:kms`` in place of ``AES256`` if they also have the ARN of a key.

    Amazon S3 rejects that combination, but never reports a key for ``AES256``. Keystead does, and Terraform sends it
    back. Policies see ``aws:kms`` too, so one that requires the default key is not satisfied with another.
    """
    if is_default_key_requested(headers) and key_id_from_arn(headers.get(KMS_KEY_HEADER, "")) is not None:
        return {**headers, ENCRYPTION_HEADER: "aws:kms"}
    return headers


def check_headers(operation: str, headers: Mapping[str, str]) -> None:
    """Raise ServiceError for a header that the operation would ignore, or that requests an unsupported feature."""
    for name in headers:
        if (
            not name.startswith(AMZ_HEADER_PREFIX)
            or name in _ALWAYS_ACCEPTED_HEADERS
            or name.startswith(_CHECKSUM_PREFIX)
        ):
            continue
        operations = _CREATE_OPERATIONS if name.startswith(_USER_METADATA_PREFIX) else _OPERATIONS_BY_HEADER.get(name)
        if operations is None:
            raise ServiceError("NotImplemented", f"The storage service does not support the header {name}.")
        if operation not in operations:
            raise MisplacedHeaderError(name)
    _check_write_condition(operation, headers.get("if-none-match", "*"))
    _check_storage_class(headers.get(STORAGE_CLASS_HEADER, "STANDARD"))
    check_encryption_algorithm(headers.get(ENCRYPTION_HEADER, _ENCRYPTION_ALGORITHMS[0]))
    check_object_ownership(headers.get(OWNERSHIP_HEADER, BUCKET_OWNER_ENFORCED))
    _check_canned_acl(headers.get(ACL_HEADER, OWNER_ONLY_ACLS[0]))
    for name in _DIRECTIVE_HEADERS:
        if headers.get(name, "COPY").upper() not in _DIRECTIVES:
            raise ServiceError("InvalidArgument", f"{name} must be COPY or REPLACE, not {headers[name]}.")
    if is_default_key_requested(headers) and KMS_KEY_HEADER in headers:
        raise ServiceError("InvalidArgument", "Server Side Encryption with AWS KMS managed key requires aws:kms.")


def check_encryption_algorithm(name: str) -> None:
    """Raise ServiceError unless the server-side encryption algorithm is ``aws:kms`` or ``AES256``.

    The error code is NotImplemented for Amazon S3's other algorithms, and InvalidArgument for an unknown name.
    """
    if name not in _ENCRYPTION_ALGORITHMS:
        code = "NotImplemented" if name in ALL_S3_ENCRYPTION_ALGORITHMS else "InvalidArgument"
        raise ServiceError(code, f"Server-side encryption must be aws:kms or AES256, not {name}.")


def check_object_ownership(name: str) -> None:
    """Raise ServiceError NotImplemented for a setting that enables ACLs, InvalidArgument for an unknown one."""
    if name != BUCKET_OWNER_ENFORCED:
        code = "NotImplemented" if name in OBJECT_OWNERSHIPS else "InvalidArgument"
        raise ServiceError(
            code, f"Buckets have no ACLs, so object ownership must be {BUCKET_OWNER_ENFORCED}, not {name}."
        )


def _check_write_condition(operation: str, if_none_match: str) -> None:
    if operation in _CONDITIONAL_WRITE_OPERATIONS and if_none_match != "*":
        raise ServiceError("NotImplemented", "If-None-Match on a write must be *. To compare an ETag, use If-Match.")


def _check_canned_acl(name: str) -> None:
    if name in _ACLS_GRANTING_ACCESS_TO_OTHERS:
        raise build_acl_error()
    if name not in OWNER_ONLY_ACLS:
        raise ServiceError("InvalidArgument", f"{name} is not a canned ACL. Omit {ACL_HEADER}, or set it to private.")


def build_acl_error() -> ServiceError:
    """Return the error for an ACL that differs from full control for the owner."""
    return ServiceError("AccessControlListNotSupported", "The bucket does not allow ACLs")


def _check_storage_class(name: str) -> None:
    if name in ARCHIVE_STORAGE_CLASSES:
        raise ServiceError("NotImplemented", "The storage service does not support archive storage classes.")
    if name not in _STORAGE_CLASSES:
        raise ServiceError("InvalidStorageClass", "The storage class you specified is not valid")


def add_headers_from_query_string(
    headers: Mapping[str, str], query_headers: Iterable[tuple[str, str]]
) -> dict[str, str]:
    """Return a request's headers together with those in its query string.

    Raises ServiceError InvalidArgument if two values conflict, or if a name or value is not valid in a header.
    """
    complete = dict(headers)
    for raw_name, text in query_headers:
        name, value = raw_name.lower(), text.encode().decode("latin-1")  # as headers are received
        if _HEADER_NAME_PATTERN.fullmatch(name) is None or _HEADER_VALUE_PATTERN.fullmatch(value) is None:
            raise ServiceError("InvalidArgument", "A header in the query string contains invalid characters.")
        if (name, value) != _EMPTY_BODY_CHECKSUM and complete.setdefault(name, value) != value:
            raise ServiceError("InvalidArgument", f"The request specifies two different values for the header {name}.")
    return complete
