"""The operating system's cryptographically secure random number generator (random(4))."""

import os
from collections.abc import Callable
from typing import Final

_RANDOM_DEVICE: Final = "/dev/urandom"


class SystemRandomness:
    """Implements ``Randomness`` in production."""

    def __init__(self) -> None:
        """Open the device; raises OSError."""
        self._source = os.open(_RANDOM_DEVICE, os.O_RDONLY | os.O_CLOEXEC)

    def __del__(
        self, close: Callable[[int], None] = os.close
    ) -> None:  # bound here: ``os`` may be gone when the process exits
        close(self._source)

    def generate_bytes(self, size: int) -> bytes:
        """Return ``size`` random bytes for public values, such as nonces."""
        return os.getrandom(size)

    def fill(self, buffer: bytearray | memoryview) -> None:
        """Fill the buffer with random bytes, without another copy in memory."""
        rest = memoryview(buffer)
        while len(rest) > 0:
            rest = rest[os.readv(self._source, [rest]) :]
