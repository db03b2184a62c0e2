"""Reads when a file was created. Unlike its other times, no program can set this one, and ``chmod`` keeps it."""

import os
import struct
from pathlib import Path
from typing import Final

# Python has no binding for statx(2). These values are from <linux/stat.h> and <fcntl.h>, on every architecture.
_AT_FDCWD: Final = -100
_AT_SYMLINK_NOFOLLOW: Final = 0x100
_STATX_BTIME: Final = 0x800
_STATX_STRUCT: Final = struct.Struct("=I76xqI164x")
"""Selects ``stx_mask`` and the two parts of ``stx_btime``."""
NS_PER_SECOND: Final = 1_000_000_000


def read_birth_time_ns(path: Path) -> int:
    """Return the creation time, or else the change time, which is never earlier; raises OSError.

    Some file systems, such as NFS version 3, store no creation time.
    """
    import ctypes  # noqa: PLC0415 - no service needs it for this

    statx = getattr(ctypes.CDLL(None), "statx", None)
    result = ctypes.create_string_buffer(_STATX_STRUCT.size)
    if statx is not None and statx(_AT_FDCWD, os.fsencode(path), _AT_SYMLINK_NOFOLLOW, _STATX_BTIME, result) == 0:
        mask, seconds, nanoseconds = _STATX_STRUCT.unpack(result.raw)
        if mask & _STATX_BTIME and seconds:
            return int(seconds * NS_PER_SECOND + nanoseconds)
    return path.lstat().st_ctime_ns
