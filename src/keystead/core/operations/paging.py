"""Pagination: page sizes, and the markers that identify where the next page starts.

A marker is opaque to callers: base64url of a version, the operation and a position, in some lists preceded by a
checksum. Altered markers and markers of other operations are rejected. The position is the name of an entry rather than
an offset, so that pages neither skip nor repeat entries while other entries are added or removed.
"""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable, Iterable, Mapping
from types import MappingProxyType
from typing import Final, NamedTuple, TypeVar

from keystead.core.operations.preconditions import require_in_range
from keystead.core.protocols.aws_json.extension import LIST_KEY_MATERIALS, SEARCH_KEYS
from keystead.errors import ServiceError
from keystead.primitives.digest import sha256

T = TypeVar("T")

_OF_IDS: Final = "1"
"""For markers whose positions are ids or names, in lists that cover a whole account."""
_OF_TEXTS: Final = "2"
"""For markers with a checksum, in lists that belong to one key. Release 0.1.0 used offsets in these lists."""
_CHECKSUM: Final = 6


class Size(NamedTuple):
    """Default and maximum number of entries per page."""

    default: int
    most: int


SIZES: Final[Mapping[str, Size]] = MappingProxyType(
    {
        LIST_KEY_MATERIALS: Size(100, 1000),
        SEARCH_KEYS: Size(50, 100),
        "DescribeCustomKeyStores": Size(100, 1000),
        "ListAliases": Size(50, 100),
        "ListGrants": Size(50, 100),
        "ListKeyPolicies": Size(100, 1000),
        "ListKeyRotations": Size(100, 1000),
        "ListKeys": Size(100, 1000),
        "ListRetirableGrants": Size(50, 100),
        "ListResourceTags": Size(50, 50),
    }
)


def page_limit(operation: str, limit: int | None) -> int:
    """Return the page size; ValidationException if the request exceeds the maximum."""
    size = SIZES[operation]
    return size.default if limit is None else require_in_range("limit", limit, 1, size.most)


def write_marker(operation: str, place: str) -> str:
    """Return the marker for a position, which must be an id or name that the decoding side validates.

    Front ends and modules of release 0.1.0 use the same format.
    """
    return _encoded(f"{_OF_IDS}/{operation}/{place}".encode())


def read_marker(operation: str, marker: str | None) -> str:
    """Return the position in a marker, or an empty string for None; raises InvalidMarkerException if invalid."""
    return _read(operation, marker, _OF_IDS, 0, write_marker)


def _write_checked(operation: str, place: str) -> str:
    """Return the marker for a position that may be any string."""
    text = f"{_OF_TEXTS}/{operation}/{place}".encode()
    return _encoded(sha256(text)[:_CHECKSUM] + text)


def _read(operation: str, marker: str | None, version: str, begin: int, write: Callable[[str, str], str]) -> str:
    if marker is None:
        return ""
    try:
        text = urlsafe_b64decode(marker + "=" * (-len(marker) % 4))[begin:].decode()
    except ValueError as error:
        raise ServiceError("InvalidMarkerException") from error
    place = text.removeprefix(f"{version}/{operation}/")
    if write(operation, place) != marker:
        raise ServiceError("InvalidMarkerException")
    return place


def _encoded(text: bytes) -> str:
    return urlsafe_b64encode(text).decode().rstrip("=")


def page(
    operation: str, owner: str, entries: Iterable[T], name: Callable[[T], str], limit: int | None, marker: str | None
) -> tuple[list[T], str | None]:
    """Return one page of an owner's entries, sorted by their unique names, and the marker of the next page or None.

    Raises InvalidMarkerException for a marker of another list.
    """
    size = page_limit(operation, limit)
    place = _read(operation, marker, _OF_TEXTS, _CHECKSUM, _write_checked)
    after = place.removeprefix(f"{owner}/")
    if marker is not None and after == place:
        raise ServiceError("InvalidMarkerException")
    following = sorted([entry for entry in entries if name(entry) > after], key=name)
    shown = following[:size]
    more = len(following) > size
    return shown, _write_checked(operation, f"{owner}/{name(shown[-1])}") if more else None
