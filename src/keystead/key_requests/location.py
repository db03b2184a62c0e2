"""Second stage: load the sealed key records that the operation needs, from the cache or the repository."""

from typing import Final

import msgspec

from keystead.core.keys.record import KeyOwner, KeyRecord, KeyTransaction
from keystead.core.keys.repository import AliasQuery, FoundRecord, KeyIdQuery, KeyReader, RecordQuery
from keystead.core.operations import lookup as lookups
from keystead.core.operations.lookup import (
    KeysPage,
    Lookup,
    LookupOfOptionalKey,
    LookupOfOptionalKeys,
    LookupOfRequiredKeys,
    SearchPage,
    TaggedKeysPage,
)
from keystead.core.operations.paging import count_records_that_fit
from keystead.core.operations.references import AliasReference, KeyIdReference, KeyReference
from keystead.core.operations.slow_requests import is_slow_request
from keystead.core.protocols.module_session.work import WorkItem
from keystead.core.protocols.proof import read_unverified_claims
from keystead.errors import ChangesStopped, ServiceError
from keystead.key_requests.admission import AdmittedRequest
from keystead.key_requests.records_cache import RecordsCache
from keystead.transport.replies import PendingReply, ensure_task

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
            if isinstance(reference, AliasReference):
                key_id = self._cache.get_cached_alias(AliasQuery(reference.account, reference.region, reference.alias))
            else:
                key_id = reference.key_id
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
        if admitted.operation.has_extra_stages:
            # These stages call the database and other services directly.
            await ensure_task()
            if admitted.operation.name == "DeleteCustomKeyStore":
                await self._require_no_lost_changes(admitted)
        lookup = _identify_keys_to_load(admitted)
        if not isinstance(lookup, LookupOfRequiredKeys | LookupOfOptionalKeys):
            await ensure_task()
            return _attach_key_records_to_request(
                admitted, *await self._read_page(lookup, admitted.authenticated.proof, durable=durable), fresh=True
            )
        # All reads start before the first is awaited, so that they share a statement.
        reads = [self._start_read(admitted, key_lookup.reference, durable=durable) for key_lookup in lookup.lookups]
        if isinstance(lookup, LookupOfRequiredKeys):
            for index, key_lookup in lookup.sort_by_ownership(admitted.authenticated.account):
                if await reads[index] is None:
                    claims = read_unverified_claims(admitted.authenticated.proof)
                    raise admitted.operation.build_not_found_error(
                        admitted.request, claims, index, key_lookup.reference
                    )
        records = [
            key_lookup.omit_unneeded_key_versions(found.record)
            for key_lookup, read in zip(lookup.lookups, reads, strict=True)
            if (found := await read) is not None
        ]
        return _attach_key_records_to_request(admitted, tuple(records), (), fresh=True)

    async def _require_no_lost_changes(self, admitted: AdmittedRequest) -> None:
        """Raise ChangesStopped after a loss, when a key store can look empty only because its keys are missing."""
        authenticated = admitted.authenticated
        if await self._reader.has_lost_changes(authenticated.account, authenticated.region):
            raise ChangesStopped("the database has lost committed changes: see `keystead status`")

    def _start_read(
        self, admitted: AdmittedRequest, reference: KeyReference, *, durable: bool
    ) -> PendingReply[FoundRecord | None]:
        if durable:
            return self._cache.read_record_once_durable(_build_query(reference))
        # Never read from a standby for a change: a stale record could make the change look already applied, and
        # then no write would detect the conflict.
        return self._cache.read_record(_build_query(reference), may_lag=not admitted.operation.has_extra_stages)

    async def list_taken_names(self, change: KeyTransaction) -> list[str]:
        """Return the index entries that a change adds although they exist already."""
        added = [entry for entry in change.aliases if entry.target is not None]
        return [
            entry.name for entry in added if await self._reader.resolve_alias(entry.account, entry.region, entry.name)
        ]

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
                read = self._cache.read_record_once_durable if durable else self._cache.read_record
                key = await read(_build_query(reference))
                return () if key is None else (KeyRecord(key.record.head, {}, key.record.attachments),), ()
            case lookups.KmipObjectsPage():
                found = await reader.list_kmip_objects(
                    page.account, page.region, page.owner, page.after, page.limit + 1
                )
                return tuple(found), ()
            case KeysPage():
                found = await reader.list_keys(page.account, page.region, page.after, page.limit + 1)
                return _shorten_page(found), ()
            case lookups.RetirableGrantsPage():
                name = read_unverified_claims(proof).existing_principals.get(page.principal, page.principal)
                found = await reader.list_keys_with_retirable_grants(page.region, name, page.start, page.limit + 1)
                return _shorten_page(found), ()
            case SearchPage():
                return await (
                    find_tagged_keys(reader, page) if isinstance(page, TaggedKeysPage) else search_keys(reader, page)
                )
            case lookups.AliasesPage():
                named = await reader.list_aliases(page.account, page.region, page.after, page.limit + 1)
                records = _shorten_page([record for _, record in named])
                return records, tuple([name for name, _ in named[: len(records)]])


