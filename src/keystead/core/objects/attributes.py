"""Builds the response of GetObjectAttributes."""

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from keystead.core.objects.documents import encode_document
from keystead.core.objects.layout import Part
from keystead.errors import ServiceError

ATTRIBUTES_HEADER: Final = "x-amz-object-attributes"
PARTS_PAGE_SIZE_HEADER: Final = "x-amz-max-parts"
PART_MARKER_HEADER: Final = "x-amz-part-number-marker"
PARTS_ATTRIBUTE: Final = "ObjectParts"
_ATTRIBUTE_NAMES: Final = frozenset(("ETag", "Checksum", PARTS_ATTRIBUTE, "StorageClass", "ObjectSize"))
_MAX_PARTS_PER_PAGE: Final = 1_000
_INTEGER_PATTERN: Final = re.compile(r"[0-9]{1,9}")


def parse_requested_attributes(headers: Mapping[str, str]) -> frozenset[str]:
    """Return the attribute names that a request lists; raises ServiceError InvalidArgument."""
    names = frozenset([name.strip() for name in headers.get(ATTRIBUTES_HEADER, "").split(",")])
    if not names <= _ATTRIBUTE_NAMES:
        raise ServiceError("InvalidArgument", "Invalid attribute name specified.")
    return names


def render_attributes(
    headers: Mapping[str, str], etag: str, storage_class: str, size: int, parts: Sequence[Part] = ()
) -> bytes:
    """Return the XML response with the requested attributes; raises ServiceError InvalidArgument.

    ``parts`` is empty unless the object came from a multipart upload. Checksums are never returned.
    """
    values: dict[str, Any] = {"ETag": etag.strip('"')}
    if parts:
        values[PARTS_ATTRIBUTE] = _render_parts_page(
            parts,
            _parse_integer_header(headers, PART_MARKER_HEADER, 0),
            min(_parse_integer_header(headers, PARTS_PAGE_SIZE_HEADER, _MAX_PARTS_PER_PAGE), _MAX_PARTS_PER_PAGE),
        )
    values |= {"StorageClass": storage_class, "ObjectSize": size}
    requested = parse_requested_attributes(headers)
    return encode_document(
        "GetObjectAttributesResponse", {name: value for name, value in values.items() if name in requested}
    )


def _render_parts_page(parts: Sequence[Part], marker: int, max_parts: int) -> list[tuple[str, Any]]:
    following = [part for part in parts if part.number > marker]
    page = following[:max_parts]
    return [
        ("PartsCount", len(parts)),
        ("PartNumberMarker", marker),
        ("NextPartNumberMarker", page[-1].number if page else marker),
        ("MaxParts", max_parts),
        ("IsTruncated", "true" if len(following) > len(page) else "false"),
        *[("Part", {"PartNumber": part.number, "Size": part.size}) for part in page],
    ]


def _parse_integer_header(headers: Mapping[str, str], name: str, default: int) -> int:
    text = headers.get(name, str(default))
    if _INTEGER_PATTERN.fullmatch(text) is None:
        raise ServiceError("InvalidArgument", f"{name} must be a non-negative integer.")
    return int(text)
