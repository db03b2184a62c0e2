"""Builds the response of GetObjectAttributes."""

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from keystead.core.objects.documents import document
from keystead.core.objects.layout import Part
from keystead.errors import ServiceError

WANTED: Final = "x-amz-object-attributes"
MOST: Final = "x-amz-max-parts"
MARKER: Final = "x-amz-part-number-marker"
PARTS: Final = "ObjectParts"
_KNOWN: Final = frozenset(("ETag", "Checksum", PARTS, "StorageClass", "ObjectSize"))
_MOST_PARTS: Final = 1_000
_NUMBER: Final = re.compile(r"[0-9]{1,9}")


def wanted_attributes(headers: Mapping[str, str]) -> frozenset[str]:
    """Return the attribute names that a request lists; raises ServiceError InvalidArgument."""
    names = frozenset([name.strip() for name in headers.get(WANTED, "").split(",")])
    if not names <= _KNOWN:
        raise ServiceError("InvalidArgument", "Invalid attribute name specified.")
    return names


def attributes(
    headers: Mapping[str, str], etag: str, storage_class: str, size: int, parts: Sequence[Part] = ()
) -> bytes:
    """Return the XML response with the requested attributes; raises ServiceError InvalidArgument.

    ``parts`` is empty unless the object came from a multipart upload. Checksums are never returned.
    """
    told: dict[str, Any] = {"ETag": etag.strip('"')}
    if parts:
        told[PARTS] = _page(parts, _number(headers, MARKER, 0), min(_number(headers, MOST, _MOST_PARTS), _MOST_PARTS))
    told |= {"StorageClass": storage_class, "ObjectSize": size}
    wanted = wanted_attributes(headers)
    return document("GetObjectAttributesResponse", {name: value for name, value in told.items() if name in wanted})


def _page(parts: Sequence[Part], marker: int, most: int) -> list[tuple[str, Any]]:
    following = [part for part in parts if part.number > marker]
    shown = following[:most]
    return [
        ("PartsCount", len(parts)),
        ("PartNumberMarker", marker),
        ("NextPartNumberMarker", shown[-1].number if shown else marker),
        ("MaxParts", most),
        ("IsTruncated", "true" if len(following) > len(shown) else "false"),
        *[("Part", {"PartNumber": part.number, "Size": part.size}) for part in shown],
    ]


def _number(headers: Mapping[str, str], name: str, default: int) -> int:
    text = headers.get(name, str(default))
    if _NUMBER.fullmatch(text) is None:
        raise ServiceError("InvalidArgument", f"{name} must be a non-negative integer.")
    return int(text)
