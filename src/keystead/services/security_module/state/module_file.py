"""The module's sealed file, encrypted under its root secret (``spec/module-files.md``).

Layout: format (1 byte, 1) | generation (8 bytes) | nonce (16 bytes) | ciphertext, tag, commitment

``save_under_new_root_secret`` makes old copies of the file unreadable in three durable steps: create the next root
secret, write the file under it, and destroy the previous secret. After a crash between any two steps, the generation in
the file's header selects the right secret, and the other one is destroyed.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from keystead.core.domain.state import RootSlotKind
from keystead.core.failpoints import DurableWriteKind, mark_durable_write
from keystead.core.ports import Buffer, Disk, FileUnchanged, Randomness
from keystead.errors import DeviceUnavailable, NotKept, OperatorError, SealError
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.opening import decrypt_secret
from keystead.primitives.sealing import NONCE_BYTES, LongTermKey, as_derivation_key, seal
from keystead.primitives.secret import Secret
from keystead.services.security_module.state.device_slot import RootSecretsInHsm
from keystead.services.security_module.state.root_slot import DAMAGED_STATE_ADVICE, GENERATION_NUMBER_BYTES, RootSlot

FILE_NAME: Final = "module.sealed"
_FIRST_START_FILE: Final = "first-start"
"""Exists from before the first root secret until the sealed file is durable. No other secret may be thrown away."""
_ESCROW_MARK_FILE: Final = "in-escrow"
"""Exists once other modules hold the root secret of the sealed file. No file shows that secret otherwise."""
_FORMAT_BYTE: Final = b"\x01"
_HEADER_BYTES: Final = len(_FORMAT_BYTE) + GENERATION_NUMBER_BYTES
_CIPHERTEXT_OFFSET: Final = _HEADER_BYTES + NONCE_BYTES


def read_generation(disk: Disk) -> int:
    """Return the generation of the root secret that the file is sealed under; 0 if there is no file."""
    content = disk.read(FILE_NAME)
    return 0 if content is None else int.from_bytes(content[len(_FORMAT_BYTE) : _HEADER_BYTES], "big")


def can_decrypt_state_file(disk: Disk, root: LongTermKey) -> bool:
    """Return whether the root secret ``root`` decrypts the module's state file."""
    try:
        _decrypt_file(disk.read(FILE_NAME) or b"", root).wipe()
    except SealError:
        return False
    return True


def require_file_of_escrowed_secret(disk: Disk) -> None:
    """Raise OperatorError if the file is missing, although other modules hold a root secret for it in memory."""
    if disk.read(FILE_NAME) is None and disk.read(_ESCROW_MARK_FILE) is not None:
        raise _build_missing_file_error()


def _build_missing_file_error() -> OperatorError:
    """Return the error for a module that has lost its file, and whose root secret a new identity would replace."""
    return OperatorError(
        f"{FILE_NAME} is missing, although this module has had a root secret, which stays untouched",
        "put the file back, or restore a backup. If another module has the keys, you can instead add a new module, "
        "which gets its own root secret: see docs/how-to/restore.md#if-a-root-secret-is-missing",
    )


def _decrypt_file(content: bytes, root: LongTermKey | None) -> Secret:
    if root is None or content[: len(_FORMAT_BYTE)] != _FORMAT_BYTE:
        raise SealError("the module's state file has an unknown format, or its root secret is missing")
    header, nonce, sealed = (
        content[:_HEADER_BYTES],
        content[_HEADER_BYTES:_CIPHERTEXT_OFFSET],
        content[_CIPHERTEXT_OFFSET:],
    )
    return decrypt_secret(as_derivation_key(root), DomainSeparationLabel.ROOT_SLOT, nonce, sealed, header)


@contextmanager
def _translate_write_errors() -> Iterator[None]:
    """Convert FileUnchanged, a failed write that left the old file intact, to ``NotKept``."""
    try:
        yield
    except FileUnchanged as error:
        raise NotKept(f"the disk does not accept the module's file: {error.strerror}") from None


