"""Storage of the root secret of a module's file. The specification calls this storage a *root slot*.

The root secret encrypts the file with the module's private keys. ``EncryptedStateFile.save_under_new_root_secret``
replaces the secret with the next *generation*. Once the previous secret is destroyed, old copies of the file cannot be
opened. How reliable the destruction is depends on the kind of storage (L4). Two generations exist only during a
replacement.
"""

from collections.abc import Iterator, Mapping
from typing import Final, Protocol

from keystead.core.domain.state import RootSlotKind
from keystead.core.ports import Disk, Randomness
from keystead.errors import ForbiddenError, OperatorError, SealError
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.opening import decrypt_secret
from keystead.primitives.sealing import NONCE_BYTES, OVERHEAD_BYTES, SALT_BYTES, LongTermKey, seal, stretch_passphrase
from keystead.primitives.secret import Secret
from keystead.services.security_module.device import Hsm

ROOT_SECRET_BYTES: Final = 32
GENERATION_NUMBER_BYTES: Final = 8
DAMAGED_STATE_ADVICE: Final = (
    "keep the module's directory. If another module serves the keys, replace this one with a new module; "
    "otherwise see docs/how-to/restore.md#if-a-root-secret-is-missing"
)
"""A module that is restored alone forgets its promises, and could fork the domain."""
_FILE_PREFIX: Final = "root-slot"
_PASSPHRASE_FILE_PREFIX: Final = "passphrase-slot"  # noqa: S105 - not a secret
_FORMAT_BYTE: Final = b"\x01"
_PASSPHRASE_FILE_HEADER_BYTES: Final = len(_FORMAT_BYTE) + GENERATION_NUMBER_BYTES + SALT_BYTES
_CIPHERTEXT_OFFSET_IN_FILE: Final = _PASSPHRASE_FILE_HEADER_BYTES + NONCE_BYTES
_PASSPHRASE_FILE_BYTES: Final = _CIPHERTEXT_OFFSET_IN_FILE + ROOT_SECRET_BYTES + OVERHEAD_BYTES


class RootSlot(Protocol):
    """Stores the root secret that encrypts a module's file. Successive secrets are numbered by generation."""

    kind: RootSlotKind
    """The kind of storage. Receipts for shredded keys report it."""

    @property
    def device(self) -> Hsm | None:
        """The HSM that holds the domain keys as well as the root secret; None if the domain keys are in memory."""

    @property
    def are_old_secrets_erased(self) -> bool:
        """Whether all copies of the destroyed root secrets are gone, including any in other modules or in an HSM."""

    def load_secrets(self) -> Mapping[int, LongTermKey]:
        """Return the root secrets by generation number; raises OperatorError if their storage is damaged."""

    def create_new_root_secret(self, after: int) -> LongTermKey:
        """Create root secret number ``after + 1``, store it durably, and return it.

        The previous secret stays in storage until ``destroy`` is called. A failed call changes nothing.

        Raises:
            NoKeeper: no other module holds a copy, so the secret would not survive a restart.
            DeviceUnavailable: the HSM does not respond.
            FileUnchanged: the write failed, and left the old file unchanged.
        """

    def destroy(self, generation: int) -> None:
        """Destroy the root secret with this generation number. If it was the newest, the previous one is used again."""


class RootSecretsInFiles:
    """Stores secrets in files that only the module's user can read.

    An old image of the disk still contains destroyed secrets.
    """

    kind = RootSlotKind.FILE
    are_old_secrets_erased = True
    device = None

    def __init__(self, disk: Disk, randomness: Randomness) -> None:
        """Use the module's disk, which creates files with mode 0600."""
        self._disk = disk
        self._randomness = randomness

    def load_secrets(self) -> Mapping[int, Secret]:
        """Return the root secrets by generation number, and finish deleting any file whose deletion was interrupted."""
        found = {}
        for _, content in read_root_secret_files(self._disk, _FILE_PREFIX):
            if len(content) != GENERATION_NUMBER_BYTES + ROOT_SECRET_BYTES:
                raise OperatorError("the file with the module's root secret is damaged", DAMAGED_STATE_ADVICE)
            found[int.from_bytes(content[:GENERATION_NUMBER_BYTES], "big")] = Secret.from_buffer(
                bytearray(content[GENERATION_NUMBER_BYTES:])
            )
        return found

    def create_new_root_secret(self, after: int) -> Secret:
        """Generate root secret number ``after + 1`` and write it to its own file. The current secret remains."""
        generation = after + 1
        secret = Secret.random(ROOT_SECRET_BYTES, self._randomness)
        self._disk.write(
            get_root_secret_file_name(_FILE_PREFIX, generation),
            generation.to_bytes(GENERATION_NUMBER_BYTES, "big") + bytes(secret.view),
        )
        return secret

    def destroy(self, generation: int) -> None:
        """Overwrite and remove the file of the root secret with this generation number."""
        self._disk.remove(get_root_secret_file_name(_FILE_PREFIX, generation))


