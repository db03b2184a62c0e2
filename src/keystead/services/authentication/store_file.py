"""Reads and writes the encrypted file of the identity store, in the legacy or the current format."""

from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from keystead.core.identities import store
from keystead.core.identities.legacy_format import encode_legacy_store
from keystead.core.identities.principals import Identities
from keystead.core.identities.store import IdentityStore, SealingKey, SealingKeyPurpose
from keystead.core.ports import Disk, Randomness
from keystead.errors import FormatError
from keystead.persistence.stores.sealed_file import KEY_BYTES, SealedFile, has_key_id, unseal_file
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.secret import Secret
from keystead.services.authentication.store_codec import StoreCodec, encode_store, is_valid_identity


def open_store(sealed: bytes, key: Secret, codec: StoreCodec) -> IdentityStore:
    """Decrypt and decode a sealed identity store; raises FormatError or SealError if it is unusable."""
    content = unseal_file(sealed, key, DomainSeparationLabel.CREDENTIALS)
    if has_key_id(sealed):
        return codec.decode(content)
    try:
        identities = msgspec.msgpack.decode(content, type=Identities)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        raise FormatError("the decrypted data is not an identity store") from None
    if not all(map(is_valid_identity, identities)):
        raise FormatError("the identity store has a malformed entry")
    # In the legacy format, the file's key also seals sessions and bucket records.
    file_key = (SealingKey(1, bytes(key.view)),)
    return IdentityStore(identities, file_key, file_key)


class IdentityStoreFile:
    """The file that holds the identity store (``spec/identity-store.md``, section 2)."""

    def __init__(
        self,
        disk: Disk,
        randomness: Randomness,
        codec: StoreCodec,
        cache_version: Callable[[bytes, IdentityStore], object],
    ) -> None:
        """Open the file; the first start creates its key.

        ``cache_version`` is called with each file that is about to be written, and with its content, so that the
        file need not be decrypted and decoded again.

        Raises FormatError if the key is damaged, SealError if it is lost.
        """
        self._randomness = randomness
        self._codec = codec
        self._cache_version = cache_version
        self.finalize: Callable[[IdentityStore], IdentityStore] = lambda stored: stored
        """Called with each version before it is stored, to add its history and the end of the audit trail."""
        self.file: Final = SealedFile(disk, "credentials", DomainSeparationLabel.CREDENTIALS, randomness, keyed=True)

    def decrypt_identity_store(self, sealed: bytes, key: Secret | None = None) -> IdentityStore:
        """Decrypt and decode an encrypted identity store; raises FormatError, SealError.

        By default, this host's own key is used. Pass ``key`` to use a key that this host has not stored.
        """
        return open_store(sealed, key or self.file.get_decryption_key(sealed), self._codec)

    def seal(self, stored: IdentityStore, generation: int, new_key: Secret | None) -> bytes:
        """Encrypt an identity store under the current key or ``new_key``, without writing it to disk.

        Raises NeedsHigherLevel if the legacy file format is still in use and cannot represent the content.
        """
        has_keys = new_key is not None or self.file.has_key_id_in_header(self.file.ciphertext)
        return self.file.seal(encode_store(stored) if has_keys else encode_legacy_store(stored), generation, new_key)

    def save_new_version(self, stored: IdentityStore) -> None:
        """Encrypt the identity store and write it durably to disk.

        A file in the legacy format stays in that format until its keys are replaced, because the current format needs
        a new key, which every host must obtain. Raises NeedsHigherLevel if it cannot represent the new content.
        """
        has_keys = self.file.has_key_id_in_header(self.file.ciphertext)
        stored = self.finalize(stored)
        if not has_keys:
            self.file.save(encode_legacy_store(stored))
            return
        content, decoded = self._codec.encode(stored)
        sealed = self.file.seal_updated_content(content)
        self._cache_version(sealed, decoded)
        self.file.save_sealed(sealed)

    def replace_keys(
        self,
        stored: IdentityStore,
        purposes: Iterable[SealingKeyPurpose],
        now: int,
        *,
        revoke_sessions: bool = False,
        after_version: int = 0,
    ) -> None:
        """Replace the encryption keys that ``purposes`` selects, and write the identity store durably.

        The directory must be locked. If the file still has the legacy format, all keys are replaced.

        Pass ``after_version`` to get a higher version number than another copy of the store has. This works only if the
        file's own key is replaced.
        """
        chosen = frozenset(purposes if self.file.has_key_id_in_header(self.file.ciphertext) else SealingKeyPurpose)
        stored = self.finalize(stored)
        changed = store.replace_sealing_keys(
            stored, chosen, self._generate_secret, now, revoke_sessions=revoke_sessions
        )
        if SealingKeyPurpose.REGISTER in chosen:
            self.file.save_under_new_key(encode_store(changed), after=after_version)
        else:
            self.file.save(encode_store(changed))

    def rotate_session_key(self, stored: IdentityStore, now: int) -> None:
        """Durably write the store with a new key for session tokens. The directory must be locked."""
        changed = store.rotate_session_key(self.finalize(stored), self._generate_secret(), now)
        self.file.save(encode_store(changed))

    def create_empty(self) -> IdentityStore:
        """Return an identity store for a new installation. It has newly generated encryption keys and no users."""
        sessions, buckets, key_stores = ((SealingKey(1, self._generate_secret()),) for _ in range(3))
        return IdentityStore((), sessions, buckets, key_store_keys=key_stores)

    def _generate_secret(self) -> bytes:
        with Secret.random(KEY_BYTES, self._randomness) as secret:
            return bytes(secret.view)
