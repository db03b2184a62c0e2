"""Second stage: load the sealed key records that the operation needs, from the cache or the repository."""

import asyncio
from typing import Final

import msgspec

from keystead.core.keys.record import KeyRecord, Owner
from keystead.core.keys.repository import KeyReader
from keystead.core.operations import lookup as lookups
from keystead.core.operations.lookup import EachKey, KeyIfAny, Keys, KeysPage, Lookup, SearchedPage, Wanted
from keystead.core.operations.references import AliasNamed, KeyNamed, Reference
from keystead.core.protocols.module_session.work import Item
from keystead.core.protocols.proof import read_claims
from keystead.identifiers import KeyId
from keystead.key_requests.admission import Admitted
from keystead.key_requests.records_cache import RecordsCache

_AT_ONCE: Final = 1_000
"""Records that a search reads per query, so that other requests can run in between."""
_PAGES: Final = 20
"""Queries that one search request may make."""
_LARGEST: Final = 4 * 1024 * 1024
"""A search stops once its matching records exceed this size, because they must fit into one frame."""


class Located(msgspec.Struct, frozen=True, gc=False):
    """A request together with the key records that a module needs to execute it."""

    item: Item
    fresh: bool
    """Whether all records were just read from the repository. Cached records may be stale."""


class RecordLocator:
    """Finds the records that a request needs. Owned by one event loop."""

    def __init__(self, reader: KeyReader, cache: RecordsCache) -> None:
        """Read pages from ``reader``, and single keys through ``cache``."""
        self._reader = reader
        self._cache = cache

    def locate_cached(self, admitted: Admitted) -> Located | None:
        """Return the request with cached records, or None on a cache miss; raises ServiceError like ``locate``."""
        lookup = _lookup(admitted)
        if not isinstance(lookup, Keys | EachKey) or getattr(admitted.request, "grant_tokens", None):
            return None  # a grant token refers to a grant that the cached record may lack
        keys = []
        for wanted in lookup.wanted:
            reference = wanted.reference
            key_id = self._cache.cached_alias(reference) if isinstance(reference, AliasNamed) else reference.key_id
            record = None if key_id is None else self._cache.cached_record(key_id, _owner(reference))
            if record is None or not wanted.is_met_by(record):
                return None
            keys.append(wanted.trimmed(record))
        return _located(admitted, tuple(keys), (), fresh=not keys)

    async def locate(self, admitted: Admitted) -> Located:
        """Return the request with records freshly read from the repository.

        Raises:
            ServiceError: a key identifier is malformed, or the key does not exist.
            RepositoryUnavailable: the repository cannot be read.
            RecordError: the stored record is damaged.
        """
        lookup = _lookup(admitted)
        if isinstance(lookup, EachKey):
            found = await asyncio.gather(*[self._read(admitted, wanted) for wanted in lookup.wanted])
            return _located(admitted, tuple([record for record in found if record is not None]), (), fresh=True)
        if not isinstance(lookup, Keys):
            return _located(admitted, *await self._page(lookup, admitted.authenticated.proof), fresh=True)
        in_order = lookup.list_own_first(admitted.authenticated.account)
        records = {index: await self._existing(admitted, index, wanted) for index, wanted in in_order}
        return _located(admitted, tuple([records[index] for index in sorted(records)]), (), fresh=True)

    async def _existing(self, admitted: Admitted, place: int, wanted: Wanted) -> KeyRecord:
        record = await self._read(admitted, wanted)
        if record is None:
            claims = read_claims(admitted.authenticated.proof)
            raise admitted.operation.not_found_error(admitted.request, claims, place, wanted.reference)
        return record

    async def _read(self, admitted: Admitted, wanted: Wanted) -> KeyRecord | None:
        # Never read from a standby for a change: a stale record could make the change look already applied, and
        # then no write would detect the conflict.
        may_lag = not admitted.operation.has_extra_stages
        key_id = await self._key_id(wanted.reference, may_lag=may_lag)
        owner = _owner(wanted.reference)
        record = None if key_id is None else await self._cache.record(key_id, owner, may_lag=may_lag)
        return None if record is None else wanted.trimmed(record)

    async def _key_id(self, reference: Reference, *, may_lag: bool = False) -> KeyId | None:
        if isinstance(reference, AliasNamed):
            return await self._cache.alias(reference, may_lag=may_lag)
        return reference.key_id

    async def _page(
        self, page: KeyIfAny | KeysPage | SearchedPage | lookups.AliasesPage | lookups.RetirablePage, proof: bytes
    ) -> tuple[tuple[KeyRecord, ...], tuple[str, ...]]:
        """Read a page plus one extra record, so that the module can tell whether another page follows."""
        reader = self._reader
        match page:
            case KeyIfAny(reference):
                key_id = await self._key_id(reference)
                record = None if key_id is None else await reader.record(key_id, _owner(reference))
                return () if record is None else (KeyRecord(record.head, {}, record.attachments),), ()
            case KeysPage():
                return tuple(await reader.page_of_keys(page.account, page.region, page.after, page.limit + 1)), ()
            case lookups.RetirablePage():
                name = read_claims(proof).existing.get(page.principal, page.principal)
                found = await reader.page_of_retirable(page.region, name, page.start, page.limit + 1)
                return tuple(found), ()
            case SearchedPage():
                return await search(reader, page)
            case lookups.AliasesPage():
                named = await reader.page_of_aliases(page.account, page.region, page.after, page.limit + 1)
                return tuple([record for _, record in named]), tuple([name for name, _ in named])


async def search(reader: KeyReader, page: SearchedPage) -> tuple[tuple[KeyRecord, ...], tuple[str, ...]]:
    """Return the records that may match, and the last key ID examined unless the search reached the end."""
    found: list[KeyRecord] = []
    size, place = 0, page.after
    for _ in range(_PAGES):
        read = await reader.page_with_labels(page.account, page.region, place, _AT_ONCE)
        for key_id, record in read:
            place = key_id
            if page.may_have(key_id, record):
                found.append(record)
                size += len(record.head) + sum(map(len, record.attachments.values()))
            if len(found) > page.limit or size > _LARGEST:
                return tuple(found), (place,)
        if len(read) < _AT_ONCE:
            return tuple(found), ()
    return tuple(found), (place,)


def _owner(reference: Reference) -> Owner | None:
    """Return the owner named in a key identifier. To a module, another owner's record would look tampered with."""
    return (reference.account, reference.region) if isinstance(reference, KeyNamed) else None


def _lookup(admitted: Admitted) -> Lookup:
    authenticated = admitted.authenticated
    return admitted.operation.lookup(admitted.request, authenticated.account, authenticated.region)


def _located(admitted: Admitted, keys: tuple[KeyRecord, ...], names: tuple[str, ...], *, fresh: bool) -> Located:
    proof, body = admitted.authenticated.proof, admitted.body
    size = admitted.operation.size(admitted.request)
    return Located(Item(proof, body, keys, names, replication_message=admitted.replication_message, size=size), fresh)
