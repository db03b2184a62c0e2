"""Anonymous files that are on no disk. They exist only on Linux."""

import ctypes
import os
from typing import Final

_MFD_CLOEXEC: Final = 1


def create_memory_file(name: str) -> int:
    """Return the descriptor of a new, empty file; raises OSError. The name only labels it in ``/proc``."""
    # Portable builds of Python, such as that of conda-forge, have no os.memfd_create.
    descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), _MFD_CLOEXEC)
    if descriptor < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return descriptor
