"""Changes an object's tags, metadata or encrypted data key, but never its content.

The changes go into a separate record in the object store, an *amendment*. Modifying the stored object itself could undo
another client's concurrent write (``spec/storage-service.md``, section 6).
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from http import HTTPStatus
from typing import TypeAlias

from aiohttp.web import BaseRequest, Response
from msgspec.structs import replace

from keystead.core.objects import data_keys
from keystead.core.objects.amendments import Amendment
from keystead.core.objects.descriptions import check_tags
from keystead.core.objects.locks import is_locked
from keystead.core.objects.requests import ObjectName
from keystead.core.ports import Clock
from keystead.errors import ServiceError
from keystead.services.storage.encryption.data_key_provider import DataKeyProvider
from keystead.services.storage.lifecycle.lifecycle_tags import LifecycleConflict, check_tag_change
from keystead.services.storage.records.amendments import AmendmentStore
from keystead.services.storage.records.orphans import find_orphaned_amendments
from keystead.services.storage.requests import AuthorizedRequest
from keystead.services.storage.responses import build_encryption_headers, build_xml_response
from keystead.services.storage.store.object_store import ObjectStore
from keystead.services.storage.store.stored_objects import (
    ObjectReader,
    Replaced,
    StoredObject,
    retry_on_conflict,
)
from keystead.services.storage.store.versions import VERSION_HEADER

FindObject: TypeAlias = Callable[[], Awaitable[StoredObject]]


class ObjectMetadataHandler:
    """Serves RewrapObject and the tagging operations. Owned by one event loop."""

    def __init__(
        self,
        store: ObjectStore,
        key_provider: DataKeyProvider,
        reader: ObjectReader,
        amendments: AmendmentStore,
        clock: Clock,
    ) -> None:
        self._store = store
        self._key_provider = key_provider
        self._reader = reader
        self._amendments = amendments
        self._clock = clock

    async def rewrap(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """Re-encrypt an object's data key under another KMS key, or under the newest material of the same key."""
        target = request.parsed.target

        async def rewrap_data_key(stored_object: StoredObject) -> Amendment:
            new = await self._key_provider.reencrypt_data_key(request, stored_object.data_keys)
            # The owner of the new key could make the version unreadable, which its lock is there to prevent.
            if new.key_arn != stored_object.data_key.key_arn and is_locked(
                stored_object.response.headers, self._clock.now()
            ):
                raise ServiceError(
                    "AccessDenied",
                    "This version's KMS key cannot be changed while a retention period or a legal hold protects it.",
                )
            return stored_object.state.with_data_key(new)

        amended = await self.update_metadata(target, lambda: self._reader.find(target, {}), rewrap_data_key)
        return Response(status=HTTPStatus.NO_CONTENT, headers=build_encryption_headers(amended.data_keys[0].key_arn))

    async def get_tagging(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """Return the tags of an object."""
        stored_object = await self._reader.find(request.parsed.target, {})
        stored_object.response.close()
        document = data_keys.render_tagging_document(stored_object.state.tags)
        return build_xml_response(document, _get_version_id_header(stored_object))

    async def put_tagging(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """Replace the tags of an object."""
        tags = data_keys.parse_tagging_document(request.document)
        check_tags(tags)
        return Response(headers=await self._replace_tags(request, tags))

    async def delete_tagging(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """Remove the tags of an object."""
        return Response(status=HTTPStatus.NO_CONTENT, headers=await self._replace_tags(request, {}))

    async def _replace_tags(self, request: AuthorizedRequest, tags: dict[str, str]) -> dict[str, str]:
        """Replace the tags of an object, and return the headers of the response."""
        target, headers = request.parsed.target, {}

        async def apply_tags(stored_object: StoredObject) -> Amendment:
            headers.update(_get_version_id_header(stored_object))
            return replace(stored_object.state, tags=tags)

        await self.update_metadata(target, lambda: self._reader.find(target, {}), apply_tags)
        return headers

    async def update_metadata(
        self, name: ObjectName, find: FindObject, change: Callable[[StoredObject], Awaitable[Amendment]]
    ) -> Amendment:
        """Apply ``change`` to an object's tags, metadata and data key; store and return the resulting record.

        Retries if another request updates the metadata concurrently. If another request replaces the object, the update
        has no effect, as if it had happened before the replacement.
        """

        async def attempt() -> Amendment:
            stored_object = await find()
            stored_object.response.close()
            amended = await change(stored_object)
            await check_tag_change(self._store, stored_object, amended.tags)
            # Only now, because ``change`` can still be denied: by a key policy, or for the tags that it copies.
            if await self._amendments.enable_for_bucket(name.bucket):
                raise Replaced  # the object may have changed during the wait
            if not await self._amendments.write(
                name, stored_object.envelope.encode(), amended, stored_object.amendment_etag
            ):
                raise Replaced
            await self._recheck_tags(stored_object, amended)
            return amended

        return await retry_on_conflict(attempt)

    async def _recheck_tags(self, stored_object: StoredObject, amended: Amendment) -> None:
        """Check an object's new tags again after writing them, in case a lifecycle rule was added in the meantime.

        If the tags conflict with a rule, this restores the old tags and raises LifecycleConflict.
        """
        try:
            await check_tag_change(self._store, stored_object, amended.tags)
        except LifecycleConflict:
            original = stored_object.envelope.encode()
            current, revision = await self._amendments.read(stored_object.name, original)
            if current == amended:
                await self._amendments.write(stored_object.name, original, stored_object.state, revision)
            raise

    async def delete_orphans(self, name: ObjectName) -> None:
        """Delete the metadata update records of deleted or overwritten objects that had this object key.

        If that fails, the daily cleanup deletes them.
        """
        scope = ObjectName(name.bucket, name.key)
        with suppress(ServiceError):
            await self._amendments.delete(
                await find_orphaned_amendments(self._store, scope, await self._amendments.list_paths(scope))
            )


def _get_version_id_header(stored_object: StoredObject) -> dict[str, str]:
    version = stored_object.response.headers.get(VERSION_HEADER)
    return {} if version is None else {VERSION_HEADER: version}
