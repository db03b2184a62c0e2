"""Gives a stopped installation the journal and the backup segments that days of the reference load leave."""

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from itertools import count, cycle
from pathlib import Path
from typing import Final

from msgspec.structs import astuple, replace

from keystead.backup.state import continuous_files, state_files
from keystead.backup.target.locations import open_segment_store
from keystead.backup.target.targets import format_segment_name
from keystead.core import journal
from keystead.core.backup.catalog import DAY_MS
from keystead.core.backup.segments import SegmentReference, seal_segment
from keystead.core.keys.record import KeyChange, KeyTransaction
from keystead.host.data_directory import SQLITE_FILE
from keystead.primitives.digest import sha256
from keystead.primitives.sealing import NONCE_BYTES

KEYS_USED_PER_HOUR: Final = 5000
CHANGES_PER_DAY: Final = 100
USE_INTERVAL_MS: Final = 3_600_000 // KEYS_USED_PER_HOUR
_SELECT_KEYS: Final = "SELECT key_id, account, region, head_hash, head, head_domain_key FROM keys"
_INSERT_ENTRY: Final = """
INSERT INTO journal (epoch, position, created, previous, content, hash, total_bytes) VALUES (?, ?, ?, ?, ?, ?, ?)
"""


class _SegmentWriter:
    """Continues a host's chain of segments. Unlike the coordinator, it does not wait for the disk."""

    def __init__(self, data: Path) -> None:
        self._data = data
        settings = continuous_files.read_state_file(data, state_files.SETTINGS_FILE, state_files.BackupSettings)
        self._progress = continuous_files.read_state_file(data, state_files.PROGRESS_FILE, state_files.BackupProgress)
        self._key = settings.stream_key
        self._directory = Path(settings.target, settings.place.stream_id)
        store = open_segment_store(settings.target, None, self._key)
        self._link, self.last = store.read(self._progress.segment.number)

    def write(self, entries: list[journal.JournalEntry]) -> None:
        empty = replace(self.last, previous=self._link, after=self.last.checkpoint, documents={}, registers={})
        self.last = replace(empty, time=entries[-1].time, entries=tuple(entries))
        number = self._link.number + 1
        content = seal_segment(self._key, number, self.last, os.urandom(NONCE_BYTES))
        (self._directory / format_segment_name(number)).write_bytes(content)
        self._link = SegmentReference(number, sha256(content))

    def save_progress(self) -> None:
        progress = replace(self._progress, segment=self._link, complete_at=self.last.time)
        continuous_files.write_state_file(self._data, state_files.PROGRESS_FILE, progress)


def add_days(data: Path, days: int, segment_interval_ms: int) -> None:
    """Append entries and segments from the time of the last segment on. The target must be a directory."""
    writer = _SegmentWriter(data)
    end = writer.last.time + days * DAY_MS
    with closing(sqlite3.connect(data / SQLITE_FILE)) as database, database:
        keys = [KeyTransaction((KeyChange(*row),)) for row in database.execute(_SELECT_KEYS)]
        (total_bytes,) = database.execute("SELECT max(total_bytes) FROM journal").fetchone()
        database.execute("DELETE FROM journal WHERE created < ?", (end - journal.RETENTION_MS,))
        waiting = []
        for entry, is_change in _generate_entries(keys, writer.last.checkpoint, writer.last.time):
            total_bytes += len(entry.content)
            if entry.time >= end - journal.RETENTION_MS:
                database.execute(_INSERT_ENTRY, (*astuple(entry), total_bytes))
            waiting.append(entry)
            if is_change or entry.time >= min(writer.last.time + segment_interval_ms, end):
                writer.write(waiting)
                waiting.clear()
            if entry.time >= end:
                break
    writer.save_progress()


def _generate_entries(
    keys: list[KeyTransaction], checkpoint: journal.Checkpoint, start: int
) -> Iterator[tuple[journal.JournalEntry, bool]]:
    """Yield entries that replace each key's record with itself, and whether each counts as more than a use."""
    for number, key in zip(count(1), cycle(keys)):
        is_change = number % (24 * KEYS_USED_PER_HOUR // CHANGES_PER_DAY) == 0
        event = journal.KeysChangedEvent(key) if is_change else journal.KeysUsedEvent(key)
        entry = journal.build_entry(checkpoint, [journal.CHANGE_CODEC.encode(event)], start + number * USE_INTERVAL_MS)
        checkpoint = entry.checkpoint
        yield entry, is_change
