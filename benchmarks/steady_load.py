"""An open-loop load over TLS: requests are due at a fixed rate, however slowly the server responds."""

import asyncio
import selectors
import time
from collections.abc import Sequence

from benchmarks.client import CONNECTION_COUNT, make_unverified_tls_context, read_response

_RESPONSE_TIMEOUT_SECONDS = 30


def measure_latencies(port: int, requests: Sequence[bytes], rate: int) -> list[float]:
    """Return the milliseconds from when each request was due until its response; raises if any request fails.

    The wait for a free connection counts, so a stall shows in every request that was due during it.
    """
    # epoll rounds every timer up to a millisecond, which would be added to the latencies.
    with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(selectors.SelectSelector())) as runner:
        return runner.run(_send_when_due(port, requests, rate))


async def _send_when_due(port: int, requests: Sequence[bytes], rate: int) -> list[float]:
    tls = make_unverified_tls_context()
    connections = [await asyncio.open_connection("127.0.0.1", port, ssl=tls) for _ in range(CONNECTION_COUNT)]
    waiting = enumerate(requests, 1)
    latencies: list[float] = []
    began = time.monotonic()

    async def send(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for number, request in waiting:
            due = began + number / rate
            await asyncio.sleep(due - time.monotonic())
            writer.write(request)
            async with asyncio.timeout(_RESPONSE_TIMEOUT_SECONDS):
                await read_response(reader)
            latencies.append((time.monotonic() - due) * 1000)

    try:
        await asyncio.gather(*(send(*connection) for connection in connections))
    finally:
        for _, writer in connections:
            writer.transport.abort()
    return latencies
