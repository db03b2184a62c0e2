"""Tests for the progress and the rate limit of a rotation."""

import asyncio

import pytest

from keystead.services.coordinator.domain_key_rotation.rewrapping import RewrapRateLimiter
from tests.simulators.loop import SimLoop, simulate
from tests.simulators.simulated_host import SimClock


def make_rate_limiter() -> RewrapRateLimiter:
    """Return a pace in virtual time."""
    loop = asyncio.get_running_loop()
    assert isinstance(loop, SimLoop)
    return RewrapRateLimiter(SimClock(loop))


@pytest.mark.parametrize("limit", [10, 100, 640])
def test_the_limit_holds_for_all_workers_together(limit: int) -> None:
    """Four workers request pages of 64 keys for ten seconds. The rate stays just below the limit."""

    async def scenario() -> int:
        pace = make_rate_limiter()
        pace.limit = limit
        begun = 0

        async def work() -> None:
            nonlocal begun
            while True:
                await pace.acquire(64, lambda: True)
                begun += 64

        workers = [asyncio.create_task(work()) for _ in range(4)]
        await asyncio.sleep(10)
        for worker in workers:
            worker.cancel()
        return begun

    begun = simulate(scenario, 1)
    assert 10 * limit <= begun + 64
    assert begun <= 10 * limit + 64


def test_a_waiting_page_follows_a_higher_limit() -> None:
    async def scenario() -> bool:
        pace = make_rate_limiter()
        pace.limit = 1
        await pace.acquire(64, lambda: True)
        waiting = asyncio.create_task(pace.acquire(64, lambda: True))
        await asyncio.sleep(1)
        pace.limit = 64
        await asyncio.sleep(1)
        return waiting.done()

    assert simulate(scenario, 1)


def test_without_a_limit_nothing_waits() -> None:
    """Every page starts at once."""

    async def scenario() -> float:
        pace = make_rate_limiter()
        for _ in range(1000):
            await pace.acquire(64, lambda: True)
        return asyncio.get_running_loop().time()

    assert simulate(scenario, 1) == pytest.approx(0)


def test_the_rate_covers_the_last_second() -> None:
    """Older progress is forgotten, and the number of remaining keys never becomes negative."""

    async def scenario() -> tuple[list[int], int]:
        pace = make_rate_limiter()
        pace.remaining_keys = 150
        rates = []
        for _ in range(4):
            pace.record_rewrapped_keys(50)
            rates.append(pace.rate)
            await asyncio.sleep(0.6)
        await asyncio.sleep(2)
        return [*rates, pace.rate], pace.remaining_keys

    assert simulate(scenario, 1) == ([50, 100, 100, 100, 0], 0)
