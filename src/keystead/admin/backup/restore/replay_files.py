"""Applies the domain documents and encrypted stores in a continuous backup to an unpacked full backup.

The encrypted (*sealed*) stores are the identity store and the key store registry; the backup format calls them
registers.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from keystead.admin.backup.common.sealed_stores import ENCRYPTION_LABEL_BY_STORE
from keystead.backup.state.host_files import OWNERS_OF_ENCRYPTED_FILES
from keystead.bootstrap.runtime.service_config import load_operator_identity
from keystead.core.domain import domain_token
from keystead.core.domain.state import DomainState
from keystead.errors import FormatError, Refusal, SealError
from keystead.host import service_names
from keystead.host.data_directory import DOMAIN_DIRECTORY
from keystead.host.system import HostDisk
from keystead.identifiers import DomainId, ModuleId
from keystead.persistence.domain.domain_directory import PENDING_DOMAIN_TOKEN_FILE, DomainDirectory, parse_file_version
from keystead.persistence.stores import sealed_file
from keystead.primitives import presence
from keystead.primitives.randomness import SystemRandomness

_NEWER_BACKUP_ADVICE: Final = "later changes need a newer full backup"


class ReplayStoppedError(Exception):
    """The later changes cannot be applied to this backup. The message says why."""

    def __init__(self, reason: str, missing_segment: str | None = None) -> None:
        super().__init__(reason)
        self.missing_segment = missing_segment


class _StagedDocuments:
    """An in-memory overlay on the domain directory, so that new documents are verified before they are written."""

    def __init__(self, disk: HostDisk) -> None:
        self.disk = disk
        self.files: dict[str, bytes] = {}

    def read(self, name: str) -> bytes | None:
        return self.files.get(name) or self.disk.read(name)

    def write(self, name: str, content: bytes) -> None:
        self.files[name] = content

    def remove(self, name: str) -> None:
        self.files.pop(name, None)

    def list_names(self) -> list[str]:
        return list({*self.files, *self.disk.list_names()})


class BackupFileUpdater:
    """Applies the files in backup segments to an unpacked backup."""

    def __init__(self, directory: Path, domain: DomainId) -> None:
        """Start from the full backup in ``directory``."""
        self._directory = directory
        self._documents = _StagedDocuments(HostDisk(directory / DOMAIN_DIRECTORY, public=True))
        self._domain = DomainDirectory(self._documents, domain)
        self._backup_state = self.state = self._domain.state
        self._own_modules = _list_local_module_ids(directory, self.state)
        self.replaced_stores: dict[str, bytes] = {}
        """The new content of each sealed store that was replaced, by name."""

    def list_domain_keys(self) -> set[bytes]:
        """Return the IDs of all domain keys known so far.

        This includes destroyed keys, and any key that a pending domain change adds.
        """
        known = {key.id for key in self.state.domain_keys} | {key.id for key in self.state.dropped}
        return known | _list_added_domain_keys(self._documents.disk.read(PENDING_DOMAIN_TOKEN_FILE), self.state)

    def apply(self, documents: Mapping[str, bytes], registers: Mapping[str, bytes], *, is_later: bool) -> None:
        """Write the domain documents, identity store and key store registry from one backup segment.

        ``is_later`` says whether they follow the files that are present, and so replace those of the same generation.
        If any of them cannot be used, this writes nothing and raises ReplayStoppedError; the replay must then end.
        """
        state = self._stage_and_verify_domain_files(documents)
        newer = {
            name: sealed
            for name, sealed in registers.items()
            if self._is_newer_than_restored_file(name, sealed, is_later=is_later)
        }
        for name, sealed in newer.items():
            self._require_decryption_key_in_backup(name, sealed)
        for name, content in self._documents.files.items():
            self._documents.disk.write(name, content)
        self._documents.files.clear()
        for name, sealed in newer.items():
            self._open_service_directory(name).write(sealed_file.format_sealed_file_name(name), sealed)
        self.state = state
        self.replaced_stores |= newer

    def _stage_and_verify_domain_files(self, documents: Mapping[str, bytes]) -> DomainState:
        """Verify new domain documents in memory, without writing them, and return the resulting domain state."""
        if not documents:
            return self.state
        for name, content in documents.items():
            if (version := parse_file_version(name)) is None:
                continue
            present = self._documents.read(name)
            # Only later versions are verified below, so nothing may fill the gaps of pruned ones.
            if present is None and version > self.state.version:
                self._documents.write(name, content)
            elif name.startswith("token-") and present not in {None, content}:
                raise ReplayStoppedError(f"the continuous backup and the full backup have different copies of {name}")
        try:
            self._domain.refresh()
        except Refusal as refusal:
            raise ReplayStoppedError(f"the continuous backup contains an invalid domain file: {refusal}") from None
        state = self._domain.state
        self._require_usable_modules(state)
        # Keep a half-installed domain token only if it adds a domain key, because key records may already use that key.
        # For any other change, it is better that operators request it again.
        if _list_added_domain_keys(documents.get(PENDING_DOMAIN_TOKEN_FILE), state):
            self._documents.write(PENDING_DOMAIN_TOKEN_FILE, documents[PENDING_DOMAIN_TOKEN_FILE])
        return state

    def _require_usable_modules(self, state: DomainState) -> None:
        # Destroying a domain key also replaces the key pairs with which modules receive domain keys. The continuous
        # backup never contains the new private keys, so the restored modules could not decrypt later domain tokens.
        if {key.id for key in state.dropped} - {key.id for key in self._backup_state.dropped}:
            raise ReplayStoppedError(
                f"a domain key was destroyed (dropped) after the full backup; {_NEWER_BACKUP_ADVICE}"
            )
        if self._own_modules and self._own_modules.isdisjoint(state.active_member_ids):
            raise ReplayStoppedError(f"all modules of the full backup were removed; {_NEWER_BACKUP_ADVICE}")

    def _is_newer_than_restored_file(self, name: str, sealed: bytes, *, is_later: bool) -> bool:
        if name not in OWNERS_OF_ENCRYPTED_FILES:
            return False
        present = self._open_service_directory(name).read(sealed_file.format_sealed_file_name(name))
        if present is None:
            return is_later
        try:
            new_generation, old_generation = (sealed_file.parse_header(file).generation for file in (sealed, present))
        except FormatError:
            raise ReplayStoppedError(f"the encrypted store {name!r} has a damaged header") from None
        # A store that is not shared between hosts can stay at generation 0.
        if new_generation == old_generation:
            return is_later and sealed != present
        return new_generation > old_generation

    def _require_decryption_key_in_backup(self, name: str, sealed: bytes) -> None:
        disk = self._open_service_directory(name)
        stopped = ReplayStoppedError(
            f"the encrypted store {name!r} has a new key, as after replace-keys; {_NEWER_BACKUP_ADVICE}"
        )
        if not any(map(disk.read, sealed_file.list_key_file_names(name))):
            raise stopped
        try:
            sealed_file.SealedFile(disk, name, ENCRYPTION_LABEL_BY_STORE[name], SystemRandomness()).unseal(sealed)
        except FormatError, SealError:
            raise stopped from None

    def _open_service_directory(self, name: str) -> HostDisk:
        return HostDisk(self._directory / OWNERS_OF_ENCRYPTED_FILES[name])


def list_renewed_modules(directory: Path, state: DomainState, backup_version: int) -> list[str]:
    """Return the names of a backup's modules that are still members, but have replaced their sealing keys since."""
    renewed = {holder.module for holder in state.holders if holder.until > backup_version}
    renewed &= _list_local_module_ids(directory, state)
    return [member.name for member in state.members if member.id in renewed]


def _list_local_module_ids(directory: Path, state: DomainState) -> set[ModuleId]:
    """Return the IDs of the security modules whose files are in a data directory."""
    link_key = directory / service_names.locate_operator_key(service_names.HOST_LINK_SERVICE)
    # Member names start with the host's name, which is the operator name of its link service. Modules that were created
    # before the host had a name lack that prefix.
    link = state.find_operator(load_operator_identity(str(link_key)).operator) if presence.exists(link_key) else None
    prefix = "" if link is None else f"{link.name}-"
    members = {member.name: member.id for member in state.members}
    found = (members.get(prefix + path.name) or members.get(path.name) for path in presence.glob(directory, "module-*"))
    return set(filter(None, found))


def _list_added_domain_keys(token: bytes | None, state: DomainState) -> set[bytes]:
    """Return the IDs of the domain keys that a pending domain token would add.

    The token is not verified here; the coordinator does that later.
    """
    try:
        successor = None if token is None else domain_token.BODY_CODEC.decode(domain_token.CODEC.decode(token).body)
    except FormatError:
        return set()
    if successor is None or successor.state.version != state.version + 1:
        return set()
    return {key.id for key in successor.state.domain_keys} - {key.id for key in state.domain_keys}
