"""Strangers and callers stay within their shares."""

import asyncio
from contextlib import suppress
from itertools import count
from types import SimpleNamespace

import pytest

from keystead.transport import memory_budget, unix
from keystead.transport.memory_budget import ConnectionMemory, MemoryBudget


@pytest.fixture
def budget(monkeypatch):
    monkeypatch.setattr(memory_budget, "monotonic", count().__next__)
    return MemoryBudget(stranger_bytes=100, caller_bytes=1000)


def connect(budget, size):
    memory = ConnectionMemory(budget, lambda: memory.close())  # noqa: PLW0108 - not assigned yet
    memory.resize(size)
    return memory


def test_a_new_stranger_displaces_the_oldest_stranger_and_no_caller(budget):
    caller = connect(budget, 90)
    assert caller.reserve(0)
    strangers = [connect(budget, 40) for _ in range(3)]
    assert [memory.size for memory in (caller, *strangers)] == [90, 0, 40, 40]


def test_each_eviction_is_logged_with_its_share(monkeypatch):
    reasons = []
    monkeypatch.setattr(memory_budget.EVICTION_LOG, "write", reasons.append)
    budget = MemoryBudget(stranger_bytes=3 * memory_budget.MIB)
    for _ in range(3):
        connect(budget, 2 * memory_budget.MIB)
    assert reasons == ["a listener's 3 MiB for strangers are in use"] * 2


def test_small_requests_pass_while_large_ones_are_throttled(budget):
    first, *others = (connect(budget, 1) for _ in range(3))
    assert [memory.reserve(200) for memory in (first, *others)] == [True, True, False]
    assert connect(budget, 1).reserve(10)
    first.finish_request()
    assert connect(budget, 1).reserve(190)


def test_hanging_up_frees_nothing_until_the_request_has_finished(budget):
    memory = connect(budget, 80)
    memory.is_busy = True
    memory.close()
    assert connect(budget, 80).size == 0
    assert memory.reserve(100)
    memory.finish_request()
    assert (budget.strangers.used_bytes, budget.callers.used_bytes, budget.reservable_bytes) == (0, 0, 600)
    assert not budget.strangers.connections | budget.callers.connections


def test_unfinished_messages_on_a_unix_socket_are_limited_together(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(unix, "MAX_LISTENER_BUFFER_BYTES", 10_000)

    async def script():
        closed = asyncio.Event()
        handler = SimpleNamespace(on_channel_open=lambda _: None, on_channel_close=closed.set)
        listener = await unix.UnixNetwork().listen("unix:socket", lambda: handler)
        writers = [(await asyncio.open_unix_connection("socket"))[1] for _ in range(2)]
        for writer in writers:
            writer.write((7_000).to_bytes(4) + bytes(6_000))
        await asyncio.wait_for(closed.wait(), 30)
        for writer in writers:
            writer.close()
            with suppress(ConnectionError):
                await writer.wait_closed()
        await listener.close()

    asyncio.run(script())
