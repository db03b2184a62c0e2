"""Where the storage service may differ from Amazon S3, as ``docs/reference/object-stores.md`` says.

It may reject these requests and no others, so a service that rejects too much also fails.
"""

import re
from copy import deepcopy
from dataclasses import replace

from tests.acceptance.s3_model.client import Request, Response
from tests.acceptance.s3_model.reference import (
    EXPIRE,
    NULL_VERSION_ID,
    Bucket,
    Members,
    S3Error,
    Version,
    has_tag_conflict,
    is_conditional,
    parse_rules,
    parse_tag_set,
)

SEAWEEDFS, RADOSGW = "SeaweedFS", "radosgw"
REJECTION_CODE = "NotImplemented"
_SEAWEEDFS_CHUNK_BYTES = 4 * 1024**2


def can_reject(model: Bucket, store: str, request: Request) -> bool:
    if store == RADOSGW and (
        _is_unsupported_by_radosgw(model, request) or _has_expiration_with_suspended_versioning(model, request)
    ):
        return True
    if request.operation in ("put_object", "copy_object") and is_conditional(request.arguments):
        is_suspended = store == SEAWEEDFS and model.versioning == "Suspended"
        return is_suspended and any(
            version.id != NULL_VERSION_ID for version in model.get_versions(request.arguments["Key"])[:1]
        )
    if request.operation == "delete_object":
        return store == SEAWEEDFS and _is_dependent_on_null_version(model, request)
    if request.operation == "put_bucket_lifecycle_configuration":
        rules = parse_rules(request.arguments["LifecycleConfiguration"])
        return any(
            has_tag_conflict(rules, key, version) for key, versions in model.objects.items() for version in versions
        )
    try:
        changed = _make_retagged_version(model, request)
    except S3Error:
        return False
    return changed is not None and has_tag_conflict(model.rules, request.arguments["Key"], changed)


def _is_unsupported_by_radosgw(model: Bucket, request: Request) -> bool:
    arguments = request.arguments
    is_write = request.operation in ("put_object", "copy_object")
    if is_conditional(arguments) and (model.versioning or not is_write):
        return True
    if request.operation == "create_multipart_upload" and any(
        re.match("ObjectLock|Tagging", name) for name in arguments
    ):
        return True
    if re.search("ObjectSize|NewerNoncurrentVersions", str(arguments.get("LifecycleConfiguration"))):
        return True
    names = list(arguments.get("Metadata", {}))
    if request.operation == "copy_object":
        names += [
            name for v in model.get_versions(arguments["CopySource"]["Key"]) for name in v.headers.get("Metadata", {})
        ]
    return any("_" in name for name in names)


def _has_expiration_with_suspended_versioning(model: Bucket, request: Request) -> bool:
    if request.operation == "put_bucket_versioning":
        versioning, rules = request.arguments["VersioningConfiguration"]["Status"], model.rules
    elif request.operation == "put_bucket_lifecycle_configuration":
        versioning, rules = model.versioning, parse_rules(request.arguments["LifecycleConfiguration"])
    else:
        return False
    return versioning == "Suspended" and any(rule.action == EXPIRE for rule in rules)


def _is_dependent_on_null_version(model: Bucket, request: Request) -> bool:
    """Whether a deletion puts a delete marker ``null`` above a version, or makes ``null`` current above one."""
    versions, version_id = model.get_versions(request.arguments["Key"]), request.arguments.get("VersionId")
    if version_id is None:
        others = [version for version in versions if version.id != NULL_VERSION_ID]
        return model.versioning == "Suspended" and bool(others) and not others[0].is_delete_marker
    return [version.id for version in versions[:2]] == [version_id, NULL_VERSION_ID] and len(versions) > 2


def _make_retagged_version(model: Bucket, request: Request) -> Version | None:
    """Return the stored version whose tags a request changes, with the new tags."""
    arguments = request.arguments
    if request.operation in ("put_object_tagging", "delete_object_tagging"):
        tags = parse_tag_set(arguments.get("Tagging", {}).get("TagSet", []))
        return replace(model.find(arguments["Key"], arguments.get("VersionId")), tags=tags)
    return None


def is_atomic(model: Bucket, request: Request) -> bool:
    """Whether a request takes effect at one moment. As in S3, a copy first reads and later writes, unless in place."""
    if (
        request.operation != "copy_object"
        or request.arguments["CopySource"].get("VersionId", NULL_VERSION_ID) != NULL_VERSION_ID
    ):
        return True
    return model.is_in_place(request.arguments) and not (model.rules and "Tagging" in request.arguments)


def is_lost_race(store: str, request: Request, response: Response) -> bool:
    """Whether a conditional write in a race failed in a way that asks for a retry. It must then have had no effect."""
    return store == RADOSGW and is_conditional(request.arguments) and response.error == "ServiceUnavailable"


