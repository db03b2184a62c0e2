"""Condition operators, which compare a request's value with a policy's values (``spec/policy.md``, Conditions).

A negated operator such as StringNotEquals uses the comparison of its positive form, and ``core.policy.conditions``
inverts the result.
"""

from collections.abc import Callable, Mapping, Sequence
from operator import eq, ge, gt, le, lt
from typing import Any, Final, TypeAlias

import msgspec

from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.condition_keys import ConditionValues, fold_case
from keystead.core.policy.literals import (
    IpRange,
    parse_base64,
    parse_boolean,
    parse_ip_address,
    parse_ip_range,
    parse_number,
    parse_timestamp,
    split_arn,
)
from keystead.core.policy.malformed import build_invalid_value_error
from keystead.core.policy.patterns import PatternPart, Wildcard, compile_matcher
from keystead.core.policy.variables import (
    Template,
    Variable,
    format_template,
    has_no_variables,
    parse_template,
    substitute_variables,
)

ValueTest: TypeAlias = Callable[[str, ConditionValues, PolicyEvaluationBudget], bool]
"""Returns whether a request's value matches one of the policy's values, and charges the work to the budget."""
ComparisonCompiler: TypeAlias = Callable[[Sequence[Template]], ValueTest]
"""Compiles a policy's values to a test. Raises MalformedPolicyDocumentException for a value of the wrong type."""

_CPU_COST_OF_EXPANDING_VARIABLES: Final = 8
"""Base cost of substituting policy variables in a string."""
_CHARACTERS_PER_UNIT_OF_CPU_COST: Final = 64
"""Comparing this many characters of a substituted string costs one step of the evaluation budget."""
_CPU_COST_OF_PARSING_VALUE: Final = 16
"""Cost of parsing a number, date or IP address in a request."""
_CPU_COST_OF_COMPILING_PATTERN: Final = 32
"""Cost of compiling a pattern, charged once and again for each part. Each character costs one more step."""


class ConditionOperator(msgspec.Struct, frozen=True, gc=False):
    """A condition operator."""

    comparison: ComparisonCompiler
    negated: bool = False
    wildcards: bool = False
    """Whether ``*`` and ``?`` in its values are wildcards."""
    variables: bool = False
    """Whether its values may contain policy variables."""


