"""Patches between encoded arrays."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.msgpack import encode

from keystead.core.array_patches import apply_patch, build_patch
from keystead.errors import FormatError

ELEMENTS = st.sets(st.integers(110, 140))


@given(st.lists(st.integers(126, 129)), st.lists(st.integers(126, 129)))
def test_a_patch_turns_any_array_into_any_other(old, new):
    assert apply_patch(encode(old), build_patch(encode(old), encode(new))) == encode(new)


@given(ELEMENTS, st.integers(110, 140))
def test_a_patch_for_one_added_or_removed_element_has_only_that_element(old, element):
    new = old ^ {element}
    patch = build_patch(encode(sorted(old)), encode(sorted(new)))
    assert (len(patch.removed), len(patch.inserted)) == (len(old - new), len(new - old))


@pytest.mark.parametrize("old", [b"", b"\xc1", encode({})])
def test_there_is_no_patch_from_something_else_than_an_array(old):
    assert build_patch(old, encode([1, 2])) is None


def test_there_is_no_patch_that_would_not_reproduce_the_array():
    with_longer_header = b"\xdc\x00\x02\x01\x02"
    assert build_patch(encode([1]), with_longer_header) is None


def test_a_patch_does_not_apply_to_another_array():
    with pytest.raises(FormatError, match="another array"):
        apply_patch(encode([0]), build_patch(encode([1]), encode([1, 2])))
