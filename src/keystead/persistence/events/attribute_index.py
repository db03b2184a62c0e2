"""Finds the groups of audit records in the event index by the attributes of LookupEvents.

Attributes are random values, so each would dirty a page of its own in a B-tree. They are therefore the *terms* of a
full-text table, which SQLite writes in sorted runs and merges later. A match may be false, because hashes collide and
the terms of a replaced trail remain. Readers must compare the values.

Before format level 13, the index is the B-tree ``attributes``. It stays in use until all groups have their terms.
"""

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from keystead.core.audit.blocks import AuditRecordsForAccount
from keystead.core.audit.lookup import list_lookup_attributes
from keystead.core.audit.reading import iter_entries
from keystead.core.request_ids import derive_event_id
from keystead.identifiers import ModuleId
from keystead.primitives.digest import sha256

MIN_FORMAT_LEVEL_FOR_TERMS: Final = 13
SCHEMA_VERSION_WITH_TERMS: Final = 3
# The groups up to the row `last` of `uses` have their terms. Version 0.12 ignores this table.
CONVERSION_SCHEMA: Final = "CREATE TABLE IF NOT EXISTS conversion (id INTEGER PRIMARY KEY, last INTEGER)"
_TERMS_SCHEMA: Final = """
    CREATE VIRTUAL TABLE terms USING fts5 (text, content = '', columnsize = 0, detail = none, tokenize = ascii)
"""
_ALL_ROWS: Final = 2**63 - 1
_EVENT_ID: Final = "EventId"
_SELECT_BY_TERM: Final = """
    SELECT time, content FROM terms CROSS JOIN uses ON id = terms.rowid
    WHERE terms MATCH ?2 AND account = ?1 AND terms.rowid <= coalesce(
        (SELECT id FROM uses WHERE account = ?1 AND before < ?3 ORDER BY before DESC LIMIT 1), 0
    ) ORDER BY terms.rowid DESC
"""
_SELECT_BY_HASH: Final = """
    SELECT time, content FROM attributes CROSS JOIN uses USING (account, before)
    WHERE account = ? AND attribute = ? AND before < ? ORDER BY before DESC
"""
_SELECT_BY_EVENT_TERMS: Final = """
    SELECT uses.account, content FROM terms CROSS JOIN uses ON uses.id = terms.rowid
    CROSS JOIN accounts ON accounts.id = uses.account WHERE accounts.account = ? AND terms MATCH ?
"""
_SELECT_BY_EVENT_HASHES: Final = """
    SELECT account, content FROM uses WHERE (account, before) IN (
        SELECT attributes.account, before FROM trails
        CROSS JOIN accounts ON accounts.trail = trails.id AND accounts.account = ?
        CROSS JOIN json_each(?) AS event_id
        CROSS JOIN attributes ON attributes.account = accounts.id AND attribute = event_id.value
    )
"""
_DELETE_FIRST_HASHES: Final = """
    DELETE FROM attributes WHERE (account, attribute, before) IN (
        SELECT account, attribute, before FROM attributes ORDER BY account, attribute, before LIMIT 10000
    )
"""


class GroupAttributes(NamedTuple):
    """The hashed attributes of one group of records."""

    account: int
    before: int
    event_ids: Sequence[int]
    others: Sequence[int]

    def format_terms(self) -> str:
        """Return the text that is indexed for the group."""
        other_terms = [_format_term(self.account, attribute) for attribute in self.others]
        terms = {*map(_format_event_term, self.event_ids), *other_terms}
        return " ".join(terms)

    def list_rows(self) -> list[tuple[int, int, int]]:
        """Return the group's rows in the table ``attributes``."""
        return [(self.account, attribute, self.before) for attribute in {*self.event_ids, *self.others}]


def hash_attributes(module: ModuleId, account: int, uses: AuditRecordsForAccount) -> GroupAttributes:
    """Return the attributes of a group. ``account`` is the row ID of its account."""
    # Many requests in a batch differ only in their IDs, so the other attributes are computed once for all of them.
    different = tuple({(use.claims_index, use.keys, use.code): use for use in uses.uses}.values())
    found = {
        pair for entry in iter_entries(module, replace(uses, uses=different)) for pair in list_lookup_attributes(entry)
    }
    event_ids = [_hash_attribute(_EVENT_ID, derive_event_id(use.id)) for use in uses.uses]
    others = [_hash_attribute(name, value) for name, value in found if name != _EVENT_ID]
    return GroupAttributes(account, uses.before.uses, event_ids, others)


