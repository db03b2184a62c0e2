"""Finds the versions and unfinished uploads in SeaweedFS that point to the content of another version."""

from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import Literal

import msgspec
from msgspec.structs import replace

from keystead.core.objects.documents import parse_document
from keystead.core.objects.key_encoding import decode_object_key
from keystead.core.objects.locks import has_stronger_lock
from keystead.core.objects.requests import ObjectName
from keystead.services.storage.records.upload_records import build_upload_record_path
from keystead.services.storage.store.object_store import ObjectStore, StoreError, quote_name, require_success
from keystead.services.storage.store.stored_listings import LIST_MULTIPART_UPLOADS_API, ObjectStoreListing
from keystead.services.storage.store.stored_objects import build_object_path, build_query_string_for_object
from keystead.services.storage.store.versions import NULL_VERSION, VERSION_HEADER
from keystead.services.storage.workarounds import shared_content
from keystead.services.storage.workarounds.lost_content import LostContent, require_readable_content
from keystead.services.storage.workarounds.shared_content import MultipartVersion


class Finding(msgspec.Struct, frozen=True):
    """A version or an upload that endangers a version's content, or a version whose content is lost."""

    bucket: str
    key: str
    kind: Literal["version", "upload"]
    id: str
    state: Literal["shared", "locked", "lost", "repaired"]
    kept_version: str = ""


async def scan_bucket(store: ObjectStore, bucket: str) -> AsyncIterator[Finding]:
    """Yield the findings of a bucket; raises ServiceError."""
    async for name, entry in ObjectStoreListing(store, bucket, LIST_MULTIPART_UPLOADS_API).list_uploads(""):
        target = ObjectName(bucket, decode_object_key(name))
        upload = entry.findtext("{*}UploadId", "")
        if await _is_completed(store, target, upload):
            yield Finding(bucket, target.key, "upload", upload, "shared")
    async for names in _iter_versions_by_key(store, bucket):
        by_upload: defaultdict[str, list[MultipartVersion]] = defaultdict(list)
        for version in await shared_content.read_multipart_versions(store, names):
            by_upload[version.envelope].append(version)
        for versions in by_upload.values():
            for finding in await _inspect_versions(store, versions):
                yield finding


async def has_parts(store: ObjectStore, target: ObjectName, upload: str) -> bool:
    """Whether the store has this upload, with at least one part; raises ServiceError."""
    response, body = await store.read("GET", build_object_path(target), f"max-parts=1&uploadId={quote_name(upload)}")
    if response.status == HTTPStatus.NOT_FOUND:
        return False
    require_success(response, body)
    return parse_document(body).find("{*}Part") is not None


async def _is_completed(store: ObjectStore, target: ObjectName, upload: str) -> bool:
    if not await has_parts(store, target, upload):
        return False
    record, _ = await store.get(build_upload_record_path(target, upload))
    # The record exists from before the first part until the completion is acknowledged.
    versions = await shared_content.list_multipart_versions(store, target)
    return any(record in (b"", version.envelope.encode()) for version in versions)


async def _iter_versions_by_key(store: ObjectStore, bucket: str) -> AsyncIterator[list[ObjectName]]:
    names: list[ObjectName] = []
    async for name in shared_content.iter_multipart_candidates(store, ObjectName(bucket, "")):
        if names and name.key != names[0].key:
            yield names
            names = []
        names.append(name)
    yield names


async def _inspect_versions(store: ObjectStore, versions: Sequence[MultipartVersion]) -> list[Finding]:
    """Return the findings among the versions that one upload has created."""
    kept = await _choose_kept_version(store, versions)
    name = kept.name
    findings = []
    try:
        await require_readable_content(store, build_object_path(name), build_query_string_for_object(name))
    except LostContent:
        findings.append(Finding(name.bucket, name.key, "version", name.version, "lost"))
    except StoreError as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        return []  # a client has deleted it since the listing
    for version in versions:
        if version.name != name:
            finding = Finding(name.bucket, name.key, "version", version.name.version, "shared", name.version)
            is_locked = has_stronger_lock(version.headers, kept.headers, store.clock.now())
            findings.append(replace(finding, state="locked") if is_locked else finding)
    return findings


async def _choose_kept_version(store: ObjectStore, versions: Sequence[MultipartVersion]) -> MultipartVersion:
    """Return the current version, or else the newest: only the last attempt can have been acknowledged."""
    if len(versions) == 1:
        return versions[0]
    current = await shared_content.read_headers(store, replace(versions[0].name, version=""))
    for version in versions:
        if current and version.name.version == current.get(VERSION_HEADER, NULL_VERSION):
            return version
    # Versions with IDs are listed newest first. A new lock changes their times, so those only place the version null.
    newest = next(version for version in versions if version.name.version != NULL_VERSION)
    candidates = [newest, *(version for version in versions if version.name.version == NULL_VERSION)]
    return max(candidates, key=lambda version: parsedate_to_datetime(version.headers["Last-Modified"]))
