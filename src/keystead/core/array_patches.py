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
    """Return the patch from one encoded array to another; None if there is none, as when elements were reordered."""
    try:
        old_part, new_part = _trim_common_ends(_split_array(old), _split_array(new))
        kept = set(old_part.values()) & set(new_part.values())
        removed = tuple(index for index, element in old_part.items() if element not in kept)
        inserted = tuple((index, element) for index, element in new_part.items() if element not in kept)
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


def _trim_common_ends(old: list[msgspec.Raw], new: list[msgspec.Raw]) -> list[dict[int, bytes]]:
    """Return each array's elements from the first difference to the last, by index. Usually that is one at most."""
    start = _count_leading_matches(old, new)
    same_at_end = _count_leading_matches(old[start:][::-1], new[start:][::-1])
    return [{index: bytes(array[index]) for index in range(start, len(array) - same_at_end)} for array in (old, new)]


def _count_leading_matches(first: list[msgspec.Raw], second: list[msgspec.Raw]) -> int:
    return sum(takewhile(bool, map(eq, first, second, strict=False)))


def _split_array(encoded: bytes) -> list[msgspec.Raw]:
    try:
        return _ARRAY_DECODER.decode(encoded)
    except msgspec.DecodeError, RecursionError:
        raise FormatError("not a MessagePack array") from None
