"""Reads the files that a restore needs besides the journal: domain documents and sealed stores.

The sealed stores are the identity store and the key store registry.
"""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from keystead.core.domain.state import DomainState
from keystead.core.ports import Disk
from keystead.errors import FormatError
from keystead.identifiers import DomainId
from keystead.persistence import domain_directory, shared_register
from keystead.persistence.database import Database
from keystead.persistence.sealed_file import sealed_file

REGISTER_ROLES: Final[Mapping[str, str]] = {
    shared_register.CREDENTIALS: "authentication",
    shared_register.KEY_STORES: "keystores",
}
"""The service in whose directory each sealed store is located."""


class HostFiles:
    """The files of one data directory that the coordinator can read. Methods raise OSError, Refusal."""

    def __init__(
        self,
        data: Path,
        documents: Path,
        domain: DomainId,
        register_source: Database | Path,
        open_disk: Callable[[Path], Disk],
    ) -> None:
        """``store_source`` is the shared database, or else a directory with a subdirectory for each service."""
        self._data = data
        self._documents = documents
        self._document_disk = open_disk(documents)
        self._domain = domain_directory.DomainDirectory(self._document_disk, domain)
        self._register_source = register_source
        self._open_disk = open_disk

    def read_state(self) -> DomainState:
        """Return the newest state of the domain."""
        self._domain.refresh()
        return self._domain.state

    def read_version(self, version: int) -> dict[str, bytes]:
        """Return the token of an installed version and its promises, by file name."""
        names = [domain_directory.token_name(version)]
        # Unfinished writes have a suffix, and so do not end with a digit of the member's id.
        names += [path.name for path in self._documents.glob(f"promise-{version:08d}-*[0-9a-f]")]
        return {name: content for name in names if (content := self._document_disk.read(name)) is not None}

    def read_installing(self) -> bytes | None:
        """Return the token whose installation began last, or None."""
        return self._document_disk.read(domain_directory.INSTALLING)

    async def read_registers(self) -> dict[str, bytes]:
        """Return the sealed stores of this host's services; also raises RepositoryUnavailable."""
        names = [name for name, role in REGISTER_ROLES.items() if (self._data / role).is_dir()]
        return {name: sealed for name in names if (sealed := await self._read_register(name)) is not None}

    async def _read_register(self, name: str) -> bytes | None:
        if not isinstance(self._register_source, Path):
            return await shared_register.newest(self._register_source, name)
        folder = self._register_source / REGISTER_ROLES[name]
        sealed = self._open_disk(folder).read(sealed_file(name))
        # The key store registry is created with the first key store, but the identity store always exists.
        if sealed is None and (name == shared_register.CREDENTIALS or not folder.is_dir()):
            raise FormatError(f"there is no file {folder / sealed_file(name)}")
        return sealed
