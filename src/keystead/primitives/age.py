"""The age file format (https://c2sp.org/age), with its post-quantum recipient type ``mlkem768x25519`` only.

The format does not authenticate the sender: anyone who knows a recipient can write a valid file for it.
"""

import base64
import binascii
import hashlib
import io
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import count
from typing import IO, Final, NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.mlkem import MLKEM768PrivateKey, MLKEM768PublicKey
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.hpke import AEAD, KDF, KEM, MLKEM768X25519PrivateKey, MLKEM768X25519PublicKey, Suite
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from keystead.errors import FormatError, SealError, SignatureError
from keystead.primitives import bech32
from keystead.primitives.digest import Mac

SEED_BYTES: Final = 32
FILE_KEY_BYTES: Final = 16
NONCE_BYTES: Final = 16
MAX_HEADER_BYTES: Final = 64 * 1024
CHUNK_BYTES: Final = 64 * 1024
VERSION_LINE: Final = b"age-encryption.org/v1\n"
_TAG_BYTES: Final = 16
_ENCAPSULATION_BYTES: Final = 1120
_MLKEM_SEED_BYTES: Final = 64
_MLKEM_PUBLIC_KEY_BYTES: Final = 1184
_BODY_COLUMNS: Final = 64
_IDENTITY_PREFIX: Final = "age-secret-key-pq-"
_RECIPIENT_PREFIX: Final = "age1pq"
_STANZA_TYPE: Final = "mlkem768x25519"
_HPKE_INFO: Final = b"age-encryption.org/mlkem768x25519"
_SUITE: Final = Suite(KEM.MLKEM768_X25519, KDF.HKDF_SHA256, AEAD.CHACHA20_POLY1305)
_STANZA_PATTERN: Final = re.compile(rb"->((?: [!-~]+)+)\n((?:[A-Za-z0-9+/]{64}\n)*[A-Za-z0-9+/]{0,63})\n")
_MAC_LINE_PATTERN: Final = re.compile(rb"--- ([A-Za-z0-9+/]{43})\n")


class Stanza(NamedTuple):
    """One entry of a header. Readers ignore a stanza whose first argument they do not know."""

    arguments: tuple[str, ...]
    body: bytes


class Header(NamedTuple):
    """A parsed header, which is not verified yet."""

    stanzas: tuple[Stanza, ...]
    mac: bytes

    def encode(self) -> bytes:
        """Return the bytes with which the file begins."""
        return b"%b %b\n" % (_encode_stanzas(self.stanzas), _encode_base64(self.mac))


class Identity:
    """A private key, expanded from its seed as in draft-ietf-hpke-pq."""

    def __init__(self, seed: bytes, created: int = 0) -> None:
        """``seed`` has ``SEED_BYTES`` random bytes. ``created`` is in milliseconds since the epoch, or 0 if unknown."""
        self.created = created
        expanded = hashlib.shake_256(seed).digest(_MLKEM_SEED_BYTES + 32)
        mlkem = MLKEM768PrivateKey.from_seed_bytes(expanded[:_MLKEM_SEED_BYTES])
        x25519 = X25519PrivateKey.from_private_bytes(expanded[_MLKEM_SEED_BYTES:])
        self._private = MLKEM768X25519PrivateKey(mlkem, x25519)
        self.seed = seed
        public = mlkem.public_key().public_bytes_raw() + x25519.public_key().public_bytes_raw()
        self.recipient = bech32.encode(_RECIPIENT_PREFIX, public)

    @classmethod
    def parse(cls, line: str, created: int = 0) -> Identity:
        """Parse a line that ``age-keygen -pq`` or ``format`` wrote; raises FormatError, without quoting the line."""
        seed = bech32.decode(_IDENTITY_PREFIX, line.lower())
        if len(seed) != SEED_BYTES:
            raise FormatError("the key has the wrong size")
        return cls(seed, created)

    def format(self) -> str:
        """Return the secret line of an identity file."""
        return bech32.encode(_IDENTITY_PREFIX, self.seed).upper()

    def unwrap_file_key(self, header: Header) -> bytes:
        """Return the file key, and verify the header; raises SealError or FormatError."""
        for (kind, *arguments), body in header.stanzas:
            if kind != _STANZA_TYPE:
                continue
            encapsulation = _decode_base64(" ".join(arguments).encode())
            if len(encapsulation) != _ENCAPSULATION_BYTES or len(body) != FILE_KEY_BYTES + _TAG_BYTES:
                raise FormatError("a recipient stanza has the wrong size")
            with suppress(InvalidTag, ValueError):
                file_key = _SUITE.decrypt(encapsulation + body, self._private, _HPKE_INFO)
                verify_header(header, file_key)
                return file_key
        raise SealError("the file is not encrypted to this key")


