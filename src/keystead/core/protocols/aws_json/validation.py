"""The strict decoder of request bodies: slower than msgspec's typed decoding, but with exact error messages.

Both decoders return the same request for a valid body. ``decoding`` falls back on this one for bodies that typed
decoding rejects or may wrongly accept. A wrong type raises SerializationException immediately; constraint violations
are collected into one ValidationException.
"""

from binascii import a2b_base64, b2a_base64
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from typing import Annotated, Any, Final, cast

from msgspec import Meta, MsgspecError, Raw, inspect, json

from keystead.core.protocols.aws_json.constraints import (
    MemberType,
    find_element_violations,
    find_violations,
    format_null_violation,
    get_member_type,
)
from keystead.core.protocols.aws_json.model import Shape, Timestamp
from keystead.errors import ServiceError

DECODE_ERRORS: Final = (MsgspecError, UnicodeDecodeError, RecursionError)
"""Exceptions that msgspec raises for invalid input."""

MAX_REPORTED_VIOLATIONS: Final = 100
"""Validation of list elements stops after this many violations. Otherwise each invalid 3-byte element (``{},``) could
add 200 bytes to the error response.
"""

_OBJECT_DECODER: Final = json.Decoder(dict[str, Raw])
_LIST_DECODER: Final = json.Decoder(list[Raw])
_STRING_DECODER: Final = json.Decoder(str)
_STRING_LIST_DECODER: Final = json.Decoder(list[str | None])
_STRING_MAP_DECODER: Final = json.Decoder(dict[str, str | None])
_BOOLEAN_DECODER: Final = json.Decoder(bool)
_INTEGER_DECODER: Final = json.Decoder(Annotated[int, Meta(ge=-(2**31), le=2**31 - 1)])
_TIMESTAMP_DECODER: Final[json.Decoder[int | float]] = json.Decoder(Timestamp)


def decode_strictly(shape: type[Shape], body: bytes) -> Shape:
    """Decode a request body as ``shape``, reporting errors as AWS KMS does.

    Raises:
        ServiceError: SerializationException if the body is not a UTF-8 JSON object or a member has the wrong type;
            ValidationException with all violated constraints. Neither message quotes a secret.
    """
    if not is_utf8(body):
        raise ServiceError("SerializationException", "The request body is not valid UTF-8.")
    violations: list[str] = []
    request = _decode_value(_inspect_shape(shape), body, "", violations)
    if violations:
        errors = "error" if len(violations) == 1 else "errors"
        raise ServiceError(
            "ValidationException", f"{len(violations)} validation {errors} detected: {'; '.join(violations)}"
        )
    return cast(Shape, request)


@cache
def _inspect_shape(shape: type[Shape]) -> MemberType:
    """Return msgspec's type information for a structure of the service model. Cached, because inspection is slow."""
    return get_member_type(inspect.type_info(shape))


def is_utf8(body: bytes) -> bool:
    """Whether the bytes are valid UTF-8 (RFC 3629)."""
    if body.isascii():
        return True
    with suppress(UnicodeDecodeError):
        body.decode()
        return True
    return False


def _decode_value(kind: MemberType, raw: bytes, json_path: str, violations: list[str]) -> object:
    """Decode a value, and append a message to ``violations`` for each constraint that it violates."""
    value: object
    match kind.type:
        case inspect.StructType():
            return _decode_structure(
                kind.type, _parse_json(_OBJECT_DECODER, raw, json_path, "a JSON object"), json_path, violations
            )
        case inspect.ListType():
            value = _decode_list(kind.type, raw, json_path, violations)
        case inspect.DictType(value_type=declared):
            value = _decode_map(get_member_type(declared), raw, json_path, violations)
        case _:
            value = _decode_scalar(kind, raw, json_path)
    violations.extend(find_violations(kind, value, json_path))
    return value


def _decode_structure(
    declared: inspect.StructType, members: dict[str, Raw], json_path: str, violations: list[str]
) -> object:
    """Decode a structure. Return None after any violation, because the request will be rejected anyway."""
    values: dict[str, object] = {}
    for field in declared.fields:
        name = field.encode_name
        member_path = f"{json_path}.{name[0].lower()}{name[1:]}".removeprefix(".")
        raw = members.get(name)
        if raw is not None and not _is_null(raw):
            values[field.name] = _decode_value(get_member_type(field.type), raw, member_path, violations)
        elif field.required:
            violations.append(format_null_violation(member_path))
    return None if violations else declared.cls(**values)


