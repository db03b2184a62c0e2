"""Names in the object store: every key has its own, in the same order, and prefixes stay prefixes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from keystead.core.objects.key_encoding import (
    MAX_UNICODE_CHARACTER,
    decode_object_key,
    encode_key_prefix,
    encode_object_key,
)
from keystead.errors import FormatError, ServiceError

KEYS = st.text(st.characters(codec="utf-8", exclude_characters="\U0010ffff"), max_size=80) | st.text(
    "./[\\a1 0-", max_size=20
)


@given(KEYS)
def test_a_stored_name_decodes_to_its_object_key(key):
    """And has no slash, no step into another folder."""
    name = encode_object_key(key)
    assert decode_object_key(name) == key
    assert "/" not in name
    assert name not in (".", "..")


@given(KEYS, KEYS)
def test_names_have_the_order_of_their_keys(one, other):
    """As the object store compares them, by bytes of UTF-8."""
    assert (one.encode() < other.encode()) == (encode_object_key(one).encode() < encode_object_key(other).encode())


@given(KEYS, KEYS)
def test_prefixes_stay_prefixes(key, prefix):
    """Listings by prefix find the same objects."""
    assert encode_object_key(prefix + key).startswith(encode_key_prefix(prefix))
    assert key.startswith(prefix) == encode_object_key(key).startswith(encode_key_prefix(prefix))
    assert encode_object_key(prefix + key) < encode_key_prefix(prefix) + MAX_UNICODE_CHARACTER


def test_a_name_that_becomes_too_long_is_refused():
    """Object stores take 1,024 bytes."""
    assert encode_object_key("a" * 1024) == "a" * 1024
    with pytest.raises(ServiceError, match="KeyTooLongError"):
        encode_object_key("a/" * 400)


@pytest.mark.parametrize("name", [".", "a.", ".3", "[", "[.1", "a[0"])
def test_other_names_do_not_decode_to_object_keys(name):
    """Somebody else put such objects there."""
    with pytest.raises(FormatError):
        decode_object_key(name)
