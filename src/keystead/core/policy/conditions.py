"""The Condition element: operators, set operators and missing keys (``spec/policy.md``, Conditions)."""

import re
from collections.abc import Callable, Iterable
from typing import Final, Literal, TypeAlias

import msgspec

from keystead.core.policy.budget import Budget
from keystead.core.policy.condition_keys import ConditionValues, ignoring_case
from keystead.core.policy.literals import truth_value
from keystead.core.policy.malformed import malformed
from keystead.core.policy.operators import OPERATORS, Test, comparison
from keystead.core.policy.variables import ConditionTest, safeguard, variables_of

Qualifier: TypeAlias = Literal["ForAllValues", "ForAnyValue", ""]

_OPERATOR: Final = re.compile(r"(?:(ForAllValues|ForAnyValue):)?([A-Za-z]+?)(IfExists)?")
_QUALIFIERS: Final[dict[str | None, Qualifier]] = {
    None: "",
    "ForAllValues": "ForAllValues",
    "ForAnyValue": "ForAnyValue",
}
_KEY: Final = re.compile(r"[A-Za-z0-9-]{1,64}:[^\x00-\x1f]{1,512}")
_CLAIM: Final = re.compile(r"[A-Za-z0-9.-]{1,253}(?::[0-9]{1,5})?(?:/[A-Za-z0-9._~/-]{0,255})?:[A-Za-z0-9_./-]{1,128}")
"""A condition key for a token claim: the identity provider's URL without ``https://``, and the claim's name."""
_ONE_VALUE: Final = ("kms:encryptioncontext:", "aws:requesttag/")
_FEW: Final = 4
"""A condition with more values is not used to index its statement, because that would take too much memory."""


class Number(str):
    """A JSON number, kept as the text that the policy contains."""

    __slots__ = ()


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


def conditions(block: object, *, variables: bool, of_providers: bool = False) -> tuple[Condition, ...]:
    """Parse a Condition element into its conditions, all of which must hold.

    ``allow_provider_claims`` permits condition keys that refer to the token claims of identity providers.

    Raises:
        ServiceError: MalformedPolicyDocumentException for a condition that is malformed or overly permissive.
    """
    found: list[Condition] = []
    forms = (_KEY, _CLAIM) if of_providers else (_KEY,)
    for written, keys in _object(block).items():
        pairs = _object(keys)
        if not pairs or len(set(map(ignoring_case, pairs))) != len(pairs):
            raise malformed("Each condition operator must have at least one condition key, and no duplicate keys.")
        found += [_condition(written, key, values, forms) for key, values in pairs.items()]
    for condition in found:
        condition_test(condition, variables=variables, allow=True)
    return tuple(found)


def _object(value: object) -> dict[str, object]:
    if not isinstance(value, dict):
        raise malformed("Condition must be a JSON object that maps operators to objects of condition keys.")
    return value


def _condition(written: str, key: str, values: object, forms: Iterable[re.Pattern[str]]) -> Condition:
    parts = _OPERATOR.fullmatch(written)
    if parts is None or (parts[2] not in OPERATORS and written != "Null"):
        raise malformed("The policy uses an unknown condition operator.")
    if not any(form.fullmatch(key) for form in forms):
        raise malformed("The policy has an invalid condition key. A condition key has the form prefix:Name.")
    qualifier = _QUALIFIERS[parts[1]]
    if qualifier == "ForAllValues" and ignoring_case(key).startswith(_ONE_VALUE):
        raise malformed(
            "OverlyPermissiveCondition: ForAllValues with a single-valued encryption context key or request tag also "
            "matches requests that do not have that key or tag. Remove ForAllValues."
        )
    return Condition(parts[2], qualifier, parts[3] is not None, key, _values(values))


def _values(written: object) -> tuple[str, ...]:
    values = written if isinstance(written, list) else [written]
    if not values:
        raise malformed("Each condition key must have at least one value.")
    return tuple(_value(value) for value in values)


def _value(value: object) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, str):
        return value
    raise malformed("Condition value must be a string, a number or a boolean.")


def condition_test(condition: Condition, *, variables: bool, allow: bool) -> ConditionTest:
    """Compile a condition to a test. ``build_safeguard`` describes how it treats missing and multiple values."""
    key = ignoring_case(condition.key)
    if condition.operator == "Null":
        return _null(key, condition.values)
    negated = OPERATORS[condition.operator].negated
    matches = comparison(condition.operator, condition.values, variables=variables)
    filled = variables_of(condition.values, variables=variables)
    guarded = safeguard(filled, key, negated=negated, allow=allow)
    return guarded(_TESTS_BY_QUALIFIER[condition.qualifier](key, matches, negated, condition.if_exists))


class RequiredValue(msgspec.Struct, frozen=True, gc=False):
    """A case-folded condition key, and the values of which a matching request must have one."""

    key: str
    values: tuple[str, ...]


def required_value(conditions: Iterable[Condition]) -> RequiredValue | None:
    """Return the values that a request needs, if a StringEquals condition requires one of a few fixed values."""
    for condition in conditions:
        by_value = (
            condition.operator == "StringEquals" and condition.qualifier != "ForAllValues" and not condition.if_exists
        )
        if by_value and len(condition.values) <= _FEW and not any("${" in value for value in condition.values):
            return RequiredValue(ignoring_case(condition.key), condition.values)
    return None


def _null(key: str, values: Iterable[str]) -> ConditionTest:
    expected = {truth_value(value) for value in values}
    if None in expected:
        raise malformed("Condition value must be true or false.")
    return lambda context, _: (context.get(key, ()) == ()) in expected


def _single_value_test(key: str, matches: Test, negated: bool, if_exists: bool) -> ConditionTest:  # noqa: FBT001, passed by position
    when_absent = negated or if_exists

    def test(context: ConditionValues, budget: Budget) -> bool:
        values = context.get(key, ())
        if isinstance(values, str):
            return matches(values, context, budget) is not negated
        if not values:
            return when_absent
        budget.spend(len(values))
        return any(matches(value, context, budget) for value in values) is not negated

    return test


def _for_all_test(key: str, matches: Test, negated: bool, _if_exists: bool) -> ConditionTest:  # noqa: FBT001, passed by position
    def test(context: ConditionValues, budget: Budget) -> bool:
        values = _several(context, key)
        budget.spend(len(values))
        return all(matches(value, context, budget) is not negated for value in values)

    return test


def _for_any_test(key: str, matches: Test, negated: bool, if_exists: bool) -> ConditionTest:  # noqa: FBT001, passed by position
    def test(context: ConditionValues, budget: Budget) -> bool:
        values = _several(context, key)
        budget.spend(len(values))
        return any(matches(value, context, budget) is not negated for value in values) if values else if_exists

    return test


def _several(context: ConditionValues, key: str) -> tuple[str, ...]:
    values = context.get(key, ())
    return (values,) if isinstance(values, str) else values


_TESTS_BY_QUALIFIER: Final[dict[str, Callable[[str, Test, bool, bool], ConditionTest]]] = {
    "": _single_value_test,
    "ForAllValues": _for_all_test,
    "ForAnyValue": _for_any_test,
}
