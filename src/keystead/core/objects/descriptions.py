"""Validates and encodes an object's description: its content headers and user metadata, and also its tags."""

import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import parse_qsl, quote, urlencode

from keystead.core.encoding import StrictCodec
from keystead.core.objects.data_keys import DATA_KEY_TAG, ENVELOPE_HEADER, parse_tagging_document
from keystead.errors import ServiceError

MAX_USER_METADATA_BYTES: Final = 2_048
"""As in Amazon S3."""
DEFAULT_CONTENT_TYPE: Final = "binary/octet-stream"
TAGGING_HEADER: Final = "x-amz-tagging"
_OBJECT_LOCK_PREFIX: Final = "x-amz-object-lock-"
_USER_METADATA_PREFIX: Final = "x-amz-meta-"
_HEADERS_STORED_WITH_OBJECT: Final = (
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-storage-class",
    _USER_METADATA_PREFIX,
)
"""Names or prefixes of the headers that stay with an object until a client changes them."""
_UNAUTHENTICATED_HEADERS: Final = ("cache-control", "expires", "x-amz-storage-class")
_header_pairs_codec: Final[StrictCodec[list[tuple[str, str]]]] = StrictCodec(list[tuple[str, str]], "a description")
_UNCOPIED_HEADER_PREFIXES: Final = (_OBJECT_LOCK_PREFIX, "x-amz-storage-class")
"""A copy gets these headers only from its own request, never from its source."""
_CHUNKED_ENCODING: Final = "aws-chunked"
_MAX_OBJECT_TAGS: Final = 10
_MAX_BUCKET_TAGS: Final = 50
_SYSTEM_TAG_PREFIX: Final = "aws:"
_MAX_TAG_KEY_LENGTH: Final = 128
_MAX_TAG_VALUE_LENGTH: Final = 256
_TAG_PATTERN: Final = re.compile(r"[\w .:/=+@-]*")


def parse_object_metadata_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the request headers that describe a new object, including its tags and Object Lock settings.

    Raises ServiceError if the user metadata is too large (MetadataTooLarge), a header name is reserved
    (InvalidArgument), or a tag is reserved or invalid (see ``check_tags``).
    """
    selected_headers = {
        name: value
        for name, value in headers.items()
        if is_persistent_header(name) or name.startswith((_OBJECT_LOCK_PREFIX, TAGGING_HEADER))
    }
    if ENVELOPE_HEADER in selected_headers:
        raise ServiceError("InvalidArgument", f"The header {ENVELOPE_HEADER} is reserved for the storage service.")
    metadata_sizes = [
        len(name) - len(_USER_METADATA_PREFIX) + len(value)
        for name, value in selected_headers.items()
        if _USER_METADATA_PREFIX in name
    ]
    if sum(metadata_sizes) > MAX_USER_METADATA_BYTES:
        raise ServiceError(
            "MetadataTooLarge",
            f"Your metadata headers exceed the maximum allowed metadata size. Their names and values have "
            f"{sum(metadata_sizes)} bytes, and the limit is {MAX_USER_METADATA_BYTES}.",
        )
    tags = parse_tagging_header(selected_headers.get(TAGGING_HEADER, ""))
    check_tags(tags)
    selected_headers[TAGGING_HEADER] = format_tagging_header(tags)
    if "content-encoding" in selected_headers:
        encodings = selected_headers["content-encoding"].split(",")
        kept = [encoding for encoding in encodings if encoding.strip() != _CHUNKED_ENCODING]
        selected_headers["content-encoding"] = ",".join(kept).strip(" \t")
    selected_headers["content-type"] = selected_headers.get("content-type") or DEFAULT_CONTENT_TYPE
    return {name: value for name, value in selected_headers.items() if value or name.startswith(_USER_METADATA_PREFIX)}


def is_persistent_header(header: str) -> bool:
    """Whether object stores preserve this header.

    An object's authentication tag may cover only such headers. If the store dropped a covered header, the object would
    fail verification and be unreadable.
    """
    return header in _HEADERS_STORED_WITH_OBJECT or header.startswith(_USER_METADATA_PREFIX)


def select_persistent_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """Return an object's content headers and user metadata, by lower-case name."""
    # Names are matched by prefix, because Keystead 0.3.0 did so and may have authenticated a header such as Expires-In.
    lowered = {name.lower(): value for name, value in headers.items()}
    return {
        name: value
        for name, value in lowered.items()
        if name.startswith(_HEADERS_STORED_WITH_OBJECT) and name != ENVELOPE_HEADER
    }


