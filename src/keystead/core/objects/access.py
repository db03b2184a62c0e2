"""Derives the IAM permissions that an S3 request needs, each with its resource and condition keys."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import msgspec

from keystead.core.objects.buckets import Bucket
from keystead.core.objects.conditions import (
    CONDITION_KEY_BY_HEADER,
    CONDITION_KEY_BY_PARAMETER,
    CONDITION_KEY_BY_UNSIGNED_HEADER,
)
from keystead.core.objects.data_keys import StoredDataKey
from keystead.core.objects.headers import (
    ACL_HEADER,
    BYPASS_GOVERNANCE_HEADER,
    ENCRYPTION_HEADER,
    KMS_KEY_HEADER,
    OWNER_ONLY_ACLS,
    OWNERSHIP_HEADER,
    UPLOAD_PART_OPERATIONS,
)
from keystead.core.objects.requests import ObjectName, ObjectRequest
from keystead.core.policy.condition_keys import ConditionValue
from keystead.core.policy.decision import Allow, ExplicitDeny, PolicyDecision
from keystead.core.protocols.sigv4.s3 import PAYLOAD_HASH_HEADER, S3SignatureFields

ALL_BUCKETS_ARN: Final = "arn:aws:s3:::*"
"""The resource of ``s3:ListAllMyBuckets``, as in Amazon S3."""
ASKS_FOR_FURTHER_PERMISSIONS: Final = b"asks for further permissions"
"""The ``body`` with which a storage service asks which of ``list_further_permissions`` the caller lacks."""
ASKS_FOR_READ_PERMISSIONS: Final = b"asks for read permissions"
"""The same for ``list_read_permissions``."""
PROTECTED_RESPONSE_HEADERS: Final = {
    "x-amz-tagging-count": "s3:GetObjectTagging",
    "x-amz-object-lock-mode": "s3:GetObjectRetention",
    "x-amz-object-lock-retain-until-date": "s3:GetObjectRetention",
    "x-amz-object-lock-legal-hold": "s3:GetObjectLegalHold",
}
"""The headers of GetObject and HeadObject that a Deny of another action removes.

Amazon S3 also demands an Allow of that action. Keystead does not, because released versions sent them without one.
"""
_OBJECT_LOCK_ACTIONS: Final = ("s3:PutBucketObjectLockConfiguration", "s3:PutBucketVersioning")
"""CreateBucket needs these too if it turns on Object Lock, and with it versioning."""
_EXTRA_ACTION_BY_HEADER: Final = {
    "x-amz-tagging": "s3:PutObjectTagging",
    "x-amz-object-lock-mode": "s3:PutObjectRetention",
    "x-amz-object-lock-legal-hold": "s3:PutObjectLegalHold",
    BYPASS_GOVERNANCE_HEADER: "s3:BypassGovernanceRetention",
}
"""The additional permission that each of these headers needs."""
_MIN_TLS_VERSION: Final = "1.2"
"""The storage service accepts no older version, and does not report which version a client uses."""


class RequiredS3Permission(msgspec.Struct, frozen=True, gc=False):
    """One permission that a request needs: an action on a bucket or object."""

    action: str
    name: ObjectName
    """The object, its version or the bucket; empty for the list of buckets."""
    in_source: bool = False
    """Whether the resource is the source of a copy."""
    needs_allow: bool = True
    """False if it is enough that no policy denies it explicitly."""

    def is_denied_by(self, decision: PolicyDecision) -> bool:
        """Whether a caller for whom the policies reach this decision lacks the permission."""
        return not isinstance(decision, Allow) if self.needs_allow else isinstance(decision, ExplicitDeny)

    @property
    def resource(self) -> str:
        """The ARN that policies match against."""
        if not self.name.bucket:
            return ALL_BUCKETS_ARN
        return self.name.arn if self.name.key else f"arn:aws:s3:::{self.name.bucket}"


def list_required_permissions(
    request: ObjectRequest, deleted: Sequence[tuple[str, str]] = (), *, copies_tags: bool = False
) -> tuple[RequiredS3Permission, ...]:
    """Return the permissions that a request needs.

    ``deleted`` lists the keys and version IDs of a DeleteObjects request. ``copies_tags`` is true if the source of a
    copy has tags and the copy inherits them.
    """
    operation, target, source = request.operation, request.target, request.source
    names = [target]
    if deleted and operation.name == "DeleteObjects":
        names = [ObjectName(target.bucket, key, version) for key, version in deleted]
    actions = (operation.permission, operation.version_permission or operation.permission)
    needed = [RequiredS3Permission(actions[bool(name.version)], name) for name in names]
    needed += [
        RequiredS3Permission(extra_action, name)
        for header, extra_action in _EXTRA_ACTION_BY_HEADER.items()
        if header in request.headers
        for name in names
    ]
    if request.headers.get("x-amz-bucket-object-lock-enabled", "false").lower() != "false":
        needed += [RequiredS3Permission(action, target) for action in _OBJECT_LOCK_ACTIONS]
    if OWNERSHIP_HEADER in request.headers:
        needed.append(RequiredS3Permission("s3:PutBucketOwnershipControls", target))
    if operation.name == "GetObjectAttributes" or _compares_etag(request):
        needed.append(_require_reading(target))
    if operation.name == "RewrapObject":
        # keystead:RewrapObject is not matched by s3:*. So that a Deny of s3:* still blocks it, also check Amazon S3's
        # action for the same change.
        needed.append(RequiredS3Permission("s3:UpdateObjectEncryption", target, needs_allow=False))
    if source is not None:
        read = "s3:GetObjectVersion" if source.version else "s3:GetObject"
        needed.append(RequiredS3Permission(read, source, in_source=True))
        if copies_tags:
            needed.append(RequiredS3Permission(f"{read}Tagging", source, in_source=True))
            needed.append(RequiredS3Permission("s3:PutObjectTagging", target))
    return tuple(needed)


def _require_reading(name: ObjectName) -> RequiredS3Permission:
    return RequiredS3Permission("s3:GetObjectVersion" if name.version else "s3:GetObject", name)


def _compares_etag(request: ObjectRequest) -> bool:
    """Return whether the outcome of a write or deletion tells its caller the object's ETag, or that it exists."""
    etag, name = request.headers.get("if-match", ""), request.operation.name
    if name == "DeleteObject":
        return etag not in {"", "*"}
    return bool(etag) and name in {"PutObject", "CopyObject", "CompleteMultipartUpload"}


