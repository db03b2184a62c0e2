"""Strict decoder for form-encoded request bodies. A body that could be read in two ways is rejected."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from types import MappingProxyType
from typing import Final, TypeAlias, cast
from urllib.parse import unquote_to_bytes

import msgspec
from msgspec import inspect

from keystead.core.protocols.aws_json.constraints import (
    MemberType,
    find_violations,
    format_null_violation,
    get_member_type,
    iter_constraints,
)
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.xml_writer import FORBIDDEN_CHARACTER
from keystead.errors import ServiceError

CONTENT_TYPE: Final = "application/x-www-form-urlencoded"
FORM_PATHS: Final = frozenset((b"/", b"//"))
"""Vault and Consul forward a login to ``//``. Signature Version 4 normalizes that path to ``/``."""
STS_SERVICE_NAME: Final = "sts"
IAM_SERVICE_NAME: Final = "iam"
API_VERSIONS: Final[Mapping[str, str]] = MappingProxyType(
    {STS_SERVICE_NAME: "2011-06-15", IAM_SERVICE_NAME: "2010-05-08"}
)
"""The value of the Version parameter for each service."""
MAX_BODY_BYTES: Final = 131_072
"""Large enough for the longest policy with every character percent-encoded."""
_MAX_PARAMETERS: Final = 1_000
_PARAMETER_NAME_PATTERN: Final = re.compile(r"[A-Za-z0-9]{1,128}(?:\.[A-Za-z0-9]{1,128}){0,7}")
"""Matches names such as ``Tags.member.1.Key``."""
_INTEGER_PATTERN: Final = re.compile(r"0|-?[1-9][0-9]{0,19}")
"""Bounded, because Python refuses to convert a number with thousands of digits."""
_TYPE_DESCRIPTIONS: Final[Mapping[type, str]] = {
    inspect.BoolType: "true or false",
    inspect.IntType: "a number",
    inspect.ListType: "a list",
    inspect.StructType: "a structure",
}
_LIST_MEMBER_NAME: Final = "member"
_INVALID_ESCAPE_PATTERN: Final = re.compile(rb"%(?![0-9A-Fa-f]{2})")

Value: TypeAlias = "str | Mapping[str, Value] | Sequence[Value]"


class DecodedQueryRequest(msgspec.Struct, frozen=True):
    """A decoded request. ``repr`` omits the parameters, because some are secret."""

    service: str
    """``STS_SERVICE_NAME`` or ``IAM_SERVICE_NAME``."""
    action: str
    parameters: Mapping[str, Value]
    """Nested by the dots in their names, but not yet converted to their types."""

    def __repr__(self) -> str:
        return f"Form({self.service}:{self.action})"


def decode(body: bytes) -> DecodedQueryRequest:
    """Decode a request body.

    Raises ServiceError InvalidAction if the action is missing or the API version is unknown, or ValidationError if the
    form is malformed or too long.
    """
    if len(body) > MAX_BODY_BYTES or body.count(b"&") >= _MAX_PARAMETERS:
        raise build_validation_error("The request is too long.")
    values: dict[str, str] = {}
    for pair in body.split(b"&"):
        name, equals, value = pair.partition(b"=")
        decoded = _decode_component(name)
        if not equals or decoded in values:
            raise build_validation_error("The request must be form-encoded, with exactly one value for each parameter.")
        values[decoded] = _decode_component(value)
    action, version = values.pop("Action", ""), values.pop("Version", "")
    for service, known_version in API_VERSIONS.items():
        if version == known_version and action:
            return DecodedQueryRequest(service, action, _nest_parameters(values))
    raise ServiceError("InvalidAction", "The request must have an Action and a supported Version of STS or IAM.")


def build_validation_error(message: str) -> ServiceError:
    """Return the error for a request that the service model does not allow."""
    return ServiceError("ValidationError", message)


def _decode_component(encoded: bytes) -> str:
    if _INVALID_ESCAPE_PATTERN.search(encoded):
        raise build_validation_error("A parameter is not percent-encoded.")
    try:
        text = unquote_to_bytes(encoded.replace(b"+", b" ")).decode()
    except UnicodeDecodeError:
        raise build_validation_error("A parameter is not valid UTF-8.") from None
    if FORBIDDEN_CHARACTER.search(text):
        raise build_validation_error("A parameter has a character that is not allowed.")
    return text


