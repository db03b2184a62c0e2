"""Ports of the key repository, one for each role, so that a reader cannot write.

Every method may raise RepositoryUnavailable. Nothing that a reader returns is authenticated yet.
"""

from typing import Protocol

from keystead.core.keys.record import Change, KeyRecord, Owner
from keystead.identifiers import AccountId, AliasName, DomainKeyId, KeyId, Region


class KeyReader(Protocol):
    """Reads the keys that requests name."""

    async def record(self, key_id: KeyId, owner: Owner | None = None) -> KeyRecord | None:
        """Return a consistent snapshot of one key with all tokens and attachments, or None.

        With ``owner``, also None if the key belongs to another account or region.
        """

    async def alias(self, account: AccountId, region: Region, name: AliasName) -> KeyId | None:
        """Return the key that the index lists for an alias."""

    async def page_of_keys(self, account: AccountId, region: Region, after: KeyId, limit: int) -> list[KeyRecord]:
        """Return up to ``limit`` heads (as records) with ids above ``after``, by id."""

    async def page_of_aliases(
        self, account: AccountId, region: Region, after: AliasName, limit: int
    ) -> list[tuple[AliasName, KeyRecord]]:
        """Return up to ``limit`` alias names above ``after``, sorted, each with its key's head and aliases."""

    async def page_with_labels(
        self, account: AccountId, region: Region, after: KeyId, limit: int
    ) -> list[tuple[KeyId, KeyRecord]]:
        """Return up to ``limit`` ids above ``after``, sorted, each with its key's head, aliases and tags."""

    async def page_of_retirable(self, region: Region, principal: str, start: KeyId, limit: int) -> list[KeyRecord]:
        """Return up to ``limit`` keys of any account, from ``start`` on, with a grant that the principal may retire.

        Records hold heads and grants, by key id. ``principal`` is what ``grant_index.principal_name`` returns.
        """

    async def count(self) -> int:
        """Return the number of keys that were not deleted, for status output only."""


class HeadReader(Protocol):
    """Scans the heads of all accounts' keys, for maintenance."""

    async def page_of_heads(self, after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        """Return up to ``limit`` ids above ``after``, sorted, each with its head."""

    async def page_of_pending_replication(self, after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        """Like ``page_of_heads``, for keys with pending replication only; the index makes this fast."""

    async def record(self, key_id: KeyId) -> KeyRecord | None:
        """Return a consistent snapshot of one key with all tokens and attachments, or None."""


class KeyWriter(Protocol):
    """Writes the key repository."""

    async def apply(self, change: Change, *, revokes_access: bool = False) -> None:
        """Apply the change atomically and durably.

        Raises:
            ChangesStopped: the database has lost changes. Not raised if this one only ``revokes_access``.
            ConflictError: a head or alias is not the one named in ``replaces``.
            DuplicateError: a new key id or alias exists.
            QuotaExceeded: the account has too many keys in the region. Ended keys do not count.
            FencedError: a domain key in the change is unknown or fenced.
        """


class DomainKeyFence(Protocol):
    """Controls which domain keys new records may be sealed under. Only the coordinator has it."""

    async def admit(self, domain_key: DomainKeyId, now: int) -> None:
        """Accept records under this domain key, durably. Does nothing for a known one: a fence is permanent."""

    async def fence(self, domain_key: DomainKeyId) -> None:
        """Refuse records under this domain key, durably. No write under it succeeds after this returns."""
