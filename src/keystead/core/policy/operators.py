"""Condition operators, which compare a request's value with a policy's values (``spec/policy.md``, Conditions).

A negated operator such as StringNotEquals uses the comparison of its positive form, and ``core.policy.conditions``
inverts the result.
"""

from collections.abc import Callable, Mapping, Sequence
from operator import eq, ge, gt, le, lt
from typing import Any, Final, TypeAlias, TypeVar

import msgspec

from keystead.core.policy.budget import Budget
from keystead.core.policy.condition_keys import ConditionValues, ignoring_case
from keystead.core.policy.literals import IpRange, address, arn_parts, network, number, octets, timestamp, truth_value
from keystead.core.policy.malformed import malformed
from keystead.core.policy.patterns import Part, Wild, matcher
from keystead.core.policy.variables import Template, Variable, is_fixed, resolved, template

T = TypeVar("T")
Test: TypeAlias = Callable[[str, ConditionValues, Budget], bool]
"""Returns whether a request's value matches one of the policy's values, and charges the work to the budget."""
Comparison: TypeAlias = Callable[[Sequence[Template]], Test]
"""Compiles a policy's values to a test. Raises MalformedPolicyDocumentException for a value of the wrong type."""

_FILLING: Final = 8
"""Base cost of substituting policy variables in a string."""
_COPIED: Final = 64
"""Number of characters of a substituted string that one step compares."""
_READING: Final = 16
"""Cost of parsing a number, date or IP address in a request."""
_MAKING: Final = 32
"""Cost of compiling a pattern, charged once and again for each part. Each character costs one more step."""


class ConditionOperator(msgspec.Struct, frozen=True, gc=False):
    """A condition operator."""

    comparison: Comparison
    negated: bool = False
    wildcards: bool = False
    """Whether ``*`` and ``?`` in its values are wildcards."""
    variables: bool = False
    """Whether its values may contain policy variables."""


