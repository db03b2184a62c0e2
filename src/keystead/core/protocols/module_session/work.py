"""The content of a front end's encrypted messages (frames) to a module: customers' requests and their outcomes.

See ``spec/module-session.md``, section 5.

A frame carries many independent requests. Data that several of them need, such as a key's record, is included once.
Each outcome names its request by digest, so that no caller gets another caller's response.
"""

from collections.abc import Iterable
from math import inf
from typing import TYPE_CHECKING, Annotated, Final, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead.core.encoding import Bytes32, StrictCodec
from keystead.core.keys.record import KeyRecord, KeyTransaction
from keystead.core.ports import Buffer
from keystead.errors import FormatError

if TYPE_CHECKING:
    Body = Buffer
else:
    Body = bytes  # decoding returns bytes; encoding accepts any buffer, so that a module can wipe the response

KMS_REQUEST_FRAME_TYPE: Final = 1
"""The first byte of the content of a RequestFrame or ResponseFrame."""
MAX_ITEMS_PER_FRAME: Final = 64
MAX_KEY_STORE_CALLS_PER_REQUEST: Final = 4
"""Maximum number of key store responses in one request. No operation needs more than two."""
KeyStoreResponses: TypeAlias = Annotated[tuple[bytes, ...], msgspec.Meta(max_length=MAX_KEY_STORE_CALLS_PER_REQUEST)]
OUTDATED_RECORDS_ERROR_CODE: Final = "Outdated"
"""The request's records were outdated: read them again and resubmit. Not an AWS error code."""
PARTIAL_BATCH_STATUS_CODE: Final = "Unfinished"
"""A batch is partly done, and the body has the results so far. Resubmit it with ``resume_batch``."""
NOT_READY_ERROR_CODE: Final = "NotReady"
"""The module is not ready for the request: resubmit it shortly. Not an AWS error code."""
UNCONFIRMED_MATERIAL_ERROR_CODE: Final = "Unconfirmed"
"""New key material may not be stored durably yet: confirm that it is, and resubmit. Not an AWS error code."""
RETRYABLE_ERROR_CODES: Final = frozenset(
    (OUTDATED_RECORDS_ERROR_CODE, NOT_READY_ERROR_CODE, UNCONFIRMED_MATERIAL_ERROR_CODE)
)
_encoder: Final = msgspec.msgpack.Encoder()
_KMS_REQUEST_FRAME_PREFIX: Final = bytes((KMS_REQUEST_FRAME_TYPE,))
_FINISHED_ITEM_COUNT_BYTES: Final = 4
"""Size of the encoded number of a batch's finished items."""
_BODY_OFFSET: Final = 37
"""The number of bytes before the body in an encoded outcome that has no code and no message."""


class WorkItem(msgspec.Struct, frozen=True, gc=False):
    """A customer's request, with everything that a module needs for it."""

    proof: bytes
    body: bytes
    """The bytes that the customer signed."""
    keys: tuple[KeyRecord, ...]
    """The encrypted records that the operation needs, in the order of its lookup."""
    names: tuple[str, ...] = ()
    """Alias names of a page, in the order of ``keys``."""
    key_store_responses: KeyStoreResponses = ()
    """The responses of custom key stores to the requests in earlier outcomes of this item.

    A batch needs none, and carries the number of its finished items here instead.
    """
    replication_message: bytes = b""
    """A message from the other region that the request concerns, if any (``spec/multi-region.md``)."""
    size: int = 1
    """The number of requests that this item counts as. It is not sent."""
    is_slow: bool = False
    """Whether the item may occupy a module for long. It is not sent."""


