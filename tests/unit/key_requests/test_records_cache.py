"""Which records the cache returns, and for how long."""

import asyncio
from collections.abc import Awaitable, Callable

from keystead.core.keys.record import AliasChange, KeyOwner, KeyRecord, KeyTransaction
from keystead.core.keys.repository import AliasQuery, KeyIdQuery
from keystead.identifiers import AccountId, AliasName, KeyId, Region
from keystead.key_requests.records_cache import RecordsCache
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.shared_memory.cache_invalidation import CacheVersionTable
from tests.cache_memory import expect_full_charge
from tests.simulators.simulated_host import SettableClock
from tests.unit.services.frontend.fakes import (
    ACCOUNT,
    DOMAIN_KEY,
    KEY,
    REGION,
    WatchedRepository,
    make_key_update,
    make_new_key,
)

IDS = [KeyId(f"{number}1111111-1111-4111-8111-111111111111") for number in range(2, 6)]


class PausingRepository(WatchedRepository):
    """Lets something happen between reading and returning."""

    def __init__(self) -> None:
        super().__init__()
        self.meanwhile: Callable[[], Awaitable[None]] | None = None

    async def get_record(self, key_id: KeyId, owner: KeyOwner | None = None) -> KeyRecord | None:
        """Read, then let it happen."""
        found = await super().get_record(key_id, owner)
        await self._pause()
        return found

    async def resolve_alias(self, account: AccountId, region: Region, name: AliasName) -> KeyId | None:
        """Read, then let it happen."""
        found = await super().resolve_alias(account, region, name)
        await self._pause()
        return found

    async def _pause(self) -> None:
        if self.meanwhile is not None:
            await self.meanwhile()


async def make_repository() -> PausingRepository:
    """A repository of some keys."""
    repository = PausingRepository()
    await repository.allow_writes(DOMAIN_KEY, 1)
    await repository.apply(KeyTransaction(tuple(make_new_key(each) for each in (KEY, *IDS))))
    return repository


def test_cached_records_are_charged_to_the_budget() -> None:
    async def script() -> None:
        cache = RecordsCache(await make_repository(), SettableClock(), CacheVersionTable(SystemRandomness()))
        with expect_full_charge():
            for key_id in IDS:
                await cache.read_record(KeyIdQuery(key_id))
        assert not any(map(cache.get_cached_record, IDS))

    asyncio.run(script())


def test_expired_records_are_evicted() -> None:
    """Old records do not wait for newer ones to be pushed out."""

    async def script() -> None:
        clock = SettableClock()
        cache = RecordsCache(await make_repository(), clock, CacheVersionTable(SystemRandomness()))
        await cache.read_record(KeyIdQuery(IDS[0]))
        clock.time += 1_500
        assert cache.get_cached_record(IDS[0]) is None
        await cache.read_record(KeyIdQuery(IDS[1]))
        clock.time -= 1_500
        assert cache.get_cached_record(IDS[0]) is None

    asyncio.run(script())


def test_a_record_read_before_a_change_is_not_cached_after_it() -> None:
    """A slow read that began before our own write must not hide it."""

    async def script() -> None:
        repository = await make_repository()
        cache = RecordsCache(repository, SettableClock(), CacheVersionTable(SystemRandomness()))
        alias = AliasQuery(ACCOUNT, REGION, AliasName("alias/a"))
        change = KeyTransaction(
            (make_key_update(KeyRecord(b"head 0", {}, {}), b"head 1"),),
            (AliasChange(ACCOUNT, REGION, alias.name, KEY, None),),
        )
        await repository.apply(KeyTransaction((), (AliasChange(ACCOUNT, REGION, alias.name, IDS[0], None),)))

        async def changed() -> None:
            cache.invalidate(change)

        repository.meanwhile = changed
        assert (await cache.read_record(KeyIdQuery(KEY))) is not None
        assert cache.get_cached_record(KEY) is None
        assert (await cache.read_record(alias)).key_id == IDS[0]
        assert cache.get_cached_alias(alias) is None

    asyncio.run(script())


def test_a_record_changed_by_another_front_end_is_read_again() -> None:
    """At once, if it is on this host."""

    async def script() -> None:
        repository, stamps = await make_repository(), CacheVersionTable(SystemRandomness())
        ours, theirs = (RecordsCache(repository, SettableClock(), stamps) for _ in range(2))
        alias = AliasQuery(ACCOUNT, REGION, AliasName("alias/a"))
        await repository.apply(KeyTransaction((), (AliasChange(ACCOUNT, REGION, alias.name, KEY, None),)))
        await ours.read_record(KeyIdQuery(KEY))
        await ours.read_record(alias)
        assert ours.get_cached_record(KEY) is not None
        assert ours.get_cached_alias(alias) == KEY
        theirs.invalidate(
            KeyTransaction(
                (make_key_update(KeyRecord(b"head 0", {}, {}), b"head 1"),),
                (AliasChange(ACCOUNT, REGION, alias.name, IDS[0], KEY),),
            )
        )
        assert ours.get_cached_record(KEY) is None
        assert ours.get_cached_alias(alias) is None

    asyncio.run(script())
