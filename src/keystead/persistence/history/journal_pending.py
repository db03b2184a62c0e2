"""Records each change to keys in the transaction that makes the change. A coordinator later moves it to the journal."""

from collections.abc import Sequence
from functools import cache
from typing import Final

from msgspec.structs import replace

from keystead.core import journal
from keystead.core.array_patches import build_patch
from keystead.core.keys.record import GRANTS_ATTACHMENT, KeyChange, KeyTransaction
from keystead.errors import ChangesStopped
from keystead.identifiers import KeyId
from keystead.persistence.database import Queries, Statement, Transaction
from keystead.persistence.schema import SELECT_INSTALLED_REVISIONS
from keystead.persistence.value_lists import build_placeholders, flatten_rows, round_up_row_count

FIRST_SCHEMA_REVISION_WITH_JOURNAL: Final = "0011"
INSERT_PENDING_CHANGE: Final = "INSERT INTO journal_pending (content) VALUES (?)"
_INSERT_CHANGE_UNLESS_WRITES_BLOCKED: Final = """
INSERT INTO journal_pending (content) SELECT CAST(? AS BLOB)
WHERE NOT EXISTS (SELECT 1 FROM lost_changes WHERE recovered = 0)
"""
_SELECT_ATTACHMENT: Final = "SELECT content FROM key_attachments WHERE key_id = ? AND kind = ?"
_MIN_PATCHED_GRANTS_BYTES: Final = 2048
"""Smaller lists of grants are recorded whole, which saves a query."""


class ChangeRecorder:
    """Builds the statements that record changes in one database."""

    def __init__(self) -> None:
        self._has_journal = False

    async def build_event(
        self, change: KeyTransaction, transaction: Transaction, *, records_use: bool
    ) -> journal.RecordedChange:
        """Return the journal's form of a change. Call this before the change is written."""
        if records_use:
            return journal.KeysUsedEvent(change)
        if _has_many_grants(change):
            return await _build_grants_event(change, transaction)
        return journal.KeysChangedEvent(change)

    async def build_statements(
        self, content: bytes, transaction: Transaction, *, revokes_access: bool = False
    ) -> list[Statement]:
        """Return a list with the SQL statement that records a change in the journal.

        After running it, pass the row counts to ``require_journal_rows_inserted``. The list is empty while the database
        lacks the journal's tables: an old backup has none until its schema is upgraded.
        """
        if not await self._can_record(transaction):
            return []
        return [(INSERT_PENDING_CHANGE if revokes_access else _INSERT_CHANGE_UNLESS_WRITES_BLOCKED, (content,))]

    async def record(self, content: bytes, transaction: Transaction) -> None:
        """Record a change in the journal; raises ChangesStopped while writes are blocked after a data loss."""
        await execute_journal_statements(await self.build_statements(content, transaction), transaction)

    async def record_uses(self, uses: Sequence[KeyChange], transaction: Transaction) -> None:
        """Record last-use updates with one statement; raises ChangesStopped like ``record``.

        Each key gets a change of its own. The recovery of lost changes skips a whole change if one of its keys has been
        modified since, which would leave the other keys unusable.
        """
        if not uses or not await self._can_record(transaction):
            return
        rows = [(journal.CHANGE_CODEC.encode(journal.KeysUsedEvent(KeyTransaction((use,)))),) for use in uses]
        statement = _build_insert_of_changes(round_up_row_count(rows))
        await execute_journal_statements([(statement, flatten_rows(rows))], transaction)

    async def _can_record(self, transaction: Transaction) -> bool:
        if not self._has_journal:
            self._has_journal = await has_journal(transaction)
        return self._has_journal


@cache
def _build_insert_of_changes(changes: int) -> str:
    """Return ``_INSERT_CHANGE_UNLESS_WRITES_BLOCKED`` for several changes."""
    return f"""
INSERT INTO journal_pending (content) SELECT column1 FROM (VALUES {build_placeholders(changes, "BLOB")}) AS new
WHERE column1 IS NOT NULL AND NOT EXISTS (SELECT 1 FROM lost_changes WHERE recovered = 0)
"""  # noqa: S608 - question marks


def _has_many_grants(change: KeyTransaction) -> bool:
    if len(change.keys) != 1:
        return False
    return len(change.keys[0].attachments.get(GRANTS_ATTACHMENT, b"")) >= _MIN_PATCHED_GRANTS_BYTES


async def _build_grants_event(change: KeyTransaction, transaction: Transaction) -> journal.RecordedChange:
    (key,) = change.keys
    attachments = dict(key.attachments)
    grants = attachments.pop(GRANTS_ATTACHMENT)
    # No lock is needed: if another transaction changes the grants, this change conflicts and is not recorded.
    patch = build_patch(await read_grants(key.key_id, transaction), grants)
    if patch is None:
        return journal.KeysChangedEvent(change)
    return journal.GrantsChangedEvent(replace(change, keys=(replace(key, attachments=attachments),)), patch)


async def read_grants(key_id: KeyId, transaction: Transaction) -> bytes:
    """Return the encoded grants that are stored for a key; empty if there are none."""
    rows = await transaction.fetch(_SELECT_ATTACHMENT, (key_id, GRANTS_ATTACHMENT))
    return rows[0][0] if rows and isinstance(rows[0][0], bytes) else b""


async def has_journal(queries: Transaction | Queries) -> bool:
    """Whether the schema has the tables of the journal."""
    newest: str = (await queries.fetch(SELECT_INSTALLED_REVISIONS))[-1][0]
    return newest >= FIRST_SCHEMA_REVISION_WITH_JOURNAL


async def execute_journal_statements(statements: list[Statement], transaction: Transaction) -> None:
    """Run the SQL statements from ``build_statements``; raises ChangesStopped while writes are blocked."""
    require_journal_rows_inserted([await transaction.execute(*statement) for statement in statements])


def require_journal_rows_inserted(row_counts: list[int]) -> None:
    """Raise ChangesStopped if any of the SQL statements from ``build_statements`` inserted no row.

    That happens while writes are blocked because the database has lost data.
    """
    if not all(row_counts):
        raise ChangesStopped(
            "writes are blocked because the database has lost committed changes: see `keystead status`"
        )