def _decode_list(declared: inspect.ListType, raw: bytes, json_path: str, violations: list[str]) -> Sequence[object]:
    item = get_member_type(declared.item_type)
    if isinstance(item.type, inspect.StructType):
        return _decode_structure_list(
            item, item.type, _parse_json(_LIST_DECODER, raw, json_path, "a JSON array"), json_path, violations
        )
    values = _decode_strings(_STRING_LIST_DECODER, raw, json_path, _LIST_DECODER, "a JSON array")
    if declared.max_length is None or len(values) <= declared.max_length:  # otherwise the length is already an error
        violations.extend(find_element_violations(item, values, values, json_path, "Member"))
    return values


def _decode_structure_list(
    item: MemberType, declared: inspect.StructType, elements: list[Raw], json_path: str, violations: list[str]
) -> Sequence[object]:
    """Decode a list of structures. There may be thousands, so valid ones without blobs use the fast decoder."""
    typed, values = json.Decoder(declared.cls), list[object]()
    has_blobs = any(isinstance(get_member_type(field.type).type, inspect.BytesType) for field in declared.fields)
    for number, raw in enumerate(elements, start=1):
        if len(violations) >= MAX_REPORTED_VIOLATIONS:
            break
        value: object
        try:
            value = None if has_blobs else typed.decode(raw)
        except DECODE_ERRORS:
            value = None  # outside the handler: the exception must not become the context of a later one
        values.append(
            _decode_element(item, raw, f"{json_path}.{number}.member", violations) if value is None else value
        )
    return values


def _decode_element(item: MemberType, raw: Raw, json_path: str, violations: list[str]) -> object:
    if _is_null(raw):
        violations.append(format_null_violation(json_path))
        return None
    return _decode_value(item, raw, json_path, violations)


def _decode_map(item: MemberType, raw: bytes, json_path: str, violations: list[str]) -> Mapping[str, object]:
    values = _decode_strings(_STRING_MAP_DECODER, raw, json_path, _OBJECT_DECODER, "a JSON object")
    violations.extend(find_element_violations(item, values.values(), values, json_path, "Map value"))
    return values


def _decode_strings[T](
    decoder: json.Decoder[T], raw: bytes, json_path: str, container_decoder: json.Decoder[Any], expected: str
) -> T:
    """Decode a list or map whose values are strings or null."""
    with suppress(*DECODE_ERRORS):
        return decoder.decode(raw)
    _parse_json(container_decoder, raw, json_path, expected)
    raise _build_type_error(json_path, "a string")


def _decode_scalar(kind: MemberType, raw: bytes, json_path: str) -> object:
    match kind.type:
        case inspect.StrType() | inspect.LiteralType():
            return _parse_json(_STRING_DECODER, raw, json_path, "a string")
        case inspect.BytesType():
            return _decode_blob(_parse_json(_STRING_DECODER, raw, json_path, "a string"), json_path)
        case inspect.BoolType():
            return _parse_json(_BOOLEAN_DECODER, raw, json_path, "a boolean")
        case inspect.IntType():
            return _parse_json(_INTEGER_DECODER, raw, json_path, "a 32-bit integer")
        case _:
            return _parse_json(_TIMESTAMP_DECODER, raw, json_path, "a timestamp in seconds since the epoch")


def _decode_blob(text: str, json_path: str) -> bytes:
    """Decode canonical base64 (RFC 4648, sections 3.5 and 4): padded, no other characters, no stray bits."""
    with suppress(ValueError):
        decoded = a2b_base64(text, strict_mode=True)
        if b2a_base64(decoded, newline=False) == text.encode():
            return decoded
    raise _build_type_error(json_path, "canonical base64")


def _parse_json[T](decoder: json.Decoder[T], raw: bytes, json_path: str, expected: str) -> T:
    with suppress(*DECODE_ERRORS):
        return decoder.decode(raw)
    # Raised outside the handler: the decoder's exception may contain secret bytes and must not become the context.
    raise _build_type_error(json_path, expected)


def _build_type_error(json_path: str, expected: str) -> ServiceError:
    subject = f"The value at '{json_path}'" if json_path else "The request body"
    return ServiceError("SerializationException", f"{subject} is not {expected}.")


def _is_null(raw: Raw) -> bool:
    return bytes(raw) == b"null"
