"""The security module's connection to its device service.

Calls block, because a module can do nothing else while it waits for its keys. They time out after
DEVICE_TIMEOUT_SECONDS.
"""

import os
import select
import socket
from typing import Final

from keystead.core.protocols import device
from keystead.errors import DeviceUnavailable, FormatError, PeerUnavailable
from keystead.transport.unix import LIMIT, socket_path

TIMEOUT: Final = 2.0
"""By then, front ends have already failed over to another module."""
_LENGTH: Final = 4


class DeviceClient:
    """A blocking client that connects on first use, and reconnects after a failure."""

    def __init__(self, address: str) -> None:
        """``address`` is the device service's socket."""
        self._address = address
        self._socket: socket.socket | None = None
        self.losses = 0
        """Each disconnect also closes every open key."""

    def call(self, request: device.Request) -> device.Answer:
        """Send a request and return the response.

        Raises PeerUnavailable if the connection was lost, which closes every open key. Raises DeviceUnavailable if the
        service is not listening or does not respond in time.
        """
        try:
            end = self._connected()
            message = device.REQUESTS.encode(request)
            _write(end, len(message).to_bytes(_LENGTH, "big") + message)
            size = int.from_bytes(_read(end, _LENGTH), "big")
            return device.ANSWERS.decode(_read(end, min(size, LIMIT)))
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
            self.losses += 1

    def _connected(self) -> socket.socket:
        if self._socket is None:
            end = socket.socket(socket.AF_UNIX)
            end.setblocking(False)  # noqa: FBT003 - it takes no keyword
            try:
                end.connect(str(socket_path(self._address)))
            except OSError as error:
                end.close()
                raise DeviceUnavailable(f"no device service listens at {self._address}: {error.strerror}") from None
            self._socket = end
        return self._socket


def _write(end: socket.socket, message: bytes) -> None:
    """Send the whole message; raises TimeoutError. The module's sandbox forbids sendto(2), which ``send`` uses."""
    left = memoryview(message)
    while left:
        _wait(end, select.POLLOUT)
        left = left[os.write(end.fileno(), left) :]


def _read(end: socket.socket, size: int) -> bytes:
    """Read ``size`` bytes; raises ConnectionResetError at end of file, or TimeoutError."""
    found = bytearray()
    while len(found) < size:
        _wait(end, select.POLLIN)
        part = os.read(end.fileno(), size - len(found))
        if not part:
            raise ConnectionResetError(0, "it was closed")
        found += part
    return bytes(found)


def _wait(end: socket.socket, event: int) -> None:
    poll = select.poll()
    poll.register(end, event)
    if not poll.poll(TIMEOUT * 1000):
        raise TimeoutError
