"""Cryptographic operations with customers' keys. Callers must have authorized the request.

Keys are stored outside the module as key tokens, sealed under a domain key and bound to their account, region, key id,
version and usage. To use a key, the vault opens its token, prepares the key for the cipher, and wipes the raw material.
Prepared keys are cached for the current frame only: ``discard_cached_plaintext_keys`` runs after every message. The
only cache that lasts longer has parsed tokens, which are still encrypted.

A symmetric key never encrypts data directly. Each ciphertext has a random nonce, from which its own message key is
derived (M10). The ciphertexts of a batch form a *series*: they share one message key and are numbered.

The vault never returns a key in plaintext, except for data keys that the customer requested, and material that the
caller seals under another key.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from itertools import count
from typing import Final, TypeAlias

from keystead.core.format_level import MIN_WRITTEN_FORMAT_LEVEL, PermittedFormatLevel
from keystead.core.keys import vault
from keystead.core.keys.metadata import PENDING_KEY_VERSION_NUMBER, KeyMetadata, KeyVersion, Suspension
from keystead.core.keys.record import KeyRecord, KeyTokenChange, VerifiedKeyRecord, verify_key_record
from keystead.core.keys.specs import get_material_kind
from keystead.core.ports import Buffer, Randomness
from keystead.core.protocols.aws_json.shapes import DataKeyPairSpec, KeySpec
from keystead.core.tokens import ciphertext_blob, import_token, key_token
from keystead.core.tokens.ciphertext_blob import (
    BATCH_BLOB_FORMAT,
    CiphertextBlob,
    build_ciphertext_associated_data,
    encode_ciphertext_sequence_number,
)
from keystead.core.tokens.envelope import Envelope, SealedContentType
from keystead.core.tokens.import_token import KeyImportParameters
from keystead.core.tokens.key_token import SECRET_KEY_BYTES_BY_SPEC, compute_material_id, get_material_sizes
from keystead.errors import FormatError, RecordError, SealError
from keystead.identifiers import DomainKeyId, KeyId
from keystead.primitives import private_keys, public_keys, wrapping
from keystead.primitives.cache import Cache
from keystead.primitives.digest import compute_hmac
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.opening import decrypt_into_buffer, decrypt_secret
from keystead.primitives.private_keys import PrivateKey
from keystead.primitives.sealing import (
    NONCE_BYTES,
    OVERHEAD_BYTES,
    Key,
    MessageKey,
    PreparedKey,
    derive_message_key,
    prepare_key_for_derivation,
    seal,
    unseal,
)
from keystead.primitives.secret import Secret, wipe
from keystead.primitives.wrapping import unwrap_imported_material
from keystead.services.security_module.membership.domain_keys import DomainKeys
from keystead.services.security_module.vault.handover import KeyHandoverToOwner
from keystead.services.security_module.vault.hsm_keys import HsmKeys
from keystead.services.security_module.vault.key_tokens import KeyMaterialCipher, build_key_token_associated_data
from keystead.services.security_module.vault.rsa_keys import RsaKeys

SYMMETRIC_KEY_BYTES: Final = SECRET_KEY_BYTES_BY_SPEC["SYMMETRIC_DEFAULT"]
_MAX_NONCES_PER_RANDOM_READ: Final = 64
_ZEROED_KEY: Final = bytes(SYMMETRIC_KEY_BYTES)
KeyTokenParts: TypeAlias = tuple[DomainKeyId, bytes, bytes, bytes]
"""The domain key id, nonce, sealed material and associated data of a key token."""


class _BatchEncryptor:
    """The ciphertexts of one batch under one key version. They share a message key, and each has its own number."""

    def __init__(self, key: Key, header: bytes, nonce: bytes) -> None:
        """Start a series. Every blob begins with ``header``; ``nonce`` must never have been used with this key."""
        self._key = MessageKey(key, DomainSeparationLabel.CIPHERTEXT_SERIES, nonce)
        self._prefix = header + nonce
        self._numbers = count()

    def encrypt(self, associated_data: bytes, plaintext: Buffer) -> bytes:
        """Return the next ciphertext blob; raises OverflowError rather than reuse a sequence number."""
        number = next(self._numbers)
        return b"%b%b%b" % (
            self._prefix,
            encode_ciphertext_sequence_number(number),
            self._key.seal(plaintext, associated_data, number),
        )


class CipherForSuspendedKeys:
    """Encrypts the material of suspended keys twice: under a suspension key, and then under a domain key.

    The suspension key is a symmetric key that only the owner's RSA key can unwrap. The caller supplies it each time; it
    is never stored in plaintext.
    """

    def __init__(self, domain_keys: DomainKeys, randomness: Randomness) -> None:
        """Use these domain keys for the outer layer."""
        self._outer_layer = KeyMaterialCipher(domain_keys, SealedContentType.SUSPENDED_KEY_TOKEN)
        self._randomness = randomness

    def seal(
        self, metadata: KeyMetadata, version: int, suspension_key: PreparedKey, material: Secret
    ) -> KeyTokenChange:
        """Encrypt a key version's material under ``suspension_key``, and the result under the newest domain key."""
        nonce = self._randomness.generate_bytes(NONCE_BYTES)
        sealed = seal(
            suspension_key,
            DomainSeparationLabel.SUSPENDED_MATERIAL,
            nonce,
            material.view,
            build_key_token_associated_data(metadata, version),
        )
        return self._outer_layer.encrypt(metadata, version, nonce + sealed)

    def open(self, key: VerifiedKeyRecord, version: int, suspension_key: PreparedKey) -> Secret:
        """Decrypt the material of one version of a suspended key. The caller wipes the result.

        Raises RecordError if the domain key cannot decrypt the outer layer, and SealError if ``suspension_key`` cannot
        decrypt the inner layer.
        """
        with self._outer_layer.decrypt(key, version) as content:
            locked = bytes(content.view)
        return decrypt_secret(
            suspension_key,
            DomainSeparationLabel.SUSPENDED_MATERIAL,
            locked[:NONCE_BYTES],
            locked[NONCE_BYTES:],
            build_key_token_associated_data(key.metadata, version),
        )

    def rewrap(self, key: VerifiedKeyRecord, version: int) -> KeyTokenChange:
        """Re-encrypt a suspended key's material under the newest domain key; raises RecordError.

        The inner encryption under the suspension key is not touched.
        """
        return self._outer_layer.rewrap(key, version)


