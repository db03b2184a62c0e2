"""The S3 operations that the storage service supports, and how a request selects one.

Anything that is not in the table is rejected. Ignoring a subresource would turn a request into a different one: a
``PUT`` of an object's ACL would overwrite the object.
"""

from collections.abc import Collection, Mapping
from enum import Enum
from typing import Final, Literal, TypeAlias

import msgspec

from keystead.errors import ServiceError

Scope: TypeAlias = Literal["service", "bucket", "object"]


class KeyNeed(Enum):
    """How an operation uses the KMS key."""

    NONE = "none"
    NEW = "new data key"
    READ = "decrypt the data key"
    PARTS = "decrypt the data key to tell about parts"
    COPY = "encrypt the data key again"


class ObjectOperation(msgspec.Struct, frozen=True, gc=False):
    """One operation of Amazon S3."""

    name: str
    permission: str
    """The IAM action that it needs."""
    key_use: KeyNeed = KeyNeed.NONE
    parameters: frozenset[str] = frozenset()
    """The query parameters that it accepts besides the subresource."""
    version_permission: str = ""
    """The IAM action if the request names a version; by default the same as ``permission``."""


_NEW, _READ, _COPY = KeyNeed.NEW, KeyNeed.READ, KeyNeed.COPY
_PAGE: Final = frozenset({"prefix", "delimiter", "encoding-type"})
_VERSION: Final = frozenset({"versionId"})
_SHOWN: Final = frozenset(
    f"response-{name}"
    for name in (
        "cache-control",
        "content-disposition",
        "content-encoding",
        "content-language",
        "content-type",
        "expires",
    )
)
"""Parameters that replace response headers."""
_ANY: Final = frozenset({"x-id"})
"""SDKs add these to any request, and they have no meaning."""


def _op(name: str, permission: str = "", key_use: KeyNeed = KeyNeed.NONE, *parameters: str) -> ObjectOperation:
    return ObjectOperation(name, f"s3:{permission or name}", key_use, frozenset(parameters))


def _versioned(name: str, key_use: KeyNeed = KeyNeed.NONE, more: Collection[str] = ()) -> ObjectOperation:
    """Return an operation on an object that may name a version."""
    about = name.removesuffix("Tagging").removesuffix("Attributes")
    versioned = f"s3:{about}Version{name.removeprefix(about)}"
    return ObjectOperation(name, f"s3:{name}", key_use, _VERSION | frozenset(more), versioned)


