"""Keeps a request that the audit trails of one host have twice from being counted twice.

A front end repeats a request at another module if the first one stays silent, and both may record it under the same ID.
"""

import sqlite3
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from keystead.core.audit.blocks import ACCOUNT_RECORDS_CODEC, AuditRecordsForAccount
from keystead.core.audit.event_counts import is_change
from keystead.persistence.events.attribute_index import find_by_event_ids

# Version 0.11 ignores this table, whereas a new schema version would make it delete the index after a downgrade.
REPEATS_SCHEMA: Final = """
    CREATE TABLE IF NOT EXISTS repeats (account INTEGER, number INTEGER, PRIMARY KEY (account, number)) WITHOUT ROWID
"""


def note_repeats(
    database: sqlite3.Connection, account: int, records: AuditRecordsForAccount, event_id_hashes: Sequence[int]
) -> AuditRecordsForAccount:
    """Note which of these records, which are not indexed yet, repeat a counted one, and return the others.

    A change is never a repeat: of its two records, the one that was not stored gets a correction.
    """
    counted = set(_list_counted_outcomes(database, records.account, event_id_hashes))
    if not counted:
        return records
    repeats = [
        (account, number)
        for number, use in enumerate(records.uses, records.before.uses)
        if (use.id, use.code) in counted and not is_change(records.standings[use.claims_index])
    ]
    database.executemany("INSERT OR IGNORE INTO repeats VALUES (?, ?)", repeats)
    return _omit_repeats(database, account, records)


def forget_repeats(
    database: sqlite3.Connection, account: int, records: AuditRecordsForAccount
) -> AuditRecordsForAccount:
    """Delete the notes on records that leave the index, and return those records that were counted."""
    counted = _omit_repeats(database, account, records)
    database.execute("DELETE FROM repeats WHERE account = ? AND number < ?", (account, records.last_sequence_number))
    return counted


def _list_counted_outcomes(
    database: sqlite3.Connection, account_name: str, event_id_hashes: Sequence[int]
) -> Iterator[tuple[bytes, str]]:
    """Yield the request ID and error code of each counted record in the groups that have one of these events."""
    for account, content in find_by_event_ids(database, account_name, event_id_hashes):
        counted = _omit_repeats(database, account, ACCOUNT_RECORDS_CODEC.decode(content))
        yield from ((use.id, use.code) for use in counted.uses)


def _omit_repeats(
    database: sqlite3.Connection, account: int, records: AuditRecordsForAccount
) -> AuditRecordsForAccount:
    found = database.execute(
        "SELECT number FROM repeats WHERE account = ? AND number >= ? AND number < ?",
        (account, records.before.uses, records.last_sequence_number),
    )
    repeats = {number for (number,) in found}
    numbered = enumerate(records.uses, records.before.uses)
    return replace(records, uses=tuple([use for number, use in numbered if number not in repeats]))
