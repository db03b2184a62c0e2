"""Deletes objects and versions, and rejects deletions that the object store would perform incorrectly."""

from base64 import b64encode
from collections import defaultdict
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from hashlib import md5
from http import HTTPStatus
from itertools import compress
from typing import Final
from xml.etree.ElementTree import Element

import msgspec
from msgspec.structs import replace

from keystead.core.objects.access import ASKS_FOR_READ_PERMISSIONS
from keystead.core.objects.documents import XmlContent, encode_document, get_local_name, parse_document
from keystead.core.objects.key_encoding import decode_object_key, encode_object_key
from keystead.core.objects.requests import ObjectName
from keystead.core.protocols.authentication import MAX_OBJECTS_PER_DELETE_REQUEST
from keystead.errors import ServiceError
from keystead.services.storage.encryption.data_key_provider import DataKeyProvider
from keystead.services.storage.records.part_records import gather_in_batches
from keystead.services.storage.requests import AuthorizedRequest
from keystead.services.storage.responses import convert_etags_for_object_store, extract_object_headers
from keystead.services.storage.store.object_store import ObjectStore, require_success
from keystead.services.storage.store.stored_objects import build_object_path, build_query_string_for_object
from keystead.services.storage.store.versions import (
    DELETE_MARKER_HEADER,
    NULL_VERSION,
    VERSION_HEADER,
    build_invalid_version_error,
    read_versioning,
)
from keystead.services.storage.workarounds import null_versions
from keystead.services.storage.workarounds.null_versions import ObjectVersions
from keystead.services.storage.workarounds.remnants import remove_empty_object_left_by_ceph
from keystead.services.storage.workarounds.shared_content import find_destructive_deletions
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware

_ALLOWED_ELEMENTS: Final = frozenset(("Key", "VersionId", "ETag"))
_EMPTY_VERSION_LIST: Final = ObjectVersions()
_MAX_DELETIONS_PER_STORE_REQUEST: Final = 100
"""A store is silent until it has deleted them all. On a busy disk, a thousand would outlast the read timeout."""


class Deletion(msgspec.Struct, frozen=True, gc=False):
    """An object or a version to delete."""

    name: ObjectName
    etag: str = ""
    """The value of the ``If-Match`` condition, with the ETags converted to the object store's form."""


class _DeletionPlan(msgspec.Struct):
    """The deletions of one request, split into those to send to the object store and those rejected."""

    accepted: list[Deletion] = []
    rejected: list[tuple[ObjectName, ServiceError]] = []
    stacks: dict[str, ObjectVersions] = {}
    """The versions of each key. Only filled for SeaweedFS, and only in a versioned bucket."""

    def is_current_version(self, deletion: Deletion) -> bool:
        """Whether a deletion names a version that ``stacks`` shows as the current one."""
        return deletion.name.version in self.stacks.get(deletion.name.key, _EMPTY_VERSION_LIST).current_ids


def parse_deletions(bucket: str, body: bytes) -> tuple[list[Deletion], bool]:
    """Return the objects that a DeleteObjects body lists, and whether it is quiet; raises ServiceError.

    The object store receives a body rebuilt from this result, never the client's own. The store might interpret a
    repeated or nested element differently than this parser, and so delete an object that was not authorized.
    """
    root = parse_document(body)
    elements = root.findall("{*}Object")
    if not 0 < len(elements) <= MAX_OBJECTS_PER_DELETE_REQUEST:
        raise ServiceError("MalformedXML", f"The request must list 1 to {MAX_OBJECTS_PER_DELETE_REQUEST} objects.")
    deletions = []
    for element in elements:
        members = {get_local_name(member): member.text or "" for member in element}
        if (
            not members.get("Key")
            or members.keys() - _ALLOWED_ELEMENTS
            or len(list(element.iter())) != 1 + len(members)
        ):
            raise ServiceError("MalformedXML", "Each object must have one Key, and at most one VersionId and one ETag.")
        name = ObjectName(bucket, members["Key"], members.get("VersionId", ""))
        encode_object_key(name.key)  # raises for a key that is too long
        deletions.append(Deletion(name, convert_etags_for_object_store("if-match", members.get("ETag", ""))))
    return deletions, root.findtext("{*}Quiet", "").strip().lower() in ("true", "1")


def split_deletions(request: AuthorizedRequest) -> tuple[list[Deletion], list[ObjectName], bool]:
    """Return the allowed and the denied objects of a DeleteObjects request, and whether it is quiet."""
    listed, is_quiet = parse_deletions(request.parsed.target.bucket, request.document)
    denied_positions = set(map(int, request.decision.request.content.split()))
    allowed = [entry for position, entry in enumerate(listed) if position not in denied_positions]
    denied = [listed[position].name for position in sorted(denied_positions)]
    return allowed, denied, is_quiet


