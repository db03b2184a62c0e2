"""How a starting pod learns that the coordinator has compared the cluster with its backup target."""

import asyncio

import pytest

from keystead.host.newer_users import RoundCounter
from keystead.persistence.engines.engine import open_database_context, upgrade
from keystead.persistence.stores import shared_store
from tests.postgresql import running_server

pytestmark = pytest.mark.slow


def test_a_pod_waits_for_a_new_round_only_while_backups_are_on(monkeypatch) -> None:
    polls: asyncio.Queue[int] = asyncio.Queue()
    fetch_generation = shared_store.fetch_generation

    async def record_poll(*arguments) -> int:
        count = await fetch_generation(*arguments)
        polls.put_nowait(count)
        return count

    async def story(url: str) -> None:
        await upgrade(url)
        async with open_database_context(url) as database:
            counter = RoundCounter(database)
            await counter.wait()
            await counter.announce()  # the round that a snapshot has
            for ending in (counter.announce, counter.switch_off):
                while not polls.empty():
                    polls.get_nowait()
                waiting = asyncio.create_task(counter.wait())
                assert await polls.get() == await polls.get()
                assert not waiting.done()
                await ending()
                await waiting

    monkeypatch.setattr(shared_store, "fetch_generation", record_poll)
    with running_server() as server:
        asyncio.run(story(server.format_url()))
