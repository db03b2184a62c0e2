"""Commits the changes of the event index together, so that a page that many of them touch is written only once.

A crash or an error loses the uncommitted changes. They include the read positions, so the events are indexed again.
"""

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

_MAX_TICKS: Final = 60
_QUIET_TICKS: Final = 2
_MAX_RECORD_BYTES: Final = 4 * 1024 * 1024
_PAGE_CACHE_KIB: Final = 16 * 1024
"""SQLite writes pages before the commit if they do not fit into its cache."""


class GroupedCommits:
    """The transactions of one connection. Each change is committed by itself until the first ``tick``."""

    def __init__(self, database: sqlite3.Connection) -> None:
        database.execute(f"PRAGMA cache_size = -{_PAGE_CACHE_KIB}")
        self._database = database
        self._is_grouping = False
        self._ticks_left = self._quiet_ticks = self._record_bytes = 0
        self._rows_at_tick = self._rows_at_commit = database.total_changes

    @contextmanager
    def change(self) -> Iterator[None]:
        """Make a change in the block. If it fails, all uncommitted changes are undone."""
        with self._undoing_on_error():
            if not self._database.in_transaction:
                self._database.execute("BEGIN")
            yield
        is_empty = self._database.total_changes == self._rows_at_commit
        if is_empty or not self._is_grouping or self._record_bytes > _MAX_RECORD_BYTES:
            self.commit()

    def count_record(self, content: bytes) -> None:
        """Count a record that a change adds or removes towards the size limit of a transaction."""
        self._record_bytes += len(content)

    def tick(self) -> None:
        """Commit if the changes have paused, or have waited long enough. Call this once a second."""
        rows = self._database.total_changes
        self._quiet_ticks = self._quiet_ticks + 1 if rows == self._rows_at_tick else 0
        self._rows_at_tick = rows
        self._ticks_left -= 1
        if self._ticks_left <= 0 or self._quiet_ticks >= _QUIET_TICKS:
            self.commit()
            self._ticks_left, self._is_grouping = _MAX_TICKS, True

    def commit(self) -> None:
        """Commit all changes so far."""
        with self._undoing_on_error():
            self._database.commit()
        self._record_bytes, self._rows_at_commit = 0, self._database.total_changes

    @contextmanager
    def _undoing_on_error(self) -> Iterator[None]:
        try:
            yield
        except BaseException:
            # Stop grouping for a while. Otherwise a bad trail would keep undoing the progress of the others, and a full
            # disk the removals that make room.
            self._ticks_left, self._is_grouping = _MAX_TICKS, False
            self._database.rollback()
            raise
