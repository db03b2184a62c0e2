"""The difference between two MessagePack arrays, such as a key's grants before and after a change."""

from itertools import takewhile
from operator import eq
from typing import Annotated, Final, TypeAlias

import msgspec

from keystead.errors import FormatError
from keystead.primitives.digest import sha256

_Index: TypeAlias = Annotated[int, msgspec.Meta(ge=0, lt=2**32)]
_ARRAY_DECODER: Final = msgspec.msgpack.Decoder(list[msgspec.Raw])


class ArrayPatch(msgspec.Struct, frozen=True, array_like=True):
    """Turns one encoded array into another."""

    removed: tuple[_Index, ...]
    """Indexes in the old array."""
    inserted: tuple[tuple[_Index, bytes], ...]
    """Encoded elements with their indexes in the new array, in ascending order."""
    digest: bytes
    """SHA-256 of the new array."""


def build_patch(old: bytes, new: bytes) -> ArrayPatch | None:
    """Return the patch that replaces all elements from the first difference to the last; None if there is no patch."""
    try:
        old_elements, new_elements = _split_array(old), _split_array(new)
        start = _count_leading_matches(old_elements, new_elements)
        same_at_end = _count_leading_matches(old_elements[start:][::-1], new_elements[start:][::-1])
        removed = tuple(range(start, len(old_elements) - same_at_end))
        inserted = tuple((index, bytes(new_elements[index])) for index in range(start, len(new_elements) - same_at_end))
        patch = ArrayPatch(removed, inserted, sha256(new))
        # A patch that does not work would be noticed only by a restore.
        apply_patch(old, patch)
    except FormatError:
        return None
    return patch


def apply_patch(old: bytes, patch: ArrayPatch) -> bytes:
    """Return the new array; raises FormatError unless the result is the one that the patch was built for."""
    removed = set(patch.removed)
    elements = [element for index, element in enumerate(_split_array(old)) if index not in removed]
    for index, element in patch.inserted:
        elements.insert(index, msgspec.Raw(element))
    new = msgspec.msgpack.encode(elements)
    if sha256(new) != patch.digest:
        raise FormatError("the patch was built for another array")
    return new


def _count_leading_matches(first: list[msgspec.Raw], second: list[msgspec.Raw]) -> int:
    return sum(takewhile(bool, map(eq, first, second)))


def _split_array(encoded: bytes) -> list[msgspec.Raw]:
    try:
        return _ARRAY_DECODER.decode(encoded)
    except (msgspec.DecodeError, RecursionError):
        raise FormatError("not a MessagePack array") from None
