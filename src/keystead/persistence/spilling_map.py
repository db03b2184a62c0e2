"""A mapping that moves to a nameless file when it grows, for work that has an item for every key."""

import errno
import sqlite3
import weakref
from collections.abc import Iterator, MutableMapping, Sequence
from functools import partial
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any, Final

import msgspec

from keystead.core.backup.inventory import MapFactory

_MAX_MEMORY_BYTES: Final = 512 * 1024
_ITEM_OVERHEAD_BYTES: Final = 100
_CREATE: Final = """
PRAGMA journal_mode = OFF;
PRAGMA synchronous = OFF;
PRAGMA cache_size = -512;  -- KiB
BEGIN;  -- never committed, so SQLite does not look for the file's name again
CREATE TABLE items (key BLOB PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID;
"""
_encode: Final = msgspec.msgpack.Encoder().encode


def spill_into(directory: Path | None) -> MapFactory:
    """Return a factory of maps that use the disk of a directory, or else that of the temporary directory."""
    return partial(SpillingMap, directory)


def spill_beside(database: Path) -> MapFactory:
    """Return a factory of maps that use the disk which has room for this copy of a database."""
    return spill_into(database.resolve().parent)


class SpillingMap[K, V](MutableMapping[K, V]):
    """Its items have no order, and must not be secrets. Its methods raise OSError."""

    def __init__(self, directory: Path | None, key_type: type[K], value_type: type[V]) -> None:
        """The directory must exist for as long as items are added."""
        self._directory = directory
        self._decode_key = msgspec.msgpack.Decoder(key_type).decode
        self._decode_value = msgspec.msgpack.Decoder(value_type).decode
        self._recent: dict[bytes, bytes] = {}
        self._recent_bytes = 0
        self._file: sqlite3.Connection | None = None

    def __setitem__(self, key: K, value: V) -> None:
        name, content = _encode(key), _encode(value)
        if name not in self._recent:
            self._recent_bytes += len(name) + len(content) + _ITEM_OVERHEAD_BYTES
        self._recent[name] = content
        if self._recent_bytes > _MAX_MEMORY_BYTES:
            self._write_recent_items()

    def __getitem__(self, key: K) -> V:
        name = _encode(key)
        if name in self._recent:
            return self._decode_value(self._recent[name])
        for (content,) in self._query("SELECT value FROM items WHERE key = ?", (name,)):
            return self._decode_value(content)
        raise KeyError(key)

    def __delitem__(self, key: K) -> None:
        raise NotImplementedError

    def __iter__(self) -> Iterator[K]:
        yield from map(self._decode_key, self._recent)
        for (name,) in self._query("SELECT key FROM items"):
            if name not in self._recent:
                yield self._decode_key(name)

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __bool__(self) -> bool:
        return bool(self._recent or self._file)

    def _query(self, statement: str, values: Sequence[bytes] = ()) -> Iterator[Any]:
        try:
            yield from self._file.execute(statement, values) if self._file else ()
        except sqlite3.Error as error:
            raise OSError(errno.EIO, f"cannot read a temporary file: {error}") from None

    def _write_recent_items(self) -> None:
        try:
            if self._file is None:
                with NamedTemporaryFile(dir=self._directory) as file:
                    self._file = sqlite3.connect(file.name, isolation_level=None, check_same_thread=False)
                    weakref.finalize(self, self._file.close)
                    self._file.executescript(_CREATE)
            self._file.executemany("INSERT OR REPLACE INTO items VALUES (?, ?)", sorted(self._recent.items()))
        except sqlite3.Error as error:
            raise OSError(errno.ENOSPC, f"cannot write a temporary file: {error}") from None
        self._recent, self._recent_bytes = {}, 0