async def find_protected_objects(
    store: ObjectStore, key_provider: DataKeyProvider, request: AuthorizedRequest, deletions: Sequence[Deletion]
) -> set[ObjectName]:
    """Return the allowed deletions that would destroy an unversioned object despite a Deny of the other action.

    Call this with the request's locks, which keep the bucket's versioning from changing.
    """
    if not deletions:
        return set()
    deleted = tuple([(entry.name.key, entry.name.version) for entry in deletions])
    denied_positions = await key_provider.find_denied_permissions(request, deleted)
    denied = [entry.name for position, entry in enumerate(deletions) if str(position) in denied_positions]
    versioning = await read_versioning(store, request.parsed.target.bucket) if denied else ""
    if not versioning:
        return set(denied)
    if versioning == "Enabled":
        return set()
    # While versioning is suspended, a deletion without a version ID destroys the version null too.
    names = [name for name in denied if name.version in ("", NULL_VERSION)]
    are_unversioned = await gather_in_batches([partial(_has_null_version, store, name) for name in names])
    return set(compress(names, are_unversioned))


async def find_unreadable_objects(
    key_provider: DataKeyProvider, request: AuthorizedRequest, deletions: Sequence[Deletion]
) -> set[ObjectName]:
    """Return the deletions that compare the ETag of an object that the caller may not read."""
    names = [entry.name for entry in deletions if entry.etag not in {"", "*"}]
    if not names:
        return set()
    compared = tuple([(name.key, name.version) for name in names])
    denied_positions = await key_provider.find_denied_permissions(request, compared, ASKS_FOR_READ_PERMISSIONS)
    return {name for position, name in enumerate(names) if str(position) in denied_positions}


async def _has_null_version(store: ObjectStore, name: ObjectName) -> bool:
    """Whether the object has a version ``null`` that is not a delete marker."""
    response, body = await store.read("HEAD", build_object_path(name), f"versionId={NULL_VERSION}")
    if response.status in (HTTPStatus.NOT_FOUND, HTTPStatus.METHOD_NOT_ALLOWED):
        return False
    require_success(response, body)
    return True


def format_deletions(deletions: Sequence[Deletion], *, is_quiet: bool) -> bytes:
    """Return the body of DeleteObjects for the object store."""
    entries = [
        (
            "Object",
            _drop_empty_values(Key=encode_object_key(entry.name.key), VersionId=entry.name.version, ETag=entry.etag),
        )
        for entry in deletions
    ]
    return encode_document("Delete", [("Quiet", str(is_quiet).lower()), *entries])


async def delete_object(store: ObjectStore, deletion: Deletion, headers: Mapping[str, str]) -> Mapping[str, str]:
    """Serve DeleteObject, and return the headers of its response; raises ServiceError."""
    async with _run_deletions(store, [deletion]) as plan:
        for _, error in plan.rejected:
            raise error
        (accepted,) = plan.accepted
        name, stack = accepted.name, plan.stacks.get(accepted.name.key, _EMPTY_VERSION_LIST)
        result: Mapping[str, str]
        if stack.is_null_version_current and name.version not in ("", NULL_VERSION):
            # Use DeleteObjects: with SeaweedFS's DeleteObject, the version ``null`` would stop being the current one.
            result = _to_delete_object_headers(
                name, await _send_delete_objects(store, plan.accepted, headers, is_quiet=False)
            )
        else:
            condition = {"if-match": accepted.etag} if accepted.etag else {}
            response, body = await store.read(
                "DELETE", build_object_path(name), build_query_string_for_object(name), {**headers, **condition}
            )
            require_success(response, body)
            result = extract_object_headers(response)
    return result


async def delete_objects(
    store: ObjectStore,
    deletions: Sequence[Deletion],
    headers: Mapping[str, str],
    *,
    is_quiet: bool,
    denied: Sequence[ObjectName] = (),
) -> Element:
    """Serve DeleteObjects, and return its result, which lists ``denied`` as errors; raises ServiceError."""
    async with _run_deletions(store, deletions) as plan:
        sent: list[Element] = []
        for start in range(0, len(plan.accepted), _MAX_DELETIONS_PER_STORE_REQUEST):
            batch = plan.accepted[start : start + _MAX_DELETIONS_PER_STORE_REQUEST]
            sent += await _send_delete_objects(store, batch, headers, is_quiet=is_quiet)
    plan.rejected += [(name, ServiceError("AccessDenied", "Access Denied")) for name in denied]
    errors: list[tuple[str, XmlContent]] = [
        (
            "Error",
            _drop_empty_values(Key=name.key, VersionId=name.version, Code=error.code, Message=error.message or ""),
        )
        for name, error in plan.rejected
    ]
    result = parse_document(encode_document("DeleteResult", errors))
    result.extend(sent)
    return result


@asynccontextmanager
async def _run_deletions(store: ObjectStore, deletions: Sequence[Deletion]) -> AsyncIterator[_DeletionPlan]:
    """Check a request's deletions, and yield which ones are accepted and which are rejected.

    Inside the ``with`` block, the caller sends the accepted deletions to the object store. This function then cleans
    up, because some stores delete an object's ``null`` version only partly.
    """
    plan = await _plan_deletions(store, deletions) if deletions else _DeletionPlan()
    yield plan
    await _clean_up_after_deleting_null_versions(store, plan)


