"""Second stage: load the sealed key records that the operation needs, from the cache or the repository."""

import asyncio
from typing import Final

import msgspec

from keystead.core.keys.record import KeyOwner, KeyRecord
from keystead.core.keys.repository import KeyReader
from keystead.core.operations import lookup as lookups
from keystead.core.operations.lookup import (
    KeyLookup,
    KeysPage,
    Lookup,
    LookupOfOptionalKey,
    LookupOfOptionalKeys,
    LookupOfRequiredKeys,
    SearchPage,
)
from keystead.core.operations.references import AliasReference, KeyIdReference, KeyReference
from keystead.core.protocols.module_session.work import WorkItem
from keystead.core.protocols.proof import read_unverified_claims
from keystead.identifiers import KeyId
from keystead.key_requests.admission import AdmittedRequest
from keystead.key_requests.records_cache import RecordsCache

_KEY_SEARCH_PAGE_SIZE: Final = 1_000
"""Records that a search reads per query, so that other requests can run in between."""
_MAX_PAGES_PER_KEY_SEARCH: Final = 20
"""Queries that one search request may make."""
_MAX_KEY_SEARCH_RESULT_BYTES: Final = 4 * 1024 * 1024
"""A search stops once its matching records exceed this size, because they must fit into one message to a module."""


class RequestWithKeyRecords(msgspec.Struct, frozen=True, gc=False):
    """A request together with the key records that a module needs to execute it."""

    item: WorkItem
    is_fresh: bool
    """Whether all records were just read from the repository. Cached records may be stale."""


class KeyRecordLoader:
    """Finds the records that a request needs. Owned by one event loop."""

    def __init__(self, reader: KeyReader, cache: RecordsCache) -> None:
        """Read listings from ``reader``, and single keys through ``cache``."""
        self._reader = reader
        self._cache = cache

    def locate_cached(self, admitted: AdmittedRequest) -> RequestWithKeyRecords | None:
        """Look up a request's key records in the cache, and return them bundled with the request.

        Returns None on a cache miss. Raises ServiceError if a key identifier is malformed.
        """
        lookup = _identify_keys_to_load(admitted)
        if not isinstance(lookup, LookupOfRequiredKeys | LookupOfOptionalKeys) or getattr(
            admitted.request, "grant_tokens", None
        ):
            return None  # a grant token refers to a grant that the cached record may lack
        keys = []
        for key_lookup in lookup.lookups:
            reference = key_lookup.reference
            key_id = (
                self._cache.get_cached_alias(reference) if isinstance(reference, AliasReference) else reference.key_id
            )
            record = None if key_id is None else self._cache.get_cached_record(key_id, _get_owner(reference))
            if record is None or not key_lookup.is_requested_version_in(record):
                return None
            keys.append(key_lookup.omit_unneeded_key_versions(record))
        return _attach_key_records_to_request(admitted, tuple(keys), (), fresh=not keys)

    async def locate(self, admitted: AdmittedRequest, *, durable: bool = False) -> RequestWithKeyRecords:
        """Return the request with records freshly read from the repository.

        With ``durable``, wait until a database failover can no longer discard the keys that the request uses.

        Raises:
            ServiceError: a key identifier is malformed, or the key does not exist.
            RepositoryUnavailable: the repository cannot be read.
            RecordError: the stored record is damaged.
        """
        lookup = _identify_keys_to_load(admitted)
        if isinstance(lookup, LookupOfOptionalKeys):
            found = await asyncio.gather(
                *[self._read_record(admitted, key_lookup, durable=durable) for key_lookup in lookup.lookups]
            )
            return _attach_key_records_to_request(
                admitted, tuple([record for record in found if record is not None]), (), fresh=True
            )
        if not isinstance(lookup, LookupOfRequiredKeys):
            return _attach_key_records_to_request(
                admitted, *await self._read_page(lookup, admitted.authenticated.proof, durable=durable), fresh=True
            )
        in_order = lookup.sort_by_ownership(admitted.authenticated.account)
        records = {
            index: await self._require_record(admitted, index, key_lookup, durable=durable)
            for index, key_lookup in in_order
        }
        return _attach_key_records_to_request(
            admitted, tuple([records[index] for index in sorted(records)]), (), fresh=True
        )

    async def _require_record(
        self, admitted: AdmittedRequest, index: int, key_lookup: KeyLookup, *, durable: bool
    ) -> KeyRecord:
        record = await self._read_record(admitted, key_lookup, durable=durable)
        if record is None:
            claims = read_unverified_claims(admitted.authenticated.proof)
            raise admitted.operation.build_not_found_error(admitted.request, claims, index, key_lookup.reference)
        return record

    async def _read_record(
        self, admitted: AdmittedRequest, key_lookup: KeyLookup, *, durable: bool
    ) -> KeyRecord | None:
        # Never read from a standby for a change: a stale record could make the change look already applied, and
        # then no write would detect the conflict.
        may_lag = not admitted.operation.has_extra_stages
        key_id = await self._resolve_key_id(key_lookup.reference, may_lag=may_lag)
        if key_id is None:
            return None
        owner = _get_owner(key_lookup.reference)
        if durable:
            record = await self._cache.read_record_once_durable(key_id, owner)
        else:
            record = await self._cache.read_record(key_id, owner, may_lag=may_lag)
        return None if record is None else key_lookup.omit_unneeded_key_versions(record)

    async def _resolve_key_id(self, reference: KeyReference, *, may_lag: bool = False) -> KeyId | None:
        if isinstance(reference, AliasReference):
            return await self._cache.read_alias(reference, may_lag=may_lag)
        return reference.key_id

    async def _read_page(
        self,
        page: LookupOfOptionalKey | KeysPage | SearchPage | lookups.AliasesPage | lookups.RetirableGrantsPage,
        proof: bytes,
        *,
        durable: bool,
    ) -> tuple[tuple[KeyRecord, ...], tuple[str, ...]]:
        """Read a page plus one extra record, so that the module can tell whether another page follows."""
        reader = self._reader
        match page:
            case LookupOfOptionalKey(reference):
                key_id = await self._resolve_key_id(reference)
                read = self._cache.read_record_once_durable if durable else reader.get_record
                record = None if key_id is None else await read(key_id, _get_owner(reference))
                return () if record is None else (KeyRecord(record.head, {}, record.attachments),), ()
            case lookups.KmipObjectsPage():
                found = await reader.list_kmip_objects(
                    page.account, page.region, page.owner, page.after, page.limit + 1
                )
                return tuple(found), ()
            case KeysPage():
                return tuple(await reader.list_keys(page.account, page.region, page.after, page.limit + 1)), ()
            case lookups.RetirableGrantsPage():
                name = read_unverified_claims(proof).existing_principals.get(page.principal, page.principal)
                found = await reader.list_keys_with_retirable_grants(page.region, name, page.start, page.limit + 1)
                return tuple(found), ()
            case SearchPage():
                return await search_keys(reader, page)
            case lookups.AliasesPage():
                named = await reader.list_aliases(page.account, page.region, page.after, page.limit + 1)
                return tuple([record for _, record in named]), tuple([name for name, _ in named])


