"""The strict decoder of request bodies: slower than msgspec's typed decoding, but with exact error messages.

Both decoders return the same request for a valid body. ``decoding`` falls back on this one for bodies that typed
decoding rejects or may wrongly accept. A wrong type raises SerializationException immediately; constraint violations
are collected into one ValidationException.
"""

from binascii import a2b_base64, b2a_base64
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from typing import Annotated, Any, Final, TypeVar, cast

from msgspec import Meta, MsgspecError, Raw, inspect, json

from keystead.core.protocols.aws_json.constraints import Kind, kind_of, null_at, unmet, unmet_by_each
from keystead.core.protocols.aws_json.model import Shape, Timestamp
from keystead.errors import ServiceError

T = TypeVar("T")

UNREADABLE: Final = (MsgspecError, UnicodeDecodeError, RecursionError)
"""Exceptions that msgspec raises for invalid input."""

ENOUGH_CLAUSES: Final = 100
"""Validation of list elements stops here, because each 3-byte ``{},`` could add 200 bytes to the response."""

_OBJECT: Final = json.Decoder(dict[str, Raw])
_LIST: Final = json.Decoder(list[Raw])
_TEXT: Final = json.Decoder(str)
_TEXTS: Final = json.Decoder(list[str | None])
_TEXTS_BY_NAME: Final = json.Decoder(dict[str, str | None])
_TRUTH: Final = json.Decoder(bool)
_INTEGER: Final = json.Decoder(Annotated[int, Meta(ge=-(2**31), le=2**31 - 1)])
_TIMESTAMP: Final[json.Decoder[int | float]] = json.Decoder(Timestamp)


def read_precisely(shape: type[Shape], body: bytes) -> Shape:
    """Decode a request body as ``shape``, reporting errors as AWS KMS does.

    Raises:
        ServiceError: SerializationException if the body is not a UTF-8 JSON object or a member has the wrong type;
            ValidationException with all violated constraints. Neither message quotes a secret.
    """
    if not is_utf8(body):
        raise ServiceError("SerializationException", "The request body is not valid UTF-8.")
    broken: list[str] = []
    request = _value(_declared(shape), body, "", broken)
    if broken:
        errors = "error" if len(broken) == 1 else "errors"
        raise ServiceError("ValidationException", f"{len(broken)} validation {errors} detected: {'; '.join(broken)}")
    return cast(Shape, request)


@cache
def _declared(shape: type[Shape]) -> Kind:
    """Return the member type of a shape; cached, because inspection is slow."""
    return kind_of(inspect.type_info(shape))


def is_utf8(body: bytes) -> bool:
    """Whether the bytes are valid UTF-8 (RFC 3629)."""
    if body.isascii():
        return True
    with suppress(UnicodeDecodeError):
        body.decode()
        return True
    return False


def _value(kind: Kind, raw: bytes, place: str, broken: list[str]) -> object:
    """Decode a value, and append a message to ``violations`` for each constraint that it violates."""
    value: object
    match kind.type:
        case inspect.StructType():
            return _structure(kind.type, _parse(_OBJECT, raw, place, "a JSON object"), place, broken)
        case inspect.ListType():
            value = _list(kind.type, raw, place, broken)
        case inspect.DictType(value_type=declared):
            value = _map(kind_of(declared), raw, place, broken)
        case _:
            value = _scalar(kind, raw, place)
    broken.extend(unmet(kind, value, place))
    return value


def _structure(declared: inspect.StructType, members: dict[str, Raw], place: str, broken: list[str]) -> object:
    """Decode a structure. Return None after any violation, because the request will be rejected anyway."""
    values: dict[str, object] = {}
    for field in declared.fields:
        name = field.encode_name
        inside = f"{place}.{name[0].lower()}{name[1:]}".removeprefix(".")
        raw = members.get(name)
        if raw is not None and not _is_null(raw):
            values[field.name] = _value(kind_of(field.type), raw, inside, broken)
        elif field.required:
            broken.append(null_at(inside))
    return None if broken else declared.cls(**values)


