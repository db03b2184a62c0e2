"""KMIP's binary encoding: tag, type, length, value (section 9.1).

An item has a tag of 3 bytes, a type of 1 byte, a length of 4 bytes, a value, and zeros up to a multiple of 8 bytes. The
value of a structure is a sequence of items. ``decode`` accepts only what ``encode`` would have written.

    >>> item = decode(encode(build_structure_item(Tag.REQUEST_PAYLOAD, build_text_item(Tag.UNIQUE_IDENTIFIER, "1"))))
    >>> item.require(Tag.UNIQUE_IDENTIFIER).as_text()
    '1'

Error messages name tags and types, but never values, which may be secret.
"""

from collections.abc import Container
from enum import IntEnum
from struct import Struct
from typing import Final, cast

import msgspec

from keystead.core.kmip.constants import Reason, Tag
from keystead.errors import KmipError

HEADER_BYTES: Final = 8
MAX_NESTING_DEPTH: Final = 12
"""Limit for the nesting of structures. The deepest supported request, a Register with attributes in its key value, has
8 levels.
"""

_HEADER_STRUCT: Final = Struct(">II")
_ALIGNMENT_BYTES: Final = 8
_TAG_PREFIXES: Final = (0x42, 0x54)
"""The first byte of the standard's tags, and of vendors' extensions."""
_TAG_NAMES: Final = {tag.value: tag.name.replace("_", " ").title() for tag in Tag}


class ItemType(IntEnum):
    """The type of an item's value."""

    STRUCTURE = 1
    INTEGER = 2
    LONG_INTEGER = 3
    BIG_INTEGER = 4
    ENUMERATION = 5
    BOOLEAN = 6
    TEXT_STRING = 7
    BYTE_STRING = 8
    DATE_TIME = 9
    INTERVAL = 10


_ITEM_TYPES: Final = {item_type.value: item_type for item_type in ItemType}
_STRUCT_BY_NUMERIC_TYPE: Final = {
    ItemType.INTEGER: Struct(">i"),
    ItemType.LONG_INTEGER: Struct(">q"),
    ItemType.ENUMERATION: Struct(">I"),
    ItemType.BOOLEAN: Struct(">Q"),
    ItemType.DATE_TIME: Struct(">q"),
    ItemType.INTERVAL: Struct(">I"),
}


class Item(msgspec.Struct, frozen=True, gc=False):
    """A field or a structure. Its methods raise KmipError if it does not have the expected type or fields."""

    tag: int
    type: ItemType
    value: tuple[Item, ...] | int | str | bytes
    """A boolean is 0 or 1, a date is in seconds since the Unix epoch, and a big integer stays in its bytes."""

    def __repr__(self) -> str:
        return f"<{describe_tag(self.tag)}: {self.type.name}>"

    @property
    def fields(self) -> tuple[Item, ...]:
        """The items of a structure."""
        return cast("tuple[Item, ...]", self.require_type(ItemType.STRUCTURE).value)

    def find_all(self, tag: int) -> list[Item]:
        """Return the structure's fields with this tag."""
        return [field for field in self.fields if field.tag == tag]

    def find(self, tag: int) -> Item | None:
        """Return the structure's field with this tag, or None.

        Raises KmipError if it is repeated, which is ambiguous.
        """
        found = self.find_all(tag)
        if len(found) > 1:
            raise KmipError(Reason.INVALID_MESSAGE, f"{describe_tag(self.tag)} has more than one {describe_tag(tag)}.")
        return found[0] if found else None

    def require(self, tag: int) -> Item:
        """Return a required field."""
        found = self.find(tag)
        if found is None:
            raise KmipError(Reason.INVALID_MESSAGE, f"{describe_tag(self.tag)} must contain {describe_tag(tag)}.")
        return found

    def reject_other_fields(self, tags: Container[int]) -> None:
        """Raise KmipError if the structure has a field that is not one of these.

        Silently ignoring a field, such as one that requests key wrapping, would change the request's meaning.
        """
        for field in self.fields:
            if field.tag not in tags:
                message = f"{describe_tag(field.tag)} is not supported in this {describe_tag(self.tag)}."
                raise KmipError(Reason.FEATURE_NOT_SUPPORTED, message)

    def require_type(self, expected: ItemType) -> Item:
        """Return the item if it has this type."""
        if self.type is not expected:
            message = f"{describe_tag(self.tag)} must have the type {expected.name}, but has {self.type.name}."
            raise KmipError(Reason.INVALID_FIELD, message)
        return self

    def as_integer(self) -> int:
        """Return the value of an Integer."""
        return cast(int, self.require_type(ItemType.INTEGER).value)

    def as_enumeration(self) -> int:
        """Return the value of an Enumeration."""
        return cast(int, self.require_type(ItemType.ENUMERATION).value)

    def as_boolean(self) -> bool:
        """Return the value of a Boolean."""
        return bool(self.require_type(ItemType.BOOLEAN).value)

    def as_date(self) -> int:
        """Return the value of a Date-Time, in seconds since the Unix epoch."""
        return cast(int, self.require_type(ItemType.DATE_TIME).value)

    def as_text(self) -> str:
        """Return the value of a Text String."""
        return cast(str, self.require_type(ItemType.TEXT_STRING).value)

    def as_bytes(self) -> bytes:
        """Return the value of a Byte String."""
        return cast(bytes, self.require_type(ItemType.BYTE_STRING).value)


