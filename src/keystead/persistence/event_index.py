"""An index of the audit events of one host's modules by account, from which an event reader serves lookups.

The index is a SQLite file that one process owns. It only holds copies of audit records, so it can be deleted and
rebuilt from the audit trails. It is therefore not synced, has no migrations, and is recreated when its format changes
or it is damaged.
"""

import sqlite3
from collections.abc import Iterable, Iterator
from functools import lru_cache
from os import statvfs
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.audit.blocks import ACCOUNT_USES, AccountEnd, AccountUses, account_digest
from keystead.core.audit.lookup import attributes
from keystead.core.audit.reading import entries_in
from keystead.core.ports import LogUsage
from keystead.core.request_ids import event_id
from keystead.identifiers import ModuleId
from keystead.primitives.digest import sha256

_FORM: Final = 1
_SCHEMA: Final = f"""
    PRAGMA user_version = {_FORM};
    CREATE TABLE trails (
        id INTEGER PRIMARY KEY, module BLOB UNIQUE, part INTEGER, end INTEGER, digest BLOB, since INTEGER, until INTEGER
    );
    CREATE TABLE accounts (id INTEGER PRIMARY KEY, trail INTEGER, account TEXT, UNIQUE (trail, account));
    CREATE TABLE uses (
        id INTEGER PRIMARY KEY, account INTEGER, before INTEGER, last INTEGER, time INTEGER, content BLOB
    );
    CREATE UNIQUE INDEX uses_by_number ON uses (account, before, last, time);
    CREATE TABLE attributes (
        account INTEGER, attribute INTEGER, before INTEGER, PRIMARY KEY (account, attribute, before)
    ) WITHOUT ROWID;
"""
_DAMAGED: Final = ("SQLITE_CORRUPT", "SQLITE_NOTADB")
_REMOVED_AT_ONCE: Final = 1_000
_NO_LIMIT: Final = 2**53 - 1


class Position(msgspec.Struct, frozen=True):
    """The position up to which a module's audit trail has been read."""

    part: int
    end: int
    """Offset of the end of the last complete block in this audit file."""
    digest: bytes
    """The digest of that block; at the start of a file, the last digest of the previous file."""