class EncodedWorkItem(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A WorkItem as it is sent. Data that requests can share is replaced by indexes into the RequestFrame."""

    proof: bytes
    voucher: int
    """Index into ``RequestFrame.vouchers``, which selects the key that verifies this request's proof."""
    body: bytes
    keys: tuple[int, ...]
    """Indexes of the records."""
    names: tuple[str, ...] = ()
    key_store_responses: KeyStoreResponses = ()
    replication_message: bytes = b""


class RequestFrame(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Content of a request frame."""

    vouchers: tuple[bytes, ...]
    """The encrypted session keys of the authentication services that authenticated these requests. A module needs them
    to verify the requests' proofs.
    """
    records: tuple[KeyRecord, ...]
    items: Annotated[tuple[EncodedWorkItem, ...], msgspec.Meta(max_length=MAX_ITEMS_PER_FRAME)]


class WorkItemResult(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The outcome of one request."""

    request: Bytes32
    """The SHA-256 of the request's body."""
    code: str
    """An AWS error code, PARTIAL_BATCH_STATUS_CODE or one of RETRYABLE_ERROR_CODES; empty on success."""
    message: str | None
    body: Body
    """The response as JSON; empty on errors."""
    change: KeyTransaction | None = None
    """A change that must be stored before the customer gets the response."""
    key_store_request: bytes = b""
    """A signed request that the front end must first take to a custom key store. The module has done nothing yet, and
    expects the item again together with the key store's response.
    """
    replication_message: bytes = b""
    """A message for the other region, whose modules continue the request; empty if there is a response."""


class ResponseFrame(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The content of a response frame: one outcome per item, in order."""

    outcomes: tuple[WorkItemResult, ...]


_REQUEST_CODEC: Final[StrictCodec[RequestFrame]] = StrictCodec(RequestFrame, "work")
_RESPONSE_CODEC: Final[StrictCodec[ResponseFrame]] = StrictCodec(ResponseFrame, "outcomes")


def get_content_kind(content: Buffer) -> int:
    """Return the kind of a frame's content; raises FormatError if it is empty."""
    if len(content) == 0:
        raise FormatError("the frame is empty")
    return content[0]


def strip_content_type_byte(kind: int, content: Buffer) -> memoryview:
    """Check that the first byte of a decrypted message equals ``kind``, and return the remaining bytes.

    Raises FormatError if the first byte differs.
    """
    if get_content_kind(content) != kind:
        raise FormatError("the frame contains an unexpected kind of message")
    return memoryview(content)[1:]


def pack_requests_into_frame(requests: Iterable[tuple[WorkItem, bytes]], max_bytes: float = inf) -> RequestFrame:
    """Combine several KMS requests into one message for a security module.

    Each request is paired with an encrypted key, which lets the module verify that the request was authenticated.
    Requests are added until the message would exceed about ``max_bytes``. The first request is always included.
    """
    vouchers: dict[bytes, int] = {}
    records: list[KeyRecord] = []
    indexes: dict[tuple[object, ...], int] = {}
    items: list[EncodedWorkItem] = []
    for item, voucher in requests:
        before = len(records)
        keys = tuple([_find_or_add_key_record(record, records, indexes) for record in item.keys])
        max_bytes -= len(item.proof) + len(item.body)
        for record in records[before:]:
            max_bytes -= len(record.head)
            for content in record.attachments.values():  # faster than sum()
                max_bytes -= len(content)
        if max_bytes < 0 and items:
            del records[before:]
            break
        voucher_index = vouchers.setdefault(voucher, len(vouchers))
        items.append(
            EncodedWorkItem(
                item.proof,
                voucher_index,
                item.body,
                keys,
                item.names,
                item.key_store_responses,
                item.replication_message,
            )
        )
    return RequestFrame(tuple(vouchers), tuple(records), tuple(items))


def resume_batch(batch: WorkItem, done: int) -> WorkItem:
    """Return the request that continues a batch after its first ``done`` items."""
    return replace(batch, key_store_responses=(done.to_bytes(_FINISHED_ITEM_COUNT_BYTES, "big"),))


def read_batch_progress(key_store_responses: KeyStoreResponses, items: int) -> int:
    """Return how many items of a batch request have already been processed.

    ``items`` is the size of the batch. Raises FormatError if the count is malformed, or says that all items are done.
    """
    done = int.from_bytes(key_store_responses[0], "big") if key_store_responses else 0
    if len(key_store_responses) > 1 or done >= items:
        raise FormatError("the resubmitted batch request has an invalid count of finished items")
    return done


def encode_request_frame(work: RequestFrame) -> bytes:
    """Encode a group of KMS requests as the plaintext of one message to a security module."""
    return _KMS_REQUEST_FRAME_PREFIX + _REQUEST_CODEC.encode(work)


def decode_request_frame(content: Buffer) -> RequestFrame:
    """Decode the KMS requests in a frame; raises FormatError if it is malformed or refers to data that it lacks."""
    work = _REQUEST_CODEC.decode(strip_content_type_byte(KMS_REQUEST_FRAME_TYPE, content))
    vouchers, records = range(len(work.vouchers)), range(len(work.records))
    for item in work.items:
        # The front end (T3) chooses these indexes. Reject negative ones too, which Python would accept.
        if item.voucher not in vouchers or any(index not in records for index in item.keys):
            raise FormatError(
                "a request refers to an authentication session token or key record that is not in the frame"
            )
    return work


def encode_response_frame(outcomes: ResponseFrame) -> bytearray:
    """Encode the results of KMS requests into a buffer, which the module wipes after encrypting it.

    A response body of type ``bytearray`` is secret. Secrets must not pass through the MessagePack encoder, which leaves
    copies in memory when it grows its buffer. So this function encodes placeholders of the same length, and then copies
    the secrets over the placeholders.
    """
    if not any(type(outcome.body) is bytearray for outcome in outcomes.outcomes):
        return bytearray(_KMS_REQUEST_FRAME_PREFIX + _RESPONSE_CODEC.encode(outcomes))
    parts = [_encoder.encode(_replace_secret_with_zeros(outcome)) for outcome in outcomes.outcomes]
    content = bytearray(_KMS_REQUEST_FRAME_PREFIX + _encoder.encode([list(map(msgspec.Raw, parts))]))
    end = len(content) - sum(map(len, parts))
    for outcome, part in zip(outcomes.outcomes, parts, strict=True):
        body, offset = outcome.body, end + _BODY_OFFSET + len(outcome.code)
        end += len(part)
        if type(body) is bytearray:
            offset += len(_encoder.encode(bytes(len(body)))) - len(body)
            content[offset : offset + len(body)] = body
    return content


def _replace_secret_with_zeros(outcome: WorkItemResult) -> WorkItemResult:
    return replace(outcome, body=bytes(len(outcome.body))) if type(outcome.body) is bytearray else outcome


def decode_response_frame(content: Buffer) -> ResponseFrame:
    """Decode the results of the KMS requests in a response frame; raises FormatError."""
    return _RESPONSE_CODEC.decode(strip_content_type_byte(KMS_REQUEST_FRAME_TYPE, content))


def _find_or_add_key_record(record: KeyRecord, records: list[KeyRecord], indexes: dict[tuple[object, ...], int]) -> int:
    """Return the position of a key record in ``records``, appending the record if it is not there yet.

    ``indexes`` caches the positions, to avoid a linear search. It identifies a record only by its encrypted metadata,
    version numbers and attachment names, so a match is confirmed by comparing the whole record.
    """
    if records and records[-1] is record:  # many requests in a row use the same key
        return len(records) - 1
    index = indexes.setdefault((record.head, *record.tokens, *record.attachments), len(records))
    if index < len(records) and records[index] is not record and records[index] != record:
        index = len(records)
    if index == len(records):
        records.append(record)
    return index