def list_further_permissions(
    request: ObjectRequest, deleted: Sequence[tuple[str, str]]
) -> dict[str, RequiredS3Permission]:
    """Return the permissions whose need depends on what is stored, by the names that services exchange for them.

    ``deleted`` lists keys and version IDs. Amazon S3 deletes no unversioned object if either action for deletions is
    denied, so each entry gets the other action, named by its position. For a read, the names are those of headers.
    """
    target, further = request.target, {}
    if request.operation.name in {"GetObject", "HeadObject"}:
        for header, action in PROTECTED_RESPONSE_HEADERS.items():
            is_for_version = target.version and action == "s3:GetObjectTagging"
            denied_action = "s3:GetObjectVersionTagging" if is_for_version else action
            further[header] = RequiredS3Permission(denied_action, target, needs_allow=False)
    elif request.operation.name in {"DeleteObject", "DeleteObjects"}:
        for position, (key, version) in enumerate(deleted):
            action, other_version = ("s3:DeleteObject", "") if version else ("s3:DeleteObjectVersion", "null")
            name = ObjectName(target.bucket, key, other_version)
            further[str(position)] = RequiredS3Permission(action, name, needs_allow=False)
    return further


def list_read_permissions(bucket: str, deleted: Sequence[tuple[str, str]]) -> dict[str, RequiredS3Permission]:
    """Return what DeleteObjects needs to compare the ETags of these keys and version IDs, named by their positions."""
    return {str(position): _require_reading(ObjectName(bucket, *name)) for position, name in enumerate(deleted)}


def build_request_condition_values(
    request: ObjectRequest, claims: S3SignatureFields, now: int, *, secure: bool
) -> dict[str, ConditionValue]:
    """Return the condition keys that are the same for all permissions of a request."""
    return {
        **({"s3:tlsversion": _MIN_TLS_VERSION} if secure else {}),
        "s3:authtype": "REST-QUERY-STRING" if claims.is_url else "REST-HEADER",
        "s3:signatureage": str(max(0, now - claims.issued)),
        "s3:signatureversion": "AWS4-HMAC-SHA256",
        **_map_to_condition_keys(
            {PAYLOAD_HASH_HEADER: "s3:x-amz-content-sha256", **CONDITION_KEY_BY_UNSIGNED_HEADER}, request.headers
        ),
    }


def build_permission_condition_values(
    request: ObjectRequest, access: RequiredS3Permission, bucket: Bucket | None
) -> dict[str, ConditionValue]:
    """Return the condition key values with which one required permission is evaluated.

    If the permission is for the source of a copy, the request's headers and parameters are left out, because they
    describe the new object.
    """
    values: dict[str, ConditionValue] = {}
    if not access.in_source:
        values = _map_to_condition_keys(CONDITION_KEY_BY_PARAMETER, request.parameters) | _map_to_condition_keys(
            CONDITION_KEY_BY_HEADER, request.headers
        )
    # A header that makes nothing conditional must not satisfy a policy that requires conditional requests.
    if request.operation.name == "DeleteObjects" or not request.headers.get("if-match"):
        values.pop(CONDITION_KEY_BY_HEADER["if-match"], None)
    if access.name.version:
        values["s3:versionid"] = access.name.version
    if bucket is not None:
        values |= {"s3:resourceaccount": bucket.account, "aws:resourceaccount": bucket.account}
    return values


def list_conditions_inherited_from_upload(
    request: ObjectRequest, access: RequiredS3Permission, stored: Sequence[StoredDataKey]
) -> Iterator[dict[str, ConditionValue]]:
    """Yield the sets of condition keys that a request may inherit from its multipart upload.

    A policy may require encryption or ACL headers, but only CreateMultipartUpload needs them, and they are not
    stored. So each set is a combination of headers that could have been sent and authorized then. The encryption header
    is absent, ``AES256``, or ``aws:kms`` with the upload's KMS key. The ACL header is absent, or one of
    ``OWNER_ONLY_ACLS``. The request is allowed if the policy allows any one of the sets.
    """
    if request.operation.name not in UPLOAD_PART_OPERATIONS or access.in_source:
        return
    by_key: dict[str, ConditionValue] = {CONDITION_KEY_BY_HEADER[ENCRYPTION_HEADER]: "aws:kms"}
    if stored:
        by_key[CONDITION_KEY_BY_HEADER[KMS_KEY_HEADER]] = stored[-1].key_arn
    encryptions: tuple[dict[str, ConditionValue], ...] = (
        {},
        by_key,
        {CONDITION_KEY_BY_HEADER[ENCRYPTION_HEADER]: "AES256"},
    )
    yield from encryptions[1:]
    for acl in OWNER_ONLY_ACLS:
        yield from [{CONDITION_KEY_BY_HEADER[ACL_HEADER]: acl, **encryption} for encryption in encryptions]


def _map_to_condition_keys(names: Mapping[str, str], request_values: Mapping[str, str]) -> dict[str, ConditionValue]:
    return {key: request_values[name] for name, key in names.items() if name in request_values}
