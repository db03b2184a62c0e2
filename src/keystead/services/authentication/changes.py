"""Changes the register of identities while other processes and hosts use it."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final

from keystead.core.ports import LockedDisk, Randomness
from keystead.errors import ConflictError
from keystead.persistence.engine import opened
from keystead.persistence.sealed_file import MAX_GENERATION, SealedFile
from keystead.persistence.shared_register import CREDENTIALS, SharedRegister, newest
from keystead.services.authentication.credentials import SealedCredentials, SnapshotCache
from keystead.services.authentication.reconciling import StoreReconciler
from keystead.services.authentication.trail import Witness

_OVERTAKEN: Final = "ConcurrentModification"
"""The error code in the trail for a change that came too late."""


@contextmanager
def changing(
    disk: LockedDisk, randomness: Randomness, database: str, witness: Witness, cache: SnapshotCache | None = None
) -> Iterator[SealedCredentials]:
    """Return the newest credentials, which nobody else changes within the block.

    Each change is in the audit trail first. If hosts share a ``database``, whose URL this is, it is there before it is
    on this host: so a change that another host has overtaken raises ConflictError, and does not happen. Raises
    NotWrittenDown, RepositoryError, Refusal. Must not run on an event loop.
    """
    disk.hold(patient=True)
    try:
        credentials = SealedCredentials(disk, randomness, cache)
        if database:
            asyncio.run(_synchronize(database, StoreReconciler(credentials, witness.record_merge)))
            credentials.refresh()
        _announce(credentials, witness, partial(_publish, database, credentials.file) if database else _nowhere)
        credentials.file.forget_former_key()
        yield credentials
    finally:
        disk.release()


@contextmanager
def reinstating(
    disk: LockedDisk, randomness: Randomness, database: str, witness: Witness
) -> Iterator[tuple[SealedCredentials, int]]:
    """Return the credentials of this host, and the generation that others may know, whatever they have.

    What is stored in the block with a higher generation replaces the register in the database, even if this host lacks
    its key. Raises RepositoryError, and must not run on an event loop.
    """
    disk.hold(patient=True)
    try:
        credentials = SealedCredentials(disk, randomness)
        known = 0
        if database:
            known = asyncio.run(_known_generation(database, credentials.file))
        publish = partial(_publish, database, credentials.file, force=True) if database else _nowhere
        _announce(credentials, witness, publish)
        yield credentials, known
    finally:
        disk.release()


def _announce(credentials: SealedCredentials, witness: Witness, publish: Callable[[bytes, int], None]) -> None:
    """Have each change written down and published before it is made."""

    def announced(sealed: bytes, generation: int) -> None:
        witness.record(credentials.stored, credentials.opened(sealed), sealed, generation)
        try:
            publish(sealed, generation)
        except ConflictError:
            witness.withdraw(_OVERTAKEN)
            raise

    credentials.complete(lambda stored: witness.complete(credentials.stored, stored))
    credentials.file.publish = announced


def _nowhere(_sealed: bytes, _generation: int) -> None:
    """Publish nothing: this host shares no register."""


async def _known_generation(url: str, file: SealedFile) -> int:
    """Return the generation that the database claims to have; 0 for one that leaves no room for others."""
    async with opened(url) as database:
        claimed = file.generation_of(await newest(database, CREDENTIALS))
    return claimed if claimed < MAX_GENERATION // 2 else 0


async def _synchronize(url: str, reconciler: StoreReconciler) -> None:
    async with opened(url) as database:
        await reconciler.connect(database).synchronize()


def _publish(url: str, file: SealedFile, sealed: bytes, generation: int, *, force: bool = False) -> None:
    async def publish() -> None:
        async with opened(url) as database:
            await SharedRegister(database, CREDENTIALS, file).publish(sealed, generation, force=force)

    asyncio.run(publish())
