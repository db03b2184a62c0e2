"""Carries out KMIP operations: reads the objects, applies the rules of ``core.kmip``, and stores the result."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final, TypeAlias

import msgspec

from keystead.core.kmip import attributes, creation, discovery, encryption, importing, ttlv
from keystead.core.kmip.attributes import Attribute
from keystead.core.kmip.constants import Operation, Reason, Tag
from keystead.core.kmip.messages import Version
from keystead.core.kmip.objects import ManagedObject, ObjectMetadata
from keystead.core.kmip.search import MAX_LOCATED_OBJECTS, LocateQuery
from keystead.core.kmip.ttlv import Item
from keystead.core.ports import Clock, Randomness
from keystead.core.protocols.aws_json.kmip import KmipObject, NewKmipObject
from keystead.errors import FormatError, KmipError, ServiceError
from keystead.primitives.kmip_keys import generate_rsa_key_pair
from keystead.services.kmip.locate_cursors import LocateCursors
from keystead.services.kmip.object_store import KmipCaller, KmipObjectStore

Fields: TypeAlias = Sequence[Item]

_MAX_UPDATE_ATTEMPTS: Final = 20
_RETRY_BACKOFF_INCREMENT_SECONDS: Final = 0.01
"""Each conflict adds this much to the retry delay. In total, the retries last longer than a stale record is cached."""
DENIAL_ERROR_CODES: Final = frozenset({"AccessDeniedException", "DisabledException", "KMSInvalidStateException"})


class BatchContext(msgspec.Struct):
    """The state shared by the operations of one request message."""

    caller: KmipCaller
    version: Version
    placeholder: str | None = None
    """The ID Placeholder: the object that an earlier item created or located, for items that name none."""

    def read_identifier(self, payload: Item, *other_fields: Tag) -> str:
        """Return the ID of the object that a payload refers to, and reject fields that the operation does not take."""
        payload.reject_other_fields((Tag.UNIQUE_IDENTIFIER, *other_fields))
        field = payload.find(Tag.UNIQUE_IDENTIFIER)
        if field is not None:
            return field.as_text()
        if self.placeholder is None:
            raise KmipError(
                Reason.ITEM_NOT_FOUND,
                "The request has no Unique Identifier, and no earlier batch item has set the ID Placeholder.",
            )
        return self.placeholder


class KmipOperations:
    """The supported operations. Each raises KmipError or ServiceError. Owned by one event loop."""

    def __init__(self, store: KmipObjectStore, clock: Clock, randomness: Randomness) -> None:
        self._store = store
        self.identify = store.identify
        self._clock = clock
        self._randomness = randomness
        self._cursors = LocateCursors(clock)
        self._rsa_generation = asyncio.Lock()
        """Limits the generation of RSA keys to one core."""
        self._rsa_turns: defaultdict[bytes, asyncio.Lock] = defaultdict(asyncio.Lock)
        """One lock per certificate, so that a client has one RSA key in the queue, however many connections it has."""
        self.handlers: Final[dict[int, Callable[[BatchContext, Item], Awaitable[Fields]]]] = {
            Operation.CREATE: self._create,
            Operation.CREATE_KEY_PAIR: self._create_key_pair,
            Operation.REGISTER: self._register,
            Operation.LOCATE: self._locate,
            Operation.GET: self._get,
            Operation.GET_ATTRIBUTES: self._get_attributes,
            Operation.GET_ATTRIBUTE_LIST: self._get_attribute_list,
            Operation.ADD_ATTRIBUTE: self._add_attribute,
            Operation.MODIFY_ATTRIBUTE: self._modify_attribute,
            Operation.DELETE_ATTRIBUTE: self._delete_attribute,
            Operation.ACTIVATE: self._activate,
            Operation.REVOKE: self._revoke,
            Operation.DESTROY: self._destroy,
            Operation.QUERY: self._query,
            Operation.DISCOVER_VERSIONS: self._discover_versions,
            Operation.ENCRYPT: self._encrypt,
            Operation.DECRYPT: self._decrypt,
        }

    async def _create(self, context: BatchContext, payload: Item) -> Fields:
        context.placeholder = None  # if this fails, later items must not change the previous object instead
        description = creation.parse_create_request(payload, self._clock.now() // 1000)
        (created,) = await self._store.create(context.caller, [_build_new_object(description, None)])
        context.placeholder = created.key_id
        return ttlv.build_enumeration_item(
            Tag.OBJECT_TYPE, description.block.object_type
        ), _build_unique_identifier_item(created.key_id)

    async def _create_key_pair(self, context: BatchContext, payload: Item) -> Fields:
        context.placeholder = None
        halves = creation.parse_create_key_pair_request(payload, self._clock.now() // 1000)
        async with self._rsa_turns[context.caller.fingerprint], self._rsa_generation:
            values = await asyncio.to_thread(generate_rsa_key_pair, halves[0].block.length or 0)
        private, public = await self._store.create(
            context.caller, list(map(_build_new_object, halves, values, strict=False))
        )
        context.placeholder = private.key_id
        return (
            ttlv.build_text_item(Tag.PRIVATE_KEY_UNIQUE_IDENTIFIER, private.key_id),
            ttlv.build_text_item(Tag.PUBLIC_KEY_UNIQUE_IDENTIFIER, public.key_id),
        )

    async def _register(self, context: BatchContext, payload: Item) -> Fields:
        context.placeholder = None
        if payload.find(Tag.IMPORTED_ATTRIBUTES) is not None:
            description, value, identifier = importing.parse_import_request(payload)
            await self._store.create_imported(context.caller, _build_new_object(description, value), identifier)
            context.placeholder = identifier
            return (_build_unique_identifier_item(identifier),)
        (created,) = await self._store.create(
            context.caller, [_build_new_object(*creation.parse_register_request(payload))]
        )
        context.placeholder = created.key_id
        return (_build_unique_identifier_item(created.key_id),)

    async def _locate(self, context: BatchContext, payload: Item) -> Fields:
        context.placeholder = None
        search = LocateQuery.from_payload(payload)
        found: list[str] = []
        after = self._cursors.find(context.caller.client, search)
        to_skip = 0 if after else search.offset
        async for key_id, candidate in self._iter_objects_that_may_match(context.caller, search, after):
            if not search.matches(candidate):
                continue
            if to_skip:
                to_skip -= 1
                continue
            found.append(candidate.identifier)
            after = key_id
            if len(found) > MAX_LOCATED_OBJECTS:  # a shortened list would look complete
                problem = f"More than {MAX_LOCATED_OBJECTS} objects match. Use Maximum Items and Offset Items."
                raise KmipError(Reason.RESPONSE_TOO_LARGE, problem)
            if len(found) == search.limit:
                break
        if found and search.limit and search.is_listing:
            self._cursors.remember(context.caller.client, search, len(found), after)
        if len(found) == 1:
            context.placeholder = found[0]
        return list(map(_build_unique_identifier_item, found))

    async def _iter_objects_that_may_match(
        self, caller: KmipCaller, search: LocateQuery, after: str
    ) -> AsyncIterator[tuple[str, ManagedObject]]:
        """Yield the objects that may match, with their key IDs. A listing begins after the key ID ``after``."""
        if search.limit == 0:
            return
        name, identifier = search.unique_name, search.identifier
        if not search.is_listing:
            stored = await (
                self._store.find(caller, name) if name is not None else self._store.find_by_id(caller, identifier or "")
            )
            if stored is not None:
                yield stored.key_id, self._decode(stored)
            return
        async for listed in self._store.list_objects(caller, after):
            await asyncio.sleep(0)  # a page of large objects takes long to decode and match, and others are waiting
            with suppress(FormatError):  # an operator may have stored anything, which must not hide the other objects
                yield listed.key_id, self._decode(listed)

    async def _get(self, context: BatchContext, payload: Item) -> Fields:
        # The last two make no difference, because no object is stored wrapped or is an elliptic curve key.
        identifier = context.read_identifier(payload, Tag.KEY_FORMAT_TYPE, Tag.KEY_WRAP_TYPE, Tag.KEY_COMPRESSION_TYPE)
        found, value = await self._read_object_and_key_material(context.caller, identifier)
        found.require_readable()
        block = found.description.block
        exported = block.export(value, payload.find(Tag.KEY_FORMAT_TYPE))
        return (
            ttlv.build_enumeration_item(Tag.OBJECT_TYPE, block.object_type),
            _build_unique_identifier_item(identifier),
            exported,
        )

    async def _get_attributes(self, context: BatchContext, payload: Item) -> Fields:
        identifier = context.read_identifier(payload, Tag.ATTRIBUTE_NAME)
        wanted = dict.fromkeys(field.as_text() for field in payload.find_all(Tag.ATTRIBUTE_NAME))
        listed = self._decode(await self._store.describe(context.caller, identifier)).list_attributes()
        if not wanted or attributes.DIGEST in wanted:
            listed += await self._compute_digest(context, identifier)
        if wanted:  # missing attributes are ignored: vSphere checks before it adds one
            positions = {name: position for position, name in enumerate(wanted)}
            listed = [attribute for attribute in listed if attribute.name in wanted]
            listed.sort(key=lambda attribute: positions[attribute.name])
        else:  # PyKMIP cannot decode this one, which would make the whole response useless
            listed = [attribute for attribute in listed if attribute.name != attributes.RANDOM_NUMBER_GENERATOR]
        known = [
            attribute.to_item()
            for attribute in listed
            if attributes.is_defined_in_version(attribute.name, context.version)
        ]
        return _build_unique_identifier_item(identifier), *known

    async def _compute_digest(self, context: BatchContext, identifier: str) -> list[Attribute]:
        """Return a list with the object's Digest attribute, which is computed from its key material.

        The list is empty if access to the key material is denied, for example because its KMS key is disabled.
        """
        try:
            found, value = await self._read_object_and_key_material(context.caller, identifier)
        except ServiceError as error:
            if error.code not in DENIAL_ERROR_CODES:
                raise
            return []
        return [found.description.block.compute_digest(value, context.version)]

    async def _get_attribute_list(self, context: BatchContext, payload: Item) -> Fields:
        identifier = context.read_identifier(payload)
        found = self._decode(await self._store.describe(context.caller, identifier))
        names = dict.fromkeys([*(attribute.name for attribute in found.list_attributes()), attributes.DIGEST])
        known = [
            ttlv.build_text_item(Tag.ATTRIBUTE_NAME, name)
            for name in names
            if attributes.is_defined_in_version(name, context.version)
        ]
        return _build_unique_identifier_item(identifier), *known

    async def _add_attribute(self, context: BatchContext, payload: Item) -> Fields:
        identifier = context.read_identifier(payload, Tag.ATTRIBUTE)
        attribute = Attribute.from_item(payload.require(Tag.ATTRIBUTE))
        added = await self._update(context.caller, identifier, lambda old: old.add_attribute(attribute))
        return _build_unique_identifier_item(identifier), added.to_item()

    async def _modify_attribute(self, context: BatchContext, payload: Item) -> Fields:
        identifier = context.read_identifier(payload, Tag.ATTRIBUTE)
        attribute = Attribute.from_item(payload.require(Tag.ATTRIBUTE))
        modified = await self._update(context.caller, identifier, lambda old: old.modify_attribute(attribute))
        return _build_unique_identifier_item(identifier), modified.to_item()

    async def _delete_attribute(self, context: BatchContext, payload: Item) -> Fields:
        identifier = context.read_identifier(payload, Tag.ATTRIBUTE_NAME, Tag.ATTRIBUTE_INDEX)
        name, index = payload.require(Tag.ATTRIBUTE_NAME).as_text(), attributes.read_attribute_index(payload)
        deleted = await self._update(context.caller, identifier, lambda old: old.delete_attribute(name, index))
        return _build_unique_identifier_item(identifier), deleted.to_item()

    async def _activate(self, context: BatchContext, payload: Item) -> Fields:
        identifier = context.read_identifier(payload)
        await self._update(context.caller, identifier, lambda old: (old.activate(), None))
        return (_build_unique_identifier_item(identifier),)

    async def _revoke(self, context: BatchContext, payload: Item) -> Fields:
        identifier = context.read_identifier(payload, Tag.REVOCATION_REASON, Tag.COMPROMISE_OCCURRENCE_DATE)
        reason, occurred = payload.require(Tag.REVOCATION_REASON), payload.find(Tag.COMPROMISE_OCCURRENCE_DATE)
        await self._update(context.caller, identifier, lambda old: (old.revoke(reason, occurred), None))
        return (_build_unique_identifier_item(identifier),)

    async def _destroy(self, context: BatchContext, payload: Item) -> Fields:
        identifier = context.read_identifier(payload)
        stored = await self._store.describe(context.caller, identifier)
        self._decode(stored).require_destroyable()
        await self._store.destroy(context.caller, stored.key_id)
        self._cursors.forget(context.caller.client)
        return (_build_unique_identifier_item(identifier),)

    async def _query(self, context: BatchContext, payload: Item) -> Fields:
        await self._store.authenticate(context.caller)
        return discovery.build_query_response(payload, context.version)

    async def _discover_versions(self, context: BatchContext, payload: Item) -> Fields:
        await self._store.authenticate(context.caller)
        return discovery.build_discover_versions_response(payload)

    async def _encrypt(self, context: BatchContext, payload: Item) -> Fields:
        identifier = context.read_identifier(payload, *encryption.ENCRYPT_FIELDS)
        key, material = await self._read_object_and_key_material(context.caller, identifier)
        return _build_unique_identifier_item(identifier), *encryption.encrypt(
            payload, key, material, context.version, self._randomness
        )

    async def _decrypt(self, context: BatchContext, payload: Item) -> Fields:
        identifier = context.read_identifier(payload, *encryption.DECRYPT_FIELDS)
        key, material = await self._read_object_and_key_material(context.caller, identifier)
        return _build_unique_identifier_item(identifier), *encryption.decrypt(payload, key, material, context.version)

    async def _read_object_and_key_material(self, caller: KmipCaller, identifier: str) -> tuple[ManagedObject, bytes]:
        stored = await self._store.get(caller, identifier)
        if not stored.value:
            raise FormatError("a module returned a KMIP object without its value")
        return self._decode(stored), stored.value

    async def _update[ResultT](
        self, caller: KmipCaller, identifier: str, change: Callable[[ManagedObject], tuple[ManagedObject, ResultT]]
    ) -> ResultT:
        """Apply a change to the newest version of an object, and retry after a concurrent update."""
        for attempt in range(_MAX_UPDATE_ATTEMPTS):
            stored = await self._store.describe(caller, identifier)
            old = self._decode(stored)
            new, result = change(old)
            if new is old:
                return result
            names = attributes.list_unique_names(new.description.attributes)
            try:
                await self._store.update(caller, stored.key_id, stored.revision, new.description.encode(), names)
            except ServiceError as error:
                if error.code != "ConflictException":
                    raise
                await asyncio.sleep(attempt * _RETRY_BACKOFF_INCREMENT_SECONDS)
            else:
                self._cursors.forget(caller.client)
                return result
        raise KmipError(Reason.GENERAL_FAILURE, "Too many concurrent requests are changing this object.")

    def _decode(self, stored: KmipObject) -> ManagedObject:
        description = ObjectMetadata.decode(stored.attributes)
        if stored.name_digests is not None:
            description = description.keep_names(stored.name_digests)
        initial_date = attributes.find_value(description.attributes, attributes.INITIAL_DATE)
        created = stored.created if initial_date is None else initial_date.as_date()
        identifier = stored.imported_id or stored.key_id
        return ManagedObject(identifier, description, created, stored.linked_key_id, self._clock.now() // 1000)


def _build_new_object(description: ObjectMetadata, value: bytes | None) -> NewKmipObject:
    """Return an object to store. If ``value`` is None, a security module generates the key material."""
    return NewKmipObject(
        attributes=description.encode(),
        names=attributes.list_unique_names(description.attributes),
        value=value,
        random_bytes=(description.block.length or 0) // 8 if value is None else None,
    )


def _build_unique_identifier_item(identifier: str) -> Item:
    return ttlv.build_text_item(Tag.UNIQUE_IDENTIFIER, identifier)
