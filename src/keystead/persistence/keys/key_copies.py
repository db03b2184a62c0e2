"""Copies all rows of one key from a backup into the database."""

from typing import Final

from keystead.core.backup.key_records import WholeKey
from keystead.core.current_records import Fingerprint, to_fingerprint
from keystead.core.keys import record
from keystead.core.keys.record import KeyChange, KeyTokenChange, KeyTransaction
from keystead.errors import ConflictError
from keystead.identifiers import KeyId
from keystead.persistence.database import Transaction
from keystead.persistence.engines import sqlite
from keystead.persistence.keys import key_writer

_SELECT_KEY: Final = "SELECT account, region, head, head_domain_key, unsettled FROM keys WHERE key_id = ?"
_SELECT_TOKENS: Final = "SELECT version, domain_key, token FROM key_tokens WHERE key_id = ?"
_SELECT_ATTACHMENTS: Final = "SELECT kind, content FROM key_attachments WHERE key_id = ? AND kind != ?"


def read_key(connection: sqlite.Connection, key_id: KeyId) -> WholeKey | None:
    """Return all rows of a key; None if the database lacks it."""
    row = connection.execute(_SELECT_KEY, (key_id,)).fetchone()
    if row is None:
        return None
    account, region, head, domain_key, is_pending = row
    tokens = tuple(KeyTokenChange(*token) for token in connection.execute(_SELECT_TOKENS, (key_id,)))
    attachments = dict(connection.execute(_SELECT_ATTACHMENTS, (key_id, record.ROLLED_BACK_ATTACHMENT)))
    key = KeyChange(
        key_id, account, region, b"", head, domain_key, tokens, attachments, replication_pending=bool(is_pending)
    )
    names = connection.execute("SELECT name FROM aliases WHERE key_id = ?", (key_id,))
    return WholeKey(key, frozenset(name for (name,) in names))


async def put_key_back(whole: WholeKey, outdated: Fingerprint, transaction: Transaction) -> None:
    """Replace all rows of a key; raises ConflictError unless it still has the outdated record, or still none.

    The journal gets no entry, because it has the changes that led to this state, and never saw them undone.
    """
    key = whole.key
    rows = await transaction.fetch_and_lock_rows("SELECT head_hash FROM keys WHERE key_id = ?", (key.key_id,))
    if to_fingerprint(rows[0][0] if rows else b"") != outdated:
        raise ConflictError("the key has changed since it was read")
    for table in key_writer.PER_KEY_TABLES:
        await transaction.execute(f"DELETE FROM {table} WHERE key_id = ?", (key.key_id,))  # noqa: S608 - our names
    await key_writer.write_change(KeyTransaction((key,)), record.UNLIMITED_KEY_QUOTA, [], transaction)
    # The account's count of keys has included this key all along.
    await transaction.execute(key_writer.DECREMENT_KEY_COUNT_SQL, (key.account, key.region))
    for name in sorted(whole.names):
        await transaction.execute(key_writer.INSERT_ALIAS_SQL, (key.account, key.region, name, key.key_id))
