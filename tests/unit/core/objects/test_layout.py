"""The layout of stored objects: sizes can be turned back, and a plan reads exactly what a range needs."""

from itertools import pairwise

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from keystead.core.objects.layout import (
    AUTH_TAG_BYTES,
    FIRST_SEGMENT_PLAINTEXT_BYTES,
    MANIFEST_LENGTH_FIELD,
    MIN_PART_BYTES,
    SEGMENT_BYTES,
    SEGMENT_PLAINTEXT_BYTES,
    STREAM_HEADER_BYTES,
    Part,
    build_trailer,
    compute_encrypted_stream_size,
    compute_object_size,
    compute_plaintext_size,
    compute_stream_plaintext_size,
    decode_manifest,
    encode_manifest,
    plan_read,
)
from keystead.errors import FormatError

SIZES = st.one_of(
    st.integers(0, 5 * 1024**4),
    st.integers(0, 400_000),
    st.builds(
        lambda number, more: max(0, number * SEGMENT_PLAINTEXT_BYTES - STREAM_HEADER_BYTES + more),
        st.integers(0, 2000),
        st.integers(-2, 2),
    ),
    st.builds(lambda number, more: number * MIN_PART_BYTES + more, st.integers(1, 2000), st.integers(-2, 2)),
)
LAST_PART_SIZES = st.one_of(st.integers(0, 3), st.integers(0, MIN_PART_BYTES))


@given(SIZES)
@example(2_951_741_440)
def test_the_plaintext_size_is_computed_from_the_object_size(size):
    """Listings need it, and know nothing else."""
    assert compute_plaintext_size(compute_object_size(size)) == size
    assert compute_stream_plaintext_size(compute_encrypted_stream_size(size)) == size


def test_impossible_object_sizes_are_rejected():
    """Sizes between two possible ones are refused."""
    possible = {compute_object_size(size) for size in range(300)}
    assert [
        size for size in range(compute_object_size(299)) if (compute_plaintext_size(size) is None) is (size in possible)
    ] == []


@pytest.mark.parametrize(
    "size",
    [
        0,
        STREAM_HEADER_BYTES,
        STREAM_HEADER_BYTES + AUTH_TAG_BYTES - 1,
        SEGMENT_BYTES + 1,
        SEGMENT_BYTES + AUTH_TAG_BYTES - 1,
    ],
)
def test_impossible_stream_sizes_are_rejected(size):
    """Each segment has a tag, and only the first may be empty."""
    with pytest.raises(FormatError):
        compute_stream_plaintext_size(size)


@given(st.lists(st.integers(MIN_PART_BYTES, 4 * MIN_PART_BYTES), max_size=300), LAST_PART_SIZES)
def test_the_manifest_fits_for_any_list_of_parts(sizes, last):
    """So the size of an object does not tell into how many parts it was cut."""
    parts = [Part(number, size) for number, size in enumerate([*sizes, last], 1)]
    manifest = encode_manifest(parts)
    stored = sum(compute_encrypted_stream_size(part.size) for part in parts)
    assert stored + len(build_trailer(parts, manifest)) == compute_object_size(sum(part.size for part in parts))
    assert build_trailer(parts, manifest)[-MANIFEST_LENGTH_FIELD.size :] == MANIFEST_LENGTH_FIELD.pack(len(manifest))
    assert decode_manifest(manifest, sum(part.size for part in parts)) == tuple(parts)


def test_a_manifest_of_another_object_is_refused():
    """Its parts must make up the object; a store could have cut one off."""
    manifest = encode_manifest([Part(1, MIN_PART_BYTES), Part(2, 7)])
    for content, size in (
        (manifest, MIN_PART_BYTES),
        (manifest[:10], MIN_PART_BYTES + 7),
        (manifest[:-1], 0),
        (b"", 0),
    ):
        with pytest.raises(FormatError):
            decode_manifest(content, size)


@st.composite
def ranges(draw):
    """Return parts and a range within them."""
    sizes = [*draw(st.lists(st.integers(1, 3 * SEGMENT_BYTES), max_size=4)), draw(st.integers(1, 3 * SEGMENT_BYTES))]
    start = draw(st.integers(0, sum(sizes) - 1))
    end = draw(st.integers(start + 1, sum(sizes)))
    return [Part(number, size) for number, size in enumerate(sizes, 1)], start, end


@given(ranges())
def test_a_plan_reads_the_segments_of_a_range_and_no_others(drawn):
    """Seen on a stored object whose every byte of plaintext is where the layout says."""
    parts, start, end = drawn
    planned = plan_read(parts, start, end)
    found, offset, at = [], 0, 0
    places = {}
    for part in parts:
        places[part.number] = (offset, at)
        offset, at = offset + part.size, at + compute_encrypted_stream_size(part.size)
    for piece in planned.pieces:
        plain, _ = places[piece.part.number]
        begins = plain + max(0, piece.first * SEGMENT_PLAINTEXT_BYTES - STREAM_HEADER_BYTES) + piece.skip
        found += [(begins, begins + piece.size)]
        assert piece.skip < (SEGMENT_PLAINTEXT_BYTES if piece.first else FIRST_SEGMENT_PLAINTEXT_BYTES)
    assert found[0][0] == start
    assert found[-1][1] == end
    assert all(one[1] == following[0] for one, following in pairwise(found))
    first, last = planned.pieces[0], planned.pieces[-1]
    assert planned.start == places[first.part.number][1] + first.first * SEGMENT_BYTES
    ends = places[last.part.number][1] + min(
        (last.last + 1) * SEGMENT_BYTES, compute_encrypted_stream_size(last.part.size)
    )
    assert planned.end == ends
    assert planned.header_offset == (places[first.part.number][1] if first.first else None)


def test_an_empty_object_has_one_segment_to_verify():
    """Its end is as authentic as that of others."""
    planned = plan_read([Part(0, 0)], 0, 0)
    assert (planned.start, planned.end) == (0, compute_encrypted_stream_size(0))
