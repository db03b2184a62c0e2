"""Opens the keys of a backup with the modules' files from the same backup. No key is stored or returned."""

from collections.abc import Iterable, MutableMapping
from contextlib import suppress
from typing import Final, TypeAlias

import msgspec

from keystead.core.keys.metadata import EXTERNAL_ORIGIN
from keystead.core.keys.record import KeyRecord, VerifiedKeyRecord
from keystead.core.ports import Randomness
from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from keystead.errors import DeviceUnavailable, OperatorError, RecordError, Refusal
from keystead.identifiers import DomainId
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.services.security_module.membership.domain_keys import DomainKeys
from keystead.services.security_module.membership.membership import Membership
from keystead.services.security_module.membership.tokens import DomainStateWithKeys
from keystead.services.security_module.state import root_slot, store
from keystead.services.security_module.vault.hsm_keys import HsmKeys
from keystead.services.security_module.vault.rsa_keys import RsaKeys
from keystead.services.security_module.vault.vault import DomainVault

_TEST_MESSAGE: Final = b"this backup can be restored"
MaterialIdSink: TypeAlias = MutableMapping[tuple[str, int], bytes]
"""By key ID and version. A first version that was generated with its key is the same everywhere, and is omitted."""


class ProofInput(msgspec.Struct, frozen=True):
    """The files of a backup that lead to its domain keys."""

    domain: bytes
    documents: dict[str, bytes]
    modules: dict[str, dict[str, bytes]]
    """The files of each module that has a root secret in the backup."""


class ClosedKeys(msgspec.Struct):
    """The IDs of the keys in a backup that are no longer meant to be used."""

    suspended: list[str] = []
    shredded: list[str] = []
    recoverable: list[str] = []
    """Those of the shredded keys whose material the backup's domain keys still decrypt."""


class ProofOutput(msgspec.Struct):
    """The result of opening a backup's keys."""

    problem: str = ""
    """Why no key could be tried."""
    opened: int = 0
    external: int = 0
    """The number of keys whose material is in a hardware security module or an external key store."""
    pending_import: int = 0
    unreadable: list[str] = []
    removed: list[tuple[str, int]] = []
    """The key versions whose material was deleted or has expired."""
    closed: ClosedKeys = msgspec.field(default_factory=ClosedKeys)
    current_modules: list[bytes] = []
    """The IDs of the modules that have followed the domain to its newest version."""


class MemoryDisk:
    """A copy of some files, whose changes are never stored."""

    def __init__(self, files: dict[str, bytes]) -> None:
        """Start with these files."""
        self._files = dict(files)

    def read(self, name: str) -> bytes | None:
        """Return a file, or None."""
        return self._files.get(name)

    def write(self, name: str, content: bytes) -> None:
        """Replace a file."""
        self._files[name] = content

    def remove(self, name: str) -> None:
        """Remove a file, if it exists."""
        self._files.pop(name, None)

    def list_names(self) -> list[str]:
        """Return the names of all files."""
        return list(self._files)


def open_keys(
    given: ProofInput, records: Iterable[tuple[str, KeyRecord]], randomness: Randomness, now: int, ids: MaterialIdSink
) -> ProofOutput:
    """Start every module as a restore would, and open each record with the one that has the newest domain keys."""
    domain = DomainDirectory(MemoryDisk(given.documents), DomainId(given.domain))
    members = []
    for name, files in given.modules.items():
        disk = MemoryDisk(files)
        slot = root_slot.RootSecretsInFiles(disk, randomness)
        try:
            state_store, membership = start_module(slot, disk, domain, randomness, now)
        except OperatorError as error:
            return ProofOutput(f"{name} cannot start: {error.problem}")
        if not membership.has_no_domain and membership.installed_domain.keys:
            members.append((state_store.identity, membership.installed_domain))
    if not members:
        return ProofOutput("no module in the backup has the domain keys")
    identity, installed = max(members, key=lambda member: member[1].state.version)
    output = open_records(identity, installed, records, randomness, ids)
    output.current_modules = [module.id for module, own in members if own.state.version >= domain.state.version]
    return output


