"""KMIP's binary encoding."""

import pytest

from keystead.core.kmip import ttlv
from keystead.core.kmip.constants import Reason, Tag
from keystead.core.kmip.ttlv import Item, ItemType
from keystead.errors import KmipError

TAG = 0x420020


def nest(depth):
    item = ttlv.build_integer_item(TAG, 1)
    for _ in range(depth):
        item = ttlv.build_structure_item(TAG, item)
    return item


@pytest.mark.parametrize(
    ("item_type", "value", "encoded"),
    [
        (ItemType.INTEGER, -2, "02 00000004 fffffffe 00000000"),
        (ItemType.LONG_INTEGER, 2**40, "03 00000008 0000010000000000"),
        (ItemType.BIG_INTEGER, bytes(7) + b"\5", "04 00000008 0000000000000005"),
        (ItemType.ENUMERATION, 0x80000001, "05 00000004 80000001 00000000"),
        (ItemType.BOOLEAN, 1, "06 00000008 0000000000000001"),
        (ItemType.TEXT_STRING, "é", "07 00000002 c3a9 000000000000"),
        (ItemType.BYTE_STRING, b"", "08 00000000"),
        (ItemType.DATE_TIME, -1, "09 00000008 ffffffffffffffff"),
        (ItemType.INTERVAL, 60, "0a 00000004 0000003c 00000000"),
        (
            ItemType.STRUCTURE,
            (ttlv.build_text_item(0x540001, "a"),),
            "01 00000010 540001 07 00000001 61 00000000000000",
        ),
    ],
)
def test_each_type_has_its_encoding(item_type, value, encoded):
    item, data = Item(TAG, item_type, value), bytes.fromhex("420020" + encoded)
    assert ttlv.encode(item) == data
    assert ttlv.decode(data) == item


@pytest.mark.parametrize(
    ("encoded", "problem"),
    [
        ("", "has 0"),
        ("420020 08 00000000" * 2, "has 2"),
        ("420020 02 0000", "truncated"),
        ("420020 08 ffffffff", "truncated"),
        ("420020 08 00000001 61", "truncated"),
        ("420020 01 00000008 420020 08 00000008 0000000000000000", "truncated"),
        ("420020 08 00000001 61 00000000000001", "padded with zeros"),
        ("430020 08 00000000", "invalid tag or type"),
        ("420020 0b 00000000", "invalid tag or type"),
        ("420020 02 00000008 0000000000000001", "4 bytes long"),
        ("420020 04 00000001 01 00000000000000", "multiple of 8"),
        ("420020 06 00000008 0000000000000002", "0 or 1"),
        ("420020 07 00000001 ff 00000000000000", "UTF-8"),
    ],
)
def test_malformed_bytes_are_an_invalid_message(encoded, problem):
    with pytest.raises(KmipError, match=problem) as raised:
        ttlv.decode(bytes.fromhex(encoded))
    assert raised.value.reason == Reason.INVALID_MESSAGE


def test_nesting_is_limited():
    assert ttlv.decode(ttlv.encode(nest(ttlv.MAX_NESTING_DEPTH))) == nest(ttlv.MAX_NESTING_DEPTH)
    with pytest.raises(KmipError, match="nested"):
        ttlv.decode(ttlv.encode(nest(ttlv.MAX_NESTING_DEPTH + 1)))


def test_a_repeated_field_is_rejected():
    payload = ttlv.build_structure_item(
        Tag.REQUEST_PAYLOAD, *(ttlv.build_text_item(Tag.UNIQUE_IDENTIFIER, name) for name in "ab")
    )
    with pytest.raises(KmipError, match="more than one Unique Identifier"):
        payload.find(Tag.UNIQUE_IDENTIFIER)


def test_the_representation_of_an_item_hides_its_value():
    assert repr(ttlv.build_byte_string_item(Tag.KEY_MATERIAL, b"secret")) == "<Key Material: BYTE_STRING>"
