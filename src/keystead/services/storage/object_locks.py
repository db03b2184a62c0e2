"""Sets retention periods and legal holds on versions. The object store enforces them."""

from http import HTTPStatus
from typing import Final

from aiohttp.web import BaseRequest, Response
from msgspec.structs import replace

from keystead.core.objects.amendments import Amendment
from keystead.core.objects.headers import BYPASS
from keystead.errors import ServiceError
from keystead.services.storage.answers import object_headers
from keystead.services.storage.bodies import Body
from keystead.services.storage.customers import ReceivedRequest
from keystead.services.storage.object_handler import ObjectHandlerBase
from keystead.services.storage.object_store import require_success
from keystead.services.storage.objects import selected
from keystead.services.storage.store_products import StoreProduct
from keystead.services.storage.stored_objects import Found, place, version_query
from keystead.services.storage.versions import NULL_VERSION, VERSION_HEADER

_MAX_DOCUMENT_BYTES: Final = 65_536


class ObjectLocks(ObjectHandlerBase):
    """Serves PutObjectRetention and PutObjectLegalHold. Owned by one event loop."""

    async def put(self, received: ReceivedRequest, http: BaseRequest) -> Response:
        """Change the retention period or the legal hold of a version."""
        body = await Body(http, received.parsed.headers).read(_MAX_DOCUMENT_BYTES)
        await self._customers.permit(received)
        name = received.parsed.target
        # Stores would lock a delete marker, and so acknowledge a lock that protects nothing.
        found = await self._stored.find(name, {})
        found.response.close()
        name = replace(name, version=found.response.headers.get(VERSION_HEADER, name.version))
        if self._store.product is StoreProduct.SEAWEEDFS:
            await self._prepare_seaweedfs(replace(found, name=name))
        subresource = "retention" if "retention" in received.parsed.parameters else "legal-hold"
        headers = selected(received.parsed.headers, (BYPASS,))
        response, content = await self._store.read("PUT", place(name), version_query(name, subresource), headers, body)
        require_success(response, content)
        return Response(headers=object_headers(response))

    async def _prepare_seaweedfs(self, found: Found) -> None:
        """Save the object's metadata in an amendment, because SeaweedFS drops the content type when it locks.

        Without the content type, the seal would not verify.
        """
        name = found.name
        if name.version in ("", NULL_VERSION):
            response, _ = await self._store.read("GET", name.bucket, "object-lock")
            if response.status == HTTPStatus.NOT_FOUND:
                raise ServiceError("InvalidRequest", "Bucket is missing Object Lock Configuration")
            # It would lock a second entry for the version, in the versions directory, and not the real one.
            raise ServiceError(
                "NotImplemented",
                "The object store (SeaweedFS) cannot lock the version null. Copy it onto its key, and lock the copy.",
            )
        if found.state.description is None and await self._amendments.are_permitted():
            await self._changes.amend(name, lambda: self._stored.find(name, {}), _save_description)


async def _save_description(found: Found) -> Amendment:
    if found.state.description is not None:
        return found.state
    return replace(found.state, description=found.description, seal=found.original.seal)
