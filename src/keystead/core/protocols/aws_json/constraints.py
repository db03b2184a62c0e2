"""The constraints of the service model, with the messages of AWS KMS (``spec/aws-json.md``, "Validation")."""

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cache
from typing import Any, Final

import msgspec
from msgspec import inspect

from keystead.core.protocols.aws_json.extension import OPERATIONS

LEAST_BODY_LIMIT: Final = 128 * 1024
"""Every operation accepts a body of this size. It is enough for nearly all, with whitespace and unknown members."""

MOST_BODY_LIMIT: Final = 1024 * 1024
"""No operation accepts more, because a front end buffers the body. Only for batches does the model allow more."""

UNBOUNDED_MEMBER: Final = 64 * 1024
"""Allowance for a member without a limit in the model, such as an encryption context. Service limits are far lower."""

OCTETS_PER_CHARACTER: Final = 2
"""Quotes, backslashes and line ends, which are frequent in policies, take two bytes in JSON."""

PUNCTUATION: Final = 8
"""Allowance for the quotes, colon, comma and spaces around one member or element."""

WORD: Final = 64
"""Allowance for a number, boolean or enum value."""
NOT_NULL: Final = "Member must not be null"


@cache
def body_limit(operation: str) -> int:
    """Return the maximum size in bytes of an operation's request body; raises KeyError for an unknown operation.

    The limit fits everything that the model allows in its usual encoding: base64 for blobs, few escapes in strings.
    """
    return min(max(LEAST_BODY_LIMIT, _octets(inspect.type_info(OPERATIONS[operation].input))), MOST_BODY_LIMIT)


def _octets(declared: inspect.Type) -> int:
    match kind_of(declared).type:
        case inspect.StructType(fields=fields):
            return sum(len(field.encode_name) + PUNCTUATION + _octets(field.type) for field in fields)
        case inspect.ListType(item_type=item, max_length=int(max_length)):
            return max_length * (_octets(item) + PUNCTUATION)
        case inspect.BytesType(max_length=int(max_length)):
            return 4 * (max_length // 3 + 1)
        case inspect.StrType(max_length=int(max_length)):
            return OCTETS_PER_CHARACTER * max_length
        case inspect.ListType() | inspect.DictType() | inspect.BytesType() | inspect.StrType():
            return UNBOUNDED_MEMBER
        case _:
            return WORD


class Kind(msgspec.Struct, frozen=True):
    """The type of a member, ignoring that it may be null, and its annotations in the service model."""

    type: inspect.Type
    notes: Mapping[str, Any] = msgspec.field(default_factory=dict)

    @property
    def secret(self) -> bool:
        """Whether error messages must omit the value: blobs, and members that the model marks as sensitive."""
        return isinstance(self.type, inspect.BytesType) or "sensitive" in self.notes


class Constraint(msgspec.Struct, frozen=True):
    """One constraint: its text in error messages, and its check."""

    demand: str
    holds: Callable[[Any], bool]


def kind_of(declared: inspect.Type) -> Kind:
    """Return the member type of a declared type, without its union with None."""
    match declared:
        case inspect.UnionType(types=(inner, inspect.NoneType())):
            return kind_of(inner)
        case inspect.Metadata(type=inner, extra=dict(notes)):
            return Kind(inner, notes)
        case _:
            return Kind(declared)


def constraints(kind: Kind) -> Iterator[Constraint]:
    """Yield the constraints of a member type, in the order in which AWS KMS reports them."""
    match kind.type:
        case inspect.LiteralType(values=values):
            yield Constraint(
                f"Member must satisfy enum value set: [{', '.join(map(str, values))}]", lambda value: value in values
            )
        case inspect.IntType(ge=low, le=high):
            yield from _range("value", low, high, lambda value: value)
        case inspect.StrType(min_length=low, max_length=high, pattern=pattern):
            yield from _range("length", low, high, len)
            if pattern is not None:
                demand = f"Member must satisfy regular expression pattern: {kind.notes['pattern']}"
                yield Constraint(demand, lambda value: re.search(pattern, value) is not None)
        case inspect.BytesType(min_length=low, max_length=high) | inspect.ListType(min_length=low, max_length=high):
            yield from _range("length", low, high, len)
        case _:
            return


def null_at(place: str) -> str:
    """Return the validation message for a missing required member."""
    return f"Value null at '{place}' failed to satisfy constraint: {NOT_NULL}"


def unmet(kind: Kind, value: object, place: str) -> Iterator[str]:
    """Return a validation message for each constraint that the value violates."""
    return (_clause(kind, value, place, each.demand) for each in constraints(kind) if not each.holds(value))


def unmet_by_each(kind: Kind, values: Collection[object], whole: object, place: str, noun: str) -> Iterator[str]:
    """Yield one message that lists all element constraints, if any element violates one or is null."""
    demanded = list(constraints(kind))
    if None in values:
        yield _clause(kind, whole, place, f"{noun} must satisfy constraint: [{NOT_NULL}]")
    elif not all(each.holds(value) for each in demanded for value in values):
        demands = ", ".join(each.demand for each in demanded)
        yield _clause(kind, whole, place, f"{noun} must satisfy constraint: [{demands}]")


def _range(noun: str, low: int | None, high: int | None, size: Callable[[Any], int]) -> Iterator[Constraint]:
    if high is not None:
        yield Constraint(f"Member must have {noun} less than or equal to {high}", lambda value: size(value) <= high)
    if low is not None:
        yield Constraint(f"Member must have {noun} greater than or equal to {low}", lambda value: size(value) >= low)


def _clause(kind: Kind, value: object, place: str, demand: str) -> str:
    quoted = "" if kind.secret else f"'{_format_value(value)}' "
    return f"Value {quoted}at '{place}' failed to satisfy constraint: {demand}"


def _format_value(value: object) -> str:
    match value:
        case list():  # no function call per element: a body may have 200,000
            texts = ["null" if each is None else str(each) for each in value]
            return f"[{', '.join(texts)}]"
        case dict():
            pairs = [f"{key}={'null' if each is None else each}" for key, each in value.items()]
            return f"{{{', '.join(pairs)}}}"
        case _:
            return str(value)
