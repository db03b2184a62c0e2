"""Interface of the vault, the part of a security module that holds and uses key material.

Key material never leaves the vault unencrypted. Plaintext leaves it only in buffers that the caller wipes.
"""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from typing import Protocol

import msgspec

from keystead.core.keys.metadata import KeyMetadata, Suspension
from keystead.core.keys.record import KeyTokenChange, VerifiedKeyRecord
from keystead.core.ports import Buffer
from keystead.core.protocols.aws_json.shapes import DataKeyPairSpec
from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from keystead.core.tokens.import_token import KeyImportParameters
from keystead.identifiers import DomainKeyId
from keystead.primitives.secret import Secret


class EncryptedKeyMaterialToStore(msgspec.Struct, frozen=True, gc=False):
    """New key material, encrypted under a domain key (a key token)."""

    change: KeyTokenChange
    material_id: bytes
    """Identifies the material (``spec/key-record.md``, section 3); 32 bytes."""
    public_key: bytes = b""
    """SubjectPublicKeyInfo in DER, if the material is a private key."""


class WrappingKey(msgspec.Struct, frozen=True, gc=False):
    """A fresh wrapping key for an import."""

    public_key: bytes
    """SubjectPublicKeyInfo of an RSA key."""
    token: bytes
    """The import token, which holds the private key."""


class ImportToken(msgspec.Struct, frozen=True, gc=False):
    """An opened import token; the caller wipes its private key."""

    claims: KeyImportParameters
    private_key: Secret


class PlaintextMaterial(msgspec.Struct, frozen=True, gc=False):
    """Imported or replicated material that is valid for the key spec.

    The caller must wipe it, and may pass it only to the vault.
    """

    secret: Secret
    id: bytes
    """See ``EncryptedKeyMaterialToStore.material_id``."""
    public_key: bytes
    """See ``EncryptedKeyMaterialToStore.public_key``."""


class DataKeyPair(msgspec.Struct, frozen=True, gc=False):
    """A data key pair."""

    private_key: bytearray
    """PKCS #8 in DER; the caller wipes it."""
    public_key: bytes


class SuspendedMaterial(msgspec.Struct, frozen=True, gc=False):
    """Key tokens of a suspended key, which only its owner can unlock."""

    holder: bytes
    """SHA-256 of the owner's public key (SubjectPublicKeyInfo)."""
    lock: bytes
    """The key that encrypts the tokens' material, encrypted to that public key."""
    tokens: tuple[KeyTokenChange, ...]
    """These replace all of the key's tokens."""


class KeyMaterialForOwner(msgspec.Struct, frozen=True, gc=False):
    """A key split by HandOverKey: the owner gets the encrypted material, and Keystead keeps its decryption secret."""

    sealed_key: bytes
    """The encrypted key material, for the owner. It is useless without ``tokens``, and they are useless without it once
    the owner has confirmed receipt.
    """
    tokens: tuple[KeyTokenChange, ...]
    """These replace all of the key's tokens. They can reproduce ``sealed_key`` until the owner confirms receipt."""


class ServiceForHandingKeysToOwners(Protocol):
    """Implements HandOverKey, which suspends a key by giving its encrypted material (the sealed key) to its owner.

    Every method raises RecordError if a key token cannot be decrypted or belongs to another key.
    """

    def encrypt_material_for_owner(self, key: VerifiedKeyRecord) -> KeyMaterialForOwner:
        """Encrypt the material of every key version, so that it can be given to the key's owner."""

    def get_material_sent_to_owner(self, key: VerifiedKeyRecord) -> bytes:
        """Return the same encrypted key material that HandOverKey already sent to the key's owner.

        This lets a retried request get the same response, until ``discard_material_sent_to_owner`` is called.
        """

    def discard_material_sent_to_owner(self, key: VerifiedKeyRecord) -> tuple[KeyTokenChange, ...]:
        """Discard Keystead's copy of the encrypted key material that HandOverKey sent to the key's owner.

        Returns a replacement record for each key version, which the caller must store. The replacement contains only
        the secret that decrypts the owner's copy.
        """

    def restore_key_material_from_owners_copy(
        self, key: VerifiedKeyRecord, sealed_key: bytes
    ) -> tuple[KeyTokenChange, ...]:
        """Make a key usable again from the encrypted material (``sealed_key``) that HandOverKey gave to its owner.

        Returns the material of each key version, encrypted under the domain key. Raises FormatError or SealError if
        ``sealed_key`` is not what HandOverKey returned for this key.
        """