def build_structure_item(tag: int, *fields: Item | None) -> Item:
    """Build a TTLV item of type Structure from the fields that are not None."""
    return Item(tag, ItemType.STRUCTURE, tuple([field for field in fields if field is not None]))


def build_integer_item(tag: int, value: int) -> Item:
    """Build a TTLV item of type Integer with this tag and value."""
    return Item(tag, ItemType.INTEGER, value)


def build_enumeration_item(tag: int, value: int) -> Item:
    """Build a TTLV item of type Enumeration with this tag and value."""
    return Item(tag, ItemType.ENUMERATION, value)


def build_boolean_item(tag: int, *, value: bool) -> Item:
    """Build a TTLV item of type Boolean with this tag and value."""
    return Item(tag, ItemType.BOOLEAN, int(value))


def build_date_time_item(tag: int, seconds: int) -> Item:
    """Build a TTLV item of type Date-Time with this tag, from seconds since the Unix epoch."""
    return Item(tag, ItemType.DATE_TIME, seconds)


def build_text_item(tag: int, value: str) -> Item:
    """Build a TTLV item of type Text String with this tag and value."""
    return Item(tag, ItemType.TEXT_STRING, value)


def build_byte_string_item(tag: int, value: bytes) -> Item:
    """Build a TTLV item of type Byte String with this tag and value."""
    return Item(tag, ItemType.BYTE_STRING, value)


def describe_tag(tag: int) -> str:
    """Return a tag's name for an error message."""
    return _TAG_NAMES.get(tag) or f"Tag {tag:#08x}"


def read_header(header: bytes) -> tuple[int, int]:
    """Return the tag and the length in an item's first ``HEADER_BYTES``."""
    tag_and_type, length = _HEADER_STRUCT.unpack_from(header)
    return tag_and_type >> 8, length


def encode(item: Item) -> bytes:
    """Return the encoding of an item."""
    value = item.value
    if isinstance(value, tuple):
        content = b"".join([encode(field) for field in value])
    elif isinstance(value, int):
        content = _STRUCT_BY_NUMERIC_TYPE[item.type].pack(value)
    else:
        content = value.encode() if isinstance(value, str) else value
    return (
        _HEADER_STRUCT.pack(item.tag << 8 | item.type, len(content)) + content + bytes(-len(content) % _ALIGNMENT_BYTES)
    )


def decode(data: bytes) -> Item:
    """Return the single item that ``data`` encodes; raises KmipError."""
    items = _decode_items(data, 0, len(data), 0)
    if len(items) != 1:
        raise KmipError(
            Reason.INVALID_MESSAGE,
            f"A message must have exactly one top-level TTLV item, but this one has {len(items)}.",
        )
    return items[0]


def _decode_items(data: bytes, offset: int, end: int, depth: int) -> tuple[Item, ...]:
    if depth > MAX_NESTING_DEPTH:
        raise KmipError(Reason.INVALID_MESSAGE, f"Structures are nested more than {MAX_NESTING_DEPTH} deep.")
    items = []
    while offset < end:
        start = offset + HEADER_BYTES
        if start > end:
            raise _build_encoding_error(offset, "is truncated")
        tag_and_type, length = _HEADER_STRUCT.unpack_from(data, offset)
        item_type = _ITEM_TYPES.get(tag_and_type & 0xFF)
        if item_type is None or tag_and_type >> 24 not in _TAG_PREFIXES:
            raise _build_encoding_error(offset, "has an invalid tag or type")
        value_end = start + length
        padded_end = value_end + -length % _ALIGNMENT_BYTES
        if padded_end > end or any(data[value_end:padded_end]):
            raise _build_encoding_error(offset, "is truncated, or is not padded with zeros")
        if item_type is ItemType.STRUCTURE:
            items.append(Item(tag_and_type >> 8, item_type, _decode_items(data, start, value_end, depth + 1)))
        else:
            items.append(Item(tag_and_type >> 8, item_type, _decode_value(item_type, data[start:value_end], offset)))
        offset = padded_end
    return tuple(items)


def _decode_value(item_type: ItemType, content: bytes, offset: int) -> int | str | bytes:
    layout = _STRUCT_BY_NUMERIC_TYPE.get(item_type)
    if layout is not None:
        if len(content) != layout.size:
            raise _build_encoding_error(offset, f"must be {layout.size} bytes long")
        number: int = layout.unpack(content)[0]
        if item_type is ItemType.BOOLEAN and number > 1:
            raise _build_encoding_error(offset, "must be 0 or 1")
        return number
    if item_type is ItemType.TEXT_STRING:
        try:
            return content.decode()
        except UnicodeDecodeError:
            raise _build_encoding_error(offset, "is not valid UTF-8") from None
    if item_type is ItemType.BIG_INTEGER and len(content) % _ALIGNMENT_BYTES:
        raise _build_encoding_error(offset, f"must be a multiple of {_ALIGNMENT_BYTES} bytes long")
    return content


def _build_encoding_error(offset: int, problem: str) -> KmipError:
    return KmipError(Reason.INVALID_MESSAGE, f"The item at byte {offset} {problem}.")
