"""Validates the ``x-amz-`` headers of S3 requests. A presigned URL may carry them in its query instead.

A header that is in neither table is rejected. It could restrict the request, as an MFA header does, or ask for a
feature, and the client would assume that it had taken effect.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Final

from keystead.core.objects.attributes import MARKER, MOST, WANTED
from keystead.errors import ServiceError

PREFIX: Final = "x-amz-"
COPY_SOURCE: Final = "x-amz-copy-source"
ACL: Final = "x-amz-acl"
ENCRYPTION: Final = "x-amz-server-side-encryption"
KEY: Final = f"{ENCRYPTION}-aws-kms-key-id"
BYPASS: Final = "x-amz-bypass-governance-retention"
STORAGE_CLASS: Final = "x-amz-storage-class"
WHOLE_SIZE: Final = "x-amz-mp-object-size"
_MAKING: Final = frozenset({"CopyObject", "CreateMultipartUpload", "PutObject"})
_COPYING: Final = frozenset({"CopyObject", "UploadPartCopy"})
_HONOURED: Final[Mapping[str, frozenset[str]]] = {
    BYPASS: frozenset({"DeleteObject", "DeleteObjects", "PutObjectRetention"}),
    COPY_SOURCE: _COPYING,
    ENCRYPTION: _MAKING,
    KEY: _MAKING | {"RewrapObject"},
    WHOLE_SIZE: frozenset({"CompleteMultipartUpload"}),
    **dict.fromkeys((WANTED, MOST, MARKER), frozenset({"GetObjectAttributes"})),
    "x-amz-bucket-object-lock-enabled": frozenset({"CreateBucket"}),
    "x-amz-copy-source-if-match": _COPYING,
    "x-amz-copy-source-if-modified-since": _COPYING,
    "x-amz-copy-source-if-none-match": _COPYING,
    "x-amz-copy-source-if-unmodified-since": _COPYING,
    "x-amz-copy-source-range": frozenset({"UploadPartCopy"}),
    "x-amz-metadata-directive": frozenset({"CopyObject"}),
    "x-amz-object-lock-legal-hold": _MAKING,
    "x-amz-object-lock-mode": _MAKING,
    "x-amz-object-lock-retain-until-date": _MAKING,
    STORAGE_CLASS: _MAKING,
    "x-amz-tagging": _MAKING,
    "x-amz-tagging-directive": frozenset({"CopyObject"}),
}
"""Operation-specific headers, and the operations that honor each."""
_METADATA: Final = "x-amz-meta-"
_ANYWHERE: Final = frozenset(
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
        ACL,
        # about the client, or about features of Amazon S3 alone: fees, storage classes, bucket keys, ACL policies
        "x-amz-api-version",
        "x-amz-confirm-remove-self-bucket-access",
        "x-amz-optional-object-attributes",
        "x-amz-request-payer",
        "x-amz-server-side-encryption-bucket-key-enabled",
        "x-amz-te",
        "x-amz-transition-default-minimum-object-size",
        "x-amz-user-agent",
        # which checksums to compute; those that are sent are verified
        "x-amz-checksum-algorithm",
        "x-amz-checksum-mode",
        "x-amz-checksum-type",
        "x-amz-sdk-checksum-algorithm",
    )
)
"""Headers that every operation honors, and headers that clients add but that restrict nothing here."""
_CHECKSUM: Final = "x-amz-checksum-"
_ENCRYPTIONS: Final = ("aws:kms", "AES256")
OWN_ACLS: Final = ("private", "bucket-owner-full-control", "bucket-owner-read")
"""Canned ACLs that grant nothing to anyone but the owner."""
_STORAGE_CLASSES: Final = frozenset(
    ("STANDARD", "REDUCED_REDUNDANCY", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR")
)
"""The storage classes whose objects can be read immediately."""
ARCHIVES: Final = ("GLACIER", "DEEP_ARCHIVE")
"""Objects in these classes must be restored before they are read, which the storage service does not support."""
_NAME: Final = re.compile(r"[a-z0-9!#$%&'*+.^_`|~-]+")
_VALUE: Final = re.compile(r"[^\x00-\x08\x0a-\x1f\x7f]*")
_WITHOUT_CONTENT: Final = ("x-amz-checksum-crc32", "AAAAAA==")
"""The AWS SDK for JavaScript signs this into every presigned upload URL, whatever the content."""


def check_headers(operation: str, headers: Mapping[str, str]) -> None:
    """Raise ServiceError for a header that the operation would ignore, or that requests an unsupported feature."""
    for name in headers:
        if not name.startswith(PREFIX) or name in _ANYWHERE or name.startswith(_CHECKSUM):
            continue
        honouring = _MAKING if name.startswith(_METADATA) else _HONOURED.get(name)
        if honouring is None:
            raise ServiceError("NotImplemented", f"The storage service does not support the header {name}.")
        if operation not in honouring:
            raise ServiceError("InvalidArgument", f"{name} header is not supported for this operation.")
    _check_storage_class(headers.get(STORAGE_CLASS, "STANDARD"))
    if headers.get(ENCRYPTION, _ENCRYPTIONS[0]) not in _ENCRYPTIONS:
        raise ServiceError("NotImplemented", "Server-side encryption must be aws:kms or AES256.")
    if headers.get(ACL, OWN_ACLS[0]) not in OWN_ACLS:
        raise ServiceError("AccessControlListNotSupported", "The bucket does not allow ACLs")
    if headers.get(ENCRYPTION) == _ENCRYPTIONS[1] and KEY in headers:
        raise ServiceError("InvalidArgument", "Server Side Encryption with AWS KMS managed key requires aws:kms.")


def _check_storage_class(name: str) -> None:
    if name in ARCHIVES:
        raise ServiceError("NotImplemented", "The storage service does not support archive storage classes.")
    if name not in _STORAGE_CLASSES:
        raise ServiceError("InvalidStorageClass", "The storage class you specified is not valid")


def with_those_in_url(headers: Mapping[str, str], in_url: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return a request's headers together with those in its query string.

    Raises ServiceError InvalidArgument if two values conflict, or if a name or value is not valid in a header.
    """
    complete = dict(headers)
    for written, text in in_url:
        name, value = written.lower(), text.encode().decode("latin-1")  # as headers are received
        if _NAME.fullmatch(name) is None or _VALUE.fullmatch(value) is None:
            raise ServiceError("InvalidArgument", "A header in the query string contains invalid characters.")
        if (name, value) != _WITHOUT_CONTENT and complete.setdefault(name, value) != value:
            raise ServiceError("InvalidArgument", f"The request has the header {name} with two values.")
    return complete
