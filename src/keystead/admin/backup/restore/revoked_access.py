"""Takes the credentials that are known to be revoked out of an unpacked backup, before it can serve."""

import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final

from keystead.admin.backup.common.sealed_stores import open_sealed_file
from keystead.core.backup.segments import Segment
from keystead.core.identities.entry_fields import record_change_in_history
from keystead.core.identities.revoked_credentials import end_revoked_sessions, remove_revoked_credentials
from keystead.core.identities.store import IdentityStore
from keystead.errors import OperatorError, Refusal
from keystead.host import endpoint
from keystead.host.data_directory import CREDENTIALS_FILE, SQLITE_FILE
from keystead.host.service_names import AUTHENTICATION_SERVICE
from keystead.host.system import HostClock, HostDisk
from keystead.identifiers import OperatorId
from keystead.persistence.stores.sealed_file import KEY_BYTES, derive_key_id, parse_header
from keystead.persistence.stores.shared_store import IDENTITY_STORE_NAME
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.secret import Secret
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.store_codec import StoreCodec
from keystead.services.authentication.store_file import open_store

_WRITER: Final = OperatorId(bytes(16))
"""Stands for a restore in the history of the identity store."""
_UPDATE_STORE: Final = "UPDATE registers SET generation = ?, content = ? WHERE name = ?"


class KnownUsers:
    """The versions of the identity store that a restore has come across, in any history of the target."""

    def __init__(self) -> None:
        self._keys: dict[bytes, Secret] = {}
        self._files: dict[object, bytes] = {}

    def add_backup(self, data: Path) -> None:
        """Keep the identity store of an unpacked backup, and its key; raises OSError."""
        with suppress(Refusal):
            if file := open_sealed_file(data, IDENTITY_STORE_NAME):
                sealed, key = file.read_ciphertext_and_key()
                self._keys[derive_key_id(key)] = key
                self._files[sealed] = sealed or b""

    def add_segment(self, segment: Segment) -> None:
        """Keep the last identity store of each chain under each key, which includes the earlier ones."""
        if sealed := segment.registers.get(IDENTITY_STORE_NAME):
            with suppress(Refusal):
                self._files[segment.chain, parse_header(sealed).key_id] = sealed

    def open_stores(self) -> Iterator[IdentityStore]:
        """Yield the versions that open, and whose history shows what they have changed."""
        for sealed in self._files.values():
            with suppress(Refusal):
                key = self._keys.get(parse_header(sealed).key_id)
                if key is not None and (stored := open_store(sealed, key, StoreCodec())).history is not None:
                    yield stored


def remove_revoked_access(data: Path, others: Iterable[IdentityStore | None]) -> list[str]:
    """Remove what these other versions of the identity store have revoked, and name it; raises OSError."""
    randomness, now = SystemRandomness(), HostClock().now()
    try:
        if open_sealed_file(data, IDENTITY_STORE_NAME) is None:
            return []
        credentials = CredentialStore(HostDisk(data / AUTHENTICATION_SERVICE), randomness)
    except Refusal:  # users that do not open give nobody access
        return []
    before = stored = credentials.current
    names: set[str] = set()
    for other in filter(None, others):
        stored, removed = remove_revoked_credentials(stored, other)
        names.update(removed)
        if credentials.has_rotatable_keys:  # the earlier format cannot store the end of a session
            stored, ended = end_revoked_sessions(stored, other, partial(randomness.generate_bytes, KEY_BYTES), now)
            names.update(ended)
    if names:
        if before.history is not None:
            stored = record_change_in_history(before, stored, _WRITER, now)
        credentials.save_new_version(stored)
        _update_copies(data, credentials)
    return sorted(names)


def _update_copies(data: Path, credentials: CredentialStore) -> None:
    """Update the database's copy of the identity store, and keep ``keystead env`` from printing a revoked key."""
    file = credentials.file
    # The earliest releases have no such table.
    with suppress(sqlite3.OperationalError), closing(sqlite3.connect(data / SQLITE_FILE)) as database, database:
        database.execute(_UPDATE_STORE, (file.generation, file.ciphertext, IDENTITY_STORE_NAME))
    with suppress(OperatorError):  # a damaged file must not stop a restore
        root = endpoint.read_credentials(data)
        if root is not None and credentials.find(root.access_key_id, None) is None:
            (data / CREDENTIALS_FILE).unlink()
