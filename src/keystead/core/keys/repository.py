"""Interfaces of the key repository, split by type of access so that a reader cannot write.

Every method may raise RepositoryUnavailable. Data from a reader is untrusted until a module has verified it.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Protocol, TypeAlias

import msgspec

from keystead.core.keys.record import KeyChange, KeyOwner, KeyRecord, KeyTransaction
from keystead.errors import ConflictError, FencedError, KeyRolledBack, RecordError
from keystead.identifiers import AccountId, AliasName, DomainKeyId, KeyId, Region


class KeyIdQuery(msgspec.Struct, frozen=True, gc=False):
    """Asks for the record of the key with this ID. With ``owner``, a key of another account or region is not found."""

    key_id: KeyId
    owner: KeyOwner | None = None


class AliasQuery(msgspec.Struct, frozen=True, gc=False):
    """Asks for the record of the key that an alias points to according to the index."""

    account: AccountId
    region: Region
    name: AliasName


class FoundRecord(msgspec.Struct, frozen=True, gc=False):
    """The key that a query found."""

    key_id: KeyId
    record: KeyRecord


RecordQuery: TypeAlias = KeyIdQuery | AliasQuery
QueryResult: TypeAlias = FoundRecord | KeyRolledBack | RecordError | None
"""The key, the reason why its record cannot be used, or None if there is no such key."""


class KeyReader(Protocol):
    """Reads the keys that requests name."""

    async def get_record(self, key_id: KeyId, owner: KeyOwner | None = None) -> KeyRecord | None:
        """Return a consistent snapshot of a key's whole record (metadata, encrypted material, policy and so on).

        Returns None if the key does not exist or, with ``owner``, if it belongs to another account or region.
        """

    async def get_durable_record(self, key_id: KeyId, owner: KeyOwner | None = None) -> KeyRecord | None:
        """Return a key like ``get_record``, but only once a database failover can no longer discard it."""

    async def resolve_alias(self, account: AccountId, region: Region, name: AliasName) -> KeyId | None:
        """Return the id of the key that an alias points to according to the index, or None."""

    async def find_records(self, queries: Sequence[RecordQuery], *, durable: bool = False) -> list[QueryResult]:
        """Return a result for each query; with ``durable``, only once a database failover can no longer discard it.

        This default reads one key at a time. A database overrides it to read all of them with one statement.
        """
        read = self.get_durable_record if durable else self.get_record
        results: list[QueryResult] = []
        for query in queries:
            try:
                if isinstance(query, AliasQuery):
                    key_id, owner = await self.resolve_alias(query.account, query.region, query.name), None
                else:
                    key_id, owner = query.key_id, query.owner
                record = None if key_id is None else await read(key_id, owner)
                results.append(None if key_id is None or record is None else FoundRecord(key_id, record))
            except (KeyRolledBack, RecordError) as error:
                results.append(error)
        return results

    async def list_keys(self, account: AccountId, region: Region, after: KeyId, limit: int) -> list[KeyRecord]:
        """Return up to ``limit`` key records whose IDs come after ``after``, sorted by ID.

        Only each key's encrypted metadata is loaded, not its material, policy or other data.
        """

    async def list_aliases(
        self, account: AccountId, region: Region, after: AliasName, limit: int
    ) -> list[tuple[AliasName, KeyRecord]]:
        """Return the next ``limit`` or fewer alias names that sort after ``after``, in order.

        Each name comes with the record of its target key. The record holds only the metadata and the list of aliases.
        """

    async def list_kmip_objects(
        self, account: AccountId, region: Region, owner: str, after: KeyId, limit: int
    ) -> list[KeyRecord]:
        """Return the records of up to ``limit`` of an owner's KMIP objects with key ids greater than ``after``.

        The records are sorted by id, and hold the metadata and the KMIP attributes.
        """

    async def list_keys_with_aliases_and_tags(
        self, account: AccountId, region: Region, after: KeyId, limit: int, *, with_policies: bool = False
    ) -> list[tuple[KeyId, KeyRecord]]:
        """Return up to ``limit`` sorted key ids above ``after``, each with its key's metadata, aliases and tags."""

    async def find_keys_with_tags(
        self, account: AccountId, region: Region, key_ids: Collection[KeyId]
    ) -> list[KeyRecord]:
        """Return the metadata and tags of those of these keys that the account has in the region, sorted by ID."""

    async def has_lost_changes(self, account: AccountId, region: Region) -> bool:
        """Whether the database is known to lack changes that may concern this account's keys in the region."""

    async def list_keys_with_retirable_grants(
        self, region: Region, principal: str, start: KeyId, limit: int
    ) -> list[KeyRecord]:
        """Return up to ``limit`` keys that have a grant that ``principal`` may retire.

        The keys may belong to any account. They are sorted by key ID, beginning at ``start``. The records hold
        encrypted metadata and grants. ``principal`` must be a result of ``grant_index.normalize_grant_principal``.
        """

    async def count_keys(self) -> int:
        """Return the number of keys, excluding deleted ones. The count is used only in status output."""