class EncryptedStateFile:
    """Reads the sealed file, and replaces it atomically.

    After startup, only one generation of the root secret exists.
    """

    def __init__(self, slot: RootSlot, disk: Disk, randomness: Randomness) -> None:
        """Select the file's root secret; raises OperatorError if only one of the two exists."""
        self._slot = slot
        self._disk = disk
        self._randomness = randomness
        secrets = dict(slot.load_secrets())
        if secrets and disk.read(FILE_NAME) is None and disk.read(_FIRST_START_FILE) is None:
            raise _build_missing_file_error()
        self._generation = read_generation(disk)
        root = secrets.pop(self._generation, None)
        if self._generation and root is None:
            raise OperatorError(
                "the module's state file exists, but the root secret that decrypts it is missing",
                "keep the module's directory, which may have the only copy of the domain keys. Put back the root "
                "secret that it had when this file was written, or restore a backup that has root secrets. "
                "See docs/how-to/restore.md#if-a-root-secret-is-missing",
            )
        self._root = root
        self._stale = list(secrets)

    @property
    def are_old_secrets_erased(self) -> bool:
        """Whether all copies of previous root secrets are destroyed."""
        return self._slot.are_old_secrets_erased

    def require_renewable(self) -> None:
        """Raise NotTakenOver if the root secret is in an HSM, where the original of this copy may still need it."""
        if isinstance(self._slot, RootSecretsInHsm):
            self._slot.require_renewable()

    def read(self) -> Secret | None:
        """Return the content; None if there is no file. Raises OperatorError if it does not decrypt."""
        content = self._disk.read(FILE_NAME)
        if content is None:
            return None
        try:
            opened = _decrypt_file(content, self._root)
        except SealError:
            raise OperatorError(
                f"{FILE_NAME} was modified, or is encrypted under a different root secret",
                DAMAGED_STATE_ADVICE,
            ) from None
        self._end_first_start()
        self._destroy_stale_root_secrets()
        return opened

    def save(self, content: Buffer) -> None:
        """Replace the content of the module's state file, and sync it to disk.

        Raises ``NotKept`` if the write fails, and DeviceUnavailable if the HSM fails. In both cases nothing has
        changed.
        """
        if self._root is None:
            with _translate_write_errors():
                self._disk.write(_FIRST_START_FILE, b"")
            self._destroy_stale_root_secrets()
            self.save_under_new_root_secret(content)
            self._end_first_start()
        else:
            self._write(content, self._generation, self._root)

    def save_under_new_root_secret(self, content: Buffer) -> None:
        """Write the state file under a new root secret (its encryption key), and destroy the previous secret.

        The following errors leave the file and the secret unchanged.

        Raises:
            NotKept: the write failed.
            NoKeeper: root secrets are kept in memory, and no other module has a copy of the new one yet.
            DeviceUnavailable: the HSM failed.
            NotTakenOver: the root secret is in an HSM, and this module is a copy.
        """
        before, root = self._generation, self._root
        with _translate_write_errors(), mark_durable_write(DurableWriteKind.SLOT_PREPARATION):
            secret = self._slot.create_new_root_secret(before)
        try:
            self._write(content, before + 1, secret)
        except NotKept, DeviceUnavailable:
            self._destroy(before + 1)
            raise
        self._generation, self._root = before + 1, secret
        if root is not None:
            self._destroy(before)
            root.wipe()

    def _end_first_start(self) -> None:
        if self._disk.read(_FIRST_START_FILE) is not None:
            self._disk.remove(_FIRST_START_FILE)
        if self._slot.kind is RootSlotKind.MEMORY and self._disk.read(_ESCROW_MARK_FILE) is None:
            with suppress(FileUnchanged):  # a full disk must not keep the module from starting
                self._disk.write(_ESCROW_MARK_FILE, b"")

    def _destroy_stale_root_secrets(self) -> None:
        """Destroy the unused root secrets that were left behind when a replacement of the secret was interrupted."""
        while self._stale:
            self._destroy(self._stale.pop())

    def _write(self, content: Buffer, generation: int, root: LongTermKey) -> None:
        header = _FORMAT_BYTE + generation.to_bytes(GENERATION_NUMBER_BYTES, "big")
        nonce = self._randomness.generate_bytes(NONCE_BYTES)
        sealed = seal(as_derivation_key(root), DomainSeparationLabel.ROOT_SLOT, nonce, content, header)
        with _translate_write_errors(), mark_durable_write(DurableWriteKind.MODULE_FILE):
            self._disk.write(FILE_NAME, header + nonce + sealed)

    def _destroy(self, generation: int) -> None:
        with mark_durable_write(DurableWriteKind.SLOT_DESTRUCTION):
            self._slot.destroy(generation)
