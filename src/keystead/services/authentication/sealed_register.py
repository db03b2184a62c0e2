"""The file with the register of identities: loads, stores and shares it in the format that it has."""

from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from keystead.core.identities import sealing_keys
from keystead.core.identities.register import Register
from keystead.core.identities.released_form import released_form
from keystead.core.identities.sealing_keys import Purpose, SealingKey, StoredRegister
from keystead.core.ports import Disk, Randomness
from keystead.errors import FormatError
from keystead.persistence.sealed_file import KEY_SIZE, SealedFile, names_key, opened
from keystead.primitives.labels import Label
from keystead.primitives.secret import Secret
from keystead.services.authentication.store_codec import StoreCodec, encode_store, is_valid_identity


def open_store(sealed: bytes, key: Secret, codec: StoreCodec) -> StoredRegister:
    """Return the register in a sealed file; raises FormatError or SealError unless a service could run on it."""
    content = opened(sealed, key, Label.CREDENTIALS)
    if names_key(sealed):
        return codec.decode(content)
    try:
        identities = msgspec.msgpack.decode(content, type=Register)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        raise FormatError("not a register of identities") from None
    if not all(map(is_valid_identity, identities)):
        raise FormatError("the register of identities has a malformed entry")
    # Before it had keys of its own, the key of the file was used for everything.
    only = (SealingKey(1, bytes(key.view)),)
    return StoredRegister(identities, only, only)


class SealedRegister:
    """The register in its file (``spec/register.md``, section 2)."""

    def __init__(
        self,
        disk: Disk,
        randomness: Randomness,
        codec: StoreCodec,
        cache_version: Callable[[bytes, StoredRegister], object],
    ) -> None:
        """Open the file; the first start creates its key.

        ``cache_version`` is called with each file that ``store`` is about to write, and with its content, so that the
        file need not be decrypted and decoded again.

        Raises FormatError if the key is damaged, SealError if it is lost.
        """
        self._randomness = randomness
        self._codec = codec
        self._cache_version = cache_version
        self.completed: Callable[[StoredRegister], StoredRegister] = lambda stored: stored
        """Called with each register that is about to be stored; returns it with what others add."""
        self.file: Final = SealedFile(disk, "credentials", Label.CREDENTIALS, randomness, keyed=True)

    def opened(self, sealed: bytes, key: Secret | None = None) -> StoredRegister:
        """Return the register in a sealed file, whose ``key`` this host may lack; raises FormatError, SealError."""
        return open_store(sealed, key or self.file.key_of(sealed), self._codec)

    def seal(self, stored: StoredRegister, generation: int, new_key: Secret | None) -> bytes:
        """Return the file for a register, under the present key or a new one; raises as ``store`` does."""
        has_keys = new_key is not None or self.file.is_keyed(self.file.sealed)
        return self.file.seal(encode_store(stored) if has_keys else released_form(stored), generation, new_key)

    def store(self, stored: StoredRegister) -> None:
        """Write the register, durably.

        Raises NeedsHigherLevel if it has no keys of its own yet, and version 0.2 could not read what it is to contain.
        """
        has_keys = self.file.is_keyed(self.file.sealed)
        stored = self.completed(stored)
        if not has_keys:
            self.file.save(released_form(stored))
            return
        content, decoded = self._codec.encode(stored)
        sealed = self.file.seal_next(content)
        self._cache_version(sealed, decoded)
        self.file.save_sealed(sealed)

    def replace_keys(
        self,
        stored: StoredRegister,
        purposes: Iterable[Purpose],
        now: int,
        *,
        end_sessions: bool = False,
        after: int = 0,
    ) -> None:
        """Write the register with new keys for these purposes, durably.

        The directory must be locked. A register that has no keys of its own yet gets all of them. With a new key of the
        register, its generation is higher than ``after``.
        """
        chosen = frozenset(purposes if self.file.is_keyed(self.file.sealed) else Purpose)
        stored = self.completed(stored)
        changed = sealing_keys.with_new_keys(stored, chosen, self._new_secret, now, end_sessions=end_sessions)
        if Purpose.REGISTER in chosen:
            self.file.save_under_new_key(encode_store(changed), after=after)
        else:
            self.file.save(encode_store(changed))

    def renew_session_key(self, stored: StoredRegister, now: int) -> None:
        """Write the register with another key of sessions, durably. The directory must be locked."""
        changed = sealing_keys.with_new_session_key(self.completed(stored), self._new_secret(), now)
        self.file.save(encode_store(changed))

    def create_empty(self) -> StoredRegister:
        """Return the register of a new installation, which has only keys."""
        sessions, buckets, key_stores = ((SealingKey(1, self._new_secret()),) for _ in range(3))
        return StoredRegister((), sessions, buckets, key_store_keys=key_stores)

    def _new_secret(self) -> bytes:
        with Secret.random(KEY_SIZE, self._randomness) as secret:
            return bytes(secret.view)