def get_root_secret_file_name(name: str, generation: int) -> str:
    """Return the name of the file for the root secret with this generation number. Two names are used alternately."""
    return f"{name}-{generation % 2}"


def read_root_secret_files(disk: Disk, name: str) -> Iterator[tuple[str, bytes]]:
    """Yield the name and content of each root secret file, and remove any whose deletion was interrupted."""
    for file in (get_root_secret_file_name(name, 0), get_root_secret_file_name(name, 1)):
        content = disk.read(file)
        if content and not any(content):  # a destruction was interrupted after the overwrite
            disk.remove(file)
        elif content is not None:
            yield file, content


class PassphraseProtectedRootSecrets:
    """Stores secrets under a passphrase, for modules that are kept offline.

    File: format (1 byte, 1) | generation (8 bytes) | salt (16 bytes) | nonce (16 bytes) | ciphertext, tag, commitment.

    Anyone with an old copy of the files and the passphrase still has the destroyed secrets.
    """

    kind = RootSlotKind.FILE
    are_old_secrets_erased = True
    device = None

    def __init__(self, disk: Disk, randomness: Randomness, passphrase: Secret) -> None:
        """Use this disk and passphrase. The caller wipes the passphrase."""
        self._disk = disk
        self._randomness = randomness
        self._passphrase = passphrase

    def load_secrets(self) -> Mapping[int, Secret]:
        """Return the stored secrets; raises ForbiddenError for a wrong passphrase, OperatorError for a damaged file."""
        found = {}
        for file, content in read_root_secret_files(self._disk, _PASSPHRASE_FILE_PREFIX):
            if len(content) != _PASSPHRASE_FILE_BYTES or content[: len(_FORMAT_BYTE)] != _FORMAT_BYTE:
                raise OperatorError(f"{file} is damaged", "use another copy of the offline recovery module's files")
            found[int.from_bytes(content[len(_FORMAT_BYTE) : _PASSPHRASE_FILE_HEADER_BYTES - SALT_BYTES], "big")] = (
                self._decrypt_secret(content)
            )
        return found

    def create_new_root_secret(self, after: int) -> Secret:
        """Generate root secret number ``after + 1`` and write it to its own file. The current secret remains."""
        generation = after + 1
        secret = Secret.random(ROOT_SECRET_BYTES, self._randomness)
        salt, nonce = self._randomness.generate_bytes(SALT_BYTES), self._randomness.generate_bytes(NONCE_BYTES)
        header = _FORMAT_BYTE + generation.to_bytes(GENERATION_NUMBER_BYTES, "big") + salt
        with stretch_passphrase(self._passphrase.view, salt) as key:
            sealed = seal(key.view, DomainSeparationLabel.PASSPHRASE_SLOT, nonce, secret.view, header)
        self._disk.write(get_root_secret_file_name(_PASSPHRASE_FILE_PREFIX, generation), header + nonce + sealed)
        return secret

    def destroy(self, generation: int) -> None:
        """Overwrite and remove the file of the root secret with this generation number."""
        self._disk.remove(get_root_secret_file_name(_PASSPHRASE_FILE_PREFIX, generation))

    def _decrypt_secret(self, content: bytes) -> Secret:
        header, nonce, sealed = (
            content[:_PASSPHRASE_FILE_HEADER_BYTES],
            content[_PASSPHRASE_FILE_HEADER_BYTES:_CIPHERTEXT_OFFSET_IN_FILE],
            content[_CIPHERTEXT_OFFSET_IN_FILE:],
        )
        with stretch_passphrase(self._passphrase.view, header[-SALT_BYTES:]) as key:
            try:
                return decrypt_secret(key.view, DomainSeparationLabel.PASSPHRASE_SLOT, nonce, sealed, header)
            except SealError:
                raise ForbiddenError(
                    "the passphrase is wrong, or the file was changed",
                    "check the passphrase, or use another copy of the file",
                ) from None