class DomainVault:
    """Implements ``Vault`` for operations. Owned by the event loop.

    Holds prepared keys until ``discard_cached_plaintext_keys``, which is called after every message.
    """

    def __init__(self, domain_keys: DomainKeys, randomness: Randomness, rsa_keys: RsaKeys, hsm_keys: HsmKeys) -> None:
        """Seal under these domain keys."""
        self._domain_keys = domain_keys
        self._randomness = randomness
        self.rsa_keys = rsa_keys
        self._hsm_keys = hsm_keys
        self._suspended = CipherForSuspendedKeys(domain_keys, randomness)
        self._handover = KeyHandoverToOwner(domain_keys, randomness, self.decrypt_material, self._seal_key_token)
        self._customer_key = Secret.zeros(SYMMETRIC_KEY_BYTES)
        self._customer_key_view = self._customer_key.view
        self._tokens: Cache[tuple[bytes, bytes], KeyTokenParts] = Cache("key_tokens")
        self._symmetric_keys: dict[tuple[bytes, bytes], Key] = {}
        self._private_keys: dict[tuple[bytes, bytes], PrivateKey] = {}
        self._message_keys: dict[tuple[Key, bytes], MessageKey] = {}
        """Derived keys of the batch ciphertexts decrypted in the current message, by customer key and nonce."""
        self._series: dict[Key, _BatchEncryptor] | None = None
        """The encryptors of the current batch operation, by customer key; None outside a batch."""
        self._nonces: list[bytes] = []
        """Unused random nonces, drawn for the current message."""
        self._nonces_per_draw = 1
        self.permitted_level = PermittedFormatLevel(MIN_WRITTEN_FORMAT_LEVEL)
        """The format level of the records that may be written."""

    @property
    def newest_domain_key(self) -> DomainKeyId:
        """The ID of the domain key that encrypts all new data; raises NoDomain."""
        return self._domain_keys.newest

    @property
    def key_handover_service(self) -> KeyHandoverToOwner:
        """The component that hands a key's encrypted material over to its owner.

        The key is unusable until the owner returns that material.
        """
        return self._handover

    def clear_caches(self) -> None:
        """Clear all caches, because the domain keys changed."""
        self._tokens.clear()
        self.discard_cached_plaintext_keys()

    def discard_cached_plaintext_keys(self) -> None:
        """Discard the decrypted keys and cipher state that were cached while handling the current message."""
        self._domain_keys.discard_prepared_keys()
        self._symmetric_keys.clear()
        self._private_keys.clear()
        self._message_keys.clear()
        self._discard_nonces()

    def make_encryptor(
        self, key: VerifiedKeyRecord, encryption_context: Mapping[str, str]
    ) -> Callable[[Buffer], bytes]:
        """Return a function that encrypts a plaintext to a ciphertext blob.

        It may be called repeatedly within a request.
        """
        metadata = key.metadata
        version = metadata.newest_version.number
        prepared = self._get_symmetric_key(key, version)
        # Multi-Region keys do not use the batch format: another region may still have modules that cannot read it.
        if self._series is not None and metadata.multi_region is None:
            header = ciphertext_blob.encode_header(metadata.key_id, version, BATCH_BLOB_FORMAT)
            series = self._series.get(prepared) or self._series.setdefault(
                prepared, _BatchEncryptor(prepared, header, self._next_nonce())
            )
            return partial(
                series.encrypt,
                build_ciphertext_associated_data(metadata.key_id, version, encryption_context, BATCH_BLOB_FORMAT),
            )
        header = ciphertext_blob.encode_header(metadata.key_id, version)
        associated_data = build_ciphertext_associated_data(metadata.key_id, version, encryption_context)

        def encrypt(plaintext: Buffer) -> bytes:
            nonce = self._next_nonce()
            return b"%b%b%b" % (
                header,
                nonce,
                seal(prepared, DomainSeparationLabel.CUSTOMER_CIPHERTEXT, nonce, plaintext, associated_data),
            )

        return encrypt

    @contextmanager
    def cache_derived_keys_during_batch(self) -> Iterator[None]:
        """Within the ``with`` block, derive one encryption key per key version instead of one per ciphertext.

        Batch operations use this. The ciphertexts that share a derived key are called a *series*.
        """
        self._series = {}
        try:
            yield
        finally:
            self._series = None

    def decrypt(self, key: VerifiedKeyRecord, blob: CiphertextBlob, encryption_context: Mapping[str, str]) -> bytearray:
        """Return the plaintext of a blob in a buffer that the caller wipes; raises SealError, RecordError."""
        plaintext = bytearray(max(0, len(blob.sealed) - OVERHEAD_BYTES))
        prepared = self._get_symmetric_key(key, key.metadata.map_key_version_to_this_region(blob.version))
        if blob.number is None:
            opening = derive_message_key(prepared, DomainSeparationLabel.CUSTOMER_CIPHERTEXT, blob.nonce)
        else:
            opening = self._message_keys.get((prepared, blob.nonce)) or self._message_keys.setdefault(
                (prepared, blob.nonce),
                derive_message_key(prepared, DomainSeparationLabel.CIPHERTEXT_SERIES, blob.nonce),
            )
        # Authenticates the key id, version and encryption context, so a caller cannot decrypt under a context that a
        # policy allows but the ciphertext does not have.
        decrypt_into_buffer(
            opening, blob.sealed, blob.build_aad(encryption_context), memoryview(plaintext), blob.number or 0
        )
        return plaintext

    def generate_random(self, size: int) -> bytearray:
        """Return fresh random bytes in a buffer that the caller wipes."""
        fresh = bytearray(size)
        self._randomness.fill(fresh)
        self._discard_nonces()
        return fresh

    def generate_encrypted_key_material(self, metadata: KeyMetadata, version: int) -> vault.EncryptedKeyMaterialToStore:
        """Generate the material of a key version, and return it encrypted under the domain key."""
        if metadata.is_in_built_in_key_store:
            return self._hsm_keys.generate(metadata, version)
        with self._generate_material(metadata.spec) as secret:
            return self.seal_material(
                metadata, version, _add_material_id_and_public_key(metadata.spec, metadata.key_id, secret)
            )

    def generate_wrapping_key(self, metadata: KeyMetadata, claims: KeyImportParameters) -> vault.WrappingKey:
        """Generate an RSA wrapping key for importing key material, and return its public key and import token.

        The import token is valid only for this KMS key and the import parameters in ``claims``.
        """
        with self.rsa_keys.take_key(claims.spec) as private_key:
            public_key = private_keys.derive_public_key(claims.spec, private_key.view)
            content = import_token.encode_content(claims, private_key.view)
        binding = import_token.build_import_associated_data(metadata.account, metadata.region, metadata.key_id)
        return vault.WrappingKey(
            public_key, self._domain_keys.seal_and_wipe(SealedContentType.IMPORT_TOKEN, content, binding)
        )

    def open_import_token(self, metadata: KeyMetadata, token: bytes) -> vault.ImportToken:
        """Return the content of an import token; raises RetiredKey, FormatError, SealError.

        Does not check the expiry.
        """
        binding = import_token.build_import_associated_data(metadata.account, metadata.region, metadata.key_id)
        with self._domain_keys.decrypt_sealed_object(SealedContentType.IMPORT_TOKEN, token, binding) as packed:
            claims, private_key = import_token.parse_content(packed.view)
            taken = Secret.zeros(len(private_key))
            taken.view[:] = private_key
            return vault.ImportToken(claims, taken)

    def unwrap(self, metadata: KeyMetadata, token: vault.ImportToken, wrapped: bytes) -> vault.PlaintextMaterial:
        """Unwrap key material that a customer imports, and return it in plaintext.

        Raises SealError if it cannot be decrypted, and FormatError if it does not match the key spec.
        """
        claims = token.claims
        unwrapped = unwrap_imported_material(claims.spec, token.private_key.view, claims.algorithm, wrapped)
        try:
            secret = Secret.from_buffer(parse_imported_material(metadata.spec, unwrapped, self.rsa_keys.validate_key))
        finally:
            wipe(unwrapped)
        return _add_material_id_and_public_key(metadata.spec, metadata.key_id, secret)

    def validate_replicated_material(self, spec: KeySpec, key_id: KeyId, secret: Secret) -> vault.PlaintextMaterial:
        """Validate key material that another domain sent; raises FormatError if it does not match the spec."""
        if len(secret) not in get_material_sizes(spec):
            raise FormatError("the key material has the wrong size")
        if get_material_kind(spec) == "pair":
            # Keys are not validated again when they are used, so a malformed private key must never get into a key
            # token.
            check = self.rsa_keys.validate_key if spec in private_keys.RSA_BITS else private_keys.validate_material
            check(spec, secret.view)
        return _add_material_id_and_public_key(spec, key_id, secret)

    def decrypt_material(self, key: VerifiedKeyRecord, version: int) -> Secret:
        """Return the plaintext material of a key version, which the caller wipes.

        Use this only to re-encrypt the material under another key. Raises RecordError if the encrypted material is
        missing or cannot be decrypted.
        """
        try:
            domain_key, nonce, sealed, aad = _parse_token(key, version, key.get_token(version))
            return decrypt_secret(
                self._domain_keys.get_key_for_derivation(domain_key),
                DomainSeparationLabel.KEY_TOKEN,
                nonce,
                sealed,
                aad,
            )
        except (FormatError, SealError) as error:
            raise RecordError("the key token does not open for this key") from error

    def seal_material(
        self, metadata: KeyMetadata, version: int, material: vault.PlaintextMaterial
    ) -> vault.EncryptedKeyMaterialToStore:
        """Encrypt the material of a KMS key version under the newest domain key, for storage."""
        return vault.EncryptedKeyMaterialToStore(
            self._seal_key_token(metadata, version, material.secret), material.id, material.public_key
        )

    def generate_key_pair(self, spec: DataKeyPairSpec) -> vault.DataKeyPair:
        """Return a new data key pair."""
        with self._generate_material(spec) as material:
            self._discard_nonces()
            public_key = private_keys.derive_public_key(spec, material.view)
            return vault.DataKeyPair(private_keys.export_pkcs8(spec, material.view), public_key)

    def compute_mac(self, key: VerifiedKeyRecord, algorithm: str, message: Buffer) -> bytes:
        """Return the MAC of a message under an HMAC key."""
        with self._open_newest_material(key) as material:
            return compute_hmac(material.view, algorithm, message)

    def sign(self, key: VerifiedKeyRecord, algorithm: str, message_type: str, message: Buffer) -> bytes:
        """Return the signature of a message."""
        return self._get_private_key(key).sign(algorithm, message_type, message)

    def encrypt_rsa(self, public_key: bytes, algorithm: str, plaintext: Buffer) -> bytes:
        """Return the plaintext encrypted to an RSA public key; raises SealError if it is too long."""
        return public_keys.encrypt(public_key, algorithm, plaintext)

    def decrypt_rsa(self, key: VerifiedKeyRecord, algorithm: str, ciphertext: bytes) -> bytearray:
        """Return the plaintext of an RSA ciphertext; raises SealError."""
        return self._get_private_key(key).decrypt(algorithm, ciphertext)

    def derive_shared_secret(self, key: VerifiedKeyRecord, public_key: bytes) -> bytearray:
        """Return the shared secret of a key agreement; raises FormatError for an invalid public key."""
        return self._get_private_key(key).derive_shared_secret(public_key)

    def encapsulate(self, public_key: bytes) -> tuple[bytearray, bytes]:
        """Return a new shared secret and its encapsulation to an ML-KEM public key."""
        return public_keys.encapsulate(public_key)

    def decapsulate(self, key: VerifiedKeyRecord, encapsulated: bytes) -> bytearray:
        """Return the shared secret; raises SealError if the encapsulation has the wrong length."""
        return self._get_private_key(key).decapsulate(encapsulated)

    def encrypt_metadata(self, written: bytes) -> vault.SealedKeyMetadata:
        """Return the metadata record, sealed under the newest domain key."""
        domain_key, sealed = self._domain_keys.seal(SealedContentType.KEY_HEAD, written, b"")
        return vault.SealedKeyMetadata(domain_key, sealed)

    def decrypt_metadata(self, sealed: bytes) -> bytes:
        """Decrypt a key's metadata record; raises RecordError if decryption fails."""
        try:
            envelope = Envelope.decode(sealed, SealedContentType.KEY_HEAD)
            key = self._domain_keys.get_key_for_derivation(envelope.domain_key)
            return unseal(key, DomainSeparationLabel.KEY_HEAD, envelope.nonce, envelope.sealed, envelope.build_aad(b""))
        except (FormatError, SealError) as error:
            raise RecordError("the metadata record does not open") from error

    def open_record(self, record: KeyRecord) -> VerifiedKeyRecord:
        """Decrypt and verify a key record; raises RecordError if that fails, or its parts do not belong together."""
        return verify_key_record(self.decrypt_metadata(record.head), record)

    def rewrap_token(self, key: VerifiedKeyRecord, version: int) -> KeyTokenChange:
        """Re-encrypt a version's material under the newest domain key; raises RecordError."""
        suspended = key.metadata.suspended
        if suspended is not None:
            return (self._handover if suspended.is_material_handed_to_owner else self._suspended).rewrap(key, version)
        return (
            self._hsm_keys.rewrap(key, version)
            if key.metadata.is_in_built_in_key_store
            else self._reencrypt_material_for_version(key, version, version)
        )

    def suspend_key(self, key: VerifiedKeyRecord, public_key: bytes) -> vault.SuspendedMaterial:
        """Encrypt all material of a KMS key under a new symmetric key, and wrap that key with the owner's RSA key.

        Raises FormatError, RecordError.
        """
        owner = wrapping.validate_owner_public_key(public_key)
        lock_key, lock = wrapping.generate_suspension_key(public_key, self._randomness)
        tokens = []
        with lock_key:
            prepared = prepare_key_for_derivation(lock_key.view)
            for version in filter(_has_material, key.metadata.versions):
                with self.decrypt_material(key, version.number) as material:
                    tokens.append(self._suspended.seal(key.metadata, version.number, prepared, material))
        return vault.SuspendedMaterial(owner, lock, tuple(tokens))

    def decrypt_suspension_key(self, suspended: Suspension, private_key: bytes) -> Secret:
        """Decrypt the symmetric key that protects a suspended key's material, with the owner's private RSA key.

        Raises FormatError, SealError, ServiceError.
        """
        return wrapping.unwrap_suspension_key(private_key, suspended.lock, suspended.holder, self.rsa_keys.validate_key)

    def reinstate_suspended_key(self, key: VerifiedKeyRecord, lock_key: Secret) -> tuple[KeyTokenChange, ...]:
        """Remove the owner's encryption layer from every version of a suspended key, and return the new key tokens.

        Raises SealError, RecordError.
        """
        prepared = prepare_key_for_derivation(lock_key.view)
        tokens = []
        for version in filter(_has_material, key.metadata.versions):
            with self._suspended.open(key, version.number, prepared) as material:
                tokens.append(self._seal_key_token(key.metadata, version.number, material))
        return tuple(tokens)

    def promote_pending_material(self, key: VerifiedKeyRecord, version: int) -> KeyTokenChange:
        """Re-encrypt a key's pending material as version number ``version``, to rotate the key; raises RecordError."""
        return self._reencrypt_material_for_version(key, PENDING_KEY_VERSION_NUMBER, version)

    def _discard_nonces(self) -> None:
        """Discard the pre-generated nonces. Call this before encrypting a newly generated secret.

        A clone of this process, such as a copied virtual machine, has the same unused nonces. Without this call, the
        two processes would encrypt different secrets with the same key and nonce.
        """
        self._nonces.clear()
        self._nonces_per_draw = 1
        self._series = None

    def _next_nonce(self) -> bytes:
        """Return a random nonce. Nonces are drawn in growing batches, because each draw is a system call."""
        if not self._nonces:
            drawn = self._randomness.generate_bytes(NONCE_BYTES * self._nonces_per_draw)
            self._nonces = [drawn[start : start + NONCE_BYTES] for start in range(0, len(drawn), NONCE_BYTES)]
            self._nonces_per_draw = min(4 * self._nonces_per_draw, _MAX_NONCES_PER_RANDOM_READ)
        return self._nonces.pop()

    def _reencrypt_material_for_version(self, key: VerifiedKeyRecord, version: int, new_version: int) -> KeyTokenChange:
        # Bypass the cache: a rotation reads each token once, and would evict those in use.
        with self.decrypt_material(key, version) as material:
            return self._seal_key_token(key.metadata, new_version, material)

    def _seal_key_token(self, metadata: KeyMetadata, version: int, material: Secret) -> KeyTokenChange:
        binding = key_token.build_key_token_associated_data(
            metadata.account, metadata.region, metadata.key_id, version, metadata.usage
        )
        domain_key, token = self._domain_keys.seal(SealedContentType.KEY_TOKEN, material.view, binding)
        return KeyTokenChange(version, domain_key, token)

    def _generate_material(self, spec: KeySpec | DataKeyPairSpec) -> Secret:
        """Generate material for a key of this spec."""
        if spec in private_keys.RSA_BITS:
            return self.rsa_keys.take_key(spec)
        if spec in SECRET_KEY_BYTES_BY_SPEC:
            return Secret.random(SECRET_KEY_BYTES_BY_SPEC[spec], self._randomness)
        return private_keys.generate(spec, self._randomness)

    def _get_symmetric_key(self, key: VerifiedKeyRecord, version: int) -> Key:
        """Return the symmetric key of a key version, ready for use by the cipher, or its handle if it is in an HSM.

        Setting up the cipher takes longer than one encryption, so the key is cached until the current message has been
        handled.
        """
        cache_key = (key.sealed, key.get_token(version))
        prepared = self._symmetric_keys.get(cache_key)
        if prepared is None:
            is_in_software = not key.metadata.is_in_built_in_key_store
            prepared = (
                self._open_and_prepare_key(key, version, cache_key)
                if is_in_software
                else self._hsm_keys.open(key, version)
            )
            self._symmetric_keys[cache_key] = prepared
        return prepared

    def _get_private_key(self, key: VerifiedKeyRecord) -> PrivateKey:
        """Return the private key of the newest key version, loaded and ready for use.

        Loading it takes longer than an elliptic-curve signature, so it is cached until the current message has been
        handled.
        """
        cache_key = (key.sealed, key.get_token(key.metadata.newest_version.number))
        found = self._private_keys.get(cache_key)
        if found is None:
            with self._open_newest_material(key) as material:
                found = self._private_keys[cache_key] = PrivateKey(key.metadata.spec, material.view)
        return found

    def _open_newest_material(self, key: VerifiedKeyRecord) -> Secret:
        return self.decrypt_material(key, key.metadata.newest_version.number)

    def _open_and_prepare_key(
        self, key: VerifiedKeyRecord, version: int, cache_key: tuple[bytes, bytes]
    ) -> PreparedKey:
        """Decrypt a key version's material, and return an HMAC object keyed with it, for deriving encryption keys.

        The plaintext material is wiped before this method returns.
        """
        material = self._customer_key_view
        try:
            domain_key, nonce, sealed, aad = self._tokens.get(cache_key) or self._parse_and_cache_token(
                key, version, cache_key
            )
            decrypt_into_buffer(
                derive_message_key(
                    self._domain_keys.get_key_for_derivation(domain_key), DomainSeparationLabel.KEY_TOKEN, nonce
                ),
                sealed,
                aad,
                material,
            )
            return prepare_key_for_derivation(material)
        except (FormatError, SealError) as error:
            raise RecordError("the key token does not open for this key") from error
        finally:
            material[:] = _ZEROED_KEY

    def _parse_and_cache_token(
        self, key: VerifiedKeyRecord, version: int, cache_key: tuple[bytes, bytes]
    ) -> KeyTokenParts:
        """Parse a key version's encrypted material (its key token) without decrypting it, and cache the result."""
        token = _parse_token(key, version, cache_key[1])
        return self._tokens.put(cache_key, token, 400 + sum(map(len, (*cache_key, *token))))