class EventIndex:
    """The audit records of each account, newest first. Used by one thread; raises sqlite3.Error if the disk fails.

    Records that the audit trail stores as a group stay together, because only whole groups can be verified.
    """

    def __init__(self, file: Path) -> None:
        """Open the index file, or create a new one."""
        self._file = file
        try:
            self._database = self._opened()
        except sqlite3.DatabaseError:
            self._database = self._made()

    def _opened(self) -> sqlite3.Connection:
        database = sqlite3.connect(self._file, isolation_level=None)
        database.execute("PRAGMA journal_mode = WAL")
        database.execute("PRAGMA synchronous = NORMAL")
        if database.execute("PRAGMA user_version").fetchone() != (_FORM,):
            database.close()
            raise sqlite3.DatabaseError("the event index has another schema version")
        return database

    def _made(self) -> sqlite3.Connection:
        for path in self._file.parent.glob(f"{self._file.name}*"):
            path.unlink()
        with sqlite3.connect(self._file) as database:
            database.executescript(_SCHEMA)
        database.close()
        return self._opened()

    def renew_if_damaged(self, error: sqlite3.Error) -> None:
        """Recreate the file if this error indicates corruption. Indexing must then start from the beginning."""
        if error.sqlite_errorname.startswith(_DAMAGED):
            self._database.close()
            self._database = self._made()

    def close(self) -> None:
        """Close the file."""
        self._database.close()

    def modules(self, account: str) -> set[ModuleId]:
        """Return the modules that an account has used."""
        found = self._database.execute(
            "SELECT module FROM trails JOIN accounts ON trails.id = trail WHERE account = ?", (account,)
        )
        return {ModuleId(module) for (module,) in found}

    def position(self, module: ModuleId) -> Position | None:
        """Return how far a module's audit trail has been read; None if it has never been read."""
        row = self._database.execute("SELECT part, end, digest FROM trails WHERE module = ?", (module,)).fetchone()
        return None if row is None else Position(*row)

    def known(self, module: ModuleId, account: str) -> tuple[int, int]:
        """Return since when an account's events are indexed (0 if all are), and the module's last event time."""
        _, since, until = self._trail(module)
        first = self._database.execute(
            "SELECT before FROM uses WHERE account = ? ORDER BY before LIMIT 1", (self._known_account(module, account),)
        ).fetchone()
        return 0 if first == (0,) else since, until

    def begin(self, module: ModuleId, position: Position) -> None:
        """Delete a module's indexed events, and restart indexing at this position."""
        with self._database:
            self._database.execute("BEGIN")
            for table in ("attributes", "uses"):
                self._database.execute(
                    f"DELETE FROM {table} WHERE account IN "  # noqa: S608 - one of the two names above
                    "(SELECT accounts.id FROM accounts JOIN trails ON trails.id = trail WHERE module = ?)",
                    (module,),
                )
            self._database.execute(
                "DELETE FROM accounts WHERE trail = (SELECT id FROM trails WHERE module = ?)", (module,)
            )
            self._database.execute(
                "INSERT INTO trails (module, part, end, digest, since, until) VALUES (?, ?, ?, ?, 0, 0) "
                "ON CONFLICT (module) DO UPDATE SET "
                "part = excluded.part, end = excluded.end, digest = excluded.digest, since = 0, until = 0",
                (module, position.part, position.end, position.digest),
            )

    def add(
        self,
        module: ModuleId,
        added: Iterable[bytes],
        position: Position,
        *,
        has_earlier: bool = False,
    ) -> None:
        """Add the next encoded AccountRecords of a module's audit trail, up to this position; raises FormatError.

        ``has_earlier`` is true if the audit trail has records before the audit file that contains these.
        """
        with self._database:
            self._database.execute("BEGIN")
            trail, since, until = self._trail(module)
            if has_earlier and not until:
                since = _NO_LIMIT  # until the first record is indexed
            for encoded in added:
                uses = ACCOUNT_USES.decode(encoded)
                until = max(until, uses.time)  # a clock may be set back, and times are searched
                since = min(since, until)
                account, before = self._account(trail, uses.account), uses.before.uses
                self._database.execute(
                    "INSERT INTO uses (account, before, last, time, content) VALUES (?, ?, ?, ?, ?)",
                    (account, before, uses.last, until, encoded),
                )
                self._database.executemany(
                    "INSERT INTO attributes VALUES (?, ?, ?)",
                    [(account, number, before) for number in _attributes(module, uses)],
                )
            self._database.execute(
                "UPDATE trails SET part = ?, end = ?, digest = ?, since = ?, until = ? WHERE id = ?",
                (position.part, position.end, position.digest, since, until, trail),
            )

    def _trail(self, module: ModuleId) -> tuple[int, int, int]:
        """Return the row ID of an audit trail, and the start and end times of its indexed events."""
        found = self._database.execute("SELECT id, since, until FROM trails WHERE module = ?", (module,)).fetchone()
        if found is None:
            raise sqlite3.IntegrityError("the event index was recreated")
        return found[0], found[1], found[2]

    def _account(self, trail: int, account: str) -> int:
        found = self._database.execute(
            "SELECT id FROM accounts WHERE trail = ? AND account = ?", (trail, account)
        ).fetchone()
        if found is None:
            added = self._database.execute("INSERT INTO accounts (trail, account) VALUES (?, ?)", (trail, account))
            return int(added.lastrowid or 0)
        return int(found[0])

    def _known_account(self, module: ModuleId, account: str) -> int | None:
        found = self._database.execute(
            "SELECT accounts.id FROM accounts JOIN trails ON trails.id = trail WHERE module = ? AND account = ?",
            (module, account),
        ).fetchone()
        return None if found is None else int(found[0])

    def ends(self, module: ModuleId) -> dict[str, AccountEnd]:
        """Return the end of each account's hash chain among the module's indexed events."""
        found = self._database.execute(
            "SELECT accounts.account, max(before), last, content FROM uses JOIN accounts ON accounts.id = uses.account "
            "JOIN trails ON trails.id = trail WHERE module = ? GROUP BY accounts.id",
            (module,),
        )
        return {account: AccountEnd(last, account_digest(content)) for account, _, last, content in found}

    def last_use(self, module: ModuleId, account: str) -> int:
        """Return the sequence number of the account's last indexed record; 0 if there is none."""
        found = self._database.execute(
            "SELECT last FROM uses WHERE account = ? ORDER BY before DESC LIMIT 1",
            (self._known_account(module, account),),
        ).fetchone()
        return 0 if found is None else int(found[0])

    def uses_until(self, module: ModuleId, account: str, time: int) -> int:
        """Return the sequence number of the account's last record up to this time.

        If there is no later record, the result may be any higher number.
        """
        known = self._known_account(module, account)
        low, high = 0, _NO_LIMIT
        while low < high:
            middle = (low + high) // 2
            found = self._database.execute(
                "SELECT before, time FROM uses WHERE account = ? AND before <= ? ORDER BY before DESC LIMIT 1",
                (known, middle),
            ).fetchone()
            if found is not None and found[1] > time:
                high = found[0]
            else:
                low = middle + 1
        return low

    def uses(
        self, module: ModuleId, account: str, last: int, attribute: str = "", value: str = ""
    ) -> Iterator[tuple[int, bytes]]:
        """Yield the account's encoded records up to sequence number ``last``, newest first, each with its time.

        With an attribute, yields only the groups that may match it.
        """
        known = self._known_account(module, account)
        columns = "SELECT time, content FROM uses"
        if attribute:
            yield from self._database.execute(
                f"{columns} JOIN attributes USING (account, before) "
                "WHERE account = ? AND attribute = ? AND before < ? ORDER BY before DESC",
                (known, _number(attribute, value), last),
            )
        else:
            yield from self._database.execute(
                f"{columns} WHERE account = ? AND before < ? ORDER BY before DESC", (known, last)
            )

    def usage(self) -> LogUsage:
        """Return the oldest records' row ID and time, and the used and free disk space."""
        pages, unused, size = [
            int(self._database.execute(f"PRAGMA {name}").fetchone()[0])
            for name in ("page_count", "freelist_count", "page_size")
        ]
        oldest = self._database.execute("SELECT id, time FROM uses ORDER BY id LIMIT 1").fetchone()
        number, changed = oldest or (0, 0)
        disk = statvfs(self._file.parent)
        free = disk.f_bavail * disk.f_frsize + unused * size
        return LogUsage(number, changed, (pages - unused) * size, free, disk.f_blocks * disk.f_frsize)

    def remove_oldest(self) -> None:
        """Delete one batch of the oldest records."""
        rows = self._database.execute(
            "SELECT uses.id, accounts.id, trails.id, module, before, time, content FROM uses "
            "JOIN accounts ON accounts.id = uses.account JOIN trails ON trails.id = trail "
            "ORDER BY uses.id LIMIT ?",
            (_REMOVED_AT_ONCE,),
        ).fetchall()
        with self._database:
            self._database.execute("BEGIN")
            for number, account, trail, module, before, time, content in rows:
                self._database.executemany(
                    "DELETE FROM attributes WHERE account = ? AND attribute = ? AND before = ?",
                    [(account, one, before) for one in _attributes(module, ACCOUNT_USES.decode(content))],
                )
                self._database.execute("DELETE FROM uses WHERE id = ?", (number,))
                self._database.execute("UPDATE trails SET since = max(since, ?) WHERE id = ?", (time + 1, trail))


def _attributes(module: ModuleId, uses: AccountUses) -> set[int]:
    # Many requests in a frame differ in nothing but their ids.
    different = tuple({(use.standing, use.keys): use for use in uses.uses}.values())
    found = {one for entry in entries_in(module, replace(uses, uses=different)) for one in attributes(entry)}
    return {_number(*one) for one in found} | {_number("EventId", event_id(use.id)) for use in uses.uses}


@lru_cache(4096)
def _number(attribute: str, value: str) -> int:
    """Return the hash under which an attribute is indexed. Hashes can collide, so readers must compare the values."""
    return int.from_bytes(sha256(f"{attribute}={value}".encode())[:7], "big")
