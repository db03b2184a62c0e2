"""Pagination: page sizes, and the markers that identify where the next page starts.

A marker is opaque to callers: base64url of a version, the operation and a position, in some lists preceded by a
checksum. Altered markers and markers of other operations are rejected. The position is the name of an entry rather than
an offset, so that pages neither skip nor repeat entries while other entries are added or removed.
"""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable, Iterable, Mapping
from itertools import accumulate
from types import MappingProxyType
from typing import Final, NamedTuple

from keystead.core.keys.record import KeyRecord, VerifiedKeyRecord
from keystead.core.protocols.aws_json.extension import LIST_KEY_MATERIALS_OPERATION, SEARCH_KEYS_OPERATION
from keystead.errors import ServiceError
from keystead.primitives.digest import sha256

_MARKER_FORMAT_WITHOUT_CHECKSUM: Final = "1"
"""For markers whose positions are ids or names, in lists that cover a whole account."""
_MARKER_FORMAT_WITH_CHECKSUM: Final = "2"
"""For markers with a checksum, in lists that belong to one key."""
_CHECKSUM_BYTES: Final = 6
MAX_RECORD_BYTES_PER_PAGE: Final = 6 * 1024 * 1024
"""Such a page and one more record fit into a frame. Front ends and modules must agree on this number."""


class PageSize(NamedTuple):
    """Default and maximum number of entries per page."""

    default: int
    maximum: int


PAGE_SIZES: Final[Mapping[str, PageSize]] = MappingProxyType(
    {
        LIST_KEY_MATERIALS_OPERATION: PageSize(100, 1000),
        SEARCH_KEYS_OPERATION: PageSize(50, 100),
        "DescribeCustomKeyStores": PageSize(100, 1000),
        "ListAliases": PageSize(50, 100),
        "ListGrants": PageSize(50, 100),
        "ListKeyPolicies": PageSize(100, 1000),
        "ListKeyRotations": PageSize(100, 1000),
        "ListKeys": PageSize(100, 1000),
        "ListRetirableGrants": PageSize(50, 100),
        "ListResourceTags": PageSize(50, 50),
    }
)


def count_records_that_fit(records: Iterable[KeyRecord | VerifiedKeyRecord]) -> int:
    """Return how many of these records fit on a page. A front end sends one more, to show that a page follows."""
    totals = accumulate(map(_measure_record, records))
    return max(1, sum(total <= MAX_RECORD_BYTES_PER_PAGE for total in totals))


def _measure_record(record: KeyRecord | VerifiedKeyRecord) -> int:
    metadata = record.head if isinstance(record, KeyRecord) else record.sealed
    return len(metadata) + sum(map(len, record.attachments.values()))


def get_page_size(operation: str, limit: int | None) -> int:
    """Return the size of a page. It can be less than ``limit``, because AWS's model allows 1,000 for every list."""
    size = PAGE_SIZES[operation]
    return size.default if limit is None else min(limit, size.maximum)


def encode_marker(operation: str, position: str) -> str:
    """Return the pagination marker for a position in a list.

    The position must be an id or name, and the code that decodes the marker must validate it.
    """
    return _encode_base64url(f"{_MARKER_FORMAT_WITHOUT_CHECKSUM}/{operation}/{position}".encode())


def decode_marker(operation: str, marker: str | None) -> str:
    """Decode a pagination marker, and return the ID or name at which the list continues.

    Returns an empty string if there is no marker. Raises InvalidMarkerException if the marker is invalid.
    """
    return _decode_and_check_marker(operation, marker, _MARKER_FORMAT_WITHOUT_CHECKSUM, 0, encode_marker)


def _encode_marker_with_checksum(operation: str, position: str) -> str:
    """Encode an arbitrary string position as a pagination marker with a checksum."""
    text = f"{_MARKER_FORMAT_WITH_CHECKSUM}/{operation}/{position}".encode()
    return _encode_base64url(sha256(text)[:_CHECKSUM_BYTES] + text)


def _decode_and_check_marker(
    operation: str, marker: str | None, version: str, prefix_bytes: int, write: Callable[[str, str], str]
) -> str:
    if marker is None:
        return ""
    try:
        text = urlsafe_b64decode(marker + "=" * (-len(marker) % 4))[prefix_bytes:].decode()
    except ValueError as error:
        raise ServiceError("InvalidMarkerException") from error
    position = text.removeprefix(f"{version}/{operation}/")
    if write(operation, position) != marker:
        raise ServiceError("InvalidMarkerException")
    return position


def _encode_base64url(text: bytes) -> str:
    return urlsafe_b64encode(text).decode().rstrip("=")


def paginate[T](
    operation: str, owner: str, entries: Iterable[T], name: Callable[[T], str], limit: int | None, marker: str | None
) -> tuple[list[T], str | None]:
    """Return one page of ``entries``, sorted by their unique names, and the marker of the next page or None.

    ``owner`` is the ID of the key or account that the list belongs to. Raises InvalidMarkerException if ``marker``
    comes from a different list.
    """
    size = get_page_size(operation, limit)
    position = _decode_and_check_marker(
        operation, marker, _MARKER_FORMAT_WITH_CHECKSUM, _CHECKSUM_BYTES, _encode_marker_with_checksum
    )
    after = position.removeprefix(f"{owner}/")
    if marker is not None and after == position:
        raise ServiceError("InvalidMarkerException")
    following = sorted([entry for entry in entries if name(entry) > after], key=name)
    page_items = following[:size]
    is_truncated = len(following) > size
    return page_items, _encode_marker_with_checksum(
        operation, f"{owner}/{name(page_items[-1])}"
    ) if is_truncated else None