def parse_imported_material(
    spec: KeySpec, unwrapped: bytearray, check_rsa: Callable[[str, Buffer], None] = private_keys.validate_material
) -> bytearray:
    """Validate key material that a customer imported, and convert it to the stored format for ``spec``.

    The caller wipes the result. Raises FormatError if the material is invalid.
    """
    if spec in private_keys.RSA_BITS:
        check_rsa(spec, unwrapped)
        material = private_keys.export_pkcs8(spec, unwrapped)
    else:
        material = (
            private_keys.import_pkcs8(spec, unwrapped) if get_material_kind(spec) == "pair" else bytearray(unwrapped)
        )
    if len(material) not in get_material_sizes(spec):  # an RSA key whose private exponent is longer than its modulus
        wipe(material)
        raise FormatError("the key material has the wrong size")
    return material


def _has_material(version: KeyVersion) -> bool:
    return version.has_material


def _add_material_id_and_public_key(spec: KeySpec, key_id: KeyId, secret: Secret) -> vault.PlaintextMaterial:
    public_key = private_keys.derive_public_key(spec, secret.view) if get_material_kind(spec) == "pair" else b""
    return vault.PlaintextMaterial(secret, compute_material_id(key_id, secret.view, public_key), public_key)


def _parse_token(key: VerifiedKeyRecord, version: int, encoded: bytes) -> KeyTokenParts:
    metadata = key.metadata
    envelope = Envelope.decode(encoded, SealedContentType.KEY_TOKEN)
    aad = envelope.build_aad(
        key_token.build_key_token_associated_data(
            metadata.account, metadata.region, metadata.key_id, version, metadata.usage
        )
    )
    return envelope.domain_key, envelope.nonce, envelope.sealed, aad
