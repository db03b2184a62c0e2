"""Changes an object's tags, metadata or encrypted data key, but never its content.

The changes go into an amendment. Modifying the stored object itself could undo another client's concurrent write
(``spec/storage-service.md``, section 6).
"""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from http import HTTPStatus
from typing import TypeAlias

from aiohttp.web import BaseRequest, Response
from msgspec.structs import replace

from keystead.core.objects import data_keys, layout
from keystead.core.objects.amendments import Amendment
from keystead.core.objects.data_keys import TAG
from keystead.core.objects.descriptions import check_tags
from keystead.core.objects.locks import is_locked
from keystead.core.objects.requests import ObjectName
from keystead.core.ports import Clock
from keystead.errors import ServiceError
from keystead.services.storage.amendments import Amendments
from keystead.services.storage.answers import encryption_headers, xml_answer
from keystead.services.storage.bodies import Body
from keystead.services.storage.customers import Customers, ReceivedRequest
from keystead.services.storage.lifecycle_tags import LifecycleConflict, check_tag_change
from keystead.services.storage.object_store import ObjectStore, require_success
from keystead.services.storage.orphans import find_orphans
from keystead.services.storage.stored_objects import (
    Found,
    Replaced,
    StoredObjects,
    place,
    until_undisturbed,
    version_query,
)

Find: TypeAlias = Callable[[], Awaitable[Found]]


class Changes:
    """Serves RewrapObject and the tagging operations. Owned by one event loop."""

    def __init__(
        self, store: ObjectStore, customers: Customers, stored: StoredObjects, amendments: Amendments, clock: Clock
    ) -> None:
        self._store = store
        self._customers = customers
        self._stored = stored
        self._amendments = amendments
        self._clock = clock

    async def rewrap(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """Re-encrypt an object's data key under another KMS key, or under the newest material of the same key."""
        target = received.parsed.target

        async def rewrapped(found: Found) -> Amendment:
            new = (await self._customers.encrypted_again(received, found.data_keys)).stored
            # The owner of the new key could make the version unreadable, which its lock is there to prevent.
            if new.key_arn != found.data_key.key_arn and is_locked(found.response.headers, self._clock.now()):
                raise ServiceError(
                    "AccessDenied",
                    "The key of this version cannot be changed while a retention period or a legal hold protects it.",
                )
            return found.state.rewrapped(new)

        if not await self._amendments.are_permitted():
            await self._customers.permit(received)
            raise ServiceError("InvalidRequest", "Finish the upgrade of the service first: keystead upgrade finish")
        amended = await self.amend(target, lambda: self._stored.find_permitted(received, target, {}), rewrapped)
        return Response(status=HTTPStatus.NO_CONTENT, headers=encryption_headers(amended.data_keys[0].key_arn))

    async def get_tagging(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """Return the tags of an object."""
        await self._customers.permit(received)
        found = await self._stored.find(received.parsed.target, {})
        found.response.close()
        return xml_answer(data_keys.write_tagging(found.state.tags))

    async def put_tagging(self, received: ReceivedRequest, http: BaseRequest) -> Response:
        """Replace the tags of an object."""
        tags = data_keys.read_tagging(await Body(http, received.parsed.headers).read(layout.SEGMENT))
        check_tags(tags)
        await self._replace_tags(received, tags)
        return Response()

    async def delete_tagging(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """Remove the tags of an object."""
        await self._replace_tags(received, {})
        return Response(status=HTTPStatus.NO_CONTENT)

    async def _replace_tags(self, received: ReceivedRequest, tags: dict[str, str]) -> None:
        await self._customers.permit(received)
        target = received.parsed.target

        async def tagged(found: Found) -> Amendment:
            return replace(found.state, tags=tags)

        if await self._amendments.are_permitted():
            await self.amend(target, lambda: self._stored.find(target, {}), tagged)
        else:
            await self._replace_first_tags(target, tags)

    async def _replace_first_tags(self, name: ObjectName, tags: Mapping[str, str]) -> None:
        """Replace the tags in the object store itself, where services of version 0.2.0 read them."""
        found = await self._stored.find(name, {})
        found.response.close()
        kept = {TAG: found.data_key.encode()} if found.state.data_keys else {}
        document = data_keys.write_tagging({**tags, **kept})
        require_success(*await self._store.read("PUT", place(name), version_query(name, "tagging"), {}, document))

    async def amend(self, name: ObjectName, find: Find, change: Callable[[Found], Awaitable[Amendment]]) -> Amendment:
        """Apply ``change`` to an object's current state, then store and return the new amendment.

        Retries if another request amends the object concurrently. If another request replaces the object, the amendment
        has no effect, as if it had been written first.
        """
        await self._amendments.announce(name.bucket)

        async def attempt() -> Amendment:
            found = await find()
            found.response.close()
            amended = await change(found)
            await check_tag_change(self._store, found, amended.tags)
            if not await self._amendments.write(name, found.original.encode(), amended, found.revision):
                raise Replaced
            await self._recheck_tags(found, amended)
            return amended

        return await until_undisturbed(attempt)

    async def _recheck_tags(self, found: Found, amended: Amendment) -> None:
        """Undo an amendment and raise LifecycleConflict, if its tags conflict with a rule that was added meanwhile."""
        try:
            await check_tag_change(self._store, found, amended.tags)
        except LifecycleConflict:
            original = found.original.encode()
            current, revision = await self._amendments.read(found.name, original)
            if current == amended:
                await self._amendments.write(found.name, original, found.state, revision)
            raise

    async def clean_up(self, name: ObjectName) -> None:
        """Delete the amendments of deleted or replaced objects with this key. After a failure, the sweep does it."""
        scope = ObjectName(name.bucket, name.key)
        with suppress(ServiceError):
            await self._amendments.delete(await find_orphans(self._store, scope, await self._amendments.list(scope)))