async def _plan_deletions(store: ObjectStore, deletions: Sequence[Deletion]) -> _DeletionPlan:
    plan, bucket = _DeletionPlan(), deletions[0].name.bucket
    versioning = await read_versioning(store, bucket) if store.product is ObjectStoreSoftware.SEAWEEDFS else ""
    version_ids: defaultdict[str, set[str]] = defaultdict(set)
    for deletion in deletions:
        if versioning == "Suspended" or (versioning and deletion.name.version):
            version_ids[deletion.name.key].add(deletion.name.version)
    reads = [partial(null_versions.read_object_versions, store, ObjectName(bucket, key)) for key in version_ids]
    plan.stacks = dict(zip(version_ids, await gather_in_batches(reads), strict=True))
    for deletion in deletions:
        name, stack = deletion.name, plan.stacks.get(deletion.name.key, _EMPTY_VERSION_LIST)
        try:
            if deletion.etag and store.product is ObjectStoreSoftware.CEPH:
                raise ServiceError("NotImplemented", "The object store (Ceph) ignores conditions on deletions.")
            if (
                store.product is ObjectStoreSoftware.SEAWEEDFS
                and not versioning
                and name.version not in ("", NULL_VERSION)
            ):
                raise build_invalid_version_error()  # SeaweedFS would ignore the version, and delete the object
            stack.check_deletion(name.version, version_ids[name.key])
            is_suspended = versioning == "Suspended" and not name.version
            plan.accepted.append(_adapt_deletion_to_suspended_versioning(deletion, stack) if is_suspended else deletion)
        except ServiceError as error:
            plan.rejected.append((name, error))
    await _reject_deletions_of_shared_content(store, plan)
    # Whenever its current version is deleted, SeaweedFS reads all versions of an object. So that one goes last.
    plan.accepted.sort(key=plan.is_current_version)
    return plan


async def _reject_deletions_of_shared_content(store: ObjectStore, plan: _DeletionPlan) -> None:
    names_by_key: defaultdict[str, list[ObjectName]] = defaultdict(list)
    for deletion in plan.accepted:
        if deletion.name.version and plan.stacks.get(deletion.name.key, _EMPTY_VERSION_LIST).versions:
            names_by_key[deletion.name.key].append(deletion.name)
    find = partial(find_destructive_deletions, store, is_conditional=any(deletion.etag for deletion in plan.accepted))
    results = await gather_in_batches([partial(find, names) for names in names_by_key.values()])
    errors = {name: error for result in results for name, error in result.items()}
    plan.rejected += errors.items()
    plan.accepted = [deletion for deletion in plan.accepted if deletion.name not in errors]


def _adapt_deletion_to_suspended_versioning(deletion: Deletion, stack: ObjectVersions) -> Deletion:
    """Rewrite a deletion in a bucket with suspended versioning so that it creates no delete marker.

    Such a marker would have the version ID ``null``, which SeaweedFS mishandles.
    """
    if deletion.etag and not stack.is_null_version_current and not stack.needs_delete_marker:
        raise ServiceError("PreconditionFailed", "At least one of the pre-conditions you specified did not hold")
    if stack.has_null_delete_marker:
        return deletion
    if stack.needs_delete_marker:
        raise null_versions.build_null_delete_marker_error()
    return replace(deletion, name=replace(deletion.name, version=NULL_VERSION))


async def _clean_up_after_deleting_null_versions(store: ObjectStore, plan: _DeletionPlan) -> None:
    names = dict.fromkeys(deletion.name for deletion in plan.accepted if deletion.name.version == NULL_VERSION)
    for name in names:
        if name.key in plan.stacks:
            await null_versions.finish_null_version_deletion(store, name, plan.stacks[name.key])
    await gather_in_batches(
        [partial(remove_empty_object_left_by_ceph, store, build_object_path(name)) for name in names]
    )


async def _send_delete_objects(
    store: ObjectStore, deletions: Sequence[Deletion], headers: Mapping[str, str], *, is_quiet: bool
) -> Element:
    """Send DeleteObjects, and return its result with the keys decoded for clients."""
    body = format_deletions(deletions, is_quiet=is_quiet)
    digest = {"content-md5": b64encode(md5(body, usedforsecurity=False).digest()).decode()}
    response, content = await store.read("POST", deletions[0].name.bucket, "delete", {**headers, **digest}, body)
    require_success(response, content)
    result = parse_document(content)
    for key in result.iterfind("*/{*}Key"):
        key.text = decode_object_key(key.text or "")
    return result


def _to_delete_object_headers(name: ObjectName, result: Element) -> dict[str, str]:
    """Convert a DeleteObjects result with one entry into the headers of a DeleteObject response.

    Raises ServiceError if the result reports an error.
    """
    if (code := result.findtext("{*}Error/{*}Code")) is not None:
        known = code if code in ("AccessDenied", "PreconditionFailed") else "InternalError"
        raise ServiceError(known, result.findtext("{*}Error/{*}Message"))
    is_marker = result.findtext("{*}Deleted/{*}DeleteMarker") == "true"
    return {VERSION_HEADER: name.version} | ({DELETE_MARKER_HEADER: "true"} if is_marker else {})


def _drop_empty_values(**members: str) -> dict[str, str]:
    return {name: value for name, value in members.items() if value}
