"""Tests for storing rewrapped records in batches."""

import asyncio
from collections.abc import Sequence
from typing import Any

import pytest

from keystead.core.domain_key_rotation.repository import RewrapOutcome, RewrapResult
from keystead.errors import RepositoryUnavailable
from keystead.services.coordinator.domain_key_rotation.rewrapping import RewrappedRecordWriter, RewrapRateLimiter
from tests.simulators.loop import SimLoop, simulate
from tests.simulators.simulated_host import SimClock

PAGE: list[Any] = [None] * 32


class SlowRepository:
    """A repository whose transactions take a second."""

    def __init__(self, *, others_wait: bool = False) -> None:
        self.others_wait = others_wait
        self.begun: list[float] = []
        self.sizes: list[int] = []

    async def rewrap(self, _rotation: int, moved: Sequence[RewrapOutcome], _now: int) -> RewrapResult:
        """Take a second."""
        self.begun.append(asyncio.get_running_loop().time())
        self.sizes.append(len(moved))
        await asyncio.sleep(1)
        return RewrapResult(len(moved), self.others_wait)


async def store_pages(writer: SlowRepository, pages: int) -> None:
    """Store this number of pages as fast as they are accepted."""
    loop = asyncio.get_running_loop()
    assert isinstance(loop, SimLoop)
    clock = SimClock(loop)
    storing = RewrappedRecordWriter(writer, clock, RewrapRateLimiter(clock), 1)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(storing.run())
        for _ in range(pages):
            await storing.put(PAGE)
        await storing.signal_end_of_input()


def test_waiting_pages_are_stored_together() -> None:
    """Every key is stored, in fewer transactions than pages, of bounded size."""
    writer = SlowRepository()
    simulate(lambda: store_pages(writer, 200), 1)
    assert sum(writer.sizes) == 200 * len(PAGE)
    assert len(writer.sizes) < 20
    assert max(writer.sizes) <= 17 * len(PAGE)


@pytest.mark.parametrize(("others_wait", "between"), [(False, 1.0), (True, 2.0)])
def test_other_writers_get_their_turn(others_wait: bool, between: float) -> None:  # noqa: FBT001, a parameter
    """If they waited, the database stays idle for as long as the transaction took."""
    writer = SlowRepository(others_wait=others_wait)
    simulate(lambda: store_pages(writer, 300), 1)
    gaps = [later - earlier for earlier, later in zip(writer.begun[:-1], writer.begun[1:], strict=True)]
    assert gaps == pytest.approx([between] * len(gaps))
    assert len(gaps) > 2


def test_an_error_ends_the_pass() -> None:
    """The producer of pages gets the error."""

    class Broken(SlowRepository):
        async def rewrap(self, _rotation: int, moved: Sequence[RewrapOutcome], _now: int) -> RewrapResult:
            raise RepositoryUnavailable("the database failed")

    with pytest.raises(ExceptionGroup) as failed:
        simulate(lambda: store_pages(Broken(), 300), 1)
    assert failed.group_contains(RepositoryUnavailable)
