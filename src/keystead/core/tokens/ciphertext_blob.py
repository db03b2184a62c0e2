"""Ciphertext blobs, which Encrypt returns to customers (``spec/ciphertext-blob.md``).

    format (1 byte, 1) | kind of key id (1 byte) | key id (16 bytes) | version (4 bytes) | nonce (16 bytes) |
    ciphertext, tag, commitment

Key id and version are in plaintext, so Decrypt needs no key id. They and the encryption context are authenticated.
A blob has at most 6,144 bytes for 4,096 bytes of plaintext, the limit of the protocol.

The blobs that one EncryptBatch creates under one key version form a series. They share the nonce, from which their
message key is derived, and each has its own number:

    format (1 byte, 3) | kind of key id | key id | version | nonce | number (2 bytes) | ciphertext, tag, commitment

For a key in a custom key store, the key store encrypts that blob once more:

    format (1 byte, 2) | kind of key id | key id | version | outer layer

The outer layer is AES-256-GCM under a key that never leaves the key store:

    length of the initialization vector (1 byte) | initialization vector | length of the metadata (1 byte) | metadata |
    tag (16 bytes) | ciphertext

Its metadata, at most 20 bytes, belongs to the key store. Security modules treat the whole layer as opaque bytes.
"""

from collections.abc import Mapping
from typing import Final

import msgspec

from keystead.core.tokens.envelope import join_length_prefixed
from keystead.errors import FormatError
from keystead.identifiers import MULTI_REGION_PREFIX, KeyId, format_key_id
from keystead.primitives.sealing import NONCE_BYTES, OVERHEAD_BYTES

NON_BATCH_BLOB_FORMAT: Final = 1
KEY_STORE_BLOB_FORMAT: Final = 2
BATCH_BLOB_FORMAT: Final = 3
_BATCH_FORMAT_BYTE: Final = bytes((BATCH_BLOB_FORMAT,))
_SINGLE_REGION_KEY_ID_TYPE: Final = 0
"""The key id is a UUID."""
_MULTI_REGION_KEY_ID_TYPE: Final = 1
"""The key id is ``mrk-`` and 32 hexadecimal digits."""
_KEY_ID_END_OFFSET: Final = 2 + 16
_NONCE_START_OFFSET: Final = _KEY_ID_END_OFFSET + 4
HEADER_BYTES: Final = _NONCE_START_OFFSET
"""Size of the header, which contains the format, the key id and the key version."""
_NONCE_END_OFFSET: Final = _NONCE_START_OFFSET + NONCE_BYTES
_BATCH_INDEX_BYTES: Final = 2
_MIN_BLOB_BYTES: Final = _NONCE_END_OFFSET + OVERHEAD_BYTES
KEY_STORE_AUTH_TAG_BYTES: Final = 16
KEY_STORE_IV_SIZES_BYTES: Final = (12, 16)
"""Accepted sizes of the initialization vector, in bytes."""
MAX_KEY_STORE_METADATA_BYTES: Final = 20
_FORWARDED_REQUEST_AAD_SUFFIX: Final = b"by a service"


class CiphertextBlob(msgspec.Struct, frozen=True, gc=False):
    """A parsed ciphertext, not yet decrypted."""

    key_id: KeyId
    version: int
    """The key version, starting at 1."""
    nonce: bytes
    sealed: bytes
    """Ciphertext, tag and commitment."""
    number: int | None = None
    """The blob's number in its series; None if it is not part of a series."""

    def encode(self) -> bytes:
        """Return the canonical encoding."""
        number = b"" if self.number is None else encode_ciphertext_sequence_number(self.number)
        return b"".join((encode_header(self.key_id, self.version, self._format), self.nonce, number, self.sealed))

    @classmethod
    def decode(cls, encoded: bytes) -> CiphertextBlob:
        """Parse a blob; raises FormatError."""
        if is_too_short(encoded):
            raise FormatError("the ciphertext blob is too short")
        if encoded[0] not in {NON_BATCH_BLOB_FORMAT, BATCH_BLOB_FORMAT}:
            raise FormatError("unknown ciphertext format")
        version = int.from_bytes(encoded[_KEY_ID_END_OFFSET:_NONCE_START_OFFSET], "big")
        if version == 0:
            raise FormatError("the ciphertext has the invalid key version 0")
        key_id, nonce = (
            _decode_key_id(encoded[1], encoded[2:_KEY_ID_END_OFFSET]),
            encoded[_NONCE_START_OFFSET:_NONCE_END_OFFSET],
        )
        if encoded[0] == NON_BATCH_BLOB_FORMAT:
            return cls(key_id, version, nonce, encoded[_NONCE_END_OFFSET:])
        begin = _NONCE_END_OFFSET + _BATCH_INDEX_BYTES
        return cls(key_id, version, nonce, encoded[begin:], int.from_bytes(encoded[_NONCE_END_OFFSET:begin], "big"))

    def build_aad(self, encryption_context: Mapping[str, str]) -> bytes:
        """Return the additional authenticated data."""
        return build_ciphertext_associated_data(self.key_id, self.version, encryption_context, self._format)

    @property
    def _format(self) -> int:
        return NON_BATCH_BLOB_FORMAT if self.number is None else BATCH_BLOB_FORMAT