def _filled(value: Template, context: ConditionValues, budget: Budget) -> str | None:
    parts = resolved(value, context)
    if parts is None:
        return None
    text = "".join(part for part in parts if isinstance(part, str))
    budget.spend(_FILLING + 2 * len(parts) + len(text) // _COPIED)
    return text


def _equals(form: Callable[[str], str]) -> Comparison:
    def comparison(values: Sequence[Template]) -> Test:
        fixed = frozenset(form(_text(value)) for value in values if is_fixed(value))
        varying = [value for value in values if not is_fixed(value)]

        if not varying:
            return lambda value, _context, _budget: form(value) in fixed

        def test(value: str, context: ConditionValues, budget: Budget) -> bool:
            requested = form(value)
            if requested in fixed:
                return True
            found = (_filled(template, context, budget) for template in varying)
            return any(text is not None and form(text) == requested for text in found)

        return test

    return comparison


def _text(value: Template) -> str:
    return "".join(part for part in value if isinstance(part, str))


def _like(values: Sequence[Template]) -> Test:
    tests = [_pattern(value) for value in values]
    return lambda value, context, budget: any(test(value, context, budget) for test in tests)


def _pattern(value: Template) -> Test:
    parts = resolved(value, {}) if is_fixed(value) else None
    if parts is not None:
        match = matcher(parts)
        return lambda text, _, budget: match(text, budget)

    def test(text: str, context: ConditionValues, budget: Budget) -> bool:
        parts = resolved(value, context)
        if parts is None:
            return False
        budget.spend(_MAKING * (1 + len(parts)) + sum(len(part) for part in parts if isinstance(part, str)))
        return matcher(parts)(text, budget)

    return test


def arn_like(values: Sequence[Template]) -> Test:
    """Compile a test that compares ARNs part by part, so that no wildcard or variable can match across a colon."""
    tests = [_arn(value) for value in values]
    return lambda value, context, budget: any(test(value, context, budget) for test in tests)


def _arn(value: Template) -> Test:
    if value == (Wild.MANY,):
        return lambda text, _context, _budget: arn_parts(text) is not None
    tests = [_pattern(part) for part in _split_arn(value)]

    def test(text: str, context: ConditionValues, budget: Budget) -> bool:
        parts = arn_parts(text)
        return parts is not None and all(test(part, context, budget) for test, part in zip(tests, parts, strict=True))

    return test


def _split_arn(value: Template) -> list[Template]:
    cut: list[list[Part | Variable]] = [[]]
    for part in value:
        texts = part.split(":", 6 - len(cut)) if isinstance(part, str) else [part]
        cut[-1].append(texts[0])
        cut += [[text] for text in texts[1:]]
    if len(cut) != 6:  # noqa: PLR2004, the parts of an ARN
        raise malformed("An ARN in the policy must have six parts: arn:partition:service:region:account:resource.")
    return [tuple(parts) for parts in cut]


def _read(values: Sequence[Template], read: Callable[[str], T | None], name: str) -> list[T]:
    found = [read(_text(value)) for value in values]
    known = [value for value in found if value is not None]
    if len(known) != len(found):
        raise malformed(f"Condition value must be {name}.")
    return known


def _ordered(read: Callable[[str], T | None], name: str, compare: Callable[[Any, Any], bool]) -> Comparison:
    def comparison(values: Sequence[Template]) -> Test:
        known = _read(values, read, name)

        def test(value: str, _context: ConditionValues, budget: Budget) -> bool:
            budget.spend(_READING + len(known))
            requested = read(value)
            return requested is not None and any(compare(requested, other) for other in known)

        return test

    return comparison


def _bool(values: Sequence[Template]) -> Test:
    _read([value for value in values if is_fixed(value)], truth_value, "true or false")

    def test(value: str, context: ConditionValues, budget: Budget) -> bool:
        requested = truth_value(value)
        found = (_filled(template, context, budget) for template in values)
        return requested is not None and any(text is not None and truth_value(text) is requested for text in found)

    return test


def _within(values: Sequence[Template]) -> Test:
    networks: list[IpRange] = _read(values, network, "an IP address or CIDR range")

    def test(value: str, _context: ConditionValues, budget: Budget) -> bool:
        budget.spend(_READING + len(networks))
        requested = address(value)
        return requested is not None and any(network.holds(requested) for network in networks)

    return test


def _unchanged(text: str) -> str:
    return text


def _comparisons(prefix: str, read: Callable[[str], T | None], name: str) -> dict[str, ConditionOperator]:
    equal = _ordered(read, name, eq)
    return {
        f"{prefix}Equals": ConditionOperator(equal),
        f"{prefix}NotEquals": ConditionOperator(equal, negated=True),
        f"{prefix}LessThan": ConditionOperator(_ordered(read, name, lt)),
        f"{prefix}LessThanEquals": ConditionOperator(_ordered(read, name, le)),
        f"{prefix}GreaterThan": ConditionOperator(_ordered(read, name, gt)),
        f"{prefix}GreaterThanEquals": ConditionOperator(_ordered(read, name, ge)),
    }


_EXACT: Final = _equals(_unchanged)
_IGNORING_CASE: Final = _equals(ignoring_case)

OPERATORS: Final[Mapping[str, ConditionOperator]] = {
    "StringEquals": ConditionOperator(_EXACT, variables=True),
    "StringNotEquals": ConditionOperator(_EXACT, variables=True, negated=True),
    "StringEqualsIgnoreCase": ConditionOperator(_IGNORING_CASE, variables=True),
    "StringNotEqualsIgnoreCase": ConditionOperator(_IGNORING_CASE, variables=True, negated=True),
    "StringLike": ConditionOperator(_like, variables=True, wildcards=True),
    "StringNotLike": ConditionOperator(_like, variables=True, wildcards=True, negated=True),
    **_comparisons("Numeric", number, "a number"),
    **_comparisons("Date", timestamp, "a date"),
    "Bool": ConditionOperator(_bool, variables=True),
    "BinaryEquals": ConditionOperator(_ordered(octets, "valid base64", eq)),
    "IpAddress": ConditionOperator(_within),
    "NotIpAddress": ConditionOperator(_within, negated=True),
    "ArnEquals": ConditionOperator(arn_like, variables=True, wildcards=True),
    "ArnNotEquals": ConditionOperator(arn_like, variables=True, wildcards=True, negated=True),
    "ArnLike": ConditionOperator(arn_like, variables=True, wildcards=True),
    "ArnNotLike": ConditionOperator(arn_like, variables=True, wildcards=True, negated=True),
}
"""Every condition operator except ``Null``, by its name without a set operator prefix or ``IfExists`` suffix."""


def comparison(name: str, values: Sequence[str], *, variables: bool) -> Test:
    """Compile the test of the operator ``name`` against these values.

    ``variables`` is false for policies of version 2008-10-17, which have no policy variables.
    """
    operator = OPERATORS[name]
    templates = [
        template(value, variables=variables and operator.variables, wildcards=operator.wildcards) for value in values
    ]
    return operator.comparison(templates)


def everything(_resource: str, _context: ConditionValues, _budget: Budget) -> bool:
    """Match every resource."""
    return True


def resource(text: str, *, variables: bool) -> Test:
    """Compile a Resource value to a test of a resource's ARN; for ``*``, return ``match_any_resource``.

    Raises:
        ServiceError: MalformedPolicyDocumentException unless the value is ``*`` or an ARN with six parts.
    """
    if text == "*":
        return everything
    if not text.startswith("arn:"):
        raise malformed("Each resource must be * or an ARN.")
    return arn_like([template(text, variables=variables, wildcards=True)])
