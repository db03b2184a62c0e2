"""The security module's connection to its device service, the process that accesses an HSM on its behalf.

Calls block, because a module can do nothing else while it waits for its keys. They time out after
DEVICE_TIMEOUT_SECONDS.
"""

import os
import select
import socket
from typing import Final

from keystead.core.protocols import device
from keystead.errors import DeviceUnavailable, FormatError, PeerUnavailable
from keystead.transport.unix import MAX_MESSAGE_BYTES, parse_socket_path

DEVICE_TIMEOUT_SECONDS: Final = 2.0
"""Waiting longer is pointless, because front ends have by then resent their requests to another module."""
_LENGTH_PREFIX_BYTES: Final = 4


class DeviceClient:
    """A blocking client that connects on first use, and reconnects after a failure."""

    def __init__(self, address: str) -> None:
        """``address`` is the device service's socket."""
        self._address = address
        self._socket: socket.socket | None = None
        self.disconnect_count = 0
        """Number of disconnects so far. Each one invalidates all keys that were opened through the device service."""

    def call(self, request: device.Request) -> device.Response:
        """Send a request to the device service, which accesses the HSM, and return the response.

        Raises PeerUnavailable if the connection was lost; all keys that were opened through it are then invalid. Raises
        DeviceUnavailable if the service is not listening or does not respond in time.
        """
        try:
            connection = self._ensure_connected()
            message = device.REQUEST_CODEC.encode(request)
            _write_all(connection, len(message).to_bytes(_LENGTH_PREFIX_BYTES, "big") + message)
            size = int.from_bytes(_read_exactly(connection, _LENGTH_PREFIX_BYTES), "big")
            return device.RESPONSE_CODEC.decode(_read_exactly(connection, min(size, MAX_MESSAGE_BYTES)))
        except TimeoutError:
            self.close()
            raise DeviceUnavailable("the device does not answer in time") from None
        except (OSError, FormatError) as error:
            self.close()
            raise PeerUnavailable(f"the connection to the device service ended: {error}") from None

    def close(self) -> None:
        """Close the connection, if there is one."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None
            self.disconnect_count += 1

    def _ensure_connected(self) -> socket.socket:
        if self._socket is None:
            connection = socket.socket(socket.AF_UNIX)
            connection.setblocking(False)  # noqa: FBT003 - it takes no keyword
            try:
                connection.connect(str(parse_socket_path(self._address)))
            except OSError as error:
                connection.close()
                raise DeviceUnavailable(f"no device service listens at {self._address}: {error.strerror}") from None
            self._socket = connection
        return self._socket


def _write_all(connection: socket.socket, message: bytes) -> None:
    """Send the whole message; raises TimeoutError. The module's sandbox forbids sendto(2), which ``send`` uses."""
    remaining = memoryview(message)
    while remaining:
        _wait_until_ready(connection, select.POLLOUT)
        remaining = remaining[os.write(connection.fileno(), remaining) :]


def _read_exactly(connection: socket.socket, size: int) -> bytes:
    """Read ``size`` bytes; raises ConnectionResetError at end of file, or TimeoutError."""
    received = bytearray()
    while len(received) < size:
        _wait_until_ready(connection, select.POLLIN)
        part = os.read(connection.fileno(), size - len(received))
        if not part:
            raise ConnectionResetError(0, "it was closed")
        received += part
    return bytes(received)


def _wait_until_ready(connection: socket.socket, event: int) -> None:
    poll = select.poll()
    poll.register(connection, event)
    if not poll.poll(DEVICE_TIMEOUT_SECONDS * 1000):
        raise TimeoutError
