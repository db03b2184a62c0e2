"""Reserves the memory that a request needs in a front end, from its decoding to its response."""

from typing import Final

from keystead.core.operations.quotas import build_throttling_error
from keystead.core.operations.table import OPERATIONS
from keystead.core.protocols.aws_json import extension
from keystead.core.protocols.aws_json.constraints import MAX_REQUEST_BODY_BYTES
from keystead.core.protocols.aws_json.model import GET_RESOURCES_OPERATION
from keystead.core.protocols.rpc_cbor.decoding import is_cbor_map
from keystead.errors import ServiceError
from keystead.key_requests.admission import AdmittedRequest
from keystead.transport.http.messages import Responder
from keystead.transport.memory_budget import MIB

_REQUEST_BYTES: Final = 8 * 1024
_MAX_UNSCANNED_BODY_BYTES: Final = 2048
_MAX_EXPANSION_FACTOR: Final = 16
"""A map of short strings grows by this factor when it is decoded."""
_COPIES_OF_BODY: Final = 3
_BYTES_PER_JSON_VALUE: Final = 160
_MAX_BYTES_PER_CHARACTER: Final = 4
"""One character outside the Basic Multilingual Plane makes Python store its whole string this wide."""
_COPIES_OF_DATA_KEY: Final = 6
"""In plaintext and encrypted, in Base64, in the parts of a response and in the whole."""
RESPONSE_BYTES_PER_ITEM: Final = {
    **{name: MIB // 4 for name in OPERATIONS if "List" in name or name == "GetKeyPolicy"},
    **{name: 1024 for name in OPERATIONS if name.endswith("Batch")},
    extension.LOOKUP_EVENTS_OPERATION: 2 * MIB,
    extension.SEARCH_KEYS_OPERATION: 4 * MIB,
    GET_RESOURCES_OPERATION: 4 * MIB,
}
"""For the operations in which a short request can have a long response. Only a batch has more than one item."""


def reserve_for_request(body: bytes, client: Responder) -> None:
    """Reserve memory for decoding a body, and for a response of a similar size; raises ThrottlingException."""
    size = _MAX_EXPANSION_FACTOR * len(body)
    if len(body) > _MAX_UNSCANNED_BODY_BYTES:
        copies = _COPIES_OF_BODY
        if not body.isascii() or b"\\" in body:
            copies += _MAX_BYTES_PER_CHARACTER
        if is_cbor_map(body):  # its values are shorter, and no separator reveals their number
            size = min(2 * size, _MAX_EXPANSION_FACTOR * MAX_REQUEST_BODY_BYTES)
        else:
            size = min(size, copies * len(body) + _BYTES_PER_JSON_VALUE * body.count(b","))
    if not client.reserve_memory(_REQUEST_BYTES + size):
        raise _build_memory_error()


def reserve_for_response(admitted: AdmittedRequest, client: Responder) -> None:
    """Reserve further memory for an operation in ``RESPONSE_BYTES_PER_ITEM``; raises ThrottlingException."""
    data_key_bytes = getattr(admitted.request, "number_of_bytes", None) or 0
    item_bytes = RESPONSE_BYTES_PER_ITEM[admitted.operation.name] + _COPIES_OF_DATA_KEY * data_key_bytes
    if not client.reserve_memory(item_bytes * admitted.operation.size(admitted.request)):
        raise _build_memory_error()


def _build_memory_error() -> ServiceError:
    return build_throttling_error("The front end's memory for requests is in use. Send fewer large requests at once.")
