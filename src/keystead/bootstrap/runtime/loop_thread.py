"""Runs a coroutine on a thread with its own event loop, where it cannot delay the requests of the main loop."""

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor

import uvloop


async def run_on_own_thread(work: Callable[[], Coroutine[object, object, None]]) -> None:
    """Run ``work`` on a new thread until it returns or raises. Cancelling this call also cancels ``work``."""
    stop: Future[None] = Future()
    stop.set_running_or_notify_cancel()

    async def run_until_stopped() -> None:
        task = asyncio.create_task(work())
        await asyncio.wait((task, asyncio.wrap_future(stop)), return_when=asyncio.FIRST_COMPLETED)
        if task.done():
            task.result()

    executor = ThreadPoolExecutor(1)
    try:
        await asyncio.get_running_loop().run_in_executor(executor, lambda: uvloop.run(run_until_stopped()))
    finally:
        stop.set_result(None)
        executor.shutdown(wait=False)
