"""A real security module whose secrets contain marks: every 32 random bytes begin with one.

The mark is computed byte by byte, so that this process holds it nowhere but in secrets. Two kinds of secrets have no
mark: the root slot's secret, which is in a file, and the seeds of the module's own key pairs, which have another size
and stay in the library.
"""

import os
import sys
from pathlib import Path

from keystead.bootstrap.security_module import run_module
from keystead.host.config.module_schema import ModuleConfiguration
from keystead.host.config.toml_io import load
from keystead.primitives.randomness import SystemRandomness

MASK = 0x5A
MASKED_MARK = (0x91, 0x3C, 0xE7, 0x08, 0xB5, 0x66, 0xD2, 0x1F)
"""The mark, each byte XOR ``MASK``."""
SECRET_BYTES = 32


class MarkingRandomness(SystemRandomness):
    """The system's randomness, with marks and numbers."""

    def __init__(self) -> None:
        super().__init__()
        self._marked = -1

    def fill(self, buffer: bytearray | memoryview) -> None:
        """Fill the buffer; mark and number it if it has the size of a symmetric key."""
        if len(buffer) != SECRET_BYTES:
            super().fill(buffer)
            return
        self._marked += 1
        for index in range(SECRET_BYTES):
            buffer[index] = compute_secret_byte(self._marked, index)


def compute_secret_byte(number: int, index: int) -> int:
    """Return one byte of the secret with this number; number 0, the root slot's, has no mark."""
    if number > 0 and index < len(MASKED_MARK):
        return MASKED_MARK[index] ^ MASK
    mixed = (number + 1) * 0x9E3779B97F4A7C15 ^ (index + 1) * 0xD1B54A32D192ED03
    mixed = (mixed ^ mixed >> 29) * 0xBF58476D1CE4E5B9
    return mixed >> 40 & 0xFF


if __name__ == "__main__":
    os.chdir(sys.argv[1])
    run_module(load(Path("module.toml"), ModuleConfiguration), MarkingRandomness())