OPERATIONS: Final[Mapping[tuple[Scope, str, str], ObjectOperation]] = {
    ("service", "GET", ""): _op(
        "ListBuckets", "ListAllMyBuckets", KeyNeed.NONE, *("prefix", "max-buckets", "continuation-token")
    ),
    ("bucket", "PUT", ""): _op("CreateBucket"),
    ("bucket", "HEAD", ""): _op("HeadBucket", "ListBucket"),
    ("bucket", "DELETE", ""): _op("DeleteBucket"),
    ("bucket", "GET", ""): _op(
        "ListObjects",
        "ListBucket",
        KeyNeed.NONE,
        *_PAGE,
        *("marker", "max-keys", "list-type", "continuation-token", "start-after", "fetch-owner"),
    ),
    ("bucket", "GET", "versions"): _op(
        "ListObjectVersions",
        "ListBucketVersions",
        KeyNeed.NONE,
        *_PAGE,
        *("key-marker", "version-id-marker", "max-keys"),
    ),
    ("bucket", "GET", "uploads"): _op(
        "ListMultipartUploads",
        "ListBucketMultipartUploads",
        KeyNeed.NONE,
        *_PAGE,
        *("key-marker", "upload-id-marker", "max-uploads"),
    ),
    ("bucket", "GET", "location"): _op("GetBucketLocation"),
    ("bucket", "GET", "versioning"): _op("GetBucketVersioning"),
    ("bucket", "PUT", "versioning"): _op("PutBucketVersioning"),
    ("bucket", "GET", "lifecycle"): _op("GetBucketLifecycleConfiguration", "GetLifecycleConfiguration"),
    ("bucket", "PUT", "lifecycle"): _op("PutBucketLifecycleConfiguration", "PutLifecycleConfiguration"),
    ("bucket", "DELETE", "lifecycle"): _op("DeleteBucketLifecycle", "PutLifecycleConfiguration"),
    ("bucket", "GET", "object-lock"): _op("GetObjectLockConfiguration", "GetBucketObjectLockConfiguration"),
    ("bucket", "PUT", "object-lock"): _op("PutObjectLockConfiguration", "PutBucketObjectLockConfiguration"),
    ("bucket", "GET", "cors"): _op("GetBucketCors", "GetBucketCORS"),
    ("bucket", "PUT", "cors"): _op("PutBucketCors", "PutBucketCORS"),
    ("bucket", "DELETE", "cors"): _op("DeleteBucketCors", "PutBucketCORS"),
    ("bucket", "GET", "tagging"): _op("GetBucketTagging"),
    ("bucket", "PUT", "tagging"): _op("PutBucketTagging"),
    ("bucket", "DELETE", "tagging"): _op("DeleteBucketTagging", "PutBucketTagging"),
    ("bucket", "GET", "policy"): _op("GetBucketPolicy"),
    ("bucket", "PUT", "policy"): _op("PutBucketPolicy"),
    ("bucket", "DELETE", "policy"): _op("DeleteBucketPolicy"),
    ("bucket", "GET", "encryption"): _op("GetBucketEncryption", "GetEncryptionConfiguration"),
    ("bucket", "PUT", "encryption"): _op("PutBucketEncryption", "PutEncryptionConfiguration"),
    ("bucket", "DELETE", "encryption"): _op("DeleteBucketEncryption", "PutEncryptionConfiguration"),
    ("bucket", "POST", "delete"): ObjectOperation(
        "DeleteObjects", "s3:DeleteObject", version_permission="s3:DeleteObjectVersion"
    ),
    ("object", "GET", ""): _versioned("GetObject", _READ, {*_SHOWN, "partNumber"}),
    ("object", "HEAD", ""): ObjectOperation(
        "HeadObject", "s3:GetObject", KeyNeed.PARTS, _VERSION | _SHOWN | {"partNumber"}, "s3:GetObjectVersion"
    ),
    ("object", "PUT", ""): _op("PutObject", "", _NEW),
    ("object", "PUT", "copy"): _op("CopyObject", "PutObject", _COPY),
    ("object", "DELETE", ""): _versioned("DeleteObject"),
    ("object", "GET", "attributes"): _versioned("GetObjectAttributes", KeyNeed.PARTS),
    ("object", "GET", "tagging"): _versioned("GetObjectTagging"),
    ("object", "PUT", "tagging"): _versioned("PutObjectTagging"),
    ("object", "DELETE", "tagging"): _versioned("DeleteObjectTagging"),
    ("object", "GET", "retention"): _op("GetObjectRetention", "", KeyNeed.NONE, *_VERSION),
    ("object", "PUT", "retention"): _op("PutObjectRetention", "", KeyNeed.NONE, *_VERSION),
    ("object", "GET", "legal-hold"): _op("GetObjectLegalHold", "", KeyNeed.NONE, *_VERSION),
    ("object", "PUT", "legal-hold"): _op("PutObjectLegalHold", "", KeyNeed.NONE, *_VERSION),
    ("object", "POST", "uploads"): _op("CreateMultipartUpload", "PutObject", _NEW),
    ("object", "PUT", "uploadId"): _op("UploadPart", "PutObject", _READ, "partNumber"),
    ("object", "PUT", "copy part"): _op("UploadPartCopy", "PutObject", _READ, "partNumber"),
    ("object", "POST", "uploadId"): _op("CompleteMultipartUpload", "PutObject", _READ),
    ("object", "DELETE", "uploadId"): _op("AbortMultipartUpload"),
    ("object", "GET", "uploadId"): _op(
        "ListParts", "ListMultipartUploadParts", KeyNeed.NONE, "max-parts", "part-number-marker"
    ),
    ("object", "POST", "rewrap"): ObjectOperation(
        "RewrapObject", "keystead:RewrapObject", _COPY, _VERSION, "keystead:RewrapObject"
    ),
}
"""By scope, method and subresource. Requests with a copy source have pseudo-subresources of their own."""
_COPIES: Final = {"": "copy", "uploadId": "copy part"}
_SUBRESOURCES: Final = frozenset(subresource for _, _, subresource in OPERATIONS) - {"", "copy", "copy part"}


def find_operation(scope: Scope, method: str, parameters: Collection[str], *, has_source: bool) -> ObjectOperation:
    """Return the operation of a request with these names in its query.

    Raises ServiceError: NotImplemented for a subresource, a parameter or a combination that is not in the table.
    """
    named = _SUBRESOURCES.intersection(parameters)
    subresource = "&".join(named)  # the table has none with several
    if has_source:
        subresource = _COPIES.get(subresource, "no copy")
    found = OPERATIONS.get((scope, method, subresource))
    if found is None or not found.parameters | named | _ANY >= set(parameters):
        raise ServiceError("NotImplemented", "The storage service does not support this operation or parameter.")
    return found
