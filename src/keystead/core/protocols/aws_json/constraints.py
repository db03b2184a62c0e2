"""The constraints of the service model, with the messages of AWS KMS (``spec/aws-json.md``, "Validation")."""

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cache
from typing import Any, Final

import msgspec
from msgspec import inspect

from keystead.core.protocols.aws_json.extension import OPERATIONS

MIN_BODY_SIZE_LIMIT_BYTES: Final = 128 * 1024
"""Every operation accepts a body of this size. It is enough for nearly all, with whitespace and unknown members."""

MAX_REQUEST_BODY_BYTES: Final = 1024 * 1024
"""No operation accepts a larger body, because a front end buffers it in memory. Only batch operations could be larger
under the service model.
"""

ASSUMED_MAX_FIELD_BYTES: Final = 64 * 1024
"""Allowance for a member without a limit in the model, such as an encryption context. Service limits are far lower."""

ASSUMED_JSON_BYTES_PER_CHARACTER: Final = 2
"""Quotes, backslashes and line ends, which are frequent in policies, take two bytes in JSON."""

JSON_PUNCTUATION_ALLOWANCE_BYTES: Final = 8
"""Allowance for the quotes, colon, comma and spaces around one member or element."""

ASSUMED_MAX_JSON_SCALAR_BYTES: Final = 64
"""Allowance for a number, boolean or enum value."""
NOT_NULL_CONSTRAINT: Final = "Member must not be null"


@cache
def get_body_limit(operation: str) -> int:
    """Return the maximum size in bytes of an operation's request body; raises KeyError for an unknown operation.

    The limit is estimated from the largest request that the KMS service model allows, assuming base64 for blobs and two
    bytes for each character of a string. It never exceeds MAX_REQUEST_BODY_BYTES.
    """
    return min(
        max(MIN_BODY_SIZE_LIMIT_BYTES, _estimate_max_bytes(inspect.type_info(OPERATIONS[operation].input))),
        MAX_REQUEST_BODY_BYTES,
    )


def _estimate_max_bytes(declared: inspect.Type) -> int:
    match get_member_type(declared).type:
        case inspect.StructType(fields=fields):
            return sum(
                len(field.encode_name) + JSON_PUNCTUATION_ALLOWANCE_BYTES + _estimate_max_bytes(field.type)
                for field in fields
            )
        case inspect.ListType(item_type=item, max_length=int(max_length)):
            return max_length * (_estimate_max_bytes(item) + JSON_PUNCTUATION_ALLOWANCE_BYTES)
        case inspect.BytesType(max_length=int(max_length)):
            return 4 * (max_length // 3 + 1)
        case inspect.StrType(max_length=int(max_length)):
            return ASSUMED_JSON_BYTES_PER_CHARACTER * max_length
        case inspect.ListType() | inspect.DictType() | inspect.BytesType() | inspect.StrType():
            return ASSUMED_MAX_FIELD_BYTES
        case _:
            return ASSUMED_MAX_JSON_SCALAR_BYTES


class MemberType(msgspec.Struct, frozen=True):
    """The type of a member, ignoring that it may be null, and its annotations in the service model."""

    type: inspect.Type
    annotations: Mapping[str, Any] = msgspec.field(default_factory=dict)

    @property
    def is_sensitive(self) -> bool:
        """Whether error messages must omit the value: blobs, and members that the model marks as sensitive."""
        return isinstance(self.type, inspect.BytesType) or "sensitive" in self.annotations


class Constraint(msgspec.Struct, frozen=True):
    """One constraint: its text in error messages, and its check."""

    description: str
    is_satisfied_by: Callable[[Any], bool]


def get_member_type(declared: inspect.Type) -> MemberType:
    """Return the type information for a field's annotation. An optional type ``X | None`` is treated as ``X``."""
    match declared:
        case inspect.UnionType(types=(inner, inspect.NoneType())):
            return get_member_type(inner)
        case inspect.Metadata(type=inner, extra=dict(notes)):
            return MemberType(inner, notes)
        case _:
            return MemberType(declared)


def iter_constraints(kind: MemberType) -> Iterator[Constraint]:
    """Yield the constraints of a member type, in the order in which AWS KMS reports them."""
    match kind.type:
        case inspect.LiteralType(values=values):
            yield Constraint(
                f"Member must satisfy enum value set: [{', '.join(map(str, values))}]", lambda value: value in values
            )
        case inspect.IntType(ge=low, le=high):
            yield from _iter_range_constraints("value", low, high, lambda value: value)
        case inspect.StrType(min_length=low, max_length=high, pattern=pattern):
            yield from _iter_range_constraints("length", low, high, len)
            if pattern is not None:
                description = f"Member must satisfy regular expression pattern: {kind.annotations['pattern']}"
                # Matching can take 100 bytes for each character, and so long a value already fails for its length.
                max_matched = max(high or MAX_REQUEST_BODY_BYTES, ASSUMED_MAX_FIELD_BYTES)
                yield Constraint(description, lambda value: len(value) > max_matched or bool(re.search(pattern, value)))
        case inspect.BytesType(min_length=low, max_length=high) | inspect.ListType(min_length=low, max_length=high):
            yield from _iter_range_constraints("length", low, high, len)
        case _:
            return


def format_null_violation(json_path: str) -> str:
    """Return the validation message for a missing required member."""
    return f"Value null at '{json_path}' failed to satisfy constraint: {NOT_NULL_CONSTRAINT}"


def find_violations(kind: MemberType, value: object, json_path: str) -> Iterator[str]:
    """Return a validation message for each constraint that the value violates."""
    return (
        _format_violation(kind, value, json_path, each.description)
        for each in iter_constraints(kind)
        if not each.is_satisfied_by(value)
    )


def find_element_violations(
    kind: MemberType, values: Collection[object], whole: object, json_path: str, noun: str
) -> Iterator[str]:
    """Yield a single validation message if any value in a list or map is null or invalid.

    For an invalid value, the message lists all constraints on the values, not only the violated ones.
    """
    element_constraints = list(iter_constraints(kind))
    if None in values:
        yield _format_violation(kind, whole, json_path, f"{noun} must satisfy constraint: [{NOT_NULL_CONSTRAINT}]")
    elif not all(each.is_satisfied_by(value) for each in element_constraints for value in values):
        descriptions = ", ".join(each.description for each in element_constraints)
        yield _format_violation(kind, whole, json_path, f"{noun} must satisfy constraint: [{descriptions}]")


def _iter_range_constraints(
    noun: str, low: int | None, high: int | None, size: Callable[[Any], int]
) -> Iterator[Constraint]:
    if high is not None:
        yield Constraint(f"Member must have {noun} less than or equal to {high}", lambda value: size(value) <= high)
    if low is not None:
        yield Constraint(f"Member must have {noun} greater than or equal to {low}", lambda value: size(value) >= low)


def _format_violation(kind: MemberType, value: object, json_path: str, description: str) -> str:
    quoted = "" if kind.is_sensitive else f"'{_format_value(value)}' "
    return f"Value {quoted}at '{json_path}' failed to satisfy constraint: {description}"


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