def _list(declared: inspect.ListType, raw: bytes, place: str, broken: list[str]) -> Sequence[object]:
    item = kind_of(declared.item_type)
    if isinstance(item.type, inspect.StructType):
        return _structures(item, item.type, _parse(_LIST, raw, place, "a JSON array"), place, broken)
    values = _texts(_TEXTS, raw, place, _LIST, "a JSON array")
    if declared.max_length is None or len(values) <= declared.max_length:  # otherwise the length is already an error
        broken.extend(unmet_by_each(item, values, values, place, "Member"))
    return values


def _structures(
    item: Kind, declared: inspect.StructType, elements: list[Raw], place: str, broken: list[str]
) -> Sequence[object]:
    """Decode a list of structures. There may be thousands, so valid ones without blobs use the fast decoder."""
    typed, values = json.Decoder(declared.cls), list[object]()
    has_blobs = any(isinstance(kind_of(field.type).type, inspect.BytesType) for field in declared.fields)
    for number, raw in enumerate(elements, start=1):
        if len(broken) >= ENOUGH_CLAUSES:
            break
        value: object
        try:
            value = None if has_blobs else typed.decode(raw)
        except UNREADABLE:
            value = None  # outside the handler: the exception must not become the context of a later one
        values.append(_element(item, raw, f"{place}.{number}.member", broken) if value is None else value)
    return values


def _element(item: Kind, raw: Raw, place: str, broken: list[str]) -> object:
    if _is_null(raw):
        broken.append(null_at(place))
        return None
    return _value(item, raw, place, broken)


def _map(item: Kind, raw: bytes, place: str, broken: list[str]) -> Mapping[str, object]:
    values = _texts(_TEXTS_BY_NAME, raw, place, _OBJECT, "a JSON object")
    broken.extend(unmet_by_each(item, values.values(), values, place, "Map value"))
    return values


def _texts(decoder: json.Decoder[T], raw: bytes, place: str, whole: json.Decoder[Any], expected: str) -> T:
    """Decode a list or map whose values are strings or null."""
    with suppress(*UNREADABLE):
        return decoder.decode(raw)
    _parse(whole, raw, place, expected)
    raise _mistyped(place, "a string")


def _scalar(kind: Kind, raw: bytes, place: str) -> object:
    match kind.type:
        case inspect.StrType() | inspect.LiteralType():
            return _parse(_TEXT, raw, place, "a string")
        case inspect.BytesType():
            return _blob(_parse(_TEXT, raw, place, "a string"), place)
        case inspect.BoolType():
            return _parse(_TRUTH, raw, place, "a boolean")
        case inspect.IntType():
            return _parse(_INTEGER, raw, place, "a 32-bit integer")
        case _:
            return _parse(_TIMESTAMP, raw, place, "a timestamp in seconds since the epoch")


def _blob(text: str, place: str) -> bytes:
    """Decode canonical base64 (RFC 4648, sections 3.5 and 4): padded, no other characters, no stray bits."""
    with suppress(ValueError):
        octets = a2b_base64(text, strict_mode=True)
        if b2a_base64(octets, newline=False) == text.encode():
            return octets
    raise _mistyped(place, "canonical base64")


def _parse(decoder: json.Decoder[T], raw: bytes, place: str, expected: str) -> T:
    with suppress(*UNREADABLE):
        return decoder.decode(raw)
    # Raised outside the handler: the decoder's exception may contain secret bytes and must not become the context.
    raise _mistyped(place, expected)


def _mistyped(place: str, expected: str) -> ServiceError:
    subject = f"The value at '{place}'" if place else "The request body"
    return ServiceError("SerializationException", f"{subject} is not {expected}.")


def _is_null(raw: Raw) -> bool:
    return bytes(raw) == b"null"