def find_stranded_version(model: Bucket, store: str, key: str, listing: Members) -> str | None:
    """Return the ID of a version or delete marker that a killed SeaweedFS has stored, but not yet made current."""
    if store != SEAWEEDFS or model.versioning != "Enabled":
        return None
    known = {version.id for version in model.get_versions(key)}
    entries = [*listing.get("Versions", []), *listing.get("DeleteMarkers", [])]
    return next((entry[1] for entry in entries if entry[0] == key and entry[1] not in known and not entry[2]), None)


def absorb_unlisted_parts(model: Bucket, store: str, request: Request, response: Response) -> bool:
    """Whether a completion failed because Ceph wants all uploaded parts in the list; if so, record the attempt."""
    if (store, request.operation, response.error) != (RADOSGW, "complete_multipart_upload", "InvalidPart"):
        return False
    upload, parts = model.uploads[request.arguments["UploadId"]], request.arguments["MultipartUpload"]["Parts"]
    upload.attempted_parts = parts
    return len(parts) < len(upload.parts)


def tolerate(model: Bucket, store: str, request: Request, response: Response) -> tuple[Request, Response]:
    """Return the equivalent Amazon S3 request and response, where a store differs harmlessly."""
    arguments = request.arguments
    if response.error:
        return request, response
    if request.operation == "list_parts" and store == SEAWEEDFS and arguments["UploadId"] in model.uploads:
        replaced = model.uploads[arguments["UploadId"]].replaced_etags
        return request, Response({"Parts": [part for part in response.members["Parts"] if part[1] not in replaced]})
    if request.operation == "list_object_versions" and store == SEAWEEDFS:
        return request, _tolerate_listed_null_versions(model, request, response)
    if request.operation == "get_bucket_lifecycle_configuration" and store == RADOSGW:
        return request, _tolerate_empty_prefixes(model, response)
    is_plain_deletion = request.operation == "delete_object" and "VersionId" not in arguments
    if is_plain_deletion and not response.members.get("DeleteMarker") and _can_omit_marker(model, store, request):
        version_id = NULL_VERSION_ID if model.versioning == "Suspended" and store == SEAWEEDFS else "none"
        return Request("delete_object", arguments | {"VersionId": version_id}), response
    return request, response


def _tolerate_listed_null_versions(model: Bucket, request: Request, response: Response) -> Response:
    """Allow another ETag for a version ``null`` in several pieces, and another position in a listing with pages."""
    expected = model.list_object_versions(**request.arguments)["Versions"]
    etags = {
        key: etag
        for key, version_id, _, etag, size in expected
        if version_id == NULL_VERSION_ID and (size >= _SEAWEEDFS_CHUNK_BYTES or not etag.endswith('-0"'))
    }
    listed = [
        (key, version_id, is_latest, etags.get(key, etag) if version_id == NULL_VERSION_ID else etag, size)
        for key, version_id, is_latest, etag, size in response.members["Versions"]
    ]
    others, expected_others = (
        [entry for entry in entries if entry[1] != NULL_VERSION_ID] for entries in (listed, expected)
    )
    if "PaginationConfig" in request.arguments and others == expected_others and sorted(listed) == sorted(expected):
        listed = expected
    return Response(response.members | {"Versions": listed})


def _tolerate_empty_prefixes(model: Bucket, response: Response) -> Response:
    """Allow an empty prefix, which selects every key, to be left out of an ``And`` or to replace its ``Filter``."""
    sent = model.documents.get("Rules", [])
    shortened = deepcopy(sent)
    for rule in shortened:
        conditions = rule.get("Filter", {}).get("And", {})
        if conditions.get("Prefix") == "":
            del conditions["Prefix"]
        elif rule.get("Filter") == {"Prefix": ""}:
            rule.update(rule.pop("Filter"))
    return Response(response.members | {"Rules": sent}) if response.members["Rules"] == shortened else response


def _can_omit_marker(model: Bucket, store: str, request: Request) -> bool:
    """Whether a deletion may leave no new delete marker, because that would hide nothing."""
    if store == RADOSGW:
        return any(version.is_delete_marker for version in model.get_versions(request.arguments["Key"])[:1])
    return model.versioning == "Suspended" and not _is_dependent_on_null_version(model, request)


def expire(model: Bucket, keys: list[str], current_markers: dict[str, str]) -> None:
    """Expire the current versions of these keys. ``current_markers`` has the ids that the store has chosen.

    Stores may leave a locked version current, give the delete marker an id although versioning is suspended, and remove
    markers that hide nothing.
    """
    for key in keys:
        versions = model.get_versions(key)
        if key not in current_markers and (versions[0].is_held or versions[0].lock_mode):
            continue
        kept = [version for version in versions if version.id != NULL_VERSION_ID or model.versioning == "Enabled"]
        model.objects[key] = [Version(current_markers.get(key, NULL_VERSION_ID)), *kept] if model.versioning else []
    for key, versions in model.objects.items():
        if len(versions) == 1 and versions[0].is_delete_marker and key not in current_markers:
            versions.clear()
