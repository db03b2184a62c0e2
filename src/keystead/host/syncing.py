"""Makes files and their names survive a power cut. Every function raises OSError."""

import errno
import os
import sys
from contextlib import suppress
from pathlib import Path


def sync_with_parent(path: Path) -> None:
    """Make a file or directory durable, and also its name."""
    sync_path(path)
    sync_path(path.resolve().parent)


def sync_path(path: Path) -> None:
    """Make the content of a file, or the names in a directory, durable. Not for Windows."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)  # a named pipe would block
        try:
            sync_descriptor(descriptor)
        finally:
            os.close(descriptor)
    except OSError as error:
        if error.errno not in {errno.EACCES, errno.EINVAL}:
            raise
        os.sync()  # the user may not read the directory, or its file system cannot sync one by itself


def sync_descriptor(descriptor: int) -> None:
    """Make an open file or directory durable."""
    os.fsync(descriptor)
    if sys.platform == "darwin":
        import fcntl  # noqa: PLC0415 - Windows has none

        # On macOS, fsync leaves the data in the drive's cache, and the file may be the only copy of a suspended key.
        with suppress(OSError):  # network file systems do not support this
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