def _shorten_page(records: list[KeyRecord]) -> tuple[KeyRecord, ...]:
    """Return the records that fit into a frame, and one more, which tells the module that the list goes on."""
    return tuple(records[: count_records_that_fit(records) + 1])


async def search_keys(reader: KeyReader, page: SearchPage) -> tuple[tuple[KeyRecord, ...], tuple[str, ...]]:
    """Scan an account's keys, and return the records that may contain the search words.

    The second result holds the ID of the last key that was scanned, so that the search can continue there. It is empty
    if all keys have been scanned.
    """
    found: list[KeyRecord] = []
    size, last_key_id = 0, page.after
    page_size = _KEY_SEARCH_PAGE_SIZE if page.is_selective else min(page.limit + 1, _KEY_SEARCH_PAGE_SIZE)
    for _ in range(_MAX_PAGES_PER_KEY_SEARCH):
        candidates = await reader.list_keys_with_aliases_and_tags(
            page.account, page.region, last_key_id, page_size, with_policies=page.with_policies
        )
        for key_id, record in candidates:
            last_key_id = key_id
            if page.may_match(key_id, record):
                found.append(record)
                size += len(record.head) + sum(map(len, record.attachments.values()))
            if len(found) > page.limit or size > _MAX_KEY_SEARCH_RESULT_BYTES:
                return tuple(found), (last_key_id,)
        if len(candidates) < page_size:
            return tuple(found), ()
    return tuple(found), (last_key_id,)


async def find_tagged_keys(reader: KeyReader, page: TaggedKeysPage) -> tuple[tuple[KeyRecord, ...], tuple[str, ...]]:
    """Return the same as ``search_keys``; raises ServiceError if the result is known to be incomplete."""
    if page.key_ids is None:
        records, positions = await search_keys(reader, page)
    else:
        records, positions = tuple(await reader.find_keys_with_tags(page.account, page.region, page.key_ids)), ()
    # Last, so that a loss that is noticed during the scan counts too.
    if await reader.has_lost_changes(page.account, page.region):
        raise ServiceError(
            "KMSInternalException",
            "The list of keys may be incomplete, because the database has lost changes. "
            "Contact the operator of this service.",
        )
    return records, positions


def _build_query(reference: KeyReference) -> RecordQuery:
    if isinstance(reference, AliasReference):
        return AliasQuery(reference.account, reference.region, reference.alias)
    return KeyIdQuery(reference.key_id, _get_owner(reference))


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
    is_slow = is_slow_request(admitted.operation, admitted.request, max(size, len(keys)))
    message = admitted.replication_message
    return RequestWithKeyRecords(
        WorkItem(proof, body, keys, names, replication_message=message, size=size, is_slow=is_slow), fresh
    )
