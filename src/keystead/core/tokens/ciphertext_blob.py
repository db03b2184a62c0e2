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
from functools import lru_cache
from typing import Final

import msgspec

from keystead.core.tokens.envelope import bound
from keystead.errors import FormatError
from keystead.identifiers import MULTI_REGION, KeyId, format_key_id
from keystead.primitives.sealing import NONCE, OVERHEAD

FORMAT: Final = 1
OUTER_FORMAT: Final = 2
SERIES_FORMAT: Final = 3
_IN_SERIES: Final = bytes((SERIES_FORMAT,))
_OF_ONE_REGION: Final = 0
"""The key id is a UUID."""
_MULTI_REGION: Final = 1
"""The key id is ``mrk-`` and 32 hexadecimal digits."""
_KEY_ID_END: Final = 2 + 16
_NONCE_START: Final = _KEY_ID_END + 4
HEADER: Final = _NONCE_START
"""Size of the header, which contains the format, the key id and the key version."""
_PREFIX: Final = _NONCE_START + NONCE
_NUMBER: Final = 2
_SHORTEST: Final = _PREFIX + OVERHEAD
TAG: Final = 16
VECTOR_SIZES: Final = (12, 16)
"""Accepted sizes of the initialization vector, in bytes."""
MOST_METADATA: Final = 20
_BY_SERVICE: Final = b"by a service"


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
        number = b"" if self.number is None else series_number(self.number)
        return b"".join((header(self.key_id, self.version, self._format), self.nonce, number, self.sealed))

    @classmethod
    def decode(cls, encoded: bytes) -> "CiphertextBlob":
        """Parse a blob; raises FormatError."""
        if is_too_short(encoded):
            raise FormatError("too short to be a ciphertext")
        if encoded[0] not in {FORMAT, SERIES_FORMAT}:
            raise FormatError("unknown ciphertext format")
        version = int.from_bytes(encoded[_KEY_ID_END:_NONCE_START], "big")
        if version == 0:
            raise FormatError("a ciphertext with key version 0")
        key_id, nonce = _key_id(encoded[1], encoded[2:_KEY_ID_END]), encoded[_NONCE_START:_PREFIX]
        if encoded[0] == FORMAT:
            return cls(key_id, version, nonce, encoded[_PREFIX:])
        begin = _PREFIX + _NUMBER
        return cls(key_id, version, nonce, encoded[begin:], int.from_bytes(encoded[_PREFIX:begin], "big"))

    def aad(self, encryption_context: Mapping[str, str]) -> bytes:
        """Return the additional authenticated data."""
        return binding(self.key_id, self.version, encryption_context, self._format)

    @property
    def _format(self) -> int:
        return FORMAT if self.number is None else SERIES_FORMAT


class OuterBlob(msgspec.Struct, frozen=True, gc=False):
    """A ciphertext that a custom key store has to decrypt first."""

    key_id: KeyId
    version: int
    """The key version, starting at 1."""
    layer: bytes
    """A ciphertext blob of the same key and version, encrypted by the key store (``OuterLayer``)."""

    def encode(self) -> bytes:
        """Return the canonical encoding."""
        return b"%c%b%b" % (OUTER_FORMAT, header(self.key_id, self.version)[1:], self.layer)


class ServiceContext(dict[str, str]):
    """The encryption context of a request that a service makes on a customer's behalf.

    It is authenticated differently from a customer's own context with the same entries. So customers cannot create
    ciphertexts that the service would accept as its own.
    """

    __slots__ = ()


def decode_any(encoded: bytes) -> CiphertextBlob | OuterBlob:
    """Parse a ciphertext of either format; raises FormatError."""
    if not encoded or encoded[0] != OUTER_FORMAT:
        return CiphertextBlob.decode(encoded)
    # Both formats share their header, and an outer layer is longer than the shortest blob: reuse the checks.
    named = CiphertextBlob.decode(bytes((FORMAT,)) + encoded[1:])
    return OuterBlob(named.key_id, named.version, encoded[_NONCE_START:])


def is_too_short(encoded: bytes) -> bool:
    """Whether the bytes are shorter than any valid ciphertext of their format."""
    return len(encoded) < _SHORTEST + (_NUMBER if encoded[:1] == _IN_SERIES else 0)


def series_number(number: int) -> bytes:
    """Return the encoding of a number in a series."""
    return number.to_bytes(_NUMBER, "big")


def binding(key_id: KeyId, version: int, encryption_context: Mapping[str, str], form: int = FORMAT) -> bytes:
    """Return the data that a ciphertext is bound to: format, key id, key version and sorted encryption context."""
    head = header(key_id, version, form)
    if not encryption_context:
        return head
    parts = [part.encode() for pair in sorted(encryption_context.items()) for part in pair]
    if isinstance(encryption_context, ServiceContext):
        parts.append(_BY_SERVICE)  # an odd number of parts, which no other context has
    return head + bound(*parts)


@lru_cache(maxsize=4096)
def header(key_id: KeyId, version: int, form: int = FORMAT) -> bytes:
    """Return the first ``HEADER_BYTES`` of a ciphertext blob for this key version."""
    kind = _MULTI_REGION if key_id.startswith(MULTI_REGION) else _OF_ONE_REGION
    raw = bytes.fromhex(key_id.removeprefix(MULTI_REGION).replace("-", ""))
    return b"%c%c%b%b" % (form, kind, raw, version.to_bytes(4, "big"))


@lru_cache(maxsize=4096)
def _key_id(kind: int, raw: bytes) -> KeyId:
    if kind not in {_OF_ONE_REGION, _MULTI_REGION}:
        raise FormatError("unknown kind of key id in a ciphertext")
    return format_key_id(raw, multi_region=kind == _MULTI_REGION)


class OuterLayer(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The encryption that a custom key store adds to a ciphertext blob."""

    vector: bytes
    tag: bytes
    ciphertext: bytes
    metadata: bytes = b""

    def encode(self) -> bytes:
        """Return the canonical encoding; raises FormatError if a part has a wrong size."""
        if len(self.vector) not in VECTOR_SIZES or len(self.tag) != TAG or len(self.metadata) > MOST_METADATA:
            raise FormatError("a part of the outer layer has a wrong size")
        vector, metadata = (bytes((len(part),)) + part for part in (self.vector, self.metadata))
        return vector + metadata + self.tag + self.ciphertext

    @classmethod
    def decode(cls, encoded: bytes) -> "OuterLayer":
        """Parse an outer layer; raises FormatError."""
        vector, rest = _part(encoded)
        metadata, rest = _part(rest)
        layer = cls(vector=vector, metadata=metadata, tag=rest[:TAG], ciphertext=rest[TAG:])
        if layer.encode() != encoded:
            raise FormatError("not an outer layer")
        return layer


def _part(encoded: bytes) -> tuple[bytes, bytes]:
    if not encoded:
        raise FormatError("not an outer layer")
    end = 1 + encoded[0]
    return encoded[1:end], encoded[end:]