def encode_authenticated_headers(headers: Mapping[str, str]) -> bytes:
    """Return the canonical encoding of the headers that are authenticated with the object.

    Object stores may add caching and storage class headers, and may re-encode non-ASCII characters. The encoding leaves
    out those headers and non-ASCII values, so that such changes do not make the object fail authentication.
    """
    kept = [
        (name, " ".join(value.split()) if value.isascii() else "?")
        for name, value in sorted(select_persistent_headers(headers).items())
        if name not in _UNAUTHENTICATED_HEADERS and (value.strip(" \t") or name.startswith(_USER_METADATA_PREFIX))
    ]
    return _header_pairs_codec.encode(kept)


def list_metadata_names_with_empty_value(headers: Mapping[str, str]) -> tuple[str, ...]:
    """Return the names of the user metadata headers whose value is empty."""
    metadata = [
        (name, value.strip(" \t")) for name, value in sorted(headers.items()) if name.startswith(_USER_METADATA_PREFIX)
    ]
    return tuple([name for name, value in metadata if not value])


def merge_copied_object_headers(
    source_headers: Mapping[str, str], request_headers: Mapping[str, str]
) -> dict[str, str]:
    """Return the headers for the destination of a CopyObject that keeps the source's metadata.

    The Object Lock and storage class headers come from the request. All other headers come from the source object.
    """
    kept = {name: value for name, value in source_headers.items() if not name.startswith(_UNCOPIED_HEADER_PREFIXES)}
    return kept | {name: value for name, value in request_headers.items() if name.startswith(_UNCOPIED_HEADER_PREFIXES)}


def parse_tagging_header(header: str) -> dict[str, str]:
    """Return the tags in a header; raises ServiceError InvalidArgument for a repeated one."""
    pairs = parse_qsl(header, keep_blank_values=True)
    tags = dict(pairs)
    if len(tags) != len(pairs):
        raise ServiceError("InvalidArgument", f"The header {TAGGING_HEADER} must not have the same tag key twice.")
    return tags


def format_tagging_header(tags: Mapping[str, str]) -> str:
    """Format tags as an ``x-amz-tagging`` value. Spaces become ``%20``, because Ceph takes ``+`` literally."""
    return urlencode(tags, quote_via=quote)


def check_tags(tags: Mapping[str, str]) -> None:
    """Raise ServiceError for tags that no object can have: BadRequest for too many, else InvalidTag."""
    if DATA_KEY_TAG in tags:
        raise ServiceError("InvalidTag", f"The tag {DATA_KEY_TAG} is reserved for the storage service.")
    if len(tags) > _MAX_OBJECT_TAGS:
        raise ServiceError("BadRequest", f"Object tags cannot be greater than {_MAX_OBJECT_TAGS}")
    check_tag_texts(tags)


def parse_bucket_tags(document: bytes) -> dict[str, str]:
    """Parse and validate the tags for a bucket.

    Raises ServiceError: MalformedXML, InvalidTag, or BadRequest if there are too many tags.
    """
    tags = parse_tagging_document(document)
    if len(tags) > _MAX_BUCKET_TAGS:
        raise ServiceError("BadRequest", f"Bucket tag count cannot be greater than {_MAX_BUCKET_TAGS}")
    check_tag_texts(tags)
    return tags


def check_tag_texts(tags: Mapping[str, str]) -> None:
    """Raise ServiceError InvalidTag for a key or value that no tag can have."""
    for key, value in tags.items():
        if not 0 < len(key) <= _MAX_TAG_KEY_LENGTH or _TAG_PATTERN.fullmatch(key) is None:
            raise ServiceError("InvalidTag", "The TagKey you have provided is invalid")
        if key.startswith(_SYSTEM_TAG_PREFIX):
            raise ServiceError("InvalidTag", f"The tag key {key} begins with {_SYSTEM_TAG_PREFIX}, which is reserved.")
        if len(value) > _MAX_TAG_VALUE_LENGTH or _TAG_PATTERN.fullmatch(value) is None:
            raise ServiceError("InvalidTag", "The TagValue you have provided is invalid")