class KeyStoreCiphertextBlob(msgspec.Struct, frozen=True, gc=False):
    """A ciphertext that a custom key store has to decrypt first."""

    key_id: KeyId
    version: int
    """The key version, starting at 1."""
    layer: bytes
    """A ciphertext blob of the same key and version, encrypted by the key store (``CiphertextFromKeyStore``)."""

    def encode(self) -> bytes:
        """Return the canonical encoding."""
        return b"%c%b%b" % (KEY_STORE_BLOB_FORMAT, encode_header(self.key_id, self.version)[1:], self.layer)


class ForwardedEncryptionContext(dict[str, str]):
    """The encryption context of a request that a service makes on a customer's behalf.

    It is authenticated differently from a customer's own context with the same entries. So customers cannot create
    ciphertexts that the service would accept as its own.
    """

    __slots__ = ()


def decode_any_blob(encoded: bytes) -> CiphertextBlob | KeyStoreCiphertextBlob:
    """Parse a ciphertext of either format; raises FormatError."""
    if not encoded or encoded[0] != KEY_STORE_BLOB_FORMAT:
        return CiphertextBlob.decode(encoded)
    # Both formats share their header, and an outer layer is longer than the shortest blob: reuse the checks.
    parsed = CiphertextBlob.decode(bytes((NON_BATCH_BLOB_FORMAT,)) + encoded[1:])
    return KeyStoreCiphertextBlob(parsed.key_id, parsed.version, encoded[_NONCE_START_OFFSET:])


def is_too_short(encoded: bytes) -> bool:
    """Whether the bytes are shorter than any valid ciphertext of their format."""
    return len(encoded) < _MIN_BLOB_BYTES + (_BATCH_INDEX_BYTES if encoded[:1] == _BATCH_FORMAT_BYTE else 0)


def encode_ciphertext_sequence_number(number: int) -> bytes:
    """Encode a ciphertext's sequence number within one EncryptBatch request, in big-endian order."""
    return number.to_bytes(_BATCH_INDEX_BYTES, "big")


def build_ciphertext_associated_data(
    key_id: KeyId, version: int, encryption_context: Mapping[str, str], blob_format: int = NON_BATCH_BLOB_FORMAT
) -> bytes:
    """Return the associated data of a ciphertext: format, key id, key version and sorted encryption context."""
    head = encode_header(key_id, version, blob_format)
    if not encryption_context:
        return head
    parts = [part.encode() for pair in sorted(encryption_context.items()) for part in pair]
    if isinstance(encryption_context, ForwardedEncryptionContext):
        parts.append(_FORWARDED_REQUEST_AAD_SUFFIX)  # this makes the count odd, which no customer's context can be
    return head + join_length_prefixed(*parts)


def encode_header(key_id: KeyId, version: int, blob_format: int = NON_BATCH_BLOB_FORMAT) -> bytes:
    """Return the first ``HEADER_BYTES`` of a ciphertext blob for this key version."""
    kind = _MULTI_REGION_KEY_ID_TYPE if key_id.startswith(MULTI_REGION_PREFIX) else _SINGLE_REGION_KEY_ID_TYPE
    raw = bytes.fromhex(key_id.removeprefix(MULTI_REGION_PREFIX).replace("-", ""))
    return b"%c%c%b%b" % (blob_format, kind, raw, version.to_bytes(4, "big"))


def _decode_key_id(kind: int, raw: bytes) -> KeyId:
    if kind not in {_SINGLE_REGION_KEY_ID_TYPE, _MULTI_REGION_KEY_ID_TYPE}:
        raise FormatError("the ciphertext's header has an unknown key id type")
    return format_key_id(raw, multi_region=kind == _MULTI_REGION_KEY_ID_TYPE)


class CiphertextFromKeyStore(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """A ciphertext blob after a custom key store has encrypted it a second time."""

    vector: bytes
    tag: bytes
    ciphertext: bytes
    metadata: bytes = b""

    def encode(self) -> bytes:
        """Return the canonical encoding; raises FormatError if a part has a wrong size."""
        if (
            len(self.vector) not in KEY_STORE_IV_SIZES_BYTES
            or len(self.tag) != KEY_STORE_AUTH_TAG_BYTES
            or len(self.metadata) > MAX_KEY_STORE_METADATA_BYTES
        ):
            raise FormatError("the IV, authentication tag or metadata from the custom key store has the wrong size")
        vector, metadata = (bytes((len(part),)) + part for part in (self.vector, self.metadata))
        return vector + metadata + self.tag + self.ciphertext

    @classmethod
    def decode(cls, encoded: bytes) -> CiphertextFromKeyStore:
        """Parse the layer of encryption that a custom key store added to a ciphertext; raises FormatError."""
        vector, rest = _split_length_prefixed(encoded)
        metadata, rest = _split_length_prefixed(rest)
        layer = cls(
            vector=vector,
            metadata=metadata,
            tag=rest[:KEY_STORE_AUTH_TAG_BYTES],
            ciphertext=rest[KEY_STORE_AUTH_TAG_BYTES:],
        )
        if layer.encode() != encoded:
            raise FormatError("the ciphertext's key store encryption layer is malformed")
        return layer


def _split_length_prefixed(encoded: bytes) -> tuple[bytes, bytes]:
    if not encoded:
        raise FormatError("the ciphertext's key store encryption layer is malformed")
    end = 1 + encoded[0]
    return encoded[1:end], encoded[end:]
