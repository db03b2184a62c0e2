"""Local ports."""

import socket
import time
from typing import Final

_START_TIMEOUT_SECONDS: Final = 30.0


def find_free_port() -> int:
    """Return an unused port."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port: int = server.getsockname()[1]
        return port


def wait_for_port(port: int) -> None:
    """Return once a server listens on the port; raises TimeoutError after half a minute."""
    end = time.monotonic() + _START_TIMEOUT_SECONDS
    while time.monotonic() < end:
        try:
            socket.create_connection(("127.0.0.1", port)).close()
        except ConnectionRefusedError:
            time.sleep(0.02)
        else:
            return
    raise TimeoutError(f"timed out waiting for a server on port {port}")
