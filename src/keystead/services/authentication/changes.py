"""Locks the identity store for a change, and audits and publishes that change before it takes effect."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from keystead.core.audit.unstored_changes import IDENTITY_CONFLICT_CODE, MAYBE_STORED_PREFIX
from keystead.core.ports import LockableDirectory, Randomness
from keystead.errors import ConflictError, RepositoryError
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.stores.sealed_file import MAX_FILE_GENERATION_NUMBER, SealedFile
from keystead.persistence.stores.shared_store import (
    IDENTITY_STORE_NAME,
    EncryptedFileSynchronizer,
    fetch_encrypted_file,
)
from keystead.services.authentication.audit_trail import ChangeRecorder
from keystead.services.authentication.credentials import CredentialStore, IdentityStoreCache
from keystead.services.authentication.reconciling import IdentityStoreReconciler


@contextmanager
def lock_for_change(
    disk: LockableDirectory,
    randomness: Randomness,
    database: str,
    recorder: ChangeRecorder,
    cache: IdentityStoreCache | None = None,
) -> Iterator[CredentialStore]:
    """Hold the identity store's lock during a ``with`` block, and yield the newest version of the store.

    Each change made in the block is written first to the audit trail, then to the shared database, and last to this
    host's disk. ``database`` is the database's URL, or empty to skip the database.

    Raises NotWrittenDown if the audit trail cannot be written. If another host has changed the store in the meantime,
    raises ConflictError and changes nothing. Also raises RepositoryError and Refusal. Must not run on an event loop.
    """
    disk.lock(wait=True)
    try:
        credentials = CredentialStore(disk, randomness, cache)
        if database:
            asyncio.run(
                _synchronize_store_with_database(
                    database, IdentityStoreReconciler(credentials, recorder.record_identity_store_merge)
                )
            )
            credentials.refresh()
        _install_change_hooks(
            credentials,
            recorder,
            partial(_write_store_to_database, database, credentials.file) if database else _publish_nothing,
        )
        credentials.file.destroy_old_key()
        yield credentials
    finally:
        disk.unlock()


@contextmanager
def lock_to_restore_old_version(
    disk: LockableDirectory, randomness: Randomness, database: str, recorder: ChangeRecorder
) -> Iterator[tuple[CredentialStore, int]]:
    """Lock the identity store, so that the caller can restore an older version.

    Unlike ``lock_for_change``, this function does not synchronize with the database first. It yields the local store
    and the version number (generation) of the database's copy. Writing a higher version in the ``with`` block replaces
    the database's copy, even if this host cannot decrypt that copy.

    Raises RepositoryError. Must not run on an event loop.
    """
    disk.lock(wait=True)
    try:
        credentials = CredentialStore(disk, randomness)
        shared_generation = 0
        if database:
            shared_generation = asyncio.run(_read_store_version_from_database(database, credentials.file))
        publish = (
            partial(_write_store_to_database, database, credentials.file, force=True) if database else _publish_nothing
        )
        _install_change_hooks(credentials, recorder, publish)
        yield credentials, shared_generation
    finally:
        disk.unlock()


def _install_change_hooks(
    credentials: CredentialStore, recorder: ChangeRecorder, publish: Callable[[bytes, int], None]
) -> None:
    """Arrange for each change to be audited and published before it is stored."""

    def audit_and_publish(sealed: bytes, generation: int) -> None:
        recorder.record(credentials.current, credentials.decrypt_identity_store(sealed), sealed, generation)
        try:
            publish(sealed, generation)
        except ConflictError:
            recorder.record_failure(IDENTITY_CONFLICT_CODE)
            raise
        except RepositoryError as error:
            recorder.record_failure(MAYBE_STORED_PREFIX + type(error).__name__)
            raise

    credentials.set_before_write_hook(lambda stored: recorder.add_change_metadata_to_store(credentials.current, stored))
    credentials.file.publish = audit_and_publish
    credentials.file.on_write_error = lambda: recorder.record_failure(f"{MAYBE_STORED_PREFIX}DiskError")


def _publish_nothing(_sealed: bytes, _generation: int) -> None:
    """Do nothing, because this host does not share its identity store."""


async def _read_store_version_from_database(url: str, file: SealedFile) -> int:
    """Return the version number of the database's copy of the identity store.

    Returns 0 for an implausibly high number, because continuing from there could exhaust the version numbers.
    """
    async with open_database_context(url) as database:
        claimed = file.parse_generation_number(await fetch_encrypted_file(database, IDENTITY_STORE_NAME))
    return claimed if claimed < MAX_FILE_GENERATION_NUMBER // 2 else 0


async def _synchronize_store_with_database(url: str, reconciler: IdentityStoreReconciler) -> None:
    async with open_database_context(url) as database:
        await reconciler.create_database_synchronizer(database).synchronize()


def _write_store_to_database(
    url: str, file: SealedFile, sealed: bytes, generation: int, *, force: bool = False
) -> None:
    async def publish() -> None:
        async with open_database_context(url) as database:
            await EncryptedFileSynchronizer(database, IDENTITY_STORE_NAME, file).publish(
                sealed, generation, force=force
            )

    asyncio.run(publish())
