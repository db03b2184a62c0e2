"""Amazon S3's rule that only callers who may list a bucket learn that an object does not exist."""

from typing import Final

from keystead.core.objects.access import RequiredS3Permission
from keystead.core.objects.requests import ObjectName, ObjectRequest

CALLER_MAY_NOT_LIST_BUCKET: Final = "may not list"
"""The ``content`` of an authorization result whose caller gets AccessDenied if the object does not exist."""
_WRITING_OPERATIONS: Final = frozenset(
    {
        *("AbortMultipartUpload", "CompleteMultipartUpload", "CreateMultipartUpload"),
        *("DeleteObject", "ListParts", "PutObject", "UploadPart"),
    }
)
"""Operations that need no existing object. If such a request has a precondition such as If-Match, it reports a missing
object to any caller, as Amazon S3 documents.
"""


def get_object_that_must_exist(request: ObjectRequest) -> ObjectName | None:
    """Return the object that must exist for this request to succeed; None if the request needs no existing object."""
    if request.source is not None:
        return request.source
    return request.target if request.target.key and request.operation.name not in _WRITING_OPERATIONS else None


def list_permissions_that_reveal_absence(request: ObjectRequest, name: ObjectName) -> list[RequiredS3Permission]:
    """Return the permissions that let a caller learn that this object does not exist; any one is sufficient."""
    actions = ("s3:ListBucket", "s3:ListBucketVersions") if name.version else ("s3:ListBucket",)
    return [RequiredS3Permission(action, ObjectName(name.bucket, ""), request.source is not None) for action in actions]
