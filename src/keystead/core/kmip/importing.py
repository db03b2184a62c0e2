"""Register requests that copy an object from another server with its ID, state and dates (``spec/kmip.md``)."""

from collections.abc import Iterable, Sequence
from typing import Final

from keystead.core.kmip import attributes as names
from keystead.core.kmip import creation, ttlv
from keystead.core.kmip.attributes import Attribute, find_value
from keystead.core.kmip.constants import Reason, State, Tag
from keystead.core.kmip.objects import ObjectMetadata
from keystead.core.kmip.ttlv import Item
from keystead.errors import KmipError

_COMPUTED_ATTRIBUTES: Final = frozenset(
    {names.UNIQUE_IDENTIFIER, names.OBJECT_TYPE, names.DIGEST, names.ALWAYS_SENSITIVE, names.NEVER_EXTRACTABLE}
)
_BOOKKEEPING_ATTRIBUTES: Final = frozenset({"Fresh", "Lease Time", "Key Value Present"})
"""These describe how the other server hands an object out, and mean nothing here."""


def select_attributes(items: Iterable[Item]) -> tuple[list[Attribute], list[str]]:
    """Return the attributes of another server that Keystead stores, and the names of those that it cannot store."""
    supported, unsupported = [], []
    for item in items:
        name = item.require(Tag.ATTRIBUTE_NAME).as_text()
        if name in _COMPUTED_ATTRIBUTES or name in _BOOKKEEPING_ATTRIBUTES:
            continue
        try:
            supported.append(Attribute.from_item(item))
        except KmipError:
            unsupported.append(name)
    return supported, unsupported


def build_import_fields(identifier: str, fetched: Item, attributes: Iterable[Attribute]) -> list[Item]:
    """Return the payload of a Register request for the object in ``fetched``, which is a response to Get."""
    stated = [Attribute.of(names.UNIQUE_IDENTIFIER, identifier), *attributes]
    return [
        fetched.require(Tag.OBJECT_TYPE),
        fetched.fields[-1],
        ttlv.build_structure_item(Tag.IMPORTED_ATTRIBUTES, *[attribute.to_item() for attribute in stated]),
    ]


def parse_import_request(payload: Item) -> tuple[ObjectMetadata, bytes, str]:
    """Parse a Register request with Imported Attributes; return the object's metadata, value and ID.

    Raises KmipError.
    """
    block, material, _ = creation.read_registered_object(payload, Tag.IMPORTED_ATTRIBUTES)
    stated = [Attribute.from_item(item) for item in payload.require(Tag.IMPORTED_ATTRIBUTES).fields]
    numbered = creation.number_attributes(stated)  # also rejects a second ID or State
    identifier, state = find_value(stated, names.UNIQUE_IDENTIFIER), find_value(stated, names.STATE)
    if identifier is None or not identifier.as_text().isprintable():
        raise KmipError(Reason.INVALID_FIELD, "An imported object needs a Unique Identifier of printable characters.")
    if state is not None and state.as_enumeration() not in set(State):
        raise KmipError(Reason.INVALID_FIELD, f"An object in the State {state.as_enumeration()} cannot be imported.")
    kept = stated if _has_distinct_indexes(stated) else numbered
    stored = [attribute for attribute in kept if attribute.name not in _COMPUTED_ATTRIBUTES]
    return creation.describe_registered_object(block, material, stored), material, identifier.as_text()


def _has_distinct_indexes(attributes: Sequence[Attribute]) -> bool:
    instances = {(attribute.name, attribute.index) for attribute in attributes if 0 <= attribute.index < 2**30}
    return len(instances) == len(attributes)
