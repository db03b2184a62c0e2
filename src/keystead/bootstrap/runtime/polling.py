"""The loop with which a running service reloads files that another process may change."""

import asyncio
from collections.abc import Awaitable, Callable


async def reload_periodically(
    interval_seconds: float, reload: Callable[[], Awaitable[str]], report: Callable[[str], object]
) -> None:
    """Call ``reload`` at an interval until cancelled, and report each problem once.

    ``reload`` returns a description of its problem, or an empty string if it succeeded. A problem is reported only if
    it differs from the previous result.
    """
    reported = ""
    while True:
        problem = await reload()
        if problem and problem != reported:
            report(problem)
        reported = problem
        await asyncio.sleep(interval_seconds)