class SealedMetadataReader(Protocol):
    """Scans the sealed metadata (heads) of all accounts' keys, for maintenance."""

    async def list_sealed_metadata(self, after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        """Return up to ``limit`` sorted key ids above ``after``, each with its sealed metadata."""

    async def list_keys_awaiting_replication(self, after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        """Like ``list_sealed_metadata``, but only for keys with pending replication; an index makes this fast."""

    async def get_record(self, key_id: KeyId) -> KeyRecord | None:
        """Return a consistent snapshot of a key's whole record (metadata, encrypted material, policy and so on).

        Returns None if the key does not exist.
        """

    async def get_durable_record(self, key_id: KeyId) -> KeyRecord | None:
        """Return a key like ``get_record``, but only once a database failover can no longer discard it."""


class KeyWriter(Protocol):
    """Writes changes to the key repository."""

    async def apply(self, change: KeyTransaction, *, revokes_access: bool = False, records_use: bool = False) -> None:
        """Apply the change atomically and durably.

        ``records_use`` says that wherever the change replaces only a key's metadata, it only updates the last use. The
        recovery of lost changes may overwrite such an update.

        Raises:
            ChangesStopped: writes are blocked because the database has lost committed changes. A change with
                ``revokes_access`` is applied anyway.
            ConflictError: a key or an alias has been changed since the caller read it.
            DuplicateError: the ID of a new key, or the name of a new alias, already exists.
            QuotaExceeded: the account has too many keys in the region. Deleted keys do not count.
            FencedError: a domain key in the change is unknown, or writes under it have been blocked.
        """

    async def record_uses(self, uses: Sequence[KeyChange]) -> list[KeyChange]:
        """Apply changes that only update a key's last use, and return those that are now durable.

        A change is skipped if ``apply`` would raise ConflictError or FencedError for it. Raises ChangesStopped.

        This default writes one key at a time. A database overrides it to write all of them in one transaction.
        """
        written = []
        for use in uses:
            with suppress(ConflictError, FencedError):
                await self.apply(KeyTransaction((use,)), records_use=True)
                written.append(use)
        return written


class WriteFenceForDomainKeys(Protocol):
    """Controls which domain keys new records may be sealed under. Only the coordinator uses this interface."""

    async def allow_writes(self, domain_key: DomainKeyId, now: int) -> None:
        """Allow the database to store records that are encrypted under this domain key. The setting is durable.

        Does nothing if the database already knows the domain key, so this cannot undo ``block_writes``.
        """

    async def block_writes(self, domain_key: DomainKeyId) -> None:
        """Make the database reject new records that are encrypted under this domain key.

        The setting is durable, and no such write succeeds after this method returns.
        """
