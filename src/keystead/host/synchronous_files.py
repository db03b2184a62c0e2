"""Makes every write below a directory wait for the disk, for a program that does not sync its files.

Linux has a file attribute for this (``chattr +S``), which the owner of a file may set. On ext4 and XFS, new files and
directories inherit it. A power cut then leaves the same state as killing the program: all its completed writes, in
order.
"""

import errno
import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from fcntl import ioctl
from pathlib import Path
from tempfile import TemporaryFile
from typing import Final

from keystead.primitives import presence

# From <linux/fs.h>, for 64-bit x86 and ARM.
_FS_IOC_GETFLAGS: Final = 0x80086601
_FS_IOC_SETFLAGS: Final = 0x40086602
_FS_SYNC_FL: Final = 0x8
_INODE_FLAGS_STRUCT: Final = struct.Struct("i4x")
_UNSUPPORTED_ERRORS: Final = (errno.ENOTTY, errno.EOPNOTSUPP, errno.EINVAL)


def enable_synchronous_writes(directory: Path) -> None:
    """Enable synchronous writes for a directory and all its contents, if the file system supports that.

    Files lack this attribute if an older version wrote them, or if they were copied here. Raises OSError.
    """
    for path in (directory, *presence.walk(directory)):
        if path.name != presence.LOST_AND_FOUND_DIRECTORY:
            with _open_descriptor(path) as descriptor:
                _set_sync_flag_on_inode(descriptor)
    with _open_descriptor(directory.parent) as descriptor:
        os.fsync(descriptor)  # the directory itself may be new


def are_writes_synchronous(directory: Path) -> bool:
    """Whether writes to a new file in the directory wait for the disk; raises OSError."""
    if os.statvfs(directory).f_flag & os.ST_SYNCHRONOUS:
        return True
    # Some file systems accept the attribute on a directory without passing it on, so only a new file can tell.
    with TemporaryFile(dir=directory) as probe:
        return bool(_read_flags(probe.fileno()) & _FS_SYNC_FL)


def _set_sync_flag_on_inode(descriptor: int) -> None:
    flags = _read_flags(descriptor)
    if not flags & _FS_SYNC_FL:
        with _ignore_not_supported_errors():
            ioctl(descriptor, _FS_IOC_SETFLAGS, _INODE_FLAGS_STRUCT.pack(flags | _FS_SYNC_FL))
            os.fsync(descriptor)  # what was written without the attribute may still be only in memory


def _read_flags(descriptor: int) -> int:
    with _ignore_not_supported_errors():
        encoded = ioctl(descriptor, _FS_IOC_GETFLAGS, bytes(_INODE_FLAGS_STRUCT.size))
        return int(_INODE_FLAGS_STRUCT.unpack(encoded)[0])
    return 0


@contextmanager
def _ignore_not_supported_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno not in _UNSUPPORTED_ERRORS:
            raise


@contextmanager
def _open_descriptor(path: Path) -> Iterator[int]:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
