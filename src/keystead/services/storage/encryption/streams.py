"""Encrypts and decrypts object content while streaming it (``spec/storage-service.md``, section 5)."""

from asyncio import IncompleteReadError
from collections.abc import AsyncIterable, AsyncIterator, Mapping
from typing import Protocol

import aiohttp

from keystead.core.objects.descriptions import encode_authenticated_headers
from keystead.core.objects.layout import (
    FIRST_SEGMENT_PLAINTEXT_BYTES,
    SEGMENT_BYTES,
    SEGMENT_PLAINTEXT_BYTES,
    STREAM_HEADER_BYTES,
    Part,
    ReadPlan,
    compute_encrypted_stream_size,
    count_segments,
)
from keystead.core.ports import Randomness
from keystead.errors import FormatError, SealError, ServiceError
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import NONCE_BYTES, seal, unseal
from keystead.primitives.secret import Buffer, RandomSource
from keystead.primitives.segment_cipher import SegmentCipher, generate_stream_header


class ByteReader(Protocol):
    """A stream of bytes, such as the body of a response."""

    async def readexactly(self, size: int, /) -> bytes:
        """Return this many bytes; raises IncompleteReadError."""


async def encrypt_stream(
    body: AsyncIterable[bytes], part: Part, label: DomainSeparationLabel, key: Buffer, randomness: RandomSource
) -> AsyncIterator[bytes]:
    """Yield the encrypted stream of a part whose size is known.

    The last segment is yielded only after the body has ended without an error, so a rejected body is never stored
    completely.
    """
    header = generate_stream_header(randomness)
    cipher = SegmentCipher(key, header, _build_part_label(label, part))
    yield header
    last, number, buffer, segment_capacity = (
        count_segments(part.size) - 1,
        0,
        bytearray(),
        FIRST_SEGMENT_PLAINTEXT_BYTES,
    )
    async for data in body:
        buffer += data
        while len(buffer) >= segment_capacity and number < last:
            yield cipher.encrypt(number, buffer[:segment_capacity], last=False)
            del buffer[:segment_capacity]
            number, segment_capacity = number + 1, SEGMENT_PLAINTEXT_BYTES
    if number != last or len(buffer) > segment_capacity:
        raise ServiceError("IncompleteBody", "The size of the body does not match the declared content length.")
    yield cipher.encrypt(number, buffer, last=True)


async def decrypt_stream(
    content: ByteReader, plan: ReadPlan, label: DomainSeparationLabel, key: Buffer, header: bytes
) -> AsyncIterator[bytes]:
    """Decrypt a byte range of an object, and yield the plaintext.

    ``plan`` says which encrypted segments ``content`` holds. If the range starts after the first segment of a part,
    ``header`` must be that part's stream header. Raises SealError or FormatError for a modified segment, before any of
    its bytes are yielded.
    """
    for piece in plan.pieces:
        size, last = compute_encrypted_stream_size(piece.part.size), count_segments(piece.part.size) - 1
        if piece.first == 0:
            header = await _read_exactly(content, STREAM_HEADER_BYTES)
        cipher = SegmentCipher(key, header, _build_part_label(label, piece.part))
        skip, remaining = piece.skip, piece.size
        for number in range(piece.first, piece.last + 1):
            stored = min(SEGMENT_BYTES, size - number * SEGMENT_BYTES) - (0 if number else STREAM_HEADER_BYTES)
            plain = cipher.decrypt(number, await _read_exactly(content, stored), last=number == last)
            output = plain if not skip and len(plain) <= remaining else plain[skip : skip + remaining]
            skip, remaining = 0, remaining - len(output)
            if output:
                yield output


async def _read_exactly(content: ByteReader, size: int) -> bytes:
    try:
        return await content.readexactly(size)
    except IncompleteReadError:
        raise SealError("the stored object is truncated") from None
    except aiohttp.ClientError, TimeoutError, OSError:
        raise FormatError("the download from the object store was interrupted") from None


def _build_part_label(label: DomainSeparationLabel, part: Part) -> bytes:
    return label + part.number.to_bytes(2, "big")


def seal_manifest(content: bytes, key: Buffer, randomness: RandomSource) -> bytes:
    """Encrypt the manifest, which lists the parts of a multipart object."""
    header = generate_stream_header(randomness)
    return header + SegmentCipher(key, header, DomainSeparationLabel.OBJECT_MANIFEST).encrypt(0, content, last=True)


def open_manifest(sealed: bytes, key: Buffer) -> bytes:
    """Decrypt the manifest of a multipart object's parts; raises SealError or FormatError."""
    return SegmentCipher(key, sealed[:STREAM_HEADER_BYTES], DomainSeparationLabel.OBJECT_MANIFEST).decrypt(
        0, sealed[STREAM_HEADER_BYTES:], last=True
    )


def authenticate_metadata_headers(headers: Mapping[str, str], key: Buffer, randomness: Randomness) -> bytes:
    """Return the authentication tag, with its nonce, over an object's content headers and user metadata."""
    nonce = randomness.generate_bytes(NONCE_BYTES)
    return nonce + seal(
        key, DomainSeparationLabel.OBJECT_DESCRIPTION, nonce, b"", encode_authenticated_headers(headers)
    )


def verify_metadata_headers(headers: Mapping[str, str], nonce_and_tag: bytes, key: Buffer) -> None:
    """Raise SealError unless an object's content headers and user metadata match their authentication tag.

    ``nonce_and_tag`` is the result of ``authenticate_metadata_headers``.
    """
    nonce, content = nonce_and_tag[:NONCE_BYTES], nonce_and_tag[NONCE_BYTES:]
    unseal(key, DomainSeparationLabel.OBJECT_DESCRIPTION, nonce, content, encode_authenticated_headers(headers))
