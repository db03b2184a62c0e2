"""Locks a directory against other processes. The lock ends with its holders, even if they are killed."""

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

_LOCK_FILE: Final = "lock"
_RETRY_INTERVAL_MS: Final = 200
"""Python handles Ctrl-C only between two attempts."""

if sys.platform == "win32":
    import sqlite3

    @contextmanager
    def lock_private_directory(directory: Path, before_waiting: Callable[[], None]) -> Iterator[tuple[int, ...]]:
        """Hold the lock. Yields no descriptors, because a process cannot inherit a lock on Windows.

        Windows has no flock. SQLite takes the system's file locks there, and unlike ``msvcrt`` it also runs in tests
        on Linux.
        """
        with closing(sqlite3.connect(directory / _LOCK_FILE, timeout=0, isolation_level=None)) as database:
            if not _try_to_lock(database):
                before_waiting()
                database.execute(f"PRAGMA busy_timeout = {_RETRY_INTERVAL_MS}")
                while not _try_to_lock(database):
                    pass
            yield ()

    def _try_to_lock(database: sqlite3.Connection) -> bool:
        try:
            database.execute("BEGIN EXCLUSIVE")
        except sqlite3.Error as error:
            if error.sqlite_errorcode != sqlite3.SQLITE_BUSY:
                raise OSError(0, f"cannot lock the cache of sign-ins: {error}") from None
            return False
        return True

else:
    import fcntl

    from keystead.host.safe_paths import resolve_private_directory

    @contextmanager
    def lock_private_directory(directory: Path, before_waiting: Callable[[], None]) -> Iterator[tuple[int, ...]]:
        """Hold the lock, and yield the descriptors through which another process can inherit it.

        Raises ForbiddenError if other users could replace the directory's files.
        """
        resolve_private_directory(directory)
        lock = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                before_waiting()
                fcntl.flock(lock, fcntl.LOCK_EX)
            yield (lock,)
        finally:
            os.close(lock)
