"""Root slots: where the root secret of a module's file is stored.

``ModuleFile.renew`` replaces the secret with the next *generation*. Once the previous secret is destroyed, old copies
of the file cannot be opened. How reliable the destruction is depends on the kind of slot (L4). Two generations exist
only during a renewal.
"""

from collections.abc import Iterator, Mapping
from typing import Final, Protocol

from keystead.core.domain.state import SlotKind
from keystead.core.ports import Disk, Randomness
from keystead.errors import ForbiddenError, OperatorError, SealError
from keystead.primitives.labels import Label
from keystead.primitives.opening import open_key
from keystead.primitives.sealing import NONCE, OVERHEAD, SALT, HeldKey, seal, stretch_passphrase
from keystead.primitives.secret import Secret
from keystead.services.security_module.device import Device

SIZE: Final = 32
GENERATION: Final = 8
_NAME: Final = "root-slot"
_PROTECTED_NAME: Final = "passphrase-slot"
_FORMAT: Final = b"\x01"
_HEADER: Final = len(_FORMAT) + GENERATION + SALT
_SEALED: Final = _HEADER + NONCE
_LENGTH: Final = _SEALED + SIZE + OVERHEAD


class RootSlot(Protocol):
    """Stores one secret per generation."""

    kind: SlotKind
    """The kind of storage, which receipts of shredding report."""

    @property
    def device(self) -> Device | None:
        """The device that also has the domain keys; None if they are in memory."""

    @property
    def erasure_complete(self) -> bool:
        """Whether no other process can still hold a secret that was destroyed here."""

    def secrets(self) -> Mapping[int, HeldKey]:
        """Return the secrets by generation; raises OperatorError if the slot is damaged."""

    def prepare(self, after: int) -> HeldKey:
        """Create the secret of generation ``after + 1``, store it durably, and return it.

        The previous secret remains.

        Raises NoKeeper if the secret would not survive a restart, DeviceUnavailable if its device does not respond, and
        FileUnchanged if the write fails. After an error, nothing has changed.
        """

    def destroy(self, generation: int) -> None:
        """Destroy a generation's secret. If it was the newest, the previous generation becomes current again."""


class FileRootSlot:
    """Stores secrets in files that only the module's user can read.

    An old image of the disk still contains destroyed secrets.
    """

    kind = SlotKind.FILE
    erasure_complete = True
    device = None

    def __init__(self, disk: Disk, randomness: Randomness) -> None:
        """Use the module's disk, which creates files with mode 0600."""
        self._disk = disk
        self._randomness = randomness

    def secrets(self) -> Mapping[int, Secret]:
        """Return the stored secrets, and complete an interrupted destruction."""
        found = {}
        for _, content in slot_files(self._disk, _NAME):
            if len(content) != GENERATION + SIZE:
                raise OperatorError("the root slot is damaged", "restore the module's directory from a backup")
            found[int.from_bytes(content[:GENERATION], "big")] = Secret.from_buffer(bytearray(content[GENERATION:]))
        return found

    def prepare(self, after: int) -> Secret:
        """Write the new secret to the file that ``after`` does not use."""
        generation = after + 1
        secret = Secret.random(SIZE, self._randomness)
        self._disk.write(slot_file(_NAME, generation), generation.to_bytes(GENERATION, "big") + bytes(secret.view))
        return secret

    def destroy(self, generation: int) -> None:
        """Overwrite the generation's file and remove it."""
        self._disk.remove(slot_file(_NAME, generation))


def slot_file(name: str, generation: int) -> str:
    """Return the file name of a generation. Successive generations use different files."""
    return f"{name}-{generation % 2}"


def slot_files(disk: Disk, name: str) -> Iterator[tuple[str, bytes]]:
    """Yield name and content of a slot's files, and complete an interrupted destruction."""
    for file in (slot_file(name, 0), slot_file(name, 1)):
        content = disk.read(file)
        if content and not any(content):  # a destruction was interrupted after the overwrite
            disk.remove(file)
        elif content is not None:
            yield file, content


class PassphraseRootSlot:
    """Stores secrets under a passphrase, for modules that are kept offline.

    File: format (1 byte, 1) | generation (8 bytes) | salt (16 bytes) | nonce (16 bytes) | ciphertext, tag, commitment.

    Anyone with an old copy of the files and the passphrase still has the destroyed secrets.
    """

    kind = SlotKind.FILE
    erasure_complete = True
    device = None

    def __init__(self, disk: Disk, randomness: Randomness, passphrase: Secret) -> None:
        """Use this disk and passphrase. The caller wipes the passphrase."""
        self._disk = disk
        self._randomness = randomness
        self._passphrase = passphrase

    def secrets(self) -> Mapping[int, Secret]:
        """Return the stored secrets; raises ForbiddenError for a wrong passphrase, OperatorError for a damaged file."""
        found = {}
        for file, content in slot_files(self._disk, _PROTECTED_NAME):
            if len(content) != _LENGTH or content[: len(_FORMAT)] != _FORMAT:
                raise OperatorError(f"{file} is damaged", "use another copy of the medium")
            found[int.from_bytes(content[len(_FORMAT) : _HEADER - SALT], "big")] = self._opened(content)
        return found

    def prepare(self, after: int) -> Secret:
        """Write the new secret to the file that ``after`` does not use."""
        generation = after + 1
        secret = Secret.random(SIZE, self._randomness)
        salt, nonce = self._randomness.token(SALT), self._randomness.token(NONCE)
        header = _FORMAT + generation.to_bytes(GENERATION, "big") + salt
        with stretch_passphrase(self._passphrase.view, salt) as key:
            sealed = seal(key.view, Label.PASSPHRASE_SLOT, nonce, secret.view, header)
        self._disk.write(slot_file(_PROTECTED_NAME, generation), header + nonce + sealed)
        return secret

    def destroy(self, generation: int) -> None:
        """Overwrite the generation's file and remove it."""
        self._disk.remove(slot_file(_PROTECTED_NAME, generation))

    def _opened(self, content: bytes) -> Secret:
        header, nonce, sealed = content[:_HEADER], content[_HEADER:_SEALED], content[_SEALED:]
        with stretch_passphrase(self._passphrase.view, header[-SALT:]) as key:
            try:
                return open_key(key.view, Label.PASSPHRASE_SLOT, nonce, sealed, header)
            except SealError:
                raise ForbiddenError("the passphrase is wrong, or the file was changed", "try again") from None
