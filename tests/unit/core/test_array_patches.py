"""Patches between encoded arrays."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.msgpack import encode

from keystead.core.array_patches import apply_patch, build_patch
from keystead.errors import FormatError

ELEMENTS = st.sets(st.integers(110, 140))


@given(ELEMENTS, ELEMENTS)
def test_a_patch_between_sorted_arrays_has_only_their_difference(old, new):
    patch = build_patch(encode(sorted(old)), encode(sorted(new)))
    assert apply_patch(encode(sorted(old)), patch) == encode(sorted(new))
    assert (len(patch.removed), len(patch.inserted)) == (len(old - new), len(new - old))


@pytest.mark.parametrize("old", [b"", b"\xc1", encode({}), encode([2, 1]), encode([0, 1, 1, 2, 3])])
def test_there_is_no_patch_that_would_not_reproduce_the_array(old):
    assert build_patch(old, encode([1, 2])) is None


def test_a_patch_does_not_apply_to_another_array():
    with pytest.raises(FormatError, match="another array"):
        apply_patch(encode([0]), build_patch(encode([1]), encode([1, 2])))
