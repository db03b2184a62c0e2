"""Values on both sides of every constraint in the service model, with the clauses of the expected errors.

They derive from botocore's model alone: a value at a bound is valid, a value just beyond it is not, and a request has
at most one invalid value. No code of Keystead is used, so both cannot share a mistake.
"""

import re
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from botocore.model import ListShape, Shape, StructureShape

NOT_NULL = "Member must not be null"
PATTERN_TEMPLATES = {
    "AccountIdType": ("", "1", ""),
    "CloudHsmClusterIdType": ("cluster-", "a", ""),
    "GrantConstraintSourceArnType": ("arn:aws:a::123456789012:", "a", ""),
    "RegionType": ("us-east-", "1", ""),
    "ServicePrincipalType": ("a.b.", "c", ""),
    "XksProxyAuthenticationAccessKeyIdType": ("", "A", ""),
    "XksProxyUriEndpointType": ("https://", "a", ""),
    "XksProxyUriPathType": ("/", "a", "/kms/xks/v1"),
    "XksProxyVpcEndpointServiceNameType": ("com.amazonaws.vpce.us-east-1.vpce-svc-", "a", ""),
}
"""Prefix, filler and suffix of a matching string, for patterns that plain letters do not match."""
FORBIDDEN_CHARACTERS = " !\u0100-"
"""Every pattern forbids at least one of these characters."""


class Case(NamedTuple):
    """A value or request, and the clauses of the expected error; none if it is valid."""

    value: Any
    clauses: list[str]


def generate_cases(shape: Shape, path: str = "") -> Iterator[Case]:
    """Yield cases for each constraint on the shape and its members."""
    if isinstance(shape, StructureShape):
        yield from _generate_structure_cases(shape, path)
    elif isinstance(shape, ListShape):
        yield from _generate_list_cases(shape, path)
    else:
        for value in _generate_boundary_values(shape):
            yield Case(
                value,
                [
                    _format_clause(shape, value, path, constraint)
                    for constraint in list_violated_constraints(shape, value)
                ],
            )


def make_minimal_value(shape: Shape) -> Any:
    """Return the smallest valid value."""
    if isinstance(shape, StructureShape):
        return {name: make_minimal_value(shape.members[name]) for name in shape.required_members}
    if isinstance(shape, ListShape):
        return [make_minimal_value(shape.member)]
    minimum: int = shape.metadata.get("min", 1)
    made: dict[str, Any] = {
        "blob": bytes(minimum),
        "boolean": False,
        "map": {},
        "string": next(iter(shape.metadata.get("enum", ())), _make_shortest_string(shape, minimum)),
    }
    return made.get(shape.type_name, minimum)


def list_violated_constraints(shape: Shape, value: Any) -> list[str]:
    """Return the clauses of the constraints that a value violates."""
    return [constraint for constraint, holds in _list_constraints(shape).items() if not holds(value)]


def _list_constraints(shape: Shape) -> dict[str, Callable[[Any], bool]]:
    """Return a predicate for each constraint of a value, keyed by its clause and in the service's order."""
    limits, found = shape.metadata, {}
    noun, size = ("value", int) if shape.type_name in {"integer", "long"} else ("length", len)
    if "enum" in limits:
        values = sorted(limits["enum"])
        found[f"Member must satisfy enum value set: [{', '.join(values)}]"] = lambda value: value in values
    if "max" in limits:
        maximum = limits["max"]
        found[f"Member must have {noun} less than or equal to {maximum}"] = lambda value: size(value) <= maximum
    if "min" in limits:
        minimum = limits["min"]
        found[f"Member must have {noun} greater than or equal to {minimum}"] = lambda value: size(value) >= minimum
    if "pattern" in limits:
        matches = re.compile(limits["pattern"], re.ASCII).fullmatch
        found[f"Member must satisfy regular expression pattern: {limits['pattern']}"] = lambda value: bool(
            matches(value)
        )
    return found


