"""A coordinator's index of each key's current records, in a SQLite file (``spec/journal.md``, section 6)."""

import asyncio
import json
import sqlite3
import struct
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

from keystead.core import current_records
from keystead.core.current_records import FINGERPRINT_BYTES, Fingerprint
from keystead.core.journal import Checkpoint, JournalEntry
from keystead.errors import RepositoryUnavailable
from keystead.identifiers import KeyId
from keystead.persistence.database import Queries, Transaction, Value
from keystead.persistence.engines import sqlite
from keystead.persistence.value_lists import build_placeholders
from keystead.primitives import presence

INDEX_SUFFIX: Final = ".index"
_CREATE_TABLES_SQL: Final = """
CREATE TABLE IF NOT EXISTS records (
    key_id TEXT PRIMARY KEY, fingerprints BLOB NOT NULL, is_reported INTEGER NOT NULL DEFAULT 0
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS progress (id INTEGER PRIMARY KEY, epoch INTEGER, position INTEGER, hash BLOB);
"""
_SELECT_PROGRESS: Final = "SELECT epoch, position, hash FROM progress"
_SAVE_PROGRESS: Final = "REPLACE INTO progress VALUES (1, ?, ?, ?)"
_SELECT_FINGERPRINTS: Final = "SELECT fingerprints FROM records WHERE key_id = ?"
_SELECT_RANGE: Final = "SELECT * FROM records WHERE key_id BETWEEN ? AND ? ORDER BY key_id LIMIT ?"
_SELECT_KEYS: Final = """
SELECT json_group_object(key_id, hex(fingerprints)) FROM records WHERE key_id IN (SELECT value FROM json_each(?))
"""
"""Returns one row, because each row releases the GIL, which then has to be won back from another thread."""
_ADD_KEY: Final = "INSERT INTO records (key_id, fingerprints) VALUES (?, ?) ON CONFLICT DO NOTHING"
_SAVE_KEYS: Final = """
INSERT INTO records (key_id, fingerprints) VALUES {rows}
ON CONFLICT (key_id) DO UPDATE SET fingerprints = excluded.fingerprints
"""
_KEYS_PER_STATEMENT: Final = 128
_SET_REPORTED: Final = "UPDATE records SET is_reported = ? WHERE key_id = ?"


class IndexedKey(NamedTuple):
    """A key's entry in the index."""

    current: tuple[Fingerprint, ...]
    is_reported: bool
    """Whether this coordinator has found the key rolled back."""


