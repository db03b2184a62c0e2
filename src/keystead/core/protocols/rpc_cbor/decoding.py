"""Translates the body of a request to JSON, for the decoder that validates it."""

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import cache
from math import isfinite
from typing import Any, Final

from cbor2 import CBORTag, undefined
from msgspec import inspect, json

from keystead.core.encoding import load_cbor_of_client
from keystead.core.protocols.aws_json.constraints import get_member_type
from keystead.core.protocols.aws_json.model import Shape
from keystead.errors import FormatError, ServiceError

MAX_STRUCTURES_PER_LIST: Final = 1_024
"""More than the largest batch. An empty structure takes one byte to send, but microseconds to translate."""
_FIRST_MAP_BYTE: Final = b"\xa0"
_FIRST_BYTE_AFTER_MAPS: Final = b"\xc0"
_TYPES_OF_OPTIONAL_TEXT: Final = frozenset({str, type(None), type(undefined)})
_EXPECTED_TYPES: Final[Mapping[type[inspect.Type], tuple[type, str]]] = {
    inspect.StructType: (dict, "a map"),
    inspect.DictType: (dict, "a map"),
    inspect.ListType: (list, "an array"),
    inspect.StrType: (str, "a text string"),
    inspect.LiteralType: (str, "a text string"),
    inspect.BytesType: (bytes, "a byte string"),
    inspect.BoolType: (bool, "a boolean"),
    inspect.IntType: (int, "an integer"),
    inspect.UnionType: (CBORTag, "a timestamp with tag 1"),
}


def is_cbor_map(body: bytes) -> bool:
    """Whether a body begins like a CBOR map. No UTF-8 text does, so no body is a request in both protocols."""
    return _FIRST_MAP_BYTE <= body < _FIRST_BYTE_AFTER_MAPS


def translate_request(shape: type[Shape], body: bytes) -> bytes:
    """Return the JSON for a body.

    Raises:
        ServiceError: SerializationException unless it is a map whose members have their types;
            RequestEntityTooLargeException if a list has too many structures.
    """
    value = None
    with suppress(FormatError):  # its context may contain secret bytes, and must not become ours
        value = load_cbor_of_client(body)
    if value is None:
        raise ServiceError("SerializationException", "The request body is not one CBOR map within the limits.")
    return json.encode(_translate(_inspect_shape(shape), value, ""))


@cache
def _inspect_shape(shape: type[Shape]) -> inspect.Type:
    return inspect.type_info(shape)


def _translate(declared: inspect.Type, value: Any, path: str) -> object:  # noqa: ANN401 - its type is checked here
    """Return a value for the JSON encoder. JSON has fewer types: it would pass a blob for a string, or NaN for null."""
    if value is None or value is undefined:
        return None
    kind = get_member_type(declared).type
    expected, description = _EXPECTED_TYPES[type(kind)]
    if not _has_type(value, expected):
        raise _build_type_error(path, description)
    match kind:
        case inspect.StructType(fields=fields):
            members = {field.encode_name: field.type for field in fields if field.encode_name in value}
            return {
                name: _translate(member, value[name], f"{path}.{name[0].lower()}{name[1:]}")
                for name, member in members.items()
            }
        case inspect.DictType(value_type=member):
            return dict(zip(value, _translate_elements(member, value.values(), lambda _: path), strict=True))
        case inspect.ListType(item_type=member):
            return _translate_elements(member, value, lambda number: f"{path}.{number}.member")
        case _:
            return value.value if expected is CBORTag else value


def _translate_elements(
    declared: inspect.Type, elements: Collection[object], format_path: Callable[[int], str]
) -> list[object]:
    """Translate the elements of a list or map. Only structures take work, so they are counted first."""
    expected, description = _EXPECTED_TYPES[type(get_member_type(declared).type)]
    if expected is str:
        for number, element in enumerate(elements, start=1):
            if type(element) not in _TYPES_OF_OPTIONAL_TEXT:
                raise _build_type_error(format_path(number), description)
        return [None if element is undefined else element for element in elements]
    if len(elements) > MAX_STRUCTURES_PER_LIST:
        message = f"A list in the request body has more than {MAX_STRUCTURES_PER_LIST} structures."
        raise ServiceError("RequestEntityTooLargeException", message)
    return [_translate(declared, element, format_path(number)) for number, element in enumerate(elements, start=1)]


def _build_type_error(path: str, description: str) -> ServiceError:
    subject = f"The value at '{path.removeprefix('.')}'" if path else "The request body"
    return ServiceError("SerializationException", f"{subject} is not {description}.")


def _has_type(value: object, expected: type) -> bool:
    """Whether a value has exactly this type. A map must have text as keys, and a timestamp must be a finite number."""
    if type(value) is not expected:
        return False
    if isinstance(value, CBORTag):
        return type(value.value) in {int, float} and isfinite(value.value)
    return not isinstance(value, dict) or all(isinstance(name, str) for name in value)
