"""Reads Locate, and decides which objects match (section 4.9)."""

from collections.abc import Sequence
from typing import Final

import msgspec

from keystead.core.kmip import attributes as names
from keystead.core.kmip.attributes import Attribute
from keystead.core.kmip.constants import Reason, Tag
from keystead.core.kmip.objects import ManagedObject
from keystead.core.kmip.ttlv import Item, ItemType, describe_tag
from keystead.errors import KmipError

MAX_LOCATED_OBJECTS: Final = 10_000
MAX_FILTERS: Final = 32
_LOCATE_REQUEST_FIELDS: Final = (
    Tag.MAXIMUM_ITEMS,
    Tag.OFFSET_ITEMS,
    Tag.STORAGE_STATUS_MASK,
    Tag.ATTRIBUTE,
    Tag.TEMPLATE_ATTRIBUTE,
)
_ONLINE_STORAGE_BIT: Final = 1


class LocateQuery(msgspec.Struct, frozen=True, gc=False):
    """A Locate request."""

    filters: tuple[Attribute, ...]
    offset: int
    limit: int | None

    @classmethod
    def from_payload(cls, payload: Item) -> LocateQuery:
        """Read the request; raises KmipError.

        Offset Items is accepted in every KMIP version, because Percona sends it even in version 1.0.
        """
        payload.reject_other_fields(_LOCATE_REQUEST_FIELDS)
        template = payload.find(Tag.TEMPLATE_ATTRIBUTE)  # FortiGate puts its filters there
        items = [*payload.find_all(Tag.ATTRIBUTE), *(() if template is None else template.fields)]
        if len(items) > MAX_FILTERS:
            raise KmipError(Reason.INVALID_FIELD, f"Locate takes up to {MAX_FILTERS} attributes, not {len(items)}.")
        filters = tuple(map(Attribute.from_item, items))
        if names.find_value(filters, names.DIGEST) is not None:
            raise KmipError(Reason.FEATURE_NOT_SUPPORTED, "Locate cannot search by Digest.")
        storage = _read_count(payload, Tag.STORAGE_STATUS_MASK)
        is_archive_only = storage and not storage & _ONLINE_STORAGE_BIT
        # Maximum Items of 0 means no limit, because some clients always send the field and use 0 for unset.
        limit = 0 if is_archive_only else _read_count(payload, Tag.MAXIMUM_ITEMS) or None
        return cls(filters, _read_count(payload, Tag.OFFSET_ITEMS), limit)

    @property
    def unique_name(self) -> str | None:
        """A Name from the filters, if any. Names are unique, so the index can find the only possible match directly."""
        return next(iter(names.list_unique_names(self.filters)), None)

    @property
    def identifier(self) -> str | None:
        """The Unique Identifier that the request searches for, if any."""
        value = names.find_value(self.filters, names.UNIQUE_IDENTIFIER)
        return None if value is None else value.as_text()

    @property
    def is_listing(self) -> bool:
        """Whether the search must read the client's objects in order, because no index finds the match."""
        return self.unique_name is None and self.identifier is None

    def matches(self, candidate: ManagedObject) -> bool:
        """Return whether an object satisfies every filter."""
        attributes = candidate.list_attributes()
        return all(self._is_satisfied(wanted, attributes) for wanted in self.filters)

    def _is_satisfied(self, wanted: Attribute, attributes: Sequence[Attribute]) -> bool:
        kind = wanted.value.type
        values = [other.value for other in attributes if other.name == wanted.name and other.value.type is kind]
        if kind is ItemType.STRUCTURE:
            # Both structures can have thousands of fields, so comparing each with each would block the service.
            fields = set(wanted.value.fields)
            return any(fields <= set(value.fields) for value in values)
        if kind is ItemType.DATE_TIME:  # two filters for the same date are a range
            dates = _list_dates_in_filters(self.filters, wanted.name)
            first, last = min(dates), max(dates)
            return any(first <= value.as_date() <= last for value in values)
        if wanted.name == names.USAGE_MASK:
            return any(not wanted.value.as_integer() & ~value.as_integer() for value in values)
        return wanted.value in values


def _list_dates_in_filters(filters: Sequence[Attribute], name: str) -> list[int]:
    values = [wanted.value for wanted in filters if wanted.name == name]
    return [value.as_date() for value in values if value.type is ItemType.DATE_TIME]


def _read_count(payload: Item, tag: Tag) -> int:
    field = payload.find(tag)
    count = 0 if field is None else field.as_integer()
    if count < 0:
        raise KmipError(Reason.INVALID_FIELD, f"{describe_tag(tag)} must not be negative: {count}.")
    return count
