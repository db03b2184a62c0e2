"""The operating system's cryptographically secure random number generator (random(4))."""

import os
import sys
from collections.abc import Callable
from typing import Final

_RANDOM_DEVICE: Final = "/dev/urandom"


class SystemRandomness:
    """Implements ``Randomness`` in production."""

    def __init__(self) -> None:
        """On Linux, open the device, which a confined service cannot do later; raises OSError."""
        self._source = os.open(_RANDOM_DEVICE, os.O_RDONLY) if sys.platform == "linux" else None

    # ``close`` is bound here, because ``os`` may be gone when the process exits.
    def __del__(self, close: Callable[[int], None] = os.close) -> None:
        if self._source is not None:
            close(self._source)

    def generate_bytes(self, size: int) -> bytes:
        """Return ``size`` random bytes for public values, such as nonces."""
        return os.urandom(size)  # noqa: TID251 - this is the adapter; on Linux, it calls getrandom(2)

    def fill(self, buffer: bytearray | memoryview) -> None:
        """Fill the buffer with random bytes. On Linux, where the services run, no other copy is left in memory."""
        rest = memoryview(buffer)
        if sys.platform == "linux" and self._source is not None:
            while len(rest) > 0:
                rest = rest[os.readv(self._source, [rest]) :]
        else:
            rest[:] = self.generate_bytes(len(rest))
