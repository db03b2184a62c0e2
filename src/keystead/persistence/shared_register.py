"""Synchronizes a host's sealed store (identity store or key store registry) with the shared database.

The local file is the host's durable copy. A database that was rolled back, or that lost changes in a failover,
therefore cannot bring back an older store with access keys that were since revoked: the host writes its newer store to
the database again.
"""

from collections.abc import Callable
from typing import Final

from keystead.core.failpoints import Step, durable
from keystead.errors import ConflictError, StateMismatch
from keystead.persistence.database import Database, Transaction
from keystead.persistence.sealed_file import SealedFile

CREDENTIALS: Final = "credentials"
KEY_STORES: Final = "key-stores"
"""The names of the sealed stores in the database."""
NEWEST: Final = "SELECT content FROM registers WHERE name = ?"
_PUT_ANYWAY: Final = """
INSERT INTO registers (name, generation, content) VALUES (?, ?, ?) ON CONFLICT (name) DO UPDATE
SET generation = excluded.generation, content = excluded.content"""
PUT: Final = f"{_PUT_ANYWAY} WHERE registers.generation < excluded.generation"


async def newest(database: Database, name: str) -> bytes | None:
    """Return a sealed store from the database; None if no host has shared it."""
    rows = await database.fetch(NEWEST, (name,))
    return rows[0][0] if rows else None


class SharedRegister:
    """A sealed store that hosts share through the database, which cannot read its content."""

    def __init__(
        self,
        database: Database,
        name: str,
        file: SealedFile,
        went_back: Callable[[], None] = lambda: None,
        reconcile: Callable[[bytes], None] = lambda _stored: None,
    ) -> None:
        """``on_rollback`` is called whenever the database has an older store than this host.

        ``reconcile`` is called first with any different store of the same or a higher generation. It may replace the
        local file with that store, or with a merged one of a still higher generation.
        """
        self._reconcile = reconcile
        self._database = database
        self._name = name
        self._file = file
        self._went_back = went_back

    async def synchronize(self, *, adopt: bool = False) -> None:
        """Adopt a newer store from the database, or write this host's newer store to the database.

        Raises StateMismatch if both have the same generation but differ, unless ``adopt`` selects the database's.
        Raises SealError or FormatError if this service did not create the database's store, UnknownSealingKey if only
        another host has its key, and RepositoryError.
        """
        stored = await newest(self._database, self._name)
        own = self._file.sealed
        if stored is not None and stored != own and self._file.generation_of(stored) >= self._file.generation_of(own):
            self._reconcile(stored)
            own = self._file.sealed
        stored_generation, own_generation = self._file.generation_of(stored), self._file.generation_of(own)
        if stored is not None and stored_generation > own_generation:
            self._file.put(stored)
        elif own is not None and own_generation > stored_generation:
            if stored is not None:
                self._went_back()
            await self.publish(own, own_generation)
        elif stored is None and own is not None:
            await self._share(own)
        elif stored is not None and stored != own:
            if not adopt:
                raise StateMismatch(
                    "the database has another register of the same generation: it lost changes in a failover"
                )
            self._file.put(stored)

    async def publish(self, sealed: bytes, generation: int, *, force: bool = False) -> None:
        """Write a sealed store to the database.

        Raises ConflictError unless it is newer than the database's, or ``force`` is set.
        """

        async def work(transaction: Transaction) -> None:
            if await transaction.execute(_PUT_ANYWAY if force else PUT, (self._name, generation, sealed)):
                return
            rows = await transaction.fetch(NEWEST, (self._name,))
            if rows[0][0] != sealed:  # otherwise an earlier attempt stored it, but its response was lost
                raise ConflictError("another host has changed the register")

        with durable(Step.REGISTER):
            await self._database.write(work)

    async def _share(self, own: bytes) -> None:
        """Publish the store of a host that has not shared it before."""
        sealed = self._file.seal(self._file.opened(own), 1)
        await self.publish(sealed, 1)
        self._file.put(sealed)
