"""Records each change to keys in the transaction that makes the change. A coordinator later moves it to the journal."""

from typing import Final

from keystead.errors import ChangesStopped
from keystead.persistence.database import Queries, Statement, Transaction
from keystead.persistence.schema import SELECT_INSTALLED_REVISIONS

FIRST_SCHEMA_REVISION_WITH_JOURNAL: Final = "0011"
INSERT_PENDING_CHANGE: Final = "INSERT INTO journal_pending (content) VALUES (?)"
_INSERT_CHANGE_UNLESS_WRITES_BLOCKED: Final = """
INSERT INTO journal_pending (content) SELECT CAST(? AS BLOB)
WHERE NOT EXISTS (SELECT 1 FROM lost_changes WHERE recovered = 0)
"""


class ChangeRecorder:
    """Builds the statements that record changes in one database."""

    def __init__(self) -> None:
        self._has_journal = False

    async def build_statements(
        self, content: bytes, transaction: Transaction, *, revokes_access: bool = False
    ) -> list[Statement]:
        """Return a list with the SQL statement that records a change in the journal.

        After running it, pass the row counts to ``require_journal_rows_inserted``. The list is empty while the database
        lacks the journal's tables: during an upgrade, a front end may start before the coordinator that creates them.
        """
        if not self._has_journal:
            self._has_journal = await has_journal(transaction)
        if not self._has_journal:
            return []
        return [(INSERT_PENDING_CHANGE if revokes_access else _INSERT_CHANGE_UNLESS_WRITES_BLOCKED, (content,))]

    async def record(self, content: bytes, transaction: Transaction) -> None:
        """Record a change in the journal; raises ChangesStopped while writes are blocked after a data loss."""
        await execute_journal_statements(await self.build_statements(content, transaction), transaction)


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
        raise ChangesStopped("writes are blocked because the database has lost committed changes: see keystead status")
