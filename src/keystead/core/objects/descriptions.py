"""Validates and encodes an object's description: its content headers and user metadata, and also its tags."""

import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import parse_qsl, quote, urlencode

from keystead.core.encoding import StrictCodec
from keystead.core.objects.data_keys import METADATA, TAG
from keystead.errors import ServiceError

MOST_METADATA: Final = 2_048
"""As in Amazon S3."""
TAGGING: Final = "x-amz-tagging"
_LOCK: Final = "x-amz-object-lock-"
_OF_METADATA: Final = "x-amz-meta-"
_OWN: Final = (
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-storage-class",
    _OF_METADATA,
)
"""Names or prefixes of the headers that stay with an object until a client changes them."""
_HINTS: Final = ("cache-control", "expires", "x-amz-storage-class")
_pairs: Final[StrictCodec[list[tuple[str, str]]]] = StrictCodec(list[tuple[str, str]], "a description")
_NOT_COPIED: Final = (_LOCK, "x-amz-storage-class")
"""A copy gets these headers only from its own request, never from its source."""
_ENCODING: Final = "aws-chunked"
_MOST_TAGS: Final = 10
_LONGEST_TAG: Final = 128
_LONGEST_VALUE: Final = 256
_IN_TAGS: Final = re.compile(r"[\w .:/=+@-]*")


def description(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the request headers that describe a new object, including its tags and locks.

    Raises ServiceError: MetadataTooLarge, or InvalidArgument or InvalidTag for a name that the storage service
    reserves.
    """
    found = {
        name: value for name, value in headers.items() if is_kept_by_stores(name) or name.startswith((_LOCK, TAGGING))
    }
    if METADATA in found:
        raise ServiceError("InvalidArgument", f"The header {METADATA} is reserved for the storage service.")
    given = [len(name) - len(_OF_METADATA) + len(value) for name, value in found.items() if _OF_METADATA in name]
    if sum(given) > MOST_METADATA:
        raise ServiceError("MetadataTooLarge", "Your metadata headers exceed the maximum allowed metadata size")
    tags = parse_tagging(found.get(TAGGING, ""))
    check_tags(tags)
    found[TAGGING] = format_tagging(tags)
    if "content-encoding" in found:
        encodings = [one.strip() for one in found["content-encoding"].split(",")]
        found["content-encoding"] = ",".join(one for one in encodings if one != _ENCODING)
    found["content-type"] = found.get("content-type") or "binary/octet-stream"  # otherwise the object store chooses one
    return {name: value for name, value in found.items() if value or name.startswith(_OF_METADATA)}


def is_kept_by_stores(header: str) -> bool:
    """Whether object stores return this header with the object. Sealing any other makes the object unreadable."""
    return header in _OWN or header.startswith(_OF_METADATA)


def own_description(headers: Mapping[str, str]) -> dict[str, str]:
    """Return an object's content headers and user metadata, by lower-case name."""
    # By prefix, because amendments of release 0.3.0 may have sealed a header such as Expires-In.
    lowered = {name.lower(): value for name, value in headers.items()}
    return {name: value for name, value in lowered.items() if name.startswith(_OWN) and name != METADATA}


def sealed_description(headers: Mapping[str, str]) -> bytes:
    """Return the canonical encoding of the headers that the seal authenticates.

    Object stores may add caching and storage class headers, and may re-encode non-ASCII characters. Neither must make
    an object unreadable.
    """
    kept = [
        (name, " ".join(value.split()) if value.isascii() else "?")
        for name, value in sorted(own_description(headers).items())
        if name not in _HINTS and (value.strip(" \t") or name.startswith(_OF_METADATA))
    ]
    return _pairs.encode(kept)


def empty_metadata(headers: Mapping[str, str]) -> tuple[str, ...]:
    """Return the names of the user metadata headers whose value is empty."""
    metadata = [(name, value.strip(" \t")) for name, value in sorted(headers.items()) if name.startswith(_OF_METADATA)]
    return tuple([name for name, value in metadata if not value])


def copied_description(before: Mapping[str, str], given: Mapping[str, str]) -> dict[str, str]:
    """Return the description of a copy that keeps its source's metadata, given the headers of its request."""
    kept = {name: value for name, value in before.items() if not name.startswith(_NOT_COPIED)}
    return kept | {name: value for name, value in given.items() if name.startswith(_NOT_COPIED)}


def parse_tagging(header: str) -> dict[str, str]:
    """Return the tags in a header; raises ServiceError InvalidTag for a repeated one."""
    pairs = parse_qsl(header, keep_blank_values=True)
    tags = dict(pairs)
    if len(tags) != len(pairs):
        raise ServiceError("InvalidTag", "Cannot provide multiple Tags with the same key")
    return tags


def format_tagging(tags: Mapping[str, str]) -> str:
    """Return the header with these tags. A space is ``%20``, because Ceph takes ``+`` literally."""
    return urlencode(tags, quote_via=quote)


def check_tags(tags: Mapping[str, str], most: int = _MOST_TAGS) -> None:
    """Raise ServiceError for tags that no object or bucket can have: BadRequest for too many, else InvalidTag."""
    if TAG in tags:
        raise ServiceError("InvalidTag", f"The tag {TAG} is reserved for the storage service.")
    if len(tags) > most:
        raise ServiceError("BadRequest", f"Object tags cannot be greater than {most}")
    if any(not 0 < len(key) <= _LONGEST_TAG or _IN_TAGS.fullmatch(key) is None for key in tags):
        raise ServiceError("InvalidTag", "The TagKey you have provided is invalid")
    if any(len(value) > _LONGEST_VALUE or _IN_TAGS.fullmatch(value) is None for value in tags.values()):
        raise ServiceError("InvalidTag", "The TagValue you have provided is invalid")
