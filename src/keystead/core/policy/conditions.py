"""The Condition element: operators, set operators and missing keys (``spec/policy.md``, Conditions)."""

import re
from collections.abc import Callable, Iterable
from typing import Final, Literal, TypeAlias

import msgspec

from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.condition_keys import ConditionValues, fold_case
from keystead.core.policy.known_keys import OMITTED_PARAMETER_ENTRY, OPTIONAL_PARAMETER_KEYS
from keystead.core.policy.literals import parse_boolean
from keystead.core.policy.malformed import build_invalid_value_error, build_malformed_policy_error, quote_value
from keystead.core.policy.operators import OPERATORS, ValueTest, compile_comparison
from keystead.core.policy.variables import ConditionTest, find_variables, handle_missing_or_multiple_values

Qualifier: TypeAlias = Literal["ForAllValues", "ForAnyValue", ""]

_OPERATOR_PATTERN: Final = re.compile(r"(?:(ForAllValues|ForAnyValue):)?([A-Za-z]+?)(IfExists)?")
_QUALIFIERS: Final[dict[str | None, Qualifier]] = {
    None: "",
    "ForAllValues": "ForAllValues",
    "ForAnyValue": "ForAnyValue",
}
_CONDITION_KEY_PATTERN: Final = re.compile(r"[A-Za-z0-9-]{1,64}:[^\x00-\x1f]{1,512}")
_PROVIDER_CLAIM_PATTERN: Final = re.compile(
    r"[A-Za-z0-9.-]{1,253}(?::[0-9]{1,5})?(?:/[A-Za-z0-9._~/-]{0,255})?:[^\x00-\x1f]{1,512}"
)
"""A condition key for a token claim: the identity provider's URL without ``https://``, and the claim's name."""
_SINGLE_VALUED_KEY_PREFIXES: Final = ("kms:encryptioncontext:", "aws:requesttag/")
_MAX_INDEXED_VALUES: Final = 4
"""A condition with more values is not used to index its statement, because that would take too much memory."""


class Condition(msgspec.Struct, frozen=True, gc=False):
    """One condition key under one operator, with the policy's values."""

    operator: str
    """``Null``, or a name in ``core.policy.operators.OPERATORS``."""
    qualifier: Qualifier
    if_exists: bool
    key: str
    """As written in the policy; apply ``fold_case`` before comparing it."""
    values: tuple[str, ...]

    def __str__(self) -> str:
        """Return the operator and the key as written."""
        qualifier = f"{self.qualifier}:" if self.qualifier else ""
        return f"{qualifier}{self.operator}{'IfExists' if self.if_exists else ''} {self.key}"


def parse_conditions(block: object, *, variables: bool, allow_provider_claims: bool = False) -> tuple[Condition, ...]:
    """Parse a Condition element into its conditions, all of which must hold.

    ``allow_provider_claims`` permits condition keys that refer to the token claims of identity providers.

    Raises:
        ServiceError: MalformedPolicyDocumentException for a condition that is malformed or overly permissive.
    """
    found: list[Condition] = []
    key_patterns = (
        (_CONDITION_KEY_PATTERN, _PROVIDER_CLAIM_PATTERN) if allow_provider_claims else (_CONDITION_KEY_PATTERN,)
    )
    for operator_name, keys in _require_object(block, "Condition").items():
        pairs = _require_object(keys, f"The value of the operator {quote_value(operator_name)}")
        _require_distinct_keys(operator_name, pairs)
        found += [_parse_condition(operator_name, key, values, key_patterns) for key, values in pairs.items()]
    for condition in found:
        compile_condition(condition, variables=variables, allow=True)
    return tuple(found)


def _require_object(value: object, subject: str) -> dict[str, object]:
    if not isinstance(value, dict):
        raise build_invalid_value_error(f"{subject} must be a JSON object", value)
    return value


def _require_distinct_keys(operator_name: str, keys: Iterable[str]) -> None:
    seen: set[str] = set()
    for key in keys:
        if fold_case(key) in seen:
            raise build_malformed_policy_error(
                f"The operator {quote_value(operator_name)} has the condition key {quote_value(key)} twice. "
                "Condition keys are case-insensitive."
            )
        seen.add(fold_case(key))
    if not seen:
        raise build_malformed_policy_error(f"The operator {quote_value(operator_name)} has no condition key.")


def _parse_condition(
    operator_name: str, key: str, values: object, key_patterns: Iterable[re.Pattern[str]]
) -> Condition:
    parts = _OPERATOR_PATTERN.fullmatch(operator_name)
    if parts is None or (parts[2] not in OPERATORS and operator_name != "Null"):
        raise build_malformed_policy_error(f"The condition operator {quote_value(operator_name)} is unknown.")
    if not any(form.fullmatch(key) for form in key_patterns):
        if _PROVIDER_CLAIM_PATTERN.fullmatch(key):
            raise build_malformed_policy_error(f"Only a trust policy can test the token claim {quote_value(key)}.")
        raise build_invalid_value_error("A condition key must have the form prefix:Name", key)
    qualifier = _QUALIFIERS[parts[1]]
    if qualifier == "ForAllValues" and fold_case(key).startswith(_SINGLE_VALUED_KEY_PREFIXES):
        raise build_malformed_policy_error(
            f"OverlyPermissiveCondition: ForAllValues with the single-valued condition key {quote_value(key)} also "
            "matches requests that do not have that key. Remove ForAllValues."
        )
    return Condition(parts[2], qualifier, parts[3] is not None, key, _parse_values(key, values))