def _generate_structure_cases(shape: StructureShape, path: str) -> Iterator[Case]:
    required = make_minimal_value(shape)
    for name, member in shape.members.items():
        inside = f"{path}.{name[0].lower()}{name[1:]}".removeprefix(".")
        if name in required:
            without = {other: value for other, value in required.items() if other != name}
            yield Case(without, [f"Value null at '{inside}' failed to satisfy constraint: {NOT_NULL}"])
        for value, clauses in generate_cases(member, inside):
            yield Case({**required, name: value}, clauses)


def _generate_list_cases(shape: ListShape, path: str) -> Iterator[Case]:
    element, limits = make_minimal_value(shape.member), shape.metadata
    for size in {limits.get("min", 0), limits.get("min", 1) - 1, limits.get("max", 0), limits.get("max", -1) + 1} - {
        -1
    }:
        value = [element] * size
        yield Case(
            value,
            [_format_clause(shape, value, path, constraint) for constraint in list_violated_constraints(shape, value)],
        )
    if isinstance(shape.member, StructureShape):
        for value, clauses in generate_cases(shape.member, f"{path}.1.member"):
            yield Case([value], clauses)
        return
    every = f"Member must satisfy constraint: [{', '.join(_list_constraints(shape.member))}]"
    for value in _generate_boundary_values(shape.member):
        yield Case(
            [value],
            [_format_clause(shape, [value], path, every)] if list_violated_constraints(shape.member, value) else [],
        )


def _generate_boundary_values(shape: Shape) -> Iterator[Any]:
    """Yield values at and just beyond the bounds of a scalar shape."""
    limits = shape.metadata
    sizes = {
        size
        for name, step in (("min", -1), ("max", 1))
        if name in limits
        for size in (limits[name], limits[name] + step)
    }
    match shape.type_name:
        case "integer" | "long":
            yield from sizes
        case "blob":
            yield from (bytes(size) for size in sizes if size >= 0)
        case "string" if "enum" in limits:
            yield "NONE_OF_THEM"
        case "string":
            yield from (_make_string(shape, size) for size in sizes if size >= 0)
            if "pattern" in limits:
                yield _make_nonmatching_string(shape)
        case _:
            return


def _make_string(shape: Shape, size: int) -> str:
    """Return text that matches the pattern, of this size if possible."""
    begin, filler, end = PATTERN_TEMPLATES.get(shape.name, ("", "a", ""))
    if 0 < size < len(begin) + len(filler) + len(end):
        return (begin + filler)[:size]
    return begin + filler * (size - len(begin) - len(end)) + end if size else ""


def _make_shortest_string(shape: Shape, minimum: int) -> str:
    """Return matching text of this size, or the shortest longer one."""
    text = _make_string(shape, minimum)
    return "".join(PATTERN_TEMPLATES.get(shape.name, (text,))) if list_violated_constraints(shape, text) else text


def _make_nonmatching_string(shape: Shape) -> str:
    """Return text of a valid length that does not match the pattern."""
    text = _make_string(shape, shape.metadata.get("min", 1))
    for character in FORBIDDEN_CHARACTERS:
        changed = text[:-1] + character
        if re.fullmatch(shape.metadata["pattern"], changed, re.ASCII) is None:
            return changed
    message = f"no value breaks the pattern of {shape.name}: name a character in FORBIDDEN_CHARACTERS"
    raise AssertionError(message)


def _format_clause(shape: Shape, value: Any, path: str, constraint: str) -> str:
    hidden = shape.type_name == "blob" or shape.metadata.get("sensitive")
    quoted = "" if hidden else f"'{_quote(value)}' "
    return f"Value {quoted}at '{path}' failed to satisfy constraint: {constraint}"


def _quote(value: Any) -> str:
    if isinstance(value, list):
        return f"[{', '.join(map(_quote, value))}]"
    if isinstance(value, dict):
        return f"{{{', '.join(f'{name}={_quote(each)}' for name, each in value.items())}}}"
    return str(value)