def _expand_variables_to_string(
    value: Template, context: ConditionValues, budget: PolicyEvaluationBudget
) -> str | None:
    parts = substitute_variables(value, context)
    if parts is None:
        return None
    text = "".join(part for part in parts if isinstance(part, str))
    budget.spend(_CPU_COST_OF_EXPANDING_VARIABLES + 2 * len(parts) + len(text) // _CHARACTERS_PER_UNIT_OF_CPU_COST)
    return text


def _build_equality_comparison(normalize: Callable[[str], str]) -> ComparisonCompiler:
    def comparison(values: Sequence[Template]) -> ValueTest:
        fixed = frozenset(normalize(_join_literal_parts(value)) for value in values if has_no_variables(value))
        varying = [value for value in values if not has_no_variables(value)]

        if not varying:
            return lambda value, _context, _budget: normalize(value) in fixed

        def test(value: str, context: ConditionValues, budget: PolicyEvaluationBudget) -> bool:
            requested = normalize(value)
            if requested in fixed:
                return True
            found = (_expand_variables_to_string(template, context, budget) for template in varying)
            return any(text is not None and normalize(text) == requested for text in found)

        return test

    return comparison


def _join_literal_parts(value: Template) -> str:
    return "".join(part for part in value if isinstance(part, str))


def _compile_string_like(values: Sequence[Template]) -> ValueTest:
    tests = [_compile_pattern_test(value) for value in values]
    return lambda value, context, budget: any(test(value, context, budget) for test in tests)


def _compile_pattern_test(value: Template) -> ValueTest:
    parts = substitute_variables(value, {}) if has_no_variables(value) else None
    if parts is not None:
        match = compile_matcher(parts)
        return lambda text, _, budget: match(text, budget)

    def test(text: str, context: ConditionValues, budget: PolicyEvaluationBudget) -> bool:
        parts = substitute_variables(value, context)
        if parts is None:
            return False
        budget.spend(
            _CPU_COST_OF_COMPILING_PATTERN * (1 + len(parts))
            + sum(len(part) for part in parts if isinstance(part, str))
        )
        return compile_matcher(parts)(text, budget)

    return test


def compile_arn_like(values: Sequence[Template]) -> ValueTest:
    """Compile a test that compares ARNs part by part, so that no wildcard or variable can match across a colon."""
    tests = [_compile_arn_test(value) for value in values]
    return lambda value, context, budget: any(test(value, context, budget) for test in tests)


def _compile_arn_test(value: Template) -> ValueTest:
    if value == (Wildcard.MANY,):
        return lambda text, _context, _budget: split_arn(text) is not None
    tests = [_compile_pattern_test(part) for part in _split_arn_template(value)]

    def test(text: str, context: ConditionValues, budget: PolicyEvaluationBudget) -> bool:
        parts = split_arn(text)
        return parts is not None and all(test(part, context, budget) for test, part in zip(tests, parts, strict=True))

    return test


def _split_arn_template(value: Template) -> list[Template]:
    arn_fields: list[list[PatternPart | Variable]] = [[]]
    for part in value:
        texts = part.split(":", 6 - len(arn_fields)) if isinstance(part, str) else [part]
        arn_fields[-1].append(texts[0])
        arn_fields += [[text] for text in texts[1:]]
    if len(arn_fields) != 6:  # noqa: PLR2004, the parts of an ARN
        raise build_invalid_value_error(
            "An ARN must have the six parts arn:partition:service:region:account:resource", format_template(value)
        )
    return [tuple(parts) for parts in arn_fields]


def _parse_values[T](values: Sequence[Template], parse: Callable[[str], T | None], expected: str) -> list[T]:
    policy_values = []
    for text in map(_join_literal_parts, values):
        value = parse(text)
        if value is None:
            raise build_invalid_value_error(f"The condition value must be {expected}", text)
        policy_values.append(value)
    return policy_values


def _build_typed_comparison[T](
    parse: Callable[[str], T | None], expected: str, compare: Callable[[Any, Any], bool]
) -> ComparisonCompiler:
    def comparison(values: Sequence[Template]) -> ValueTest:
        policy_values = _parse_values(values, parse, expected)

        def test(value: str, _context: ConditionValues, budget: PolicyEvaluationBudget) -> bool:
            budget.spend(_CPU_COST_OF_PARSING_VALUE + len(policy_values))
            requested = parse(value)
            return requested is not None and any(compare(requested, other) for other in policy_values)

        return test

    return comparison


def _compile_boolean_test(values: Sequence[Template]) -> ValueTest:
    _parse_values([value for value in values if has_no_variables(value)], parse_boolean, "true or false")

    def test(value: str, context: ConditionValues, budget: PolicyEvaluationBudget) -> bool:
        requested = parse_boolean(value)
        found = (_expand_variables_to_string(template, context, budget) for template in values)
        return requested is not None and any(text is not None and parse_boolean(text) is requested for text in found)

    return test


def _compile_ip_address_test(values: Sequence[Template]) -> ValueTest:
    networks: list[IpRange] = _parse_values(values, parse_ip_range, "an IP address or CIDR range")

    def test(value: str, _context: ConditionValues, budget: PolicyEvaluationBudget) -> bool:
        budget.spend(_CPU_COST_OF_PARSING_VALUE + len(networks))
        requested = parse_ip_address(value)
        return requested is not None and any(network.contains_address(requested) for network in networks)

    return test


def _leave_case_unchanged(text: str) -> str:
    return text


def _compile_equals_ignoring_case(values: Sequence[Template]) -> ValueTest:
    is_equal = _build_equality_comparison(fold_case)(values)

    def test(value: str, context: ConditionValues, budget: PolicyEvaluationBudget) -> bool:
        if not value.isascii():  # such text may have to be folded one character at a time
            budget.spend(len(value))
        return is_equal(value, context, budget)

    return test


def _build_ordering_operators[T](
    prefix: str, parse: Callable[[str], T | None], expected: str
) -> dict[str, ConditionOperator]:
    equal = _build_typed_comparison(parse, expected, eq)
    return {
        f"{prefix}Equals": ConditionOperator(equal),
        f"{prefix}NotEquals": ConditionOperator(equal, negated=True),
        f"{prefix}LessThan": ConditionOperator(_build_typed_comparison(parse, expected, lt)),
        f"{prefix}LessThanEquals": ConditionOperator(_build_typed_comparison(parse, expected, le)),
        f"{prefix}GreaterThan": ConditionOperator(_build_typed_comparison(parse, expected, gt)),
        f"{prefix}GreaterThanEquals": ConditionOperator(_build_typed_comparison(parse, expected, ge)),
    }


_CASE_SENSITIVE_EQUALS: Final = _build_equality_comparison(_leave_case_unchanged)

OPERATORS: Final[Mapping[str, ConditionOperator]] = {
    "StringEquals": ConditionOperator(_CASE_SENSITIVE_EQUALS, variables=True),
    "StringNotEquals": ConditionOperator(_CASE_SENSITIVE_EQUALS, variables=True, negated=True),
    "StringEqualsIgnoreCase": ConditionOperator(_compile_equals_ignoring_case, variables=True),
    "StringNotEqualsIgnoreCase": ConditionOperator(_compile_equals_ignoring_case, variables=True, negated=True),
    "StringLike": ConditionOperator(_compile_string_like, variables=True, wildcards=True),
    "StringNotLike": ConditionOperator(_compile_string_like, variables=True, wildcards=True, negated=True),
    **_build_ordering_operators("Numeric", parse_number, "a number"),
    **_build_ordering_operators("Date", parse_timestamp, "a date"),
    "Bool": ConditionOperator(_compile_boolean_test, variables=True),
    "BinaryEquals": ConditionOperator(_build_typed_comparison(parse_base64, "valid base64", eq)),
    "IpAddress": ConditionOperator(_compile_ip_address_test),
    "NotIpAddress": ConditionOperator(_compile_ip_address_test, negated=True),
    "ArnEquals": ConditionOperator(compile_arn_like, variables=True, wildcards=True),
    "ArnNotEquals": ConditionOperator(compile_arn_like, variables=True, wildcards=True, negated=True),
    "ArnLike": ConditionOperator(compile_arn_like, variables=True, wildcards=True),
    "ArnNotLike": ConditionOperator(compile_arn_like, variables=True, wildcards=True, negated=True),
}
"""Every condition operator except ``Null``, by its name without a set operator prefix or ``IfExists`` suffix."""


def compile_comparison(name: str, values: Sequence[str], *, variables: bool) -> ValueTest:
    """Return a function that compares a request's value with ``values``, using the condition operator ``name``.

    ``variables`` is false for policies of version 2008-10-17, which have no policy variables.
    """
    operator = OPERATORS[name]
    templates = [
        parse_template(value, variables=variables and operator.variables, wildcards=operator.wildcards)
        for value in values
    ]
    return operator.comparison(templates)


def match_any_resource(_resource: str, _context: ConditionValues, _budget: PolicyEvaluationBudget) -> bool:
    """Match every resource."""
    return True


def compile_resource_pattern(text: str, *, variables: bool) -> ValueTest:
    """Return a function that checks whether an ARN matches a value of a policy's Resource element.

    For ``*``, that function is ``match_any_resource``. Raises MalformedPolicyDocumentException unless the value is
    ``*`` or an ARN with six parts.
    """
    if text == "*":
        return match_any_resource
    if not text.startswith("arn:"):
        raise build_invalid_value_error("A resource must be * or an ARN", text)
    return compile_arn_like([parse_template(text, variables=variables, wildcards=True)])