def wrap_file_key(file_key: bytes, recipient: str) -> Stanza:
    """Return the stanza that gives the file key to a recipient; raises FormatError for an invalid recipient."""
    public = bech32.decode(_RECIPIENT_PREFIX, recipient)
    try:
        mlkem = MLKEM768PublicKey.from_public_bytes(public[:_MLKEM_PUBLIC_KEY_BYTES])
        x25519 = X25519PublicKey.from_public_bytes(public[_MLKEM_PUBLIC_KEY_BYTES:])
        wrapped = _SUITE.encrypt(file_key, MLKEM768X25519PublicKey(mlkem, x25519), _HPKE_INFO)
    except ValueError:
        raise FormatError("the recipient is not a post-quantum age recipient") from None
    return Stanza(
        (_STANZA_TYPE, _encode_base64(wrapped[:_ENCAPSULATION_BYTES]).decode()), wrapped[_ENCAPSULATION_BYTES:]
    )


def build_header(file_key: bytes, stanzas: Sequence[Stanza]) -> Header:
    """Return the header of a file with these stanzas."""
    return Header(tuple(stanzas), _build_header_mac(file_key).compute_tag(_encode_stanzas(stanzas)))


def verify_header(header: Header, file_key: bytes) -> None:
    """Raise SealError unless the header was written with this file key."""
    try:
        _build_header_mac(file_key).verify(header.mac, _encode_stanzas(header.stanzas))
    except SignatureError:
        raise SealError("the header was changed") from None


def parse_header(start: bytes) -> Header:
    """Parse the header in the first ``MAX_HEADER_BYTES`` of a file; raises FormatError."""
    if not start.startswith(VERSION_LINE):
        raise FormatError("the file is not in the age format")
    stanzas = []
    position = len(VERSION_LINE)
    while match := _STANZA_PATTERN.match(start, position, MAX_HEADER_BYTES):
        stanzas.append(Stanza(tuple(match[1].decode().split()), _decode_base64(match[2].replace(b"\n", b""))))
        position = match.end()
    end = _MAC_LINE_PATTERN.match(start, position, MAX_HEADER_BYTES)
    if end is None or not stanzas:
        raise FormatError("the header is damaged")
    return Header(tuple(stanzas), _decode_base64(end[1]))


def encrypt_payload(file_key: bytes, nonce: bytes, plaintext: Iterable[bytes]) -> Iterator[bytes]:
    """Yield everything that follows the header. ``nonce`` has ``NONCE_BYTES`` fresh random bytes."""
    cipher = ChaCha20Poly1305(_derive_key(file_key, nonce, b"payload"))
    yield nonce
    for chunk_nonce, chunk in _split_into_chunks(join_pieces(plaintext), CHUNK_BYTES):
        yield cipher.encrypt(chunk_nonce, chunk, None)


def decrypt_payload(file_key: bytes, payload: IO[bytes]) -> Iterator[bytes]:
    """Yield the plaintext of everything that follows the header; raises SealError.

    A truncated file fails only at its end, so use nothing before the iterator is exhausted.
    """
    cipher = ChaCha20Poly1305(_derive_key(file_key, payload.read(NONCE_BYTES), b"payload"))
    for number, (chunk_nonce, chunk) in enumerate(_split_into_chunks(payload, CHUNK_BYTES + _TAG_BYTES)):
        try:
            plaintext = cipher.decrypt(chunk_nonce, chunk, None)
        except InvalidTag:
            raise SealError("the file was changed or cut short") from None
        if number and not plaintext:
            raise SealError("the file ends with an empty chunk")
        yield plaintext


def join_pieces(pieces: Iterable[bytes]) -> IO[bytes]:
    """Return a file that reads these pieces one after the other."""
    return io.BufferedReader(_PieceReader(iter(pieces)))


class _PieceReader(io.RawIOBase):
    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = filter(None, pieces)
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]  # BufferedReader passes only views
        self._rest = self._rest or memoryview(next(self._pieces, b""))
        size = min(len(buffer), len(self._rest))
        buffer[:size] = self._rest[:size]
        self._rest = self._rest[size:]
        return size


def _split_into_chunks(source: IO[bytes], size: int) -> Iterator[tuple[bytes, bytes]]:
    """Yield at least one chunk with its nonce, which marks the last chunk so that truncation is detected."""
    chunk = source.read(size)
    for number in count():
        following = source.read(size)
        yield number.to_bytes(11) + bytes([not following]), chunk
        if not following:
            return
        chunk = following


def _encode_stanzas(stanzas: Iterable[Stanza]) -> bytes:
    lines = []
    for stanza in stanzas:
        body = _encode_base64(stanza.body)
        lines.append(" ".join(("->", *stanza.arguments)).encode())
        # The last line is always shorter than a full one, and may be empty.
        lines += [body[start : start + _BODY_COLUMNS] for start in range(0, len(body) + 1, _BODY_COLUMNS)]
    return VERSION_LINE + b"\n".join([*lines, b"---"])


def _build_header_mac(file_key: bytes) -> Mac:
    return Mac(_derive_key(file_key, b"", b"header"))


def _derive_key(file_key: bytes, salt: bytes, info: bytes) -> bytes:
    return HKDF(SHA256(), 32, salt, info).derive(file_key)


def _encode_base64(content: bytes) -> bytes:
    return base64.b64encode(content).rstrip(b"=")


def _decode_base64(text: bytes) -> bytes:
    with suppress(binascii.Error):
        content = base64.b64decode(text + b"==")
        if _encode_base64(content) == text:
            return content
    raise FormatError("the header has invalid Base64")
