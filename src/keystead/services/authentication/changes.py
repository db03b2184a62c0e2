"""Locks the identity store for a change, and audits and publishes that change before it takes effect."""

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
"""The error code in the audit trail for a change that lost the race against another host's."""


@contextmanager
def changing(
    disk: LockedDisk, randomness: Randomness, database: str, witness: Witness, cache: SnapshotCache | None = None
) -> Iterator[SealedCredentials]:
    """Lock the identity store for the block, and yield its newest version.

    Each change is written to the audit trail first. If hosts share a database, whose URL is ``database``, the change is
    then committed there before it is stored on this host. So if another host changed the store in the meantime,
    ConflictError is raised and nothing changes. Also raises NotWrittenDown, RepositoryError and Refusal. Must not run
    on an event loop.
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
    """Lock the identity store without synchronizing it; yield it with the generation that the database reports.

    A version stored in the block with a higher generation replaces the one in the database, even if this host lacks the
    key for that one. Raises RepositoryError. Must not run on an event loop.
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
    """Arrange for each change to be audited and published before it is stored."""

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
    """Do nothing, because this host does not share its identity store."""


async def _known_generation(url: str, file: SealedFile) -> int:
    """Return the generation that the database reports; 0 if it is so high that few later ones could follow."""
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