class KeyIndex:
    """Opens its file when it is first needed. Every method may raise RepositoryUnavailable."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._database: sqlite.SqliteDatabase | None = None

    async def read_progress(self) -> Checkpoint | None:
        """Return the last journal entry that was added; None if there is none."""
        rows = await (await self._open()).fetch(_SELECT_PROGRESS)
        return Checkpoint(*rows[0]) if rows else None

    async def read_range(self, first: str, last: str, limit: int) -> dict[KeyId, IndexedKey]:
        """Return the first ``limit`` keys with IDs in a range, in order."""
        rows = await (await self._open()).fetch(_SELECT_RANGE, (first, last, limit))
        return {key_id: IndexedKey(_split(joined), bool(is_reported)) for key_id, joined, is_reported in rows}

    async def read_keys(self, key_ids: Sequence[KeyId]) -> dict[KeyId, tuple[Fingerprint, ...]]:
        """Return the current records of those of these keys that the index has."""
        return await _read_keys(key_ids, await self._open())

    async def add_entries(self, entries: Sequence[JournalEntry]) -> None:
        """Follow durable journal entries. Adding an entry again changes nothing, and a new epoch empties the index."""
        await (await self._open()).write(partial(_add_entries, entries))

    async def add_unknown_keys(self, stored: Mapping[KeyId, Fingerprint]) -> None:
        """Take the stored records as current for the keys that the index does not have."""
        statements = [(_ADD_KEY, row) for row in stored.items()]
        await (await self._open()).write(lambda transaction: transaction.execute_all(statements))

    async def set_reported(self, key_ids: Iterable[KeyId], *, is_reported: bool) -> None:
        """Remember whether these keys are reported as rolled back."""
        statements = [(_SET_REPORTED, (int(is_reported), key_id)) for key_id in key_ids]
        await (await self._open()).write(lambda transaction: transaction.execute_all(statements))

    async def clear(self) -> None:
        """Forget all keys and journal entries."""
        await (await self._open()).write(_clear)

    async def close(self) -> None:
        """Close the file."""
        database, self._database = self._database, None
        if database is not None:
            await database.close()

    async def _open(self) -> sqlite.SqliteDatabase:
        if self._database is None:
            await asyncio.to_thread(self._create)
            self._database = sqlite.SqliteDatabase(self.path)
        return self._database

    def _create(self) -> None:
        try:
            self.path.parent.mkdir(mode=0o700, exist_ok=True)
            self.path.touch(mode=0o600)  # SQLite would make it readable for others
            with closing(sqlite.connect_to_write(self.path)) as connection:
                connection.executescript(_CREATE_TABLES_SQL)
        except OSError as error:
            raise RepositoryUnavailable(f"cannot create {self.path}: {error.strerror}") from None
        except sqlite3.Error as error:
            raise sqlite.to_unavailable_error(error) from None


def read_current_records(
    path: Path, key_ids: Iterable[KeyId]
) -> tuple[Checkpoint | None, dict[KeyId, tuple[Fingerprint, ...]]]:
    """Return the last entry of another process's index, and these keys' records as of that entry.

    Raises RepositoryUnavailable.
    """
    if not presence.exists(path):
        return None, {}
    with sqlite.open_read_only(path) as connection:
        connection.execute("BEGIN")
        progress = connection.execute(_SELECT_PROGRESS).fetchone()
        rows = {key_id: connection.execute(_SELECT_FINGERPRINTS, (key_id,)).fetchone() for key_id in key_ids}
    current = {key_id: _split(row[0]) if row else () for key_id, row in rows.items()}
    return Checkpoint(*progress) if progress else None, current


async def _add_entries(entries: Sequence[JournalEntry], transaction: Transaction) -> None:
    progress = await transaction.fetch(_SELECT_PROGRESS)
    epoch = progress[0][0] if progress else 0
    for entry in entries:
        if entry.epoch > epoch:
            await _clear(transaction)
            epoch = entry.epoch
        if entry.epoch == epoch:
            replacements = list(chain.from_iterable(map(current_records.list_replacements, entry.changes)))
            for start in range(0, len(replacements), _KEYS_PER_STATEMENT):
                await _add_replacements(replacements[start : start + _KEYS_PER_STATEMENT], transaction)
    await transaction.execute(_SAVE_PROGRESS, (epoch, entries[-1].position, entries[-1].hash))


async def _add_replacements(replacements: Sequence[current_records.Replacement], transaction: Transaction) -> None:
    records = await _read_keys([replacement.key_id for replacement in replacements], transaction)
    for replacement in replacements:
        before = records.get(replacement.key_id, ())
        records[replacement.key_id] = current_records.apply_replacement(before, replacement)
    values: list[Value] = []
    for key_id, current in records.items():
        values += (key_id, b"".join(current))
    await transaction.execute(_SAVE_KEYS.format(rows=build_placeholders(len(records), "TEXT", "BLOB")), values)


async def _read_keys(key_ids: Sequence[KeyId], queries: Queries | Transaction) -> dict[KeyId, tuple[Fingerprint, ...]]:
    records: dict[KeyId, tuple[Fingerprint, ...]] = {}
    # A key can have 16 KiB of hexadecimal fingerprints, and SQLite limits the size of a value.
    for start in range(0, len(key_ids), _KEYS_PER_STATEMENT):
        ((found,),) = await queries.fetch(_SELECT_KEYS, (json.dumps(key_ids[start : start + _KEYS_PER_STATEMENT]),))
        records |= {key_id: _split(bytes.fromhex(joined)) for key_id, joined in json.loads(found).items()}
    return records


async def _clear(transaction: Transaction) -> None:
    await transaction.execute("DELETE FROM records")
    await transaction.execute("DELETE FROM progress")


def _split(joined: bytes) -> tuple[Fingerprint, ...]:
    return struct.unpack_from(f"{FINGERPRINT_BYTES}s" * (len(joined) // FINGERPRINT_BYTES), joined)
