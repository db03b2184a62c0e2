"""Request and response messages: a header, and a batch of operations (sections 6 and 7)."""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

import msgspec

from keystead.core.kmip import ttlv
from keystead.core.kmip.constants import BatchOption, Reason, Tag
from keystead.core.kmip.ttlv import Item
from keystead.errors import KmipError

MAX_REQUEST_BYTES: Final = 65_536
MAX_RESPONSE_BYTES: Final = 1_048_576
MAX_BATCH_ITEMS: Final = 64
RESPONSE_OVERHEAD_BYTES: Final = 88
"""Size of a response message without its batch items."""

_SUCCESS_RESULT_STATUS: Final = ttlv.build_enumeration_item(Tag.RESULT_STATUS, 0)
_FAILURE_RESULT_STATUS: Final = ttlv.build_enumeration_item(Tag.RESULT_STATUS, 1)


class Version(NamedTuple):
    """A version of the protocol."""

    major: int
    minor: int

    @classmethod
    def from_item(cls, item: Item) -> Version:
        """Read a Protocol Version structure."""
        major, minor = item.require(Tag.PROTOCOL_VERSION_MAJOR), item.require(Tag.PROTOCOL_VERSION_MINOR)
        return cls(major.as_integer(), minor.as_integer())

    def to_item(self) -> Item:
        """Return the Protocol Version structure."""
        return ttlv.build_structure_item(
            Tag.PROTOCOL_VERSION,
            ttlv.build_integer_item(Tag.PROTOCOL_VERSION_MAJOR, self.major),
            ttlv.build_integer_item(Tag.PROTOCOL_VERSION_MINOR, self.minor),
        )


V1_0, V1_1, V1_2, V1_3, V1_4 = (Version(1, minor) for minor in range(5))
SUPPORTED_KMIP_VERSIONS: Final = (V1_4, V1_3, V1_2, V1_1, V1_0)
"""The supported versions, in order of preference."""


class BatchItem(msgspec.Struct, frozen=True, gc=False):
    """One operation of a request."""

    operation: int
    item_id: Item | None
    """The client's Unique Batch Item ID, which the response repeats."""
    payload: Item
    has_critical_extension: bool = False


class Request(msgspec.Struct, frozen=True, gc=False):
    """A request message."""

    items: tuple[BatchItem, ...]
    max_response_bytes: int
    on_error: BatchOption


def read_request_length(header: bytes) -> int:
    """Return how many bytes follow the first ``ttlv.HEADER_BYTES`` of a request; raises KmipError."""
    tag, length = ttlv.read_header(header)
    if tag != Tag.REQUEST_MESSAGE:
        raise KmipError(Reason.INVALID_MESSAGE, "Expected a KMIP request in the binary encoding (TTLV).")
    if ttlv.HEADER_BYTES + length > MAX_REQUEST_BYTES:
        message = f"The request has {ttlv.HEADER_BYTES + length} bytes, but the limit is {MAX_REQUEST_BYTES}."
        raise KmipError(Reason.INVALID_MESSAGE, message)
    return length


def read_version(message: Item) -> Version:
    """Return the KMIP version of a request; raises KmipError. Each request on a connection may use a different one."""
    version = Version.from_item(message.require(Tag.REQUEST_HEADER).require(Tag.PROTOCOL_VERSION))
    if version not in SUPPORTED_KMIP_VERSIONS:
        problem = f"KMIP {version.major}.{version.minor} is not supported. Use a version from 1.0 to 1.4."
        raise KmipError(Reason.INVALID_MESSAGE, problem)
    return version


def read_request(message: Item) -> Request:
    """Return a request's batch and options; raises KmipError.

    The header's other fields are ignored. That includes credentials, because the certificate identifies the client.
    """
    header = message.require(Tag.REQUEST_HEADER)
    items, count = message.find_all(Tag.BATCH_ITEM), header.require(Tag.BATCH_COUNT).as_integer()
    if count != len(items):
        raise KmipError(Reason.INVALID_MESSAGE, f"Batch Count is {count}, but the request has {len(items)} items.")
    if not 1 <= count <= MAX_BATCH_ITEMS:
        raise KmipError(Reason.INVALID_MESSAGE, f"A batch must have 1 to {MAX_BATCH_ITEMS} items, not {count}.")
    size = header.find(Tag.MAXIMUM_RESPONSE_SIZE)
    requested_bytes = 0 if size is None else size.as_integer()
    max_response_bytes = requested_bytes if 0 < requested_bytes < MAX_RESPONSE_BYTES else MAX_RESPONSE_BYTES
    return Request(tuple(map(_read_batch_item, items)), max_response_bytes, _read_batch_option(header))