def _nest_parameters(texts: Mapping[str, str]) -> dict[str, Value]:
    """Return the parameters as the structures and lists that their dotted names describe."""
    root: dict[str, object] = {}
    for name, text in texts.items():
        if _PARAMETER_NAME_PATTERN.fullmatch(name) is None:
            raise build_validation_error("The name of a parameter is not well formed.")
        *path, last = name.split(".")
        inner = root
        for part in path:
            child = inner.setdefault(part, {})
            if not isinstance(child, dict):
                raise build_validation_error(f"The parameter {part} is both a string and a structure.")
            inner = child
        if last in inner:
            raise build_validation_error(f"The parameter {name} is both a string and a structure.")
        inner[last] = text
    return {name: _convert_lists(value) for name, value in root.items()}


def _convert_lists(value: object) -> Value:
    """Turn the parameters ``Name.member.1``, ``Name.member.2`` and so on into lists, at every level of nesting."""
    if not isinstance(value, dict):
        return cast(str, value)
    members = value.get(_LIST_MEMBER_NAME) if len(value) == 1 else None
    if not isinstance(members, dict):
        return {name: _convert_lists(inner) for name, inner in value.items()}
    indexes = [str(number) for number in range(1, len(members) + 1)]
    if not members.keys() <= set(indexes):
        raise build_validation_error("The members of a list are not numbered from 1.")
    return [_convert_lists(members[index]) for index in indexes]


def convert_parameters[S: Shape](form: DecodedQueryRequest, shape: type[S]) -> S:
    """Convert the parameters to the request shape of the service model; raises ServiceError ValidationError.

    An unknown parameter is rejected rather than ignored, because it might be meant to restrict the request.
    """
    declared = _index_fields(shape)
    unknown = form.parameters.keys() - declared.keys()
    if unknown:
        raise build_validation_error(f"{form.action} has no parameter {min(unknown)}.")
    given = {name: _convert_empty_string_to_list(declared[name].type, value) for name, value in form.parameters.items()}
    try:
        request = msgspec.convert(given, shape, strict=False)
    except msgspec.ValidationError:
        clauses = list(_describe_violations(declared.values(), given, "")) or ["A parameter has an invalid value"]
        errors = "error" if len(clauses) == 1 else "errors"
        raise build_validation_error(f"{len(clauses)} validation {errors} detected: {'; '.join(clauses)}") from None
    if len(request.list_present_members()) < len(given):  # msgspec treats the string "null" as a missing number or list
        raise build_validation_error("Numeric parameters and list parameters must not have the value 'null'.")
    return request


@cache
def _index_fields(shape: type[Shape]) -> Mapping[str, inspect.Field]:
    """Return the members of a shape by parameter name."""
    return {field.encode_name: field for field in cast(inspect.StructType, inspect.type_info(shape)).fields}


def _convert_empty_string_to_list(declared: inspect.Type, value: Value) -> Value:
    """Convert an empty string to an empty list if a list is expected, because clients encode empty lists that way."""
    return [] if value == "" and isinstance(get_member_type(declared).type, inspect.ListType) else value


def _describe_violations(fields: Iterable[inspect.Field], given: Mapping[str, Value], prefix: str) -> Iterator[str]:
    """Yield each constraint that the members of a structure violate, in AWS's wording."""
    for field in fields:
        name = field.encode_name
        path = f"{prefix}{name[:1].lower()}{name[1:]}"
        if name in given:
            yield from _describe_value_violations(get_member_type(field.type), given[name], path)
        elif field.required:
            yield format_null_violation(path)


def _describe_value_violations(kind: MemberType, value: Value, path: str) -> Iterator[str]:
    match kind.type, value:
        case inspect.StructType(fields=fields), dict():
            yield from _describe_violations(fields, value, f"{path}.")
        case inspect.ListType(item_type=item_type), list():
            # Without the list itself, whose structures would be shown in Python's notation.
            violated = [each for each in iter_constraints(kind) if not each.is_satisfied_by(value)]
            yield from [f"Value at '{path}' failed to satisfy constraint: {each.description}" for each in violated]
            for number, item in enumerate(value, 1):
                yield from _describe_value_violations(get_member_type(item_type), item, f"{path}.{number}.member")
        case inspect.IntType(), str() if _INTEGER_PATTERN.fullmatch(value):
            yield from find_violations(kind, int(value), path)
        case inspect.StrType() | inspect.LiteralType(), str():
            yield from find_violations(kind, value, path)
        case inspect.BoolType(), str() if value.lower() in ("true", "false", "1", "0"):
            pass
        case _:
            expected = _TYPE_DESCRIPTIONS.get(type(kind.type), "a string")
            yield f"Value at '{path}' failed to satisfy constraint: Member must be {expected}"
