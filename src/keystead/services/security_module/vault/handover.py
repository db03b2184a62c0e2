"""Suspends keys by giving their encrypted material to their owners (``spec/suspension.md``, section 6).

This is called *handing over* a key. The material of each version is encrypted under a random key, Keystead's *half*.
The owner gets the ciphertext, and Keystead stores the half, so neither can use the key alone. Until the owner confirms
receipt, Keystead stores both, so that a lost response does not lose the key.
"""

from collections.abc import Callable
from typing import Final

from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import KeyTokenChange, VerifiedKeyRecord
from keystead.core.keys.vault import KeyMaterialForOwner, ServiceForHandingKeysToOwners
from keystead.core.ports import Randomness
from keystead.core.tokens.envelope import SealedContentType
from keystead.core.tokens.handover import SEALED_KEY_CODEC, EncryptedMaterialForOwner, SealedKeyVersion
from keystead.errors import RecordError
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.opening import decrypt_secret
from keystead.primitives.sealing import NONCE_BYTES, prepare_key_for_derivation, seal
from keystead.primitives.secret import Secret, wipe
from keystead.services.security_module.vault.key_tokens import (
    DomainKeySealer,
    KeyMaterialCipher,
    build_key_token_associated_data,
)

_HANDOVER_SECRET_BYTES: Final = 32


class KeyHandoverToOwner(ServiceForHandingKeysToOwners):
    """Builds what Keystead stores for a key whose encrypted material is given to its owner.

    Each version's key token contains the secret that decrypts the material. Until the owner has confirmed receipt, it
    also contains the encrypted material.
    """

    def __init__(
        self,
        domain_keys: DomainKeySealer,
        randomness: Randomness,
        material: Callable[[VerifiedKeyRecord, int], Secret],
        token: Callable[[KeyMetadata, int, Secret], KeyTokenChange],
    ) -> None:
        """Use the vault's functions: ``material`` opens a regular key token, and ``token`` seals one."""
        self._outer_layer = KeyMaterialCipher(domain_keys, SealedContentType.HANDED_OVER_KEY_TOKEN)
        self._randomness = randomness
        self._open_material = material
        self._seal_usable_token = token

    def encrypt_material_for_owner(self, key: VerifiedKeyRecord) -> KeyMaterialForOwner:
        """Encrypt a key's material so that it can be given to the key's owner; raises RecordError.

        Also returns a record to store for each key version. Each record includes a copy of the ciphertext, in case the
        owner does not receive the response.
        """
        tokens, versions = [], []
        for number in _list_key_versions_with_material(key.metadata):
            binding, nonce = (
                build_key_token_associated_data(key.metadata, number),
                self._randomness.generate_bytes(NONCE_BYTES),
            )
            with (
                Secret.random(_HANDOVER_SECRET_BYTES, self._randomness) as half,
                self._open_material(key, number) as material,
            ):
                sealed = nonce + seal(
                    prepare_key_for_derivation(half.view),
                    DomainSeparationLabel.SUSPENDED_MATERIAL,
                    nonce,
                    material.view,
                    binding,
                )
                content = bytearray(_HANDOVER_SECRET_BYTES + len(sealed))
                content[:_HANDOVER_SECRET_BYTES], content[_HANDOVER_SECRET_BYTES:] = half.view, sealed
            try:
                tokens.append(self._outer_layer.encrypt(key.metadata, number, content))
            finally:
                wipe(content)
            versions.append(SealedKeyVersion(number, sealed))
        return KeyMaterialForOwner(_encode_sealed_key(key.metadata, versions), tuple(tokens))

    def get_material_sent_to_owner(self, key: VerifiedKeyRecord) -> bytes:
        """Return the ciphertext from ``encrypt_material_for_owner`` again, so that the owner can retry a download.

        Raises RecordError if the stored copy has been deleted.
        """
        versions = []
        for number in _list_key_versions_with_material(key.metadata):
            with self._outer_layer.decrypt(key, number) as content:
                if len(content) <= _HANDOVER_SECRET_BYTES:
                    raise RecordError("the ciphertext of the key was deleted")
                versions.append(SealedKeyVersion(number, bytes(content.view[_HANDOVER_SECRET_BYTES:])))
        return _encode_sealed_key(key.metadata, versions)

    def discard_material_sent_to_owner(self, key: VerifiedKeyRecord) -> tuple[KeyTokenChange, ...]:
        """Delete Keystead's copy of the encrypted key material, after the owner has confirmed receipt.

        Keystead retains only the secrets that decrypt the owner's copy. Returns the updated record for each key
        version. Raises RecordError.
        """
        tokens = []
        for number in _list_key_versions_with_material(key.metadata):
            with self._outer_layer.decrypt(key, number) as content:
                tokens.append(self._outer_layer.encrypt(key.metadata, number, content.view[:_HANDOVER_SECRET_BYTES]))
        return tuple(tokens)

    def restore_key_material_from_owners_copy(
        self, key: VerifiedKeyRecord, sealed_key: bytes
    ) -> tuple[KeyTokenChange, ...]:
        """Make a suspended key usable again from ``sealed_key``, the encrypted material that the key's owner kept.

        Returns the material of each key version, encrypted under the domain key. Raises FormatError, SealError,
        RecordError.
        """
        parts = {version.number: version.sealed for version in SEALED_KEY_CODEC.decode(sealed_key).versions}
        tokens = []
        for number in _list_key_versions_with_material(key.metadata):
            sealed = parts.get(number, b"")
            binding = build_key_token_associated_data(key.metadata, number)
            with (
                self._outer_layer.decrypt(key, number) as content,
                decrypt_secret(
                    content.view[:_HANDOVER_SECRET_BYTES],
                    DomainSeparationLabel.SUSPENDED_MATERIAL,
                    sealed[:NONCE_BYTES],
                    sealed[NONCE_BYTES:],
                    binding,
                ) as material,
            ):
                tokens.append(self._seal_usable_token(key.metadata, number, material))
        return tuple(tokens)

    def rewrap(self, key: VerifiedKeyRecord, version: int) -> KeyTokenChange:
        """Re-encrypt a key version's stored secret, and any ciphertext stored with it, under the newest domain key.

        Raises RecordError.
        """
        return self._outer_layer.rewrap(key, version)


def _list_key_versions_with_material(metadata: KeyMetadata) -> list[int]:
    return [version.number for version in metadata.versions if version.has_material]


def _encode_sealed_key(metadata: KeyMetadata, versions: list[SealedKeyVersion]) -> bytes:
    return SEALED_KEY_CODEC.encode(EncryptedMaterialForOwner(1, metadata.arn, tuple(versions)))