def add_attributes(database: sqlite3.Connection, row: int, attributes: GroupAttributes) -> None:
    """Index the group in this row of ``uses``."""
    converted = read_last_converted_row(database)
    if row <= converted:  # during a conversion, only if the ID of a deleted row is used again
        _add_terms(database, row, attributes)
    if converted != _ALL_ROWS:
        database.executemany("INSERT OR IGNORE INTO attributes VALUES (?, ?, ?)", attributes.list_rows())


def remove_attributes(database: sqlite3.Connection, row: int, attributes: GroupAttributes) -> None:
    """Undo ``add_attributes``."""
    converted = read_last_converted_row(database)
    if row <= converted:
        database.execute(
            "INSERT INTO terms (terms, rowid, text) VALUES ('delete', ?, ?)", (row, attributes.format_terms())
        )
    if converted != _ALL_ROWS:
        database.executemany(
            "DELETE FROM attributes WHERE account = ? AND attribute = ? AND before = ?", attributes.list_rows()
        )


def free_terms_if_no_group_is_left(database: sqlite3.Connection) -> None:
    """Free the space of removed terms, which otherwise takes a merge, and so new events."""
    if read_last_converted_row(database) and database.execute("SELECT 1 FROM uses LIMIT 1").fetchone() is None:
        database.execute("INSERT INTO terms (terms) VALUES ('delete-all')")


def find_by_attribute(
    database: sqlite3.Connection, account: int, last: int, attribute: str, value: str
) -> Iterator[tuple[int, bytes]]:
    """Return the time and content of the account's matching groups that start before ``last``, newest first."""
    hashed = _hash_attribute(attribute, value)
    if not is_converted(database):
        return database.execute(_SELECT_BY_HASH, (account, hashed, last))
    term = _format_event_term(hashed) if attribute == _EVENT_ID else _format_term(account, hashed)
    return database.execute(_SELECT_BY_TERM, (account, term, last))


def find_by_event_ids(database: sqlite3.Connection, account: str, hashes: Sequence[int]) -> list[tuple[int, bytes]]:
    """Return the account's row ID and the content of each group, in any trail, that has one of these events."""
    if not is_converted(database):
        return database.execute(_SELECT_BY_EVENT_HASHES, (account, msgspec.json.encode(hashes).decode())).fetchall()
    query = " OR ".join(map(_format_event_term, hashes))
    return database.execute(_SELECT_BY_EVENT_TERMS, (account, query)).fetchall() if query else []


def is_converted(database: sqlite3.Connection) -> bool:
    """Return whether all groups have their terms."""
    return read_last_converted_row(database) == _ALL_ROWS


def read_last_converted_row(database: sqlite3.Connection) -> int:
    """Return the row of ``uses`` up to which groups have their terms; 0 before the conversion."""
    found = database.execute("SELECT last FROM conversion").fetchone()
    return 0 if found is None else int(found[0])


def convert_groups(
    database: sqlite3.Connection, groups: Iterable[tuple[int, GroupAttributes]], *, is_last: bool
) -> None:
    """Add the terms of the groups that follow the last converted row. After the last batch, only terms are used."""
    if not (row := read_last_converted_row(database)):
        database.execute(_TERMS_SCHEMA)
        # Merging pairs keeps the table below about four times its live terms. By default, it reaches eight times.
        database.execute("INSERT INTO terms (terms, rank) VALUES ('automerge', 2)")
    for row, attributes in groups:
        _add_terms(database, row, attributes)
    database.execute("REPLACE INTO conversion VALUES (1, ?)", (_ALL_ROWS if is_last else row,))
    if is_last:
        database.execute(f"PRAGMA user_version = {SCHEMA_VERSION_WITH_TERMS}")


def delete_converted_hashes(database: sqlite3.Connection) -> bool:
    """Delete a batch of rows of ``attributes`` once the conversion has ended; return whether there were any."""
    return is_converted(database) and database.execute(_DELETE_FIRST_HASHES).rowcount > 0


def _add_terms(database: sqlite3.Connection, row: int, attributes: GroupAttributes) -> None:
    database.execute("INSERT INTO terms (rowid, text) VALUES (?, ?)", (row, attributes.format_terms()))


def _format_event_term(hashed: int) -> str:
    """An event's term names no account, so that one search finds its repeats in all trails."""
    return f"{hashed:x}"


def _format_term(account: int, hashed: int) -> str:
    return f"x{account:x}x{hashed:x}"


@lru_cache(4096)
def _hash_attribute(attribute: str, value: str) -> int:
    return int.from_bytes(sha256(f"{attribute}={value}".encode())[:7], "big")
