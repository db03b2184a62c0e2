"""Keeps a sealed file of this host equal to the newest generation in the shared database.

The file is what this host remembers durably. So a database that was rolled back, or that lost changes in a failover,
cannot bring back an older register, with access keys that were revoked since: the newer one is stored there again.
"""

from collections.abc import Callable
from typing import Final

from keystead.core.failpoints import Step, durable
from keystead.errors import ConflictError, StateMismatch
from keystead.persistence.database import Database, Transaction
from keystead.persistence.sealed_file import SealedFile

CREDENTIALS: Final = "credentials"
KEY_STORES: Final = "key-stores"
"""Names of registers in the database."""
NEWEST: Final = "SELECT content FROM registers WHERE name = ?"
_PUT_ANYWAY: Final = """
INSERT INTO registers (name, generation, content) VALUES (?, ?, ?) ON CONFLICT (name) DO UPDATE
SET generation = excluded.generation, content = excluded.content"""
PUT: Final = f"{_PUT_ANYWAY} WHERE registers.generation < excluded.generation"


async def newest(database: Database, name: str) -> bytes | None:
    """Return the sealed register in the database; None if no host has shared one."""
    rows = await database.fetch(NEWEST, (name,))
    return rows[0][0] if rows else None


class SharedRegister:
    """One register. Its content is opaque to the database."""

    def __init__(
        self,
        database: Database,
        name: str,
        file: SealedFile,
        went_back: Callable[[], None] = lambda: None,
        reconcile: Callable[[bytes], None] = lambda _stored: None,
    ) -> None:
        """``went_back`` is called whenever the database has an older register than this host.

        ``reconcile`` first gets any other register of the same or a higher generation. It may replace the file with
        that one, or with a merged one of a still higher generation.
        """
        self._reconcile = reconcile
        self._database = database
        self._name = name
        self._file = file
        self._went_back = went_back

    async def synchronize(self, *, adopt: bool = False) -> None:
        """Take over a newer register from the database, or store this host's newer one there.

        Raises StateMismatch if both are of the same generation but differ, unless ``adopt`` takes that of the database.
        Raises SealError or FormatError if the one in the database was not made by this service, UnknownSealingKey if
        another host has its key, RepositoryError.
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
        """Store a register in the database.

        Raises ConflictError unless it is newer than the one there, which does not matter with ``force``.
        """

        async def work(transaction: Transaction) -> None:
            if await transaction.execute(_PUT_ANYWAY if force else PUT, (self._name, generation, sealed)):
                return
            rows = await transaction.fetch(NEWEST, (self._name,))
            if rows[0][0] != sealed:  # else an attempt that got no answer has stored it
                raise ConflictError("another host has changed the register")

        with durable(Step.REGISTER):
            await self._database.write(work)

    async def _share(self, own: bytes) -> None:
        """Store the register of a host that has not shared it before."""
        sealed = self._file.seal(self._file.opened(own), 1)
        await self.publish(sealed, 1)
        self._file.put(sealed)
