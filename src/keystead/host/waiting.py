"""Lets a command wait for another process, which has no event to wait for."""

import time
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Final

from keystead.errors import UnreachableError

_DEFAULT_INTERVAL_SECONDS: Final = 0.2


def poll(timeout_seconds: float, interval_seconds: float = _DEFAULT_INTERVAL_SECONDS) -> Iterator[float]:
    """Yield the seconds waited so far before each attempt, and sleep between attempts.

    There is always a first attempt, at 0. The last is the one that ends after the timeout; none is interrupted.
    """
    started = time.monotonic()
    yield 0.0
    while time.monotonic() - started < timeout_seconds:
        time.sleep(interval_seconds)
        yield time.monotonic() - started


async def poll_async(
    timeout_seconds: float, interval_seconds: float = _DEFAULT_INTERVAL_SECONDS
) -> AsyncIterator[float]:
    """Do the same as ``poll`` without blocking the event loop."""
    import asyncio  # noqa: PLC0415 - slow to import, and client commands do not need it

    now = asyncio.get_running_loop().time
    started = now()
    yield 0.0
    while now() - started < timeout_seconds:
        await asyncio.sleep(interval_seconds)
        yield now() - started


def wait_until_solved(
    find_problem: Callable[[], str], timeout_seconds: float, advice: str, interval_seconds: float = 0.5
) -> None:
    """Return once there is no problem; raises UnreachableError with the last problem after the timeout."""
    problem = ""
    for _ in poll(timeout_seconds, interval_seconds):
        if not (problem := find_problem()):
            return
    raise UnreachableError(problem, advice)
