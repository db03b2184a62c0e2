"""A real server on a free loopback port, for any application."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from keystead.host.system import HostClock
from keystead.transport.http.parsing import HttpLimits
from keystead.transport.http.server import HttpServer


@asynccontextmanager
async def run_http_server(application: Any, limits: HttpLimits | None = None) -> AsyncIterator[int]:
    """Serve an application within the block, and yield its port."""
    listener = socket.create_server(("127.0.0.1", 0))
    port: int = listener.getsockname()[1]
    server = HttpServer(application, HostClock(), None, limits)
    # The listener is bound already, so that connections wait until the server is up.
    running = asyncio.create_task(server.serve(listener))
    try:
        yield port
    finally:
        server.stop()
        await running
