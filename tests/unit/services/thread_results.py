"""Makes the order of tasks independent of how quickly a thread finishes."""

import asyncio


def defer_thread_results(monkeypatch) -> None:
    """Let other tasks run while one awaits a thread. Newer Pythons skip that if the thread has already finished."""
    wrap_future = asyncio.futures.wrap_future

    async def wait_for(future):
        return await wrap_future(future)

    monkeypatch.setattr(asyncio.futures, "wrap_future", lambda future, loop: loop.create_task(wait_for(future)))