class SealedKeyMetadata(msgspec.Struct, frozen=True, gc=False):
    """Key metadata, sealed under the newest domain key."""

    domain_key: DomainKeyId
    head: bytes


class Vault(Protocol):
    """Encrypts and decrypts with domain keys and customers' keys. The caller is responsible for authorization."""

    @property
    def newest_domain_key(self) -> DomainKeyId:
        """The domain key that seals new records."""

    @property
    def key_handover_service(self) -> ServiceForHandingKeysToOwners:
        """The interface for HandOverKey, which gives a key's encrypted material to its owner."""

    def make_encryptor(
        self, key: VerifiedKeyRecord, encryption_context: Mapping[str, str]
    ) -> Callable[[Buffer], bytes]:
        """Return a function that encrypts a plaintext to a ciphertext blob, for all plaintexts of one request.

        The blobs are encrypted under the key's newest version, and bound to the encryption context.

        Raises:
            RecordError: the record lacks the key material, or that material cannot be decrypted for this key.
        """

    def cache_derived_keys_during_batch(self) -> AbstractContextManager[None]:
        """Use one derived AES key for all ciphertexts of a key version, until the ``with`` block ends.

        This is faster than deriving a key for each ciphertext, but anyone who sees the ciphertexts can tell that they
        were made together.

        The reuse stops early if the request generates secrets, such as data keys. Otherwise, if the process were cloned
        (as in a VM snapshot), the two clones would encrypt different secrets with the same AES key and nonces.
        """

    def decrypt(self, key: VerifiedKeyRecord, blob: CiphertextBlob, encryption_context: Mapping[str, str]) -> bytearray:
        """Return the plaintext in a buffer that the caller wipes.

        Raises:
            RecordError: the record lacks the key material, or that material cannot be decrypted for this key.
            SealError: the blob was altered, or has another encryption context.
        """

    def generate_random(self, size: int) -> bytearray:
        """Return random bytes in a buffer that the caller wipes."""

    def generate_encrypted_key_material(self, metadata: KeyMetadata, version: int) -> EncryptedKeyMaterialToStore:
        """Generate new key material, and return it encrypted under a domain key (as a key token).

        Raises:
            ServiceError: ThrottlingException if no pregenerated RSA key is available.
        """

    def generate_wrapping_key(self, metadata: KeyMetadata, claims: KeyImportParameters) -> WrappingKey:
        """Generate an RSA wrapping key for an import, and return its public key together with an import token.

        The import token is valid only for the KMS key that ``metadata`` describes. It contains ``claims``: the wrapping
        key spec, the wrapping algorithm and the expiry time.

        Raises:
            ServiceError: ThrottlingException if no pregenerated RSA key is available.
        """

    def open_import_token(self, metadata: KeyMetadata, token: bytes) -> ImportToken:
        """Verify and decrypt an import token. The caller must check whether the token has expired.

        Raises:
            RetiredKey: the token was encrypted under a domain key that is now retired.
            FormatError, SealError: ``token`` is not an import token for the KMS key that ``metadata`` describes.
        """

    def unwrap(self, metadata: KeyMetadata, token: ImportToken, wrapped: bytes) -> PlaintextMaterial:
        """Decrypt imported key material with the private wrapping key in the import token.

        Raises:
            SealError: the material was not wrapped with the public key that belongs to the import token.
            FormatError: the material is not valid for the key spec.
            ServiceError: ThrottlingException if the rate limit for validating RSA keys is exceeded.
        """

    def seal_material(
        self, metadata: KeyMetadata, version: int, material: PlaintextMaterial
    ) -> EncryptedKeyMaterialToStore:
        """Encrypt imported or replicated key material under a domain key, and return the resulting key token."""

    def promote_pending_material(self, key: VerifiedKeyRecord, version: int) -> KeyTokenChange:
        """Re-encrypt the material that is waiting for a rotation, so that it belongs to key version ``version``.

        Raises:
            RecordError: the record lacks the pending material, or that material cannot be decrypted for this key.
        """

    def suspend_key(self, key: VerifiedKeyRecord, public_key: bytes) -> SuspendedMaterial:
        """Encrypt the material of every key version under a new key, and encrypt that key to the owner's RSA key.

        Raises:
            FormatError: ``public_key`` is unsuitable; the message says which public keys are accepted.
            RecordError: the record lacks the material of a version, or that material cannot be decrypted for this key.
        """

    def decrypt_suspension_key(self, suspended: Suspension, private_key: bytes) -> Secret:
        """Decrypt a suspended KMS key's suspension key with the owner's private key (PKCS #8 in DER).

        The suspension key encrypts the key material while the KMS key is suspended. The caller must wipe the result.

        Raises:
            FormatError: ``private_key`` is malformed, or is not the owner's.
            SealError: the encrypted suspension key (``suspended.lock``) cannot be decrypted.
            ServiceError: ThrottlingException if the rate limit for validating RSA keys is exceeded.
        """

    def reinstate_suspended_key(self, key: VerifiedKeyRecord, lock_key: Secret) -> tuple[KeyTokenChange, ...]:
        """Decrypt a suspended key's material, and return each version encrypted under the domain key alone.

        ``lock_key`` is the suspension key, which has encrypted the material since the KMS key was suspended.

        Raises:
            SealError: ``lock_key`` is the wrong key.
            RecordError: the material of a version was not supplied, or belongs to another KMS key.
        """

    def generate_key_pair(self, spec: DataKeyPairSpec) -> DataKeyPair:
        """Generate a data key pair; raises ThrottlingException if no pregenerated RSA key is available."""

    def compute_mac(self, key: VerifiedKeyRecord, algorithm: str, message: Buffer) -> bytes:
        """Return the MAC of the message under an HMAC key."""

    def sign(self, key: VerifiedKeyRecord, algorithm: str, message_type: str, message: Buffer) -> bytes:
        """Return the signature. The caller has checked that message type, algorithm and key match."""

    def encrypt_rsa(self, public_key: bytes, algorithm: str, plaintext: Buffer) -> bytes:
        """Encrypt to an RSA public key; raises SealError if the plaintext is too long."""

    def decrypt_rsa(self, key: VerifiedKeyRecord, algorithm: str, ciphertext: bytes) -> bytearray:
        """Decrypt with an RSA key into a buffer that the caller wipes; raises SealError."""

    def derive_shared_secret(self, key: VerifiedKeyRecord, public_key: bytes) -> bytearray:
        """Return the ECDH shared secret in a buffer that the caller wipes.

        Raises FormatError if ``public_key`` is not a public key on the same curve.
        """

    def encapsulate(self, public_key: bytes) -> tuple[bytearray, bytes]:
        """Return a fresh shared secret, in a buffer that the caller wipes, and its encapsulation to an ML-KEM key."""

    def decapsulate(self, key: VerifiedKeyRecord, encapsulated: bytes) -> bytearray:
        """Return the shared secret in a buffer that the caller wipes; raises SealError for a wrong length.

        An altered encapsulation, or one for another key, yields an unrelated secret (FIPS 203, implicit rejection).
        """

    def decrypt_metadata(self, sealed: bytes) -> bytes:
        """Decrypt sealed key metadata; raises RecordError if this domain did not seal it."""

    def encrypt_metadata(self, written: bytes) -> SealedKeyMetadata:
        """Seal encoded metadata under the newest domain key."""