def _read_batch_option(header: Item) -> BatchOption:
    field = header.find(Tag.BATCH_ERROR_CONTINUATION_OPTION)
    try:
        return BatchOption.STOP if field is None else BatchOption(field.as_enumeration())
    except ValueError:
        raise KmipError(Reason.INVALID_FIELD, "The Batch Error Continuation Option is invalid.") from None


def _read_batch_item(item: Item) -> BatchItem:
    item_id = item.find(Tag.UNIQUE_BATCH_ITEM_ID)
    extensions = item.find_all(Tag.MESSAGE_EXTENSION)
    return BatchItem(
        item.require(Tag.OPERATION).as_enumeration(),
        item_id and item_id.require_type(ttlv.ItemType.BYTE_STRING),
        item.require(Tag.REQUEST_PAYLOAD),
        any(extension.require(Tag.CRITICALITY_INDICATOR).as_boolean() for extension in extensions),
    )


def encode_request(version: Version, operation: int, fields: Iterable[Item]) -> bytes:
    """Return a request message with one operation."""
    header = ttlv.build_structure_item(
        Tag.REQUEST_HEADER, version.to_item(), ttlv.build_integer_item(Tag.BATCH_COUNT, 1)
    )
    payload = ttlv.build_structure_item(Tag.REQUEST_PAYLOAD, *fields)
    item = ttlv.build_structure_item(Tag.BATCH_ITEM, ttlv.build_enumeration_item(Tag.OPERATION, operation), payload)
    return ttlv.encode(ttlv.build_structure_item(Tag.REQUEST_MESSAGE, header, item))


def read_response(message: Item) -> Item:
    """Return the payload of a response to one operation; raises KmipError if it has failed."""
    item = message.require(Tag.BATCH_ITEM)
    if item.require(Tag.RESULT_STATUS) == _SUCCESS_RESULT_STATUS:
        return item.find(Tag.RESPONSE_PAYLOAD) or ttlv.build_structure_item(Tag.RESPONSE_PAYLOAD)
    reason, text = item.find(Tag.RESULT_REASON), item.find(Tag.RESULT_MESSAGE)
    number = Reason.GENERAL_FAILURE if reason is None else reason.as_enumeration()
    raise KmipError(number, f"Result Reason {number}" if text is None else text.as_text())


def encode_success(request: BatchItem, fields: Iterable[Item | None]) -> bytes:
    """Return the batch item with an operation's result."""
    operation = ttlv.build_enumeration_item(Tag.OPERATION, request.operation)
    payload = ttlv.build_structure_item(Tag.RESPONSE_PAYLOAD, *fields)
    return ttlv.encode(
        ttlv.build_structure_item(Tag.BATCH_ITEM, operation, request.item_id, _SUCCESS_RESULT_STATUS, payload)
    )


def encode_failure(request: BatchItem | None, error: KmipError, version: Version) -> bytes:
    """Return the batch item for a failed operation, or for a message that cannot be read if ``request`` is None."""
    is_unknown_reason = version < V1_4 and error.reason in {Reason.SENSITIVE, Reason.NOT_EXTRACTABLE}
    item = ttlv.build_structure_item(
        Tag.BATCH_ITEM,
        None if request is None else ttlv.build_enumeration_item(Tag.OPERATION, request.operation),
        None if request is None else request.item_id,
        _FAILURE_RESULT_STATUS,
        ttlv.build_enumeration_item(Tag.RESULT_REASON, Reason.PERMISSION_DENIED if is_unknown_reason else error.reason),
        ttlv.build_text_item(Tag.RESULT_MESSAGE, error.message),
    )
    return ttlv.encode(item)


def encode_response(version: Version, now_seconds: int, encoded_items: Sequence[bytes]) -> bytes:
    """Return a response message."""
    header = ttlv.build_structure_item(
        Tag.RESPONSE_HEADER,
        version.to_item(),
        ttlv.build_date_time_item(Tag.TIME_STAMP, now_seconds),
        ttlv.build_integer_item(Tag.BATCH_COUNT, len(encoded_items)),
    )
    # The items are already encoded, because their sizes had to be checked one by one.
    content = b"".join([ttlv.encode(header), *encoded_items])
    return ttlv.encode(Item(Tag.RESPONSE_MESSAGE, ttlv.ItemType.STRUCTURE, content))
