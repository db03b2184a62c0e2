"""Numbered locks that several processes share, and that end with their holder's process."""

import fcntl
import os
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from enum import Enum
from pathlib import Path
from struct import Struct
from typing import Final, Protocol, TypeAlias

LOCK_NUMBER_BITS: Final = 62
"""A number of this size is both a valid file offset and a PostgreSQL BIGINT."""
_FLOCK_STRUCT: Final = Struct("hhqqi4x")
"""``struct flock``: type, whence, start, length and process ID."""
Release: TypeAlias = Callable[[], None]
"""Releases the locks of one acquisition. Call it once."""


class LockMode(Enum):
    """How a lock is taken."""

    SHARED = "shared"
    EXCLUSIVE = "exclusive"
    PROBE = "probe"
    """Like ``SHARED``, but the lock is released at once."""


class LockTable(Protocol):
    """Excludes other processes. Holders within one process must coordinate among themselves."""

    async def try_acquire(self, locks: Mapping[int, LockMode], on_loss: Callable[[], None]) -> Release | None:
        """Take all locks, or return None and keep none if one is busy; raises RepositoryUnavailable.

        ``on_loss`` is called if the locks end before they are released.
        """


class FileLockTable(LockTable):
    """Locks for the processes of one host: open file description locks on single bytes of an empty file (fcntl(2))."""

    def __init__(self, path: Path) -> None:
        """Create the file unless it exists; raises OSError."""
        self._path = path
        os.close(self._open_file())

    async def try_acquire(self, locks: Mapping[int, LockMode], on_loss: Callable[[], None]) -> Release | None:  # noqa: ARG002 - never lost
        """Take all locks, or return None and keep none if one is busy."""
        with ExitStack() as stack:
            descriptor = self._open_file()
            stack.callback(os.close, descriptor)
            for number, mode in locks.items():
                try:
                    _set_lock(descriptor, number, fcntl.F_WRLCK if mode is LockMode.EXCLUSIVE else fcntl.F_RDLCK)
                except BlockingIOError:
                    return None
                if mode is LockMode.PROBE:
                    _set_lock(descriptor, number, fcntl.F_UNLCK)
            return stack.pop_all().close

    def _open_file(self) -> int:
        return os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)


def _set_lock(descriptor: int, offset: int, lock_type: int) -> None:
    fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, _FLOCK_STRUCT.pack(lock_type, os.SEEK_SET, offset, 1, 0))
