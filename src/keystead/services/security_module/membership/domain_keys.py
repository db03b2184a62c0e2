"""Holds the domain keys in memory, and seals and opens data under them. Callers must authorize each use."""

from collections import Counter
from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet
from contextlib import contextmanager

from keystead.core.ports import Buffer, Randomness
from keystead.core.tokens.envelope import Envelope, SealedContentType, encode_header
from keystead.errors import NoDomain, RetiredKey, SealError
from keystead.identifiers import DomainKeyId
from keystead.primitives.opening import decrypt_secret
from keystead.primitives.sealing import NONCE_BYTES, Key, LongTermKey, prepare_key_for_derivation, seal
from keystead.primitives.secret import Secret, wipe


class DomainKeys:
    """The domain keys of the installed domain. Owned by the event loop."""

    def __init__(self, randomness: Randomness) -> None:
        """Start without keys."""
        self._randomness = randomness
        self._keys: Mapping[DomainKeyId, LongTermKey] = {}
        self._keys_with_retired: Mapping[DomainKeyId, LongTermKey] = {}
        self._newest: DomainKeyId | None = None
        self._prepared: dict[DomainKeyId, Key] = {}
        self.operation_counts: Counter[DomainKeyId] = Counter()
        """Number of seal and open operations under each domain key since the process started."""
        self.refusal_counts: dict[DomainKeyId, int] = {}
        """Number of rejected attempts to open data under each domain key since this module retired it."""

    @property
    def newest(self) -> DomainKeyId:
        """The ID of the domain key that encrypts all new data; raises NoDomain."""
        if self._newest is None:
            raise NoDomain("the domain has no domain key yet, or the module is not a member")
        return self._newest

    def replace_keys(
        self, keys: Mapping[DomainKeyId, LongTermKey], newest: DomainKeyId | None, retired: AbstractSet[DomainKeyId]
    ) -> None:
        """Replace the domain keys with ``keys``. Those listed in ``retired`` can no longer be used.

        This object stores references, not copies. The caller must wipe ``keys`` once a later call has replaced them.
        """
        self._keys = {key: secret for key, secret in keys.items() if key not in retired}
        self._keys_with_retired = keys
        self._newest = newest
        self.refusal_counts = {key: self.refusal_counts.get(key, 0) for key in retired}
        self._prepared.clear()

    @contextmanager
    def allow_retired_keys(self) -> Iterator[None]:
        """Also open data under retired domain keys, for a quorum that could reinstate them. Never await inside."""
        active = self._keys
        self._keys = self._keys_with_retired
        try:
            yield
        finally:
            self._keys = active
            self._prepared.clear()

    def discard_prepared_keys(self) -> None:
        """Discard the cached cipher state of the domain keys. Called after each message that the module receives."""
        self._prepared.clear()

    def get_key_for_derivation(self, domain_key: DomainKeyId) -> Key:
        """Return a domain key, ready for use by the cipher. It is cached until the current message has been handled.

        Raises RetiredKey if it is retired, SealError if the module does not hold it.
        """
        prepared = self._prepared.get(domain_key)
        if prepared is None:
            key = self._keys.get(domain_key)
            if key is None:
                raise self._build_missing_key_error(domain_key)
            prepared = self._prepared[domain_key] = (
                prepare_key_for_derivation(key.view) if isinstance(key, Secret) else key
            )
        self.operation_counts[domain_key] += 1
        return prepared

    def seal(self, sealed_class: SealedContentType, content: Buffer, binding: bytes) -> tuple[DomainKeyId, bytes]:
        """Return the newest domain key's id, and the content sealed under it; raises NoDomain."""
        newest = self.newest
        nonce = self._randomness.generate_bytes(NONCE_BYTES)
        # The label and associated data stop the repository (T6) from passing one sealed object off as another (M9).
        aad = encode_header(sealed_class, newest) + binding
        sealed = seal(self.get_key_for_derivation(newest), sealed_class.label, nonce, content, aad)
        return newest, Envelope(sealed_class, newest, nonce, sealed).encode()

    def seal_and_wipe(self, sealed_class: SealedContentType, content: bytearray, binding: bytes) -> bytes:
        """Encrypt ``content`` under the newest domain key, wipe ``content``, and return the ciphertext.

        Raises NoDomain if the module has no domain key.
        """
        try:
            return self.seal(sealed_class, content, binding)[1]
        finally:
            wipe(content)

    def decrypt_sealed_object(self, sealed_class: SealedContentType, encoded: bytes, binding: bytes) -> Secret:
        """Decrypt data that ``seal`` encrypted under a domain key; raises FormatError, SealError, RetiredKey."""
        envelope = Envelope.decode(encoded, sealed_class)
        key = self.get_key_for_derivation(envelope.domain_key)
        return decrypt_secret(key, sealed_class.label, envelope.nonce, envelope.sealed, envelope.build_aad(binding))

    def _build_missing_key_error(self, domain_key: DomainKeyId) -> SealError:
        if domain_key not in self.refusal_counts:
            return SealError("sealed under a domain key that is not held")
        self.refusal_counts[domain_key] += 1
        return RetiredKey("sealed under a domain key that is retired")
