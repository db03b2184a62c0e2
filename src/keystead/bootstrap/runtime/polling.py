"""The loop with which a running service reloads files that another process may change."""

import asyncio
from collections.abc import Awaitable, Callable


async def reload_periodically(
    interval_seconds: float, reload: Callable[[], Awaitable[str]], report: Callable[[str], object]
) -> None:
    """Call ``reload`` at an interval until cancelled, and report the problem that it returns, if any."""
    while True:
        if problem := await reload():
            report(problem)
        await asyncio.sleep(interval_seconds)
