"""Strict decoder for form-encoded request bodies. A body that could be read in two ways is rejected."""

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from types import MappingProxyType
from typing import Final, TypeAlias, TypeVar, cast
from urllib.parse import unquote_to_bytes

import msgspec
from msgspec import inspect

from keystead.core.protocols.aws_json.constraints import Kind, kind_of, null_at, unmet
from keystead.core.protocols.aws_json.model import Shape
from keystead.errors import ServiceError

CONTENT_TYPE: Final = "application/x-www-form-urlencoded"
STS: Final = "sts"
IAM: Final = "iam"
VERSIONS: Final[Mapping[str, str]] = MappingProxyType({STS: "2011-06-15", IAM: "2010-05-08"})
"""The value of the Version parameter for each service."""
LONGEST_BODY: Final = 131_072
"""Large enough for the longest policy with every character percent-encoded."""
_MOST: Final = 1_000
_NAME: Final = re.compile(r"[A-Za-z0-9]{1,128}(?:\.[A-Za-z0-9]{1,128}){0,7}")
"""Matches names such as ``Tags.member.1.Key``."""
_MAX_DIGITS: Final = 20
"""Python refuses to convert a number with thousands of digits."""
_MEMBER: Final = "member"
_ENCODED: Final = re.compile(rb"(?:[^%]|%[0-9A-Fa-f]{2})*")
UNPRINTABLE: Final = re.compile("[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
"""Matches characters that an XML response cannot contain."""

Value: TypeAlias = "str | Mapping[str, Value] | Sequence[Value]"
S = TypeVar("S", bound=Shape)


class Form(msgspec.Struct, frozen=True):
    """A decoded request. ``repr`` omits the parameters, because some are secret."""

    service: str
    """``STS`` or ``IAM``."""
    action: str
    parameters: Mapping[str, Value]
    """Nested by the dots in their names, but not yet converted to their types."""

    def __repr__(self) -> str:
        return f"Form({self.service}:{self.action})"


def decode(body: bytes) -> Form:
    """Decode a request body.

    Raises ServiceError InvalidAction if the action is missing or the API version is unknown, or ValidationError if the
    form is malformed or too long.
    """
    if len(body) > LONGEST_BODY or body.count(b"&") >= _MOST:
        raise invalid("The request is too long.")
    texts: dict[str, str] = {}
    for pair in body.split(b"&"):
        name, equals, value = pair.partition(b"=")
        decoded = _text(name)
        if not equals or decoded in texts:
            raise invalid("The request must be a form in which each parameter has exactly one value.")
        texts[decoded] = _text(value)
    action, version = texts.pop("Action", ""), texts.pop("Version", "")
    for service, known in VERSIONS.items():
        if version == known and action:
            return Form(service, action, _nested(texts))
    raise ServiceError("InvalidAction", "The request must have an Action and a supported Version of STS or IAM.")


def invalid(message: str) -> ServiceError:
    """Return the error for a request that the service model does not allow."""
    return ServiceError("ValidationError", message)


def _text(encoded: bytes) -> str:
    if _ENCODED.fullmatch(encoded) is None:
        raise invalid("A parameter is not percent-encoded.")
    try:
        text = unquote_to_bytes(encoded.replace(b"+", b" ")).decode()
    except UnicodeDecodeError:
        raise invalid("A parameter is not valid UTF-8.") from None
    if UNPRINTABLE.search(text):
        raise invalid("A parameter has a character that is not allowed.")
    return text


def _nested(texts: Mapping[str, str]) -> dict[str, Value]:
    """Return the parameters as the structures and lists that their dotted names describe."""
    root: dict[str, object] = {}
    for name, text in texts.items():
        if _NAME.fullmatch(name) is None:
            raise invalid("The name of a parameter is not well formed.")
        *path, last = name.split(".")
        inner = root
        for part in path:
            found = inner.setdefault(part, {})
            if not isinstance(found, dict):
                raise invalid(f"The parameter {part} is both a string and a structure.")
            inner = found
        if last in inner:
            raise invalid(f"The parameter {name} is both a string and a structure.")
        inner[last] = text
    return {name: _listed(value) for name, value in root.items()}


def _listed(value: object) -> Value:
    """Replace each structure whose only member is ``member`` with a list."""
    if not isinstance(value, dict):
        return cast(str, value)
    members = value.get(_MEMBER) if len(value) == 1 else None
    if not isinstance(members, dict):
        return {name: _listed(inner) for name, inner in value.items()}
    places = [str(number) for number in range(1, len(members) + 1)]
    if not members.keys() <= set(places):
        raise invalid("The members of a list are not numbered from 1.")
    return [_listed(members[place]) for place in places]


def parameters(form: Form, shape: type[S]) -> S:
    """Convert the parameters to the request shape of the service model; raises ServiceError ValidationError.

    An unknown parameter is rejected rather than ignored, because it might be meant to restrict the request.
    """
    declared = _declared(shape)
    unknown = form.parameters.keys() - declared.keys()
    if unknown:
        raise invalid(f"{form.action} has no parameter {min(unknown)}.")
    given = {name: _with_empty_list(declared[name].type, value) for name, value in form.parameters.items()}
    try:
        request = msgspec.convert(given, shape, strict=False)
    except msgspec.ValidationError as error:
        clauses = list(_clauses(declared, given)) or [str(error)]
        errors = "error" if len(clauses) == 1 else "errors"
        raise invalid(f"{len(clauses)} validation {errors} detected: {'; '.join(clauses)}") from None
    if len(request.present()) < len(given):  # msgspec treats the string "null" as a missing number or list
        raise invalid("A number or a list must not be null.")
    return request


@cache
def _declared(shape: type[Shape]) -> Mapping[str, inspect.Field]:
    """Return the members of a shape by parameter name."""
    return {field.encode_name: field for field in cast(inspect.StructType, inspect.type_info(shape)).fields}


def _with_empty_list(declared: inspect.Type, value: Value) -> Value:
    """Convert an empty string to an empty list if a list is expected, because clients encode empty lists that way."""
    return [] if value == "" and isinstance(kind_of(declared).type, inspect.ListType) else value


def _clauses(declared: Mapping[str, inspect.Field], given: Mapping[str, Value]) -> Iterator[str]:
    """Yield each violated constraint in AWS's wording, for top-level parameters only."""
    for name, field in declared.items():
        place, value, kind = f"{name[:1].lower()}{name[1:]}", given.get(name), kind_of(field.type)
        if value is None:
            if field.required:
                yield null_at(place)
        elif isinstance(kind.type, inspect.IntType):
            yield from _clauses_of_number(kind, value, place)
        elif isinstance(value, str) is isinstance(kind.type, inspect.StrType | inspect.LiteralType):
            yield from unmet(kind, value, place)


def _clauses_of_number(kind: Kind, value: Value, place: str) -> Iterator[str]:
    if isinstance(value, str) and value.isascii() and value.isdecimal() and len(value) <= _MAX_DIGITS:
        yield from unmet(kind, int(value), place)
    else:
        yield f"Value at '{place}' failed to satisfy constraint: Member must be a number"
