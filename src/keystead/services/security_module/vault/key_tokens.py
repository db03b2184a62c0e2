"""Adds and removes the outer encryption, under a domain key, of a suspended key's already encrypted material."""

from typing import Protocol

from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import KeyTokenChange, VerifiedKeyRecord
from keystead.core.ports import Buffer
from keystead.core.tokens import key_token
from keystead.core.tokens.envelope import SealedContentType
from keystead.errors import FormatError, RecordError, SealError
from keystead.identifiers import DomainKeyId
from keystead.primitives.secret import Secret


class DomainKeySealer(Protocol):
    """Seals and opens under domain keys."""

    def seal(self, sealed_class: SealedContentType, content: Buffer, binding: bytes) -> tuple[DomainKeyId, bytes]:
        """Return the newest domain key's id, and the content sealed under it."""

    def decrypt_sealed_object(self, sealed_class: SealedContentType, encoded: bytes, binding: bytes) -> Secret:
        """Decrypt data that ``seal`` encrypted under a domain key; raises FormatError, SealError."""


class KeyMaterialCipher:
    """Encrypts and decrypts key tokens (the stored material of key versions) of one content type."""

    def __init__(self, domain_keys: DomainKeySealer, sealed_class: SealedContentType) -> None:
        """Use these domain keys."""
        self._domain_keys = domain_keys
        self._class = sealed_class

    def encrypt(self, metadata: KeyMetadata, version: int, content: Buffer) -> KeyTokenChange:
        """Encrypt ``content`` under the newest domain key, for storage as one version of a KMS key."""
        domain_key, token = self._domain_keys.seal(
            self._class, content, build_key_token_associated_data(metadata, version)
        )
        return KeyTokenChange(version, domain_key, token)

    def decrypt(self, key: VerifiedKeyRecord, version: int) -> Secret:
        """Decrypt the stored content of one version of a KMS key; raises RecordError. The caller wipes the result."""
        try:
            return self._domain_keys.decrypt_sealed_object(
                self._class, key.get_token(version), build_key_token_associated_data(key.metadata, version)
            )
        except (FormatError, SealError) as error:
            raise RecordError("the key token does not open for this key") from error

    def rewrap(self, key: VerifiedKeyRecord, version: int) -> KeyTokenChange:
        """Re-encrypt a key version's stored material under the newest domain key; raises RecordError."""
        with self.decrypt(key, version) as content:
            return self.encrypt(key.metadata, version, content.view)


def build_key_token_associated_data(metadata: KeyMetadata, version: int) -> bytes:
    """Return the associated data for encrypting the material of one version of a KMS key.

    It stops an attacker with database access from moving key material to another account, region, key, version or usage
    (mitigation M9 in the threat model).
    """
    return key_token.build_key_token_associated_data(
        metadata.account, metadata.region, metadata.key_id, version, metadata.usage
    )
