"""The layout of stored objects: sizes, offsets and the manifest of parts (``spec/storage-service.md``, section 5).

An object is one encrypted stream, or one per part of a multipart upload. Zero padding and a trailer follow, so that the
stored size depends only on the plaintext size, and ListObjects can compute the plaintext size from the stored size.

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

SEGMENT_BYTES: Final = 65_536
"""Stored size of a segment. The last segment of a stream may be shorter."""
STREAM_HEADER_BYTES: Final = 40
"""The header precedes the ciphertext of a stream, and counts as part of the first segment."""
AUTH_TAG_BYTES: Final = 16
"""Each segment is this much longer than its plaintext."""
SEGMENT_PLAINTEXT_BYTES: Final = SEGMENT_BYTES - AUTH_TAG_BYTES
"""Plaintext in each full segment except the first."""
FIRST_SEGMENT_PLAINTEXT_BYTES: Final = SEGMENT_PLAINTEXT_BYTES - STREAM_HEADER_BYTES
MIN_PART_BYTES: Final = 5 * 1024 * 1024
"""Applies to every part but the last, as in Amazon S3."""
MAX_PARTS: Final = 9_999
"""One less than in Amazon S3, because the trailer can need a part of its own."""
_OVERHEAD_PER_PART_BYTES: Final = 96
_FIXED_OVERHEAD_BYTES: Final = 160
_MANIFEST_ENTRY: Final = Struct(">HQ")
"""Number and size of a part."""
MANIFEST_LENGTH_FIELD: Final = Struct(">I")
_MAX_STEPS_TO_COMPUTE_PLAINTEXT_SIZE: Final = 8


def count_segments(size: int) -> int:
    """Return the number of encrypted segments for a plaintext of this size."""
    return 1 + max(0, -((FIRST_SEGMENT_PLAINTEXT_BYTES - size) // SEGMENT_PLAINTEXT_BYTES))


def compute_encrypted_stream_size(size: int) -> int:
    """Return the size of the encrypted stream for a plaintext of this size."""
    return STREAM_HEADER_BYTES + size + AUTH_TAG_BYTES * count_segments(size)


def compute_stream_plaintext_size(stored: int) -> int:
    """Return the plaintext size of an encrypted stream that is ``stored`` bytes long.

    Raises FormatError if no plaintext encrypts to that length.
    """
    size = stored - STREAM_HEADER_BYTES - AUTH_TAG_BYTES * max(1, -(-stored // SEGMENT_BYTES))
    if size < 0 or compute_encrypted_stream_size(size) != stored:
        raise FormatError(f"an object part has an invalid size: no plaintext encrypts to {stored} bytes")
    return size


def compute_object_size(size: int) -> int:
    """Return the stored size of an object with ``size`` bytes of plaintext, however many parts it has."""
    return size + _compute_overhead(size)


def _compute_overhead(size: int) -> int:
    """Return how many bytes encryption adds to an object, allowing for the most parts that it could have."""
    parts = min(size // MIN_PART_BYTES + 1, MAX_PARTS)
    return (
        AUTH_TAG_BYTES * -(-size // SEGMENT_PLAINTEXT_BYTES) + _OVERHEAD_PER_PART_BYTES * parts + _FIXED_OVERHEAD_BYTES
    )


def compute_plaintext_size(stored: int) -> int | None:
    """Return an object's plaintext size, given its encrypted size ``stored``.

    Returns None if no plaintext encrypts to exactly ``stored`` bytes.
    """
    size = stored - _compute_overhead(0)
    # The overhead is a four-thousandth of the size, so this converges quickly.
    for _ in range(_MAX_STEPS_TO_COMPUTE_PLAINTEXT_SIZE):
        if size < 0:
            return None
        closer = stored - _compute_overhead(size)
        if closer == size:
            return size
        size = closer
    # At sizes where a new segment and a new part begin together, the iteration alternates between a size that is too
    # small and one that is too large. Search between the two.
    sizes = range(*sorted((size, stored - _compute_overhead(size))))
    index = bisect_left(sizes, stored, key=compute_object_size)
    return sizes[index] if index < len(sizes) and compute_object_size(sizes[index]) == stored else None


class Part(msgspec.Struct, frozen=True, gc=False):
    """A part of an object."""

    number: int
    """The part number, to which the part's stream is bound; 0 for a single-part object."""
    size: int
    """Size of the plaintext in bytes."""


def encode_manifest(parts: Sequence[Part]) -> bytes:
    """Encode the list of an object's parts, before encryption."""
    return b"".join([_MANIFEST_ENTRY.pack(part.number, part.size) for part in parts])


def build_trailer(parts: Sequence[Part], manifest: bytes) -> bytes:
    """Return the end of a multipart object: zero padding, the encrypted list of parts, and that list's length."""
    zeros = compute_object_size(sum(part.size for part in parts)) - sum(
        compute_encrypted_stream_size(part.size) for part in parts
    )
    return (
        bytes(zeros - len(manifest) - MANIFEST_LENGTH_FIELD.size) + manifest + MANIFEST_LENGTH_FIELD.pack(len(manifest))
    )


def decode_manifest(content: bytes, size: int) -> tuple[Part, ...]:
    """Decode the list of an object's parts; raises FormatError unless they add up to the object's size."""
    if not content or len(content) % _MANIFEST_ENTRY.size:
        raise FormatError("the multipart object's list of parts is empty or truncated")
    parts = tuple([Part(*entry) for entry in _MANIFEST_ENTRY.iter_unpack(content)])
    if sum(part.size for part in parts) != size:
        raise FormatError("the sizes of the multipart object's parts do not add up to the object's size")
    return parts


class SegmentRange(msgspec.Struct, frozen=True, gc=False):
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
    pieces: tuple[SegmentRange, ...]
    """They are contiguous in the stored object."""
    header_offset: int | None
    """Offset of the first piece's stream header, if that lies outside the bytes to read."""


def plan_read(parts: Sequence[Part], start: int, end: int) -> ReadPlan:
    """Return the read plan for the plaintext from ``start`` up to ``end``, which must lie within the object."""
    plain_starts = [0, *accumulate(part.size for part in parts)]
    stored_starts = [0, *accumulate(compute_encrypted_stream_size(part.size) for part in parts)]
    index = min(bisect_right(plain_starts, start) - 1, len(parts) - 1)
    pieces: list[SegmentRange] = []
    first_index = index
    while True:
        part, offset = parts[index], plain_starts[index]
        begins, ends = max(0, start - offset), min(part.size, end - offset)
        first, last = find_segment(begins), find_segment(max(begins, ends - 1))
        pieces.append(SegmentRange(part, first, last, begins - compute_segment_plaintext_offset(first), ends - begins))
        index += 1
        if index == len(parts) or plain_starts[index] >= end:
            break
    leading, trailing = pieces[0], pieces[-1]
    stored_start = stored_starts[first_index] + leading.first * SEGMENT_BYTES
    stored_end = min(stored_starts[index - 1] + (trailing.last + 1) * SEGMENT_BYTES, stored_starts[index])
    return ReadPlan(stored_start, stored_end, tuple(pieces), stored_starts[first_index] if leading.first else None)


def find_segment(offset: int) -> int:
    """Return the index of the segment that contains this plaintext offset."""
    return (offset + STREAM_HEADER_BYTES) // SEGMENT_PLAINTEXT_BYTES


def compute_segment_plaintext_offset(segment: int) -> int:
    """Return the offset of a segment's plaintext."""
    return max(0, segment * SEGMENT_PLAINTEXT_BYTES - STREAM_HEADER_BYTES)
