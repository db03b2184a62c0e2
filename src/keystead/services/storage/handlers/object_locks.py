"""Sets retention periods and legal holds on versions. The object store enforces them."""

from aiohttp.web import BaseRequest, Response
from msgspec.structs import replace

from keystead.core.objects.amendments import Amendment
from keystead.core.objects.headers import BYPASS_GOVERNANCE_HEADER
from keystead.core.objects.lock_validation import check_legal_hold, check_retention
from keystead.errors import ServiceError
from keystead.services.storage.handlers.object_handler import ObjectHandlerBase
from keystead.services.storage.handlers.objects import select_headers
from keystead.services.storage.requests import AuthorizedRequest
from keystead.services.storage.responses import extract_object_headers
from keystead.services.storage.store.object_store import require_success
from keystead.services.storage.store.stored_objects import (
    StoredObject,
    build_object_path,
    build_query_string_for_object,
)
from keystead.services.storage.store.versions import NULL_VERSION, VERSION_HEADER
from keystead.services.storage.store.writes import require_object_lock_enabled
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware


class ObjectLockHandler(ObjectHandlerBase):
    """Serves PutObjectRetention and PutObjectLegalHold. Owned by one event loop."""

    async def put(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """Change the retention period or the legal hold of a version."""
        body = request.document
        subresource = "retention" if "retention" in request.parsed.parameters else "legal-hold"
        if subresource == "retention":
            check_retention(body, self._store.clock.now())
        else:
            check_legal_hold(body)
        name = request.parsed.target
        # Stores would lock a delete marker, and so acknowledge a lock that protects nothing.
        stored_object = await self._reader.find(name, {})
        stored_object.response.close()
        name = replace(name, version=stored_object.response.headers.get(VERSION_HEADER, name.version))
        if self._store.product is ObjectStoreSoftware.SEAWEEDFS:
            await require_object_lock_enabled(self._store, name.bucket)
            await self._save_headers_before_object_lock(replace(stored_object, name=name))
        headers = select_headers(request.parsed.headers, (BYPASS_GOVERNANCE_HEADER,))
        response, content = await self._store.read(
            "PUT", build_object_path(name), build_query_string_for_object(name, subresource), headers, body
        )
        require_success(response, content)
        return Response(headers=extract_object_headers(response))

    async def _save_headers_before_object_lock(self, stored_object: StoredObject) -> None:
        """Save an object's headers in a separate record before its retention period or legal hold is set.

        SeaweedFS drops the content type when either is set. The object's authentication tag covers the content type, so
        the object would be unreadable without it.
        """
        name = stored_object.name
        if name.version in ("", NULL_VERSION):
            # SeaweedFS would lock a second entry for this version, in the versions directory, and not the real one.
            raise ServiceError(
                "NotImplemented",
                "The object store (SeaweedFS) cannot lock the version with the ID null. "
                "Copy it to the same object key, and lock the copy.",
            )
        is_saved = stored_object.envelope.headers is not None or stored_object.state.description is not None
        if not is_saved:
            await self._changes.update_metadata(name, lambda: self._reader.find(name, {}), _snapshot_metadata_headers)


async def _snapshot_metadata_headers(stored_object: StoredObject) -> Amendment:
    if stored_object.state.description is not None:
        return stored_object.state
    return replace(stored_object.state, description=stored_object.description, seal=stored_object.envelope.seal)
