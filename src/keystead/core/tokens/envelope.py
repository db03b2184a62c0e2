"""Envelope of everything that is sealed under a domain key (``spec/sealed-objects.md``).

    version (1 byte, 1) | class (1 byte) | id of the domain key (16 bytes) | nonce (16 bytes) | ciphertext, tag,
    commitment

The header before the nonce is authenticated, together with further data that depends on the class (the type of
content), such as the id of the owning key. An envelope therefore cannot be decrypted as another class, or for another
domain key or owner.
"""

from enum import IntEnum, unique
from typing import Final

import msgspec

from keystead.errors import FormatError
from keystead.identifiers import DomainKeyId
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import NONCE_BYTES, OVERHEAD_BYTES

ENVELOPE_VERSION: Final = 1
DOMAIN_KEY_ID_BYTES: Final = 16
_HEADER_BYTES: Final = 2 + DOMAIN_KEY_ID_BYTES
_NONCE_END_OFFSET: Final = _HEADER_BYTES + NONCE_BYTES
_PRECOMPUTED_LENGTH_PREFIX_COUNT: Final = 256
_LENGTH_PREFIXES: Final = tuple(size.to_bytes(4, "big") for size in range(_PRECOMPUTED_LENGTH_PREFIX_COUNT))


@unique
class SealedContentType(IntEnum):
    """Class of the sealed content. Numbers are never reused."""

    KEY_HEAD = 1
    KEY_TOKEN = 2
    OPERATOR_KEY_TOKEN = 3
    IMPORT_TOKEN = 4
    SUSPENDED_KEY_TOKEN = 5
    HANDED_OVER_KEY_TOKEN = 6
    HSM_KEY_TOKEN = 7

    @property
    def label(self) -> DomainSeparationLabel:
        """Return the cryptographic domain-separation label for this type of content."""
        return _LABEL_BY_CONTENT_TYPE[self]


_LABEL_BY_CONTENT_TYPE: Final = {
    SealedContentType.KEY_HEAD: DomainSeparationLabel.KEY_HEAD,
    SealedContentType.KEY_TOKEN: DomainSeparationLabel.KEY_TOKEN,
    SealedContentType.OPERATOR_KEY_TOKEN: DomainSeparationLabel.OPERATOR_KEY_TOKEN,
    SealedContentType.IMPORT_TOKEN: DomainSeparationLabel.IMPORT_TOKEN,
    SealedContentType.SUSPENDED_KEY_TOKEN: DomainSeparationLabel.SUSPENDED_KEY_TOKEN,
    SealedContentType.HANDED_OVER_KEY_TOKEN: DomainSeparationLabel.HANDED_OVER_KEY_TOKEN,
    SealedContentType.HSM_KEY_TOKEN: DomainSeparationLabel.HSM_KEY_TOKEN,
}


class Envelope(msgspec.Struct, frozen=True, gc=False):
    """A parsed envelope, not yet decrypted."""

    sealed_class: SealedContentType
    domain_key: DomainKeyId
    nonce: bytes
    sealed: bytes
    """Ciphertext, tag and commitment."""

    def encode(self) -> bytes:
        """Return the canonical encoding."""
        return b"".join((encode_header(self.sealed_class, self.domain_key), self.nonce, self.sealed))

    @classmethod
    def decode(cls, encoded: bytes, expected: SealedContentType) -> Envelope:
        """Parse an envelope; raises FormatError if its content type or format version is not the expected one."""
        if len(encoded) < _NONCE_END_OFFSET + OVERHEAD_BYTES:
            raise FormatError("the sealed envelope is too short")
        if encoded[0] != ENVELOPE_VERSION:
            raise FormatError("the sealed envelope has an unsupported format version")
        if encoded[1] != expected:
            raise FormatError("the sealed envelope does not contain the expected type of content")
        return cls(
            expected,
            DomainKeyId(encoded[2:_HEADER_BYTES]),
            encoded[_HEADER_BYTES:_NONCE_END_OFFSET],
            encoded[_NONCE_END_OFFSET:],
        )

    def build_aad(self, binding: bytes) -> bytes:
        """Return the additional authenticated data: the header, followed by ``binding``.

        ``binding`` identifies what the content belongs to, such as one version of a KMS key.
        """
        return encode_header(self.sealed_class, self.domain_key) + binding


def read_domain_key_id(encoded: bytes) -> DomainKeyId:
    """Return the domain key id in an envelope's header, which is not verified yet."""
    return DomainKeyId(encoded[2:_HEADER_BYTES])


def encode_header(sealed_class: SealedContentType, domain_key: DomainKeyId) -> bytes:
    """Return the authenticated header."""
    return b"%c%c%b" % (ENVELOPE_VERSION, sealed_class, domain_key)


def join_length_prefixed(*fields: bytes) -> bytes:
    """Join the fields, each preceded by its length (u32, big-endian), so that different lists never collide."""
    parts: list[bytes] = []
    for field in fields:
        size = len(field)
        parts += (_LENGTH_PREFIXES[size] if size < _PRECOMPUTED_LENGTH_PREFIX_COUNT else size.to_bytes(4, "big"), field)
    return b"".join(parts)
