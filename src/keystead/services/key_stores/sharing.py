"""Shares the key store registry between hosts through the database, sealed under keys that all of them can fetch.

Only one key store service is active at a time. Another one takes over only if it can open the shared registry.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final, TypeAlias

from keystead.core.ports import Disk, Randomness
from keystead.errors import OperatorError, PeerUnavailable, Refusal, RepositoryError, SealError
from keystead.persistence.database import Database
from keystead.persistence.stores.sealed_file import SealedFile
from keystead.persistence.stores.shared_store import (
    KEY_STORE_REGISTRY_NAME,
    EncryptedFileSynchronizer,
    fetch_encrypted_file,
)
from keystead.primitives.secret import Secret
from keystead.services.key_stores.registry import KeyStoreRegistry

KeyFetcher: TypeAlias = Callable[[], Awaitable[Sequence[Secret]]]
"""Returns the registry's encryption keys, newest first; empty if none exist yet. Raises PeerUnavailable, Refusal."""
_OPEN_RETRY_INTERVAL_SECONDS: Final = 1.0
_KEY_POLL_INTERVAL_SECONDS: Final = 2.0
UNSHARED_MARKER_FILE: Final = "key-stores.unshared"
"""Exists from a start without a database until the database has this host's key stores."""


def open_registry(disk: Disk, randomness: Randomness) -> KeyStoreRegistry:
    """Open this host's list of custom key stores (the key store registry); raises OperatorError."""
    try:
        return KeyStoreRegistry(disk, randomness)
    except Refusal as error:
        raise OperatorError(f"the key store registry cannot be read: {error}", "restore a backup") from None


async def protect_unshared_registry(disk: Disk, database: Database, randomness: Randomness) -> None:
    """Raise OperatorError if this host and the database have unrelated registries, and one would be lost."""
    registry = open_registry(disk, randomness)
    if disk.read(UNSHARED_MARKER_FILE) is None:
        return
    try:
        stored = await fetch_encrypted_file(database, KEY_STORE_REGISTRY_NAME)
    except RepositoryError as error:
        raise OperatorError(f"cannot read the database: {error}", "check its server", is_transient=True) from None
    if stored is None:
        return
    is_replaceable = not registry.stores and _supersedes(stored, registry.file)
    if stored != registry.file.ciphertext and not is_replaceable:
        raise OperatorError(
            "this host and the database have different lists of custom key stores, and one would replace the other",
            "choose one of them: see docs/how-to/custom-key-stores.md#under-systemd",
        )
    disk.remove(UNSHARED_MARKER_FILE)


def _supersedes(stored: bytes, file: SealedFile) -> bool:
    is_older = file.parse_generation_number(stored) < file.parse_generation_number(file.ciphertext)
    return stored != file.ciphertext and not is_older


async def update_local_registry_from_database(file: SealedFile, database: Database, fetch_keys: KeyFetcher) -> None:
    """Replace this host's key store registry with the copy in the database, unless the local file is newer.

    If both have the same version number, the database's copy wins, because every change is stored there before the
    client gets its response.

    Raises:
        SealError, FormatError: none of the available keys decrypts the database's copy.
        PeerUnavailable, RepositoryError: the keys or the database's copy cannot be fetched.
    """
    stored = await fetch_encrypted_file(database, KEY_STORE_REGISTRY_NAME)
    if stored is None or not _supersedes(stored, file):
        return
    try:
        file.replace_with_copy_from_peer(stored)
    except SealError:
        for key in await fetch_keys():
            with suppress(SealError):
                file.replace_with_copy_from_peer(stored, key)
                return
        raise


async def wait_until_registry_is_readable(
    file: SealedFile, database: Database, fetch_keys: KeyFetcher, report: Callable[[str], object]
) -> None:
    """Wait until this host can decrypt the shared key store registry.

    Until then, this host must not take over as the active key store service.
    """
    while True:
        try:
            await update_local_registry_from_database(file, database, fetch_keys)
        except RepositoryError:
            await asyncio.sleep(_OPEN_RETRY_INTERVAL_SECONDS)
        except (PeerUnavailable, Refusal) as error:
            report(str(error))
            await asyncio.sleep(_OPEN_RETRY_INTERVAL_SECONDS)
        else:
            return


async def load_shared_key_store_registry(
    disk: Disk, database: Database, fetch_keys: KeyFetcher, randomness: Randomness
) -> KeyStoreRegistry:
    """Open the list of custom key stores that all hosts share, after updating the local copy from the database.

    The returned registry publishes every change to the database. Raises OperatorError.
    """

    async def share(file: SealedFile) -> None:
        await EncryptedFileSynchronizer(database, KEY_STORE_REGISTRY_NAME, file).synchronize()

    await protect_unshared_registry(disk, database, randomness)  # another host was active while this one waited
    file = open_registry(disk, randomness).file
    try:
        await update_local_registry_from_database(file, database, fetch_keys)
        await share(file)
    except (RepositoryError, PeerUnavailable, Refusal) as error:
        raise OperatorError(
            f"cannot load the list of custom key stores from the database: {error}",
            "check that the database and the authentication service are reachable",
            is_transient=True,
        ) from None
    if disk.read(UNSHARED_MARKER_FILE) is not None:
        disk.remove(UNSHARED_MARKER_FILE)
    registry = open_registry(disk, randomness)
    registry.share = share
    return registry


async def poll_for_new_keys(
    registry: KeyStoreRegistry, fetch_keys: KeyFetcher, report: Callable[[str], object]
) -> None:
    """Re-encrypt the key store registry whenever there is a newer key for it, until cancelled."""
    has_failed = False
    while True:
        try:
            await reencrypt_registry_under_newest_key(registry, fetch_keys)
        except (PeerUnavailable, Refusal, RepositoryError, OSError) as error:
            if has_failed:  # a single failure is normal while the authentication service starts
                report(str(error))
            has_failed = True
        else:
            has_failed = False
        await asyncio.sleep(_KEY_POLL_INTERVAL_SECONDS)


async def reencrypt_registry_under_newest_key(registry: KeyStoreRegistry, fetch_keys: KeyFetcher) -> None:
    """Re-encrypt the key store registry under the newest key from ``fetch_keys``, and share it with other hosts.

    Raises PeerUnavailable, Refusal, RepositoryError or OSError.
    """
    registry.update_encryption_keys(await fetch_keys())
    await registry.publish_changes_to_other_hosts()