def _parse_values(key: str, element: object) -> tuple[str, ...]:
    values = element if isinstance(element, list) else [element]
    if not values:
        raise build_malformed_policy_error(f"The condition key {quote_value(key)} must have at least one value.")
    return tuple(_parse_value(key, value) for value in values)


def _parse_value(key: str, value: object) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, str):
        return value
    raise build_invalid_value_error(f"A value of {quote_value(key)} must be a string, a number or a boolean", value)


def compile_condition(condition: Condition, *, variables: bool, allow: bool) -> ConditionTest:
    """Compile a condition to a function that tests a request. See also ``handle_missing_or_multiple_values``."""
    key = fold_case(condition.key)
    if condition.operator == "Null":
        return _compile_null_test(key, condition.values)
    negated = OPERATORS[condition.operator].negated
    matches = compile_comparison(condition.operator, condition.values, variables=variables)
    used_variables = find_variables(condition.values, variables=variables)
    guarded = handle_missing_or_multiple_values(used_variables, key, negated=negated, allow=allow)
    return guarded(_COMPILERS_BY_SET_OPERATOR[condition.qualifier](key, matches, negated, condition.if_exists))


class RequiredConditionValues(msgspec.Struct, frozen=True, gc=False):
    """A case-folded condition key, and the values of which a matching request must have one."""

    key: str
    values: tuple[str, ...]


def find_required_condition_values(conditions: Iterable[Condition]) -> RequiredConditionValues | None:
    """Find a StringEquals condition that accepts only a few constants, and return its condition key and values.

    Returns None if there is no such condition.
    """
    for condition in conditions:
        by_value = (
            condition.operator == "StringEquals" and condition.qualifier != "ForAllValues" and not condition.if_exists
        )
        if (
            by_value
            and len(condition.values) <= _MAX_INDEXED_VALUES
            and not any("${" in value for value in condition.values)
        ):
            return RequiredConditionValues(fold_case(condition.key), condition.values)
    return None


def _compile_null_test(key: str, values: Iterable[str]) -> ConditionTest:
    expected = {parse_boolean(value): value for value in values}
    if None in expected:
        raise build_invalid_value_error("A value of the operator Null must be true or false", expected[None])
    return lambda context, _: _is_null(key, context) in expected


def _is_null(key: str, context: ConditionValues) -> bool:
    is_omitted = key in OPTIONAL_PARAMETER_KEYS and context.get(OMITTED_PARAMETER_ENTRY, ()) == key
    return is_omitted or context.get(key, ()) == ()


def _compile_single_value_test(key: str, matches: ValueTest, negated: bool, if_exists: bool) -> ConditionTest:  # noqa: FBT001, passed by position
    when_absent = negated or if_exists

    def test(context: ConditionValues, budget: PolicyEvaluationBudget) -> bool:
        values = context.get(key, ())
        if isinstance(values, str):
            return matches(values, context, budget) is not negated
        if not values:
            return when_absent
        budget.spend(len(values))
        return any(matches(value, context, budget) for value in values) is not negated

    return test


def _compile_for_all_values_test(key: str, matches: ValueTest, negated: bool, _if_exists: bool) -> ConditionTest:  # noqa: FBT001, passed by position
    def test(context: ConditionValues, budget: PolicyEvaluationBudget) -> bool:
        values = _get_values_as_tuple(context, key)
        budget.spend(len(values))
        return all(matches(value, context, budget) is not negated for value in values)

    return test


def _compile_for_any_value_test(key: str, matches: ValueTest, negated: bool, if_exists: bool) -> ConditionTest:  # noqa: FBT001, passed by position
    def test(context: ConditionValues, budget: PolicyEvaluationBudget) -> bool:
        values = _get_values_as_tuple(context, key)
        budget.spend(len(values))
        return any(matches(value, context, budget) is not negated for value in values) if values else if_exists

    return test


def _get_values_as_tuple(context: ConditionValues, key: str) -> tuple[str, ...]:
    values = context.get(key, ())
    return (values,) if isinstance(values, str) else values


_COMPILERS_BY_SET_OPERATOR: Final[dict[str, Callable[[str, ValueTest, bool, bool], ConditionTest]]] = {
    "": _compile_single_value_test,
    "ForAllValues": _compile_for_all_values_test,
    "ForAnyValue": _compile_for_any_value_test,
}