async def search_keys(reader: KeyReader, page: SearchPage) -> tuple[tuple[KeyRecord, ...], tuple[str, ...]]:
    """Scan an account's keys, and return the records that may contain the search words.

    The second result holds the ID of the last key that was scanned, so that the search can continue there. It is empty
    if all keys have been scanned.
    """
    found: list[KeyRecord] = []
    size, last_key_id = 0, page.after
    for _ in range(_MAX_PAGES_PER_KEY_SEARCH):
        candidates = await reader.list_keys_with_aliases_and_tags(
            page.account, page.region, last_key_id, _KEY_SEARCH_PAGE_SIZE
        )
        for key_id, record in candidates:
            last_key_id = key_id
            if page.may_contain_search_words(key_id, record):
                found.append(record)
                size += len(record.head) + sum(map(len, record.attachments.values()))
            if len(found) > page.limit or size > _MAX_KEY_SEARCH_RESULT_BYTES:
                return tuple(found), (last_key_id,)
        if len(candidates) < _KEY_SEARCH_PAGE_SIZE:
            return tuple(found), ()
    return tuple(found), (last_key_id,)


def _get_owner(reference: KeyReference) -> KeyOwner | None:
    """Return the account and region that a key ID or ARN refers to; None for other kinds of reference.

    The database lookup is limited to that owner, because a module that received another owner's record would treat it
    as tampering.
    """
    return (reference.account, reference.region) if isinstance(reference, KeyIdReference) else None


def _identify_keys_to_load(admitted: AdmittedRequest) -> Lookup:
    authenticated = admitted.authenticated
    return admitted.operation.lookup(admitted.request, authenticated.account, authenticated.region)


def _attach_key_records_to_request(
    admitted: AdmittedRequest, keys: tuple[KeyRecord, ...], names: tuple[str, ...], *, fresh: bool
) -> RequestWithKeyRecords:
    proof, body = admitted.authenticated.proof, admitted.body
    size = admitted.operation.size(admitted.request)
    return RequestWithKeyRecords(
        WorkItem(proof, body, keys, names, replication_message=admitted.replication_message, size=size), fresh
    )
