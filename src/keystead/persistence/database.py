"""The interface of the SQL database that the services of an installation share. ``engine`` opens it.

Statements are written once, in the SQL that SQLite and PostgreSQL have in common, with question marks as placeholders.
``postgresql`` translates the few keywords that differ.
"""

from collections.abc import Awaitable, Callable, Coroutine, Hashable, Sequence
from typing import Any, Protocol, TypeAlias

from keystead.errors import RepositoryUnavailable

Value: TypeAlias = str | int | bytes | None
Rows: TypeAlias = Sequence[Sequence[Any]]
Statement: TypeAlias = tuple[str, Sequence[Value]]
"""An INSERT, UPDATE or DELETE, with its values."""


class ConstraintViolation(RepositoryUnavailable):
    """A statement would violate a constraint. The transaction then accepts no further statements and must end."""


class Transaction(Protocol):
    """An open transaction. Other transactions see either all of its changes or none."""

    async def execute(self, statement: str, values: Sequence[Value] = ()) -> int:
        """Run a statement and return how many rows it changed; raises ConstraintViolation."""

    async def execute_all(self, statements: Sequence[Statement]) -> list[int]:
        """Run several statements, and return how many rows each changed; raises ConstraintViolation.

        They are sent in one round trip and run in no defined order, so none may depend on another or change the same
        rows.
        """

    async def fetch(self, statement: str, values: Sequence[Value] = ()) -> Rows:
        """Return the rows of a query."""

    async def fetch_and_lock_rows(self, statement: str, values: Sequence[Value] = ()) -> Rows:
        """Return the rows of a query on one table, and lock them against changes until this transaction ends."""

    def has_returning_clause(self) -> bool:
        """Whether statements may end with RETURNING."""
        return True

    def has_waiting_writers(self) -> bool:
        """Whether other processes may be waiting until this transaction ends."""


type TransactionWork[T] = Callable[[Transaction], Coroutine[Any, Any, T]]
"""A function that runs in a transaction. If it raises, its changes are rolled back.

It must await nothing but the transaction, and may be retried after a failure.
"""


class Queries(Protocol):
    """Reads a database."""

    async def fetch(self, statement: str, values: Sequence[Value] = ()) -> Rows:
        """Return the rows of a quick query, which reads one snapshot; raises RepositoryUnavailable."""

    async def fetch_durable_rows(self, statement: str, values: Sequence[Value] = ()) -> Rows:
        """Return the rows of a quick query once they are as durable as an acknowledged write.

        ``fetch`` may return changes that a failover will discard. Raises RepositoryUnavailable.
        """


class Database(Queries, Protocol):
    """A shared database. Every method may raise RepositoryUnavailable, whose message contains no stored values."""

    async def scan(self, statement: str, values: Sequence[Value] = ()) -> Rows:
        """Run a potentially slow query like ``fetch``, without blocking the event loop."""

    def write[T](self, work: TransactionWork[T], contended: Hashable = None) -> Awaitable[T]:
        """Run ``work`` in a transaction, and return its result once it is durable; raises the errors of ``work``.

        ``contended`` identifies a row that many concurrent writes change. Writes with the same value are grouped into
        one transaction, so that they do not wait for each other's commits.
        """

    async def list_lagging_replicas(self) -> list[str]:
        """Describe the replicas that are unreachable or have not caught up with the changes made so far."""

    async def close(self) -> None:
        """Finish the submitted work, and close all connections. Nothing may be submitted afterwards."""
