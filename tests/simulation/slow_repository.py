"""A key repository with delays, so that its callers can die before, during and after each operation."""

import asyncio
from collections.abc import Callable, Collection

from keystead.core.keys.record import KeyChange, KeyOwner, KeyRecord, KeyTransaction
from keystead.core.keys.repository import KeyReader, KeyWriter
from keystead.identifiers import AccountId, AliasName, KeyId, Region
from tests.simulators.memory_keys import MemoryKeyRepository


class SlowRepository(KeyReader, KeyWriter):
    """One process's access to the repository."""

    def __init__(
        self, repository: MemoryKeyRepository, latency: Callable[[], float], seen: Callable[[KeyChange], None]
    ) -> None:
        """Take the repository, the source of delays, and a callback for writes."""
        self._repository = repository
        self._latency = latency
        self._seen = seen

    async def get_record(self, key_id: KeyId, owner: KeyOwner | None = None) -> KeyRecord | None:
        """Return one key's record, possibly outdated."""
        await asyncio.sleep(self._latency())
        found = await self._repository.get_record(key_id, owner)
        await asyncio.sleep(self._latency())
        return found

    get_durable_record = get_record

    async def resolve_alias(self, account: AccountId, region: Region, name: AliasName) -> KeyId | None:
        """Return the key of an alias, possibly outdated."""
        await asyncio.sleep(self._latency())
        found = await self._repository.resolve_alias(account, region, name)
        await asyncio.sleep(self._latency())
        return found

    async def list_keys(self, account: AccountId, region: Region, after: KeyId, limit: int) -> list[KeyRecord]:
        """Return a page."""
        await asyncio.sleep(self._latency())
        return await self._repository.list_keys(account, region, after, limit)

    async def list_aliases(
        self, account: AccountId, region: Region, after: AliasName, limit: int
    ) -> list[tuple[AliasName, KeyRecord]]:
        """Return a page."""
        await asyncio.sleep(self._latency())
        return await self._repository.list_aliases(account, region, after, limit)

    async def list_kmip_objects(
        self, account: AccountId, region: Region, owner: str, after: KeyId, limit: int
    ) -> list[KeyRecord]:
        """Return a page."""
        await asyncio.sleep(self._latency())
        return await self._repository.list_kmip_objects(account, region, owner, after, limit)

    async def list_keys_with_aliases_and_tags(
        self, account: AccountId, region: Region, after: KeyId, limit: int, *, with_policies: bool = False
    ) -> list[tuple[KeyId, KeyRecord]]:
        """Return a page."""
        await asyncio.sleep(self._latency())
        return await self._repository.list_keys_with_aliases_and_tags(
            account, region, after, limit, with_policies=with_policies
        )

    async def find_keys_with_tags(
        self, account: AccountId, region: Region, key_ids: Collection[KeyId]
    ) -> list[KeyRecord]:
        """Return the keys."""
        await asyncio.sleep(self._latency())
        return await self._repository.find_keys_with_tags(account, region, key_ids)

    async def has_lost_changes(self, account: AccountId, region: Region) -> bool:
        """Return the repository's answer."""
        await asyncio.sleep(self._latency())
        return await self._repository.has_lost_changes(account, region)

    async def list_keys_with_retirable_grants(
        self, region: Region, principal: str, start: KeyId, limit: int
    ) -> list[KeyRecord]:
        """Return a page."""
        await asyncio.sleep(self._latency())
        return await self._repository.list_keys_with_retirable_grants(region, principal, start, limit)

    async def count_keys(self) -> int:
        """Return the number of keys."""
        return await self._repository.count_keys()

    async def apply(self, change: KeyTransaction, **_: bool) -> None:
        """Apply the change, and acknowledge it after a delay."""
        await asyncio.sleep(self._latency())
        for key in change.keys:
            self._seen(key)
        try:
            await self._repository.apply(change)
        finally:
            await asyncio.sleep(self._latency())
