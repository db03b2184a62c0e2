"""Synchronizes a host's encrypted identity store or key store registry with the copy in the shared database.

The local file is the host's durable copy. A database that was rolled back, or that lost changes in a failover,
therefore cannot bring back an older store with access keys that were since revoked: the host writes its newer store to
the database again.
"""

from collections.abc import Callable
from typing import Final

from keystead.core.failpoints import DurableWriteKind, mark_durable_write
from keystead.errors import ConflictError, StateMismatch
from keystead.persistence.database import Database, Transaction
from keystead.persistence.stores.sealed_file import SealedFile

IDENTITY_STORE_NAME: Final = "credentials"
KEY_STORE_REGISTRY_NAME: Final = "key-stores"
"""The names of the sealed stores in the database."""
SELECT_ENCRYPTED_FILE_SQL: Final = "SELECT content FROM registers WHERE name = ?"
_UPSERT_ENCRYPTED_FILE_SQL: Final = """
INSERT INTO registers (name, generation, content) VALUES (?, ?, ?) ON CONFLICT (name) DO UPDATE
SET generation = excluded.generation, content = excluded.content"""
UPSERT_ENCRYPTED_FILE_IF_NEWER_SQL: Final = (
    f"{_UPSERT_ENCRYPTED_FILE_SQL} WHERE registers.generation < excluded.generation"
)


async def fetch_encrypted_file(database: Database, name: str) -> bytes | None:
    """Return the database's copy of an encrypted store, such as the identity store; None if there is none."""
    rows = await database.fetch(SELECT_ENCRYPTED_FILE_SQL, (name,))
    return rows[0][0] if rows else None


async def fetch_generation(database: Database, name: str) -> int:
    """Return the generation of the database's copy of an encrypted store; 0 if there is none."""
    rows = await database.fetch("SELECT generation FROM registers WHERE name = ?", (name,))
    return int(rows[0][0]) if rows else 0


class EncryptedFileSynchronizer:
    """An encrypted store that hosts share through the database. The database sees only ciphertext."""

    def __init__(
        self,
        database: Database,
        name: str,
        file: SealedFile,
        on_rollback: Callable[[], None] = lambda: None,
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
        self._on_rollback = on_rollback

    async def synchronize(self, *, adopt: bool = False) -> None:
        """Compare this host's encrypted file with the database's copy, and overwrite the older with the newer.

        If both have the same generation (version number) but different contents, the database's copy wins if ``adopt``
        is set. Otherwise this raises StateMismatch.

        Raises SealError or FormatError if the database's copy is damaged or forged. Raises UnknownSealingKey if
        only another host has that copy's key. Raises RepositoryError if the database fails.
        """
        stored = await fetch_encrypted_file(self._database, self._name)
        own = self._file.ciphertext
        if (
            stored is not None
            and stored != own
            and self._file.parse_generation_number(stored) >= self._file.parse_generation_number(own)
        ):
            self._reconcile(stored)
            own = self._file.ciphertext
        stored_generation, own_generation = (
            self._file.parse_generation_number(stored),
            self._file.parse_generation_number(own),
        )
        if stored is not None and stored_generation > own_generation:
            self._file.replace_with_copy_from_peer(stored)
        elif own is not None and own_generation > stored_generation:
            if stored is not None:
                self._on_rollback()
            await self.publish(own, own_generation)
        elif stored is None and own is not None:
            await self._upload_initial_copy(own)
        elif stored is not None and stored != own:
            if not adopt:
                raise StateMismatch(
                    f"the database lost changes in a failover: its copy of the {self._name} data differs from "
                    "this host's copy, although both have the same generation number"
                )
            self._file.replace_with_copy_from_peer(stored)

    async def publish(self, sealed: bytes, generation: int, *, force: bool = False) -> None:
        """Write the encrypted identity store or key store registry to the database.

        Raises ConflictError if the database already has different content with the same or a higher generation number.
        With ``force``, that content is overwritten instead.
        """

        async def work(transaction: Transaction) -> None:
            if await transaction.execute(
                _UPSERT_ENCRYPTED_FILE_SQL if force else UPSERT_ENCRYPTED_FILE_IF_NEWER_SQL,
                (self._name, generation, sealed),
            ):
                return
            rows = await transaction.fetch(SELECT_ENCRYPTED_FILE_SQL, (self._name,))
            if rows[0][0] != sealed:  # otherwise an earlier attempt stored it, but its response was lost
                raise ConflictError(f"another host has changed the {self._name} data in the database")

        with mark_durable_write(DurableWriteKind.REGISTER):
            await self._database.write(work)

    async def _upload_initial_copy(self, own: bytes) -> None:
        """Upload this host's encrypted file to the database for the first time, with generation number 1."""
        sealed = self._file.seal(self._file.unseal(own), 1)
        await self.publish(sealed, 1)
        self._file.replace_with_copy_from_peer(sealed)