def open_records(
    identity: store.ModuleIdentity,
    installed: DomainStateWithKeys,
    records: Iterable[tuple[str, KeyRecord]],
    randomness: Randomness,
    ids: MaterialIdSink,
) -> ProofOutput:
    """Open each record with the domain keys of one member."""
    domain_keys = DomainKeys(randomness)
    # Retired domain keys are used too, because operators can reinstate them after a restore.
    domain_keys.replace_keys(installed.keys, installed.state.newest_key_id, frozenset())
    vault = DomainVault(domain_keys, randomness, RsaKeys(), HsmKeys(domain_keys, identity.device, identity.id))
    output = ProofOutput()
    for key_id, record in records:
        try:
            _open_key(vault, key_id, record, output, ids, has_hsm=identity.device is not None)
        except DeviceUnavailable as refusal:  # which says nothing about the key
            return ProofOutput(str(refusal))
        except Refusal:
            output.unreadable.append(key_id)
        vault.clear_caches()  # no key is read again
    return output


def start_module(
    slot: root_slot.RootSlot, disk: MemoryDisk, domain: DomainDirectory, randomness: Randomness, now: int
) -> tuple[store.StateStore, Membership]:
    """Open a module's state, and bring it to the domain's newest version; raises OperatorError."""
    state_store = store.open_state_store(slot, disk, randomness)
    membership = Membership(state_store, lambda: domain.domain, randomness, lambda _: None)
    membership.install_stored_token()
    # A module that cannot follow the later versions keeps its domain keys, and the records show whether those suffice.
    with suppress(Refusal):
        if membership.installed_domain.state.version >= domain.state.version:
            return state_store, membership
        for predecessor, successor in domain.iter_verified_tokens():
            if successor.state.version > membership.installed_domain.state.version:
                promises = domain.read_promises_to_install_token(predecessor, successor)
                membership.install_token(successor.encoded, promises, b"", now, successor.base)
    return state_store, membership


def _open_key(
    vault: DomainVault, key_id: str, record: KeyRecord, output: ProofOutput, ids: MaterialIdSink, *, has_hsm: bool
) -> None:
    """Open every version of a key, and add the key to ``output``; raises Refusal."""
    key = vault.open_record(KeyRecord(record.head, {}, {}))
    metadata = key.metadata
    if metadata.key_id != key_id:
        raise RecordError("the record belongs to another key")
    is_imported = metadata.origin == EXTERNAL_ORIGIN
    for version in metadata.versions if is_imported else metadata.versions[1:]:
        ids[key_id, version.number] = version.material_id
    if metadata.shredded:
        output.closed.shredded.append(key_id)
        key = msgspec.structs.replace(key, tokens=record.tokens)
        if any(_can_open_version(vault, key, version) for version in record.tokens):
            output.closed.recoverable.append(key_id)
        return
    output.removed += [(key_id, version.number) for version in metadata.all_versions if not version.has_material]
    key = vault.open_record(record)
    if metadata.store is not None and not (has_hsm and metadata.is_in_built_in_key_store):
        output.external += 1
    else:
        _open_material(vault, key, output)


def _open_material(vault: DomainVault, key: VerifiedKeyRecord, output: ProofOutput) -> None:
    metadata = key.metadata
    for number in [version.number for version in metadata.all_versions if version.has_material]:
        vault.rewrap_token(key, number)
    if metadata.suspended is not None:
        output.closed.suspended.append(metadata.key_id)  # only its owner can open the material
        return
    has_all_material = metadata.versions and all(version.has_material for version in metadata.versions)
    if metadata.origin == EXTERNAL_ORIGIN and not has_all_material:
        output.pending_import += 1
        return
    if metadata.spec == "SYMMETRIC_DEFAULT":
        blob = vault.make_encryptor(key, {})(_TEST_MESSAGE)
        vault.decrypt(key, CiphertextBlob.decode(blob), {})
    output.opened += 1


def _can_open_version(vault: DomainVault, key: VerifiedKeyRecord, version: int) -> bool:
    try:
        vault.decrypt_material(key, version).wipe()
    except Refusal:
        return False
    return True
