"""Opens the identity store and the key store registry of a data directory or an unpacked backup."""

from pathlib import Path
from typing import Final

from keystead.backup.state.host_files import OWNERS_OF_ENCRYPTED_FILES
from keystead.core.identities.store import IdentityStore
from keystead.host.system import HostDisk
from keystead.persistence.stores import sealed_file, shared_store
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.store_codec import StoreCodec
from keystead.services.authentication.store_file import open_store

ENCRYPTION_LABEL_BY_STORE: Final = {
    shared_store.IDENTITY_STORE_NAME: DomainSeparationLabel.CREDENTIALS,
    shared_store.KEY_STORE_REGISTRY_NAME: DomainSeparationLabel.KEY_STORES,
}


def read_identity_store(data: Path) -> IdentityStore | None:
    """Return the identity store of a data directory without locking it, if it has one; raises Refusal, OSError."""
    file = open_sealed_file(data, shared_store.IDENTITY_STORE_NAME)
    if file is None:
        return None
    sealed, key = file.read_ciphertext_and_key()
    return open_store(sealed or b"", key, StoreCodec())


def open_sealed_file(data: Path, name: str) -> sealed_file.SealedFile | None:
    """Return the store with this name; None if the directory lacks it. Raises OSError."""
    disk = HostDisk(data / OWNERS_OF_ENCRYPTED_FILES[name])
    if disk.read(sealed_file.format_sealed_file_name(name)) is None:
        return None
    return sealed_file.SealedFile(disk, name, ENCRYPTION_LABEL_BY_STORE[name], SystemRandomness())
