"""The layout of stored objects: sizes, offsets and the manifest of parts (``spec/storage-service.md``, section 5).

An object is one encrypted stream, or one per part of a multipart upload. Zero padding and a trailer follow, so that the
stored size depends only on the plaintext size, and a listing can convert it back.

    stream of part 1 | ... | stream of part n | zeros | sealed manifest | length of the manifest (4 bytes)

A single-part object has no manifest, and ends with the padding.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import accumulate
from struct import Struct
from typing import Final

import msgspec

from keystead.errors import FormatError

SEGMENT: Final = 65_536
"""Stored size of a segment. The last segment of a stream may be shorter."""
HEADER: Final = 40
"""The header precedes the ciphertext of a stream, and counts as part of the first segment."""
TAG: Final = 16
"""Each segment is this much longer than its plaintext."""
PLAIN: Final = SEGMENT - TAG
"""Plaintext in each full segment except the first."""
FIRST_PLAIN: Final = PLAIN - HEADER
SMALLEST_PART: Final = 5 * 1024 * 1024
"""Applies to every part but the last, as in Amazon S3."""
MOST_PARTS: Final = 9_999
"""One less than in Amazon S3, because the trailer can need a part of its own."""
_PER_PART: Final = 96
_ALWAYS: Final = 160
_ENTRY: Final = Struct(">HQ")
"""Number and size of a part."""
LENGTH: Final = Struct(">I")
_ROUNDS: Final = 8


def segments_of(size: int) -> int:
    """Return how many segments the stream of this much plaintext has."""
    return 1 + max(0, -((FIRST_PLAIN - size) // PLAIN))


def stream_size(size: int) -> int:
    """Return the encrypted size of a stream with this much plaintext."""
    return HEADER + size + TAG * segments_of(size)


def plain_size_of_stream(stored: int) -> int:
    """Return the size of a stream's plaintext; raises FormatError if no stream has this size."""
    size = stored - HEADER - TAG * max(1, -(-stored // SEGMENT))
    if size < 0 or stream_size(size) != stored:
        raise FormatError("not the size of an encrypted stream")
    return size


def object_size(size: int) -> int:
    """Return the size of a stored object with this much plaintext, however many parts it has."""
    return size + _overhead(size)


def _overhead(size: int) -> int:
    """Return how much larger a stored object is than its plaintext. It covers the streams and manifest of all parts."""
    parts = min(size // SMALLEST_PART + 1, MOST_PARTS)
    return TAG * -(-size // PLAIN) + _PER_PART * parts + _ALWAYS


def plain_size(stored: int) -> int | None:
    """Return the size of the plaintext of a stored object; None if no object has this size."""
    size = stored - _overhead(0)
    for _ in range(_ROUNDS):  # the overhead is a four-thousandth of the size, so this converges quickly
        if size < 0:
            return None
        closer = stored - _overhead(size)
        if closer == size:
            return size
        size = closer
    # Where a segment and a part begin together, it alternates between a size that is too small and one too large.
    sizes = range(*sorted((size, stored - _overhead(size))))
    place = bisect_left(sizes, stored, key=object_size)
    return sizes[place] if place < len(sizes) and object_size(sizes[place]) == stored else None


class Part(msgspec.Struct, frozen=True, gc=False):
    """A part of an object."""

    number: int
    """The part number, to which the part's stream is bound; 0 for a single-part object."""
    size: int
    """Size of the plaintext in bytes."""


def encode_manifest(parts: Sequence[Part]) -> bytes:
    """Return the manifest, to be sealed."""
    return b"".join([_ENTRY.pack(part.number, part.size) for part in parts])


def trailer(parts: Sequence[Part], manifest: bytes) -> bytes:
    """Return what follows the streams of the parts: zeros, the sealed manifest, and its length."""
    zeros = object_size(sum(part.size for part in parts)) - sum(stream_size(part.size) for part in parts)
    return bytes(zeros - len(manifest) - LENGTH.size) + manifest + LENGTH.pack(len(manifest))


def decode_manifest(content: bytes, size: int) -> tuple[Part, ...]:
    """Return the parts; raises FormatError unless they make up an object of this size."""
    if not content or len(content) % _ENTRY.size:
        raise FormatError("the manifest is empty or has a partial entry")
    parts = tuple([Part(*entry) for entry in _ENTRY.iter_unpack(content)])
    if sum(part.size for part in parts) != size:
        raise FormatError("the parts in the manifest do not add up to the object's size")
    return parts


class Piece(msgspec.Struct, frozen=True, gc=False):
    """Consecutive segments of one part."""

    part: Part
    first: int
    """Index of the first segment."""
    last: int
    skip: int
    """Bytes to skip at the beginning of the first segment's plaintext."""
    size: int
    """Bytes of plaintext to return."""


class ReadPlan(msgspec.Struct, frozen=True, gc=False):
    """The stored bytes and segments to read for a range of plaintext."""

    start: int
    """Offset in the stored object."""
    end: int
    """Offset just past the last byte."""
    pieces: tuple[Piece, ...]
    """They are contiguous in the stored object."""
    header_at: int | None
    """Offset of the first piece's stream header, if that lies outside the bytes to read."""


def plan(parts: Sequence[Part], start: int, end: int) -> ReadPlan:
    """Return the read plan for the plaintext from ``start`` up to ``end``, which must lie within the object."""
    plain_starts = [0, *accumulate(part.size for part in parts)]
    stored_starts = [0, *accumulate(stream_size(part.size) for part in parts)]
    place = min(bisect_right(plain_starts, start) - 1, len(parts) - 1)
    pieces: list[Piece] = []
    first_at = place
    while True:
        part, offset = parts[place], plain_starts[place]
        begins, ends = max(0, start - offset), min(part.size, end - offset)
        first, last = segment_at(begins), segment_at(max(begins, ends - 1))
        pieces.append(Piece(part, first, last, begins - plain_start(first), ends - begins))
        place += 1
        if place == len(parts) or plain_starts[place] >= end:
            break
    leading, trailing = pieces[0], pieces[-1]
    stored_start = stored_starts[first_at] + leading.first * SEGMENT
    stored_end = min(stored_starts[place - 1] + (trailing.last + 1) * SEGMENT, stored_starts[place])
    return ReadPlan(stored_start, stored_end, tuple(pieces), stored_starts[first_at] if leading.first else None)


def segment_at(offset: int) -> int:
    """Return the index of the segment that contains this plaintext offset."""
    return (offset + HEADER) // PLAIN


def plain_start(segment: int) -> int:
    """Return the offset of a segment's plaintext."""
    return max(0, segment * PLAIN - HEADER)
