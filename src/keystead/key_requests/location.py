"""Second step: the sealed records that the operation needs are read, from the cache or the repository."""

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
"""Records that a search reads at once, so that others get their turn between them."""
_PAGES: Final = 20
"""Limit for such pages in one request."""
_LARGEST: Final = 4 * 1024 * 1024
"""Bytes of the records that a search finds from which on it stops: they have to fit into a frame."""


class Located(msgspec.Struct, frozen=True, gc=False):
    """A request with all that a module needs to execute it."""

    item: Item
    fresh: bool
    """Whether all records were read from the repository just now; cached ones may be outdated."""


class RecordLocator:
    """Finds the records that a request needs. Owned by one event loop."""

    def __init__(self, reader: KeyReader, cache: RecordsCache) -> None:
        """Read pages from ``reader``, and single keys through ``cache``."""
        self._reader = reader
        self._cache = cache

    def locate_cached(self, admitted: Admitted) -> Located | None:
        """Return the request with cached records, None if one is missing; raises ServiceError as ``locate`` does."""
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
        """Return the request with records that are read from the repository now.

        Raises:
            ServiceError: a key identifier is malformed, or there is no such key.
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
        # Never for a change: by an outdated record it may seem to be made already, and then nothing is compared.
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
        """Return one record more than fits on the page, so that the module sees whether another page follows."""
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
    """Return records that may match, and where the search stopped unless it came to the end."""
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
    """Return the owner that an identifier names: a record of another owner would look tampered with to a module."""
    return (reference.account, reference.region) if isinstance(reference, KeyNamed) else None


def _lookup(admitted: Admitted) -> Lookup:
    authenticated = admitted.authenticated
    return admitted.operation.lookup(admitted.request, authenticated.account, authenticated.region)


def _located(admitted: Admitted, keys: tuple[KeyRecord, ...], names: tuple[str, ...], *, fresh: bool) -> Located:
    proof, body = admitted.authenticated.proof, admitted.body
    size = admitted.operation.size(admitted.request)
    return Located(Item(proof, body, keys, names, replication_message=admitted.replication_message, size=size), fresh)
