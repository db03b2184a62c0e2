"""Decodes request bodies (``spec/aws-json.md``, "Requests")."""

from collections.abc import Callable
from functools import cache
from itertools import accumulate
from typing import Final

import msgspec
from msgspec import json

from keystead.core.protocols.aws_json.constraints import get_body_limit
from keystead.core.protocols.aws_json.extension import OPERATIONS
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.aws_json.validation import DECODE_ERRORS, decode_strictly, is_utf8
from keystead.core.protocols.rpc_cbor.decoding import is_cbor_map, translate_request
from keystead.errors import ServiceError

# Letters before the padding whose unused bits are zero, as canonical base64 requires (RFC 4648, section 3.5).
_BASE64_CHARS_BEFORE_SINGLE_PADDING: Final = b"AEIMQUYcgkosw048"
_BASE64_CHARS_BEFORE_DOUBLE_PADDING: Final = b"AQgw"
_PAD, _QUOTE, _BACKSLASH = b'="\\'  # integers, because bytes.find is three times as fast with them
_MAX_BASE64_VALUES_TO_CHECK: Final = 1_024
"""Enough for the largest batch. A body with more base64 paddings goes to the strict decoder."""
MAX_NESTING_DEPTH: Final = 500
"""msgspec stops only when the stack is full, so services with different stacks would disagree about a body."""
_NEITHER_BRACKET_NOR_QUOTE: Final = bytes(set(range(256)) - set(b'[]{}"'))
_DEPTH_CHANGE_BY_BRACKET: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
"""The changes are signed bytes."""


class _RequestDecoder(msgspec.Struct, frozen=True):
    shape: type[Shape]
    decode: Callable[[bytes], Shape]
    limit: int


def decode_request(operation: str, body: bytes) -> Shape:
    """Decode a request body, and validate it against all constraints of the service model.

    Ignores unknown members, treats null as absent, and uses the last of duplicate members. A body in CBOR is
    translated first. Its first byte tells it from JSON, so the signature fixes how a body is read.

    Raises:
        ServiceError: UnknownOperationException; RequestEntityTooLargeException if the body exceeds
            ``get_body_limit(operation)``; SerializationException unless it is an object whose members have the
            declared types; ValidationException with all violated constraints, quoting only non-sensitive values.
    """
    decoder = _get_request_decoder(operation)
    if len(body) > decoder.limit:
        raise ServiceError("RequestEntityTooLargeException", f"The request body exceeds {decoder.limit} bytes.")
    if len(body) > MAX_NESTING_DEPTH and not is_cbor_map(body) and _is_nested_too_deeply(body):
        raise ServiceError("SerializationException", f"The request body has more than {MAX_NESTING_DEPTH} levels.")
    request: Shape | None
    try:
        request = decoder.decode(body)
    except DECODE_ERRORS:
        request = None
    # msgspec does not validate the strings that it skips, ignores stray bits in base64, and has its own error messages.
    # The strict decoder handles all three cases.
    if request is None or not is_utf8(body) or _may_have_noncanonical_base64(body):
        if is_cbor_map(body):
            return decode_request(operation, translate_request(decoder.shape, body))
        return decode_strictly(decoder.shape, body)
    return request


@cache
def _get_request_decoder(operation: str) -> _RequestDecoder:
    modeled = OPERATIONS.get(operation)
    if modeled is None:
        raise ServiceError("UnknownOperationException")
    return _RequestDecoder(modeled.input, json.Decoder(modeled.input).decode, get_body_limit(operation))


def _is_nested_too_deeply(body: bytes) -> bool:
    """Whether JSON has too many levels. Every batch passes through here, so no step is a loop in Python."""
    if _BACKSLASH in body:
        body = body.replace(b"\\\\", b"").replace(b'\\"', b"")
    # Dropping adjacent quotes removes most strings, and moves no bracket into or out of one.
    marks = body.translate(_DEPTH_CHANGE_BY_BRACKET, _NEITHER_BRACKET_NOR_QUOTE).replace(b'""', b"")
    if len(marks) <= MAX_NESTING_DEPTH:
        return False
    outside_of_strings = b"".join(marks.split(b'"')[::2])
    return max(accumulate(memoryview(outside_of_strings).cast("b")), default=0) > MAX_NESTING_DEPTH


def _may_have_noncanonical_base64(body: bytes) -> bool:
    """Whether the body may contain non-canonical base64. False positives are possible, false negatives are not.

    Returns true if the body has JSON escapes of ASCII characters, which could hide letters and padding, or too many
    padded values to check.
    """
    if _BACKSLASH in body and b"\\u00" in body:
        return True
    pad_position, checked = body.find(_PAD), 0
    while pad_position >= 0:
        if checked == _MAX_BASE64_VALUES_TO_CHECK:
            return True
        checked += 1
        if body[pad_position + 1] == _PAD:
            if body[pad_position - 1] not in _BASE64_CHARS_BEFORE_DOUBLE_PADDING and body[pad_position + 2] == _QUOTE:
                return True
        elif body[pad_position - 1] not in _BASE64_CHARS_BEFORE_SINGLE_PADDING and body[pad_position + 1] == _QUOTE:
            return True
        pad_position = body.find(_PAD, pad_position + 2)
    return False
