"""Values on both sides of every constraint in the service model, with the clauses of the expected errors.

They derive from botocore's model alone: a value at a bound is valid, a value just beyond it is not, and a request has
at most one invalid value. No code of Keystead is used, so both cannot share a mistake.
"""

import re
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from botocore.model import ListShape, Shape, StructureShape

NOT_NULL = "Member must not be null"
FORMS = {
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
STRANGERS = " !\u0100-"
"""Every pattern forbids at least one of these characters."""


class Case(NamedTuple):
    """A value or request, and the clauses of the expected error; none if it is valid."""

    value: Any
    clauses: list[str]


def cases(shape: Shape, place: str = "") -> Iterator[Case]:
    """Yield cases for each constraint on the shape and its members."""
    if isinstance(shape, StructureShape):
        yield from _of_structure(shape, place)
    elif isinstance(shape, ListShape):
        yield from _of_list(shape, place)
    else:
        for value in _scalars(shape):
            yield Case(value, [_clause(shape, value, place, demand) for demand in violated(shape, value)])


def sample(shape: Shape) -> Any:
    """Return the smallest valid value."""
    if isinstance(shape, StructureShape):
        return {name: sample(shape.members[name]) for name in shape.required_members}
    if isinstance(shape, ListShape):
        return [sample(shape.member)]
    least: int = shape.metadata.get("min", 1)
    made: dict[str, Any] = {
        "blob": bytes(least),
        "boolean": False,
        "map": {},
        "string": next(iter(shape.metadata.get("enum", ())), _least_text(shape, least)),
    }
    return made.get(shape.type_name, least)


def violated(shape: Shape, value: Any) -> list[str]:
    """Return the clauses of the constraints that a value violates."""
    return [demand for demand, holds in _constraints(shape).items() if not holds(value)]


def _constraints(shape: Shape) -> dict[str, Callable[[Any], bool]]:
    """Return a predicate for each constraint of a value, keyed by its clause and in the service's order."""
    limits, found = shape.metadata, {}
    noun, size = ("value", int) if shape.type_name in {"integer", "long"} else ("length", len)
    if "enum" in limits:
        values = sorted(limits["enum"])
        found[f"Member must satisfy enum value set: [{', '.join(values)}]"] = lambda value: value in values
    if "max" in limits:
        most = limits["max"]
        found[f"Member must have {noun} less than or equal to {most}"] = lambda value: size(value) <= most
    if "min" in limits:
        least = limits["min"]
        found[f"Member must have {noun} greater than or equal to {least}"] = lambda value: size(value) >= least
    if "pattern" in limits:
        matches = re.compile(limits["pattern"], re.ASCII).fullmatch
        found[f"Member must satisfy regular expression pattern: {limits['pattern']}"] = lambda value: bool(
            matches(value)
        )
    return found


def _of_structure(shape: StructureShape, place: str) -> Iterator[Case]:
    required = sample(shape)
    for name, member in shape.members.items():
        inside = f"{place}.{name[0].lower()}{name[1:]}".removeprefix(".")
        if name in required:
            without = {other: value for other, value in required.items() if other != name}
            yield Case(without, [f"Value null at '{inside}' failed to satisfy constraint: {NOT_NULL}"])
        for value, clauses in cases(member, inside):
            yield Case({**required, name: value}, clauses)


def _of_list(shape: ListShape, place: str) -> Iterator[Case]:
    element, limits = sample(shape.member), shape.metadata
    for size in {limits.get("min", 0), limits.get("min", 1) - 1, limits.get("max", 0), limits.get("max", -1) + 1} - {
        -1
    }:
        value = [element] * size
        yield Case(value, [_clause(shape, value, place, demand) for demand in violated(shape, value)])
    if isinstance(shape.member, StructureShape):
        for value, clauses in cases(shape.member, f"{place}.1.member"):
            yield Case([value], clauses)
        return
    every = f"Member must satisfy constraint: [{', '.join(_constraints(shape.member))}]"
    for value in _scalars(shape.member):
        yield Case([value], [_clause(shape, [value], place, every)] if violated(shape.member, value) else [])


def _scalars(shape: Shape) -> Iterator[Any]:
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
            yield from (_text(shape, size) for size in sizes if size >= 0)
            if "pattern" in limits:
                yield _not_matching(shape)
        case _:
            return


def _text(shape: Shape, size: int) -> str:
    """Return text that matches the pattern, of this size if possible."""
    begin, filler, end = FORMS.get(shape.name, ("", "a", ""))
    if 0 < size < len(begin) + len(filler) + len(end):
        return (begin + filler)[:size]
    return begin + filler * (size - len(begin) - len(end)) + end if size else ""


def _least_text(shape: Shape, least: int) -> str:
    """Return matching text of this size, or the shortest longer one."""
    text = _text(shape, least)
    return "".join(FORMS.get(shape.name, (text,))) if violated(shape, text) else text


def _not_matching(shape: Shape) -> str:
    """Return text of a valid length that does not match the pattern."""
    text = _text(shape, shape.metadata.get("min", 1))
    for stranger in STRANGERS:
        changed = text[:-1] + stranger
        if re.fullmatch(shape.metadata["pattern"], changed, re.ASCII) is None:
            return changed
    message = f"no value breaks the pattern of {shape.name}: name a character in FORBIDDEN_CHARACTERS"
    raise AssertionError(message)


def _clause(shape: Shape, value: Any, place: str, demand: str) -> str:
    hidden = shape.type_name == "blob" or shape.metadata.get("sensitive")
    response = "" if hidden else f"'{_quoted(value)}' "
    return f"Value {response}at '{place}' failed to satisfy constraint: {demand}"


def _quoted(value: Any) -> str:
    if isinstance(value, list):
        return f"[{', '.join(map(_quoted, value))}]"
    if isinstance(value, dict):
        return f"{{{', '.join(f'{name}={_quoted(each)}' for name, each in value.items())}}}"
    return str(value)
