"""Reads the files that a restore needs besides the change journal: domain documents and sealed stores.

The sealed stores are two encrypted files: the identity store (users and roles) and the registry of custom key stores.
"""

from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final

from keystead.backup.state.earlier_backups import read_backups_that_may_expire
from keystead.core.backup.earlier_backups import EarlierBackup
from keystead.core.domain.state import DomainState
from keystead.core.ports import Disk, ListableDisk
from keystead.errors import FormatError
from keystead.host import volumes
from keystead.identifiers import DomainId
from keystead.persistence.database import Database
from keystead.persistence.domain import domain_directory
from keystead.persistence.stores import shared_store
from keystead.persistence.stores.sealed_file import format_sealed_file_name
from keystead.primitives import presence
from keystead.primitives.digest import sha256

OWNERS_OF_ENCRYPTED_FILES: Final[Mapping[str, str]] = {
    shared_store.IDENTITY_STORE_NAME: "authentication",
    shared_store.KEY_STORE_REGISTRY_NAME: "keystores",
}
"""The service in whose directory each sealed store is located."""


class HostFiles:
    """The files of one data directory that the coordinator can read. Methods raise OSError, Refusal."""

    def __init__(
        self,
        data: Path,
        documents: Path,
        domain: DomainId,
        store_source: Database | Path,
        open_disk: Callable[[Path], ListableDisk],
    ) -> None:
        """``store_source`` is the shared database, or else a directory with a subdirectory for each service."""
        self._data = data
        self._document_disk = open_disk(documents)
        self._domain = domain_directory.DomainDirectory(self._document_disk, domain)
        self._store_source = store_source
        self._open_disk = open_disk

    def read_domain_state(self) -> DomainState:
        """Return the domain's current members, operators and rules, as verified from this host's files."""
        self._domain.refresh()
        return self._domain.state

    def iter_domain_versions(self, versions: range) -> Iterator[tuple[int, dict[str, bytes]]]:
        """Yield those of these versions that are not pruned, each with its token and promises by file name."""
        names_by_version: dict[int, list[str]] = {}
        for name in self._document_disk.list_names() if versions else ():
            version = domain_directory.parse_file_version(name)
            if version is not None and version in versions:
                names_by_version.setdefault(version, []).append(name)
        for version, names in sorted(names_by_version.items()):
            yield version, {name: content for name in names if (content := self._document_disk.read(name)) is not None}

    def read_pending_domain_token(self) -> bytes | None:
        """Return the last domain token that the coordinator started to send to the security modules, or None."""
        return self._document_disk.read(domain_directory.PENDING_DOMAIN_TOKEN_FILE)

    def hash_domain_files(self) -> bytes:
        """Return a value that changes whenever the domain does."""
        return hash_domain_files(self._document_disk, self.read_domain_state())

    def read_backups_that_may_expire(self) -> list[EarlierBackup]:
        """Return the backups from before a restore that this host has replaced."""
        return read_backups_that_may_expire(self._data)

    def is_lost_with_host(self, target: str) -> bool:
        """Whether a backup target would be lost together with the coordinator's directory. This can block."""
        return "://" not in target and volumes.is_lost_with(Path(target), self._data / "coordinator")

    async def read_identity_and_key_store_files(self) -> dict[str, bytes]:
        """Return this host's identity store and key store registry, both still encrypted, by name.

        Raises RepositoryUnavailable if they are in the shared database and it cannot be read.
        """
        names = [name for name, service in OWNERS_OF_ENCRYPTED_FILES.items() if presence.is_dir(self._data / service)]
        return {name: sealed for name in names if (sealed := await self._read_sealed_store(name)) is not None}

    async def _read_sealed_store(self, name: str) -> bytes | None:
        if not isinstance(self._store_source, Path):
            return await shared_store.fetch_encrypted_file(self._store_source, name)
        directory = self._store_source / OWNERS_OF_ENCRYPTED_FILES[name]
        sealed = self._open_disk(directory).read(format_sealed_file_name(name))
        # The key store registry is created with the first key store, but the identity store always exists.
        if sealed is None and (name == shared_store.IDENTITY_STORE_NAME or not presence.is_dir(directory)):
            raise FormatError(f"there is no file {directory / format_sealed_file_name(name)}")
        return sealed


def hash_domain_files(documents: Disk, state: DomainState) -> bytes:
    """Return a digest of the domain's version and of the token that is being installed."""
    return sha256(b"%d " % state.version, documents.read(domain_directory.PENDING_DOMAIN_TOKEN_FILE) or b"")
