"""Keeps SeaweedFS from completing a multipart upload twice, and finishes a completion that was interrupted.

SeaweedFS stores the new version, makes it current, and removes the upload. If it dies in between, the version and the
upload share their content. A second completion would share it too, or point to content that was deleted with the first
version. No read shows this until the store reclaims the space (``spec/storage-service.md``, section 7).
"""

from collections.abc import Mapping
from http import HTTPStatus
from typing import Final

from keystead.core.objects.data_keys import ENVELOPE_HEADER
from keystead.core.objects.requests import ObjectName
from keystead.errors import ServiceError
from keystead.primitives.digest import sha256
from keystead.services.storage.records.upload_records import build_upload_record_path
from keystead.services.storage.store.object_store import (
    ObjectStore,
    build_store_unavailable_error,
    quote_name,
    require_success,
)
from keystead.services.storage.store.stored_objects import build_object_path
from keystead.services.storage.workarounds.lost_content import require_readable_content
from keystead.services.storage.workarounds.null_versions import read_object_versions
from keystead.services.storage.workarounds.shared_content import list_multipart_versions, read_headers
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware, parse_seaweedfs_version

_MIN_VERSION_WITH_SAFE_ABORT: Final = (4, 48)
"""From this version on, SeaweedFS is known to keep the content of an aborted upload if a version points to it."""
_UNUSED_VERSION_ID: Final = "7" + "f" * 31
"""The ID that SeaweedFS would have given to a version in 1970."""


class CompletionGuard:
    """Protects the content of one upload. The caller holds the object's lock. All methods raise ServiceError."""

    def __init__(self, store: ObjectStore, target: ObjectName, upload: str, envelope: str) -> None:
        self._store = store
        self._target = target
        self._envelope = envelope
        self._path = build_object_path(target)
        self._query = f"uploadId={quote_name(upload)}"
        self._attempt_path = f"{build_upload_record_path(target, upload)}-attempt"
        self._is_seaweedfs = store.product is ObjectStoreSoftware.SEAWEEDFS

    async def require_first_attempt(self, *, has_unlisted_parts: bool) -> None:
        """Raise NoSuchUpload if an earlier request may have completed the upload."""
        if not self._is_seaweedfs:
            return
        attempt, _ = await self._store.get(self._attempt_path)
        # An upload from version 0.5 has no record of attempts, but each of them left a part with the manifest.
        if attempt or (has_unlisted_parts and await self._find_versions()):
            raise ServiceError(
                "NoSuchUpload",
                "An earlier request to complete this upload was interrupted, and the object store (SeaweedFS) cannot "
                "safely repeat it. Upload the object again.",
            )

    async def record_attempt(self, part_list: bytes) -> None:
        """Record that the store is about to receive the completion."""
        if not self._is_seaweedfs:
            return
        if not await self._store.put(self._attempt_path, sha256(part_list), {"if-none-match": "*"}):
            raise build_store_unavailable_error()  # a host that does not share our locks came first

    async def forget_rejected_attempt(self, status: int) -> None:
        """Allow another attempt if this status of the store's response proves that the store has changed nothing."""
        if self._is_seaweedfs and HTTPStatus.BAD_REQUEST <= status < HTTPStatus.INTERNAL_SERVER_ERROR:
            require_success(*await self._store.read("DELETE", self._attempt_path))

    async def recover(self, part_list: bytes) -> Mapping[str, str]:
        """Return the object's headers if reads return this upload and nothing shares its content, or else none."""
        attempt, _ = await self._store.get(self._attempt_path)
        if attempt:
            if attempt != sha256(part_list):
                return {}
            await self._finish_attempt()
        current = await read_headers(self._store, self._target)
        if current.get(ENVELOPE_HEADER) != self._envelope:
            return {}
        if self._is_seaweedfs:
            is_open, _ = await self._inspect_upload()
            if is_open or len(await self._find_versions()) > 1:
                return {}
            await require_readable_content(self._store, self._path, "")
        return current

    async def require_safe_abort(self) -> None:
        """Raise NotImplemented if aborting the upload could destroy a version."""
        if not self._is_seaweedfs:
            return
        is_open, is_abort_safe = await self._inspect_upload()
        if is_open and not is_abort_safe and (versions := await self._find_versions()):
            raise ServiceError(
                "NotImplemented",
                f"Aborting this upload could destroy the version {versions[0]}, which has the same content in the "
                "object store (SeaweedFS). Ask the operator of Keystead to run its command 'objects repair'.",
            )

    async def _finish_attempt(self) -> None:
        """Perform the steps that the store has left out, if it has stored the version."""
        versions = await self._find_versions()
        is_open, is_abort_safe = await self._inspect_upload()
        if len(versions) != 1 or not is_open or not is_abort_safe:
            return
        stack = await read_object_versions(self._store, self._target)
        if stack.is_stranded(versions[0]):
            # After any deletion, even of nothing, SeaweedFS makes the newest version current.
            require_success(*await self._store.read("DELETE", self._path, f"versionId={_UNUSED_VERSION_ID}"))
        require_success(*await self._store.read("DELETE", self._path, self._query))

    async def _find_versions(self) -> list[str]:
        versions = await list_multipart_versions(self._store, self._target)
        return [version.name.version for version in versions if version.envelope == self._envelope]

    async def _inspect_upload(self) -> tuple[bool, bool]:
        """Return whether the store still has the upload, and whether aborting an upload spares its versions."""
        response, body = await self._store.read("GET", self._path, f"max-parts=1&{self._query}")
        is_open = response.status != HTTPStatus.NOT_FOUND
        if is_open:
            require_success(response, body)
        return is_open, parse_seaweedfs_version(response.headers) >= _MIN_VERSION_WITH_SAFE_ABORT
