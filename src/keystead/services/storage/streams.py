"""Encrypts and decrypts object content while streaming it (``spec/storage-service.md``, section 5)."""

from asyncio import IncompleteReadError
from collections.abc import AsyncIterable, AsyncIterator, Mapping
from typing import Protocol

import aiohttp

from keystead.core.objects.descriptions import sealed_description
from keystead.core.objects.layout import (
    FIRST_PLAIN,
    HEADER,
    PLAIN,
    SEGMENT,
    Part,
    ReadPlan,
    segments_of,
    stream_size,
)
from keystead.core.ports import Randomness
from keystead.errors import FormatError, SealError, ServiceError
from keystead.primitives.labels import Label
from keystead.primitives.sealing import NONCE, seal, unseal
from keystead.primitives.secret import Buffer, Source
from keystead.primitives.segment_cipher import SegmentCipher, new_header


class Reader(Protocol):
    """A stream of bytes, such as the body of a response."""

    async def readexactly(self, size: int, /) -> bytes:
        """Return this many bytes; raises IncompleteReadError."""


async def encrypted(
    body: AsyncIterable[bytes], part: Part, label: Label, key: Buffer, randomness: Source
) -> AsyncIterator[bytes]:
    """Yield the encrypted stream of a part whose size is known.

    The last segment is yielded only after the body has ended without an error, so a rejected body is never stored
    completely.
    """
    header = new_header(randomness)
    cipher = SegmentCipher(key, header, _purpose(label, part))
    yield header
    last, number, waiting, room = segments_of(part.size) - 1, 0, bytearray(), FIRST_PLAIN
    async for data in body:
        waiting += data
        while len(waiting) >= room and number < last:
            yield cipher.encrypt(number, waiting[:room], last=False)
            del waiting[:room]
            number, room = number + 1, PLAIN
    if number != last or len(waiting) > room:
        raise ServiceError("IncompleteBody", "The body does not have the size that was announced.")
    yield cipher.encrypt(number, waiting, last=True)


async def decrypted(content: Reader, plan: ReadPlan, label: Label, key: Buffer, header: bytes) -> AsyncIterator[bytes]:
    """Yield the requested plaintext from the ciphertext that a read plan covers.

    ``header`` is the stream header of the first piece, if the plan does not read it. Raises SealError or FormatError
    for modified content, before any byte of the affected segment is yielded.
    """
    for piece in plan.pieces:
        size, last = stream_size(piece.part.size), segments_of(piece.part.size) - 1
        if piece.first == 0:
            header = await _read(content, HEADER)
        cipher = SegmentCipher(key, header, _purpose(label, piece.part))
        skip, wanted = piece.skip, piece.size
        for number in range(piece.first, piece.last + 1):
            stored = min(SEGMENT, size - number * SEGMENT) - (0 if number else HEADER)
            plain = cipher.decrypt(number, await _read(content, stored), last=number == last)
            shown = plain if not skip and len(plain) <= wanted else plain[skip : skip + wanted]
            skip, wanted = 0, wanted - len(shown)
            if shown:
                yield shown


async def _read(content: Reader, size: int) -> bytes:
    try:
        return await content.readexactly(size)
    except IncompleteReadError:
        raise SealError("the stored object is truncated") from None
    except (aiohttp.ClientError, TimeoutError, OSError):
        raise FormatError("the object store stopped sending") from None


def _purpose(label: Label, part: Part) -> bytes:
    return label + part.number.to_bytes(2, "big")


def seal_manifest(content: bytes, key: Buffer, randomness: Source) -> bytes:
    """Return the sealed manifest of an object's parts."""
    header = new_header(randomness)
    return header + SegmentCipher(key, header, Label.OBJECT_MANIFEST).encrypt(0, content, last=True)


def open_manifest(sealed: bytes, key: Buffer) -> bytes:
    """Return the manifest; raises SealError or FormatError."""
    return SegmentCipher(key, sealed[:HEADER], Label.OBJECT_MANIFEST).decrypt(0, sealed[HEADER:], last=True)


def seal_description(headers: Mapping[str, str], key: Buffer, randomness: Randomness) -> bytes:
    """Return the seal that authenticates an object's content headers and user metadata."""
    nonce = randomness.token(NONCE)
    return nonce + seal(key, Label.OBJECT_DESCRIPTION, nonce, b"", sealed_description(headers))


def verify_description(headers: Mapping[str, str], sealed: bytes, key: Buffer) -> None:
    """Raise SealError unless these content headers and user metadata match the seal."""
    nonce, content = sealed[:NONCE], sealed[NONCE:]
    unseal(key, Label.OBJECT_DESCRIPTION, nonce, content, sealed_description(headers))
