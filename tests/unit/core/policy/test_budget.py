"""Limits on the cost of policy evaluation."""

from collections.abc import Mapping

import pytest

from keystead.core.policy.budget import MAX_EVALUATION_STEPS, PolicyEvaluationBudget
from keystead.core.policy.condition_keys import ConditionValue
from keystead.core.policy.document import parse_policy
from keystead.core.policy.evaluation import evaluate
from keystead.errors import ServiceError
from tests.unit.core.policy.world import ALICE, decide, make_key_policy, make_policy_request, make_statement

NAMES = tuple(f"name-{number}" for number in range(100))
KEYS = "kms:EncryptionContextKeys"
EXPENSIVE_CONDITIONS: dict[str, tuple[str, list[str], Mapping[str, ConditionValue]]] = {
    "many searches for a piece with ?": ("StringLike", ["*?a"] * 4_000, {KEYS.lower(): NAMES}),
    "long text searched for a piece with ?": ("StringLike", ["*?a*"] * 20, {KEYS.lower(): ("b" * 8_192,)}),
    "one piece of great length": ("StringLike", ["*" + "?a" * 8_000 + "*"], {KEYS.lower(): ("b" * 32_000,)}),
    "many pieces of plain text": ("StringLike", ["*a" * 999 + "*b*"] * 8, {KEYS.lower(): ("a" * 1_000,) * 100}),
    "many runs at one place": ("StringLike", ["?a" * 39 + "?b"] * 300, {KEYS.lower(): ("a" * 80,) * 100}),
    "many patterns without wildcards": ("StringLike", ["a"] * 4_000, {KEYS.lower(): NAMES}),
    "many texts that are too short": ("StringLike", ["abcdefghi*"] * 2_000, {KEYS.lower(): NAMES}),
    "many variables in patterns": ("StringLike", ["${a:b}*"] * 2_000, {KEYS.lower(): NAMES, "a:b": "c"}),
    "long values in patterns": ("StringLike", ["${a:b}*"] * 100, {KEYS.lower(): ("d",), "a:b": "c" * 8_000}),
    "long values in text": ("StringEquals", ["${a:b}"] * 10, {KEYS.lower(): NAMES, "a:b": "c" * 8_000}),
    "many variables in text": ("StringEquals", ["${a:b}"] * 2_000, {KEYS.lower(): NAMES, "a:b": "c"}),
    "many variables in truth values": ("Bool", ["${a:b}"] * 2_000, {KEYS.lower(): ("true",) * 100, "a:b": "c"}),
    "many numbers": ("NumericEquals", ["7"] * 4_000, {KEYS.lower(): ("8",) * 100}),
    "many ranges": ("IpAddress", ["192.0.2.0"] * 2_000, {KEYS.lower(): ("192.0.3.0",) * 100}),
    "many values to look up": ("StringEquals", ["a"], {KEYS.lower(): ("b",) * (MAX_EVALUATION_STEPS + 1)}),
    "many dates to read": ("DateEquals", ["2026-01-01"], {KEYS.lower(): ("2026-01-02",) * 10_000}),
    "many addresses to read": ("IpAddress", ["192.0.2.0"], {KEYS.lower(): ("192.0.3.0",) * 10_000}),
}


@pytest.mark.slow
@pytest.mark.parametrize("case", EXPENSIVE_CONDITIONS.values(), ids=EXPENSIVE_CONDITIONS.keys())
@pytest.mark.parametrize("effect", ["Allow", "Deny"])
def test_a_decision_over_budget_is_refused(
    case: tuple[str, list[str], Mapping[str, ConditionValue]], effect: str
) -> None:
    """For every operator, and for Allow and Deny statements."""
    operator, values, context = case
    costly = make_statement(effect, Condition={f"ForAnyValue:{operator}": {KEYS: values}})
    policy = make_key_policy(costly) if effect == "Allow" else make_key_policy(make_statement("Allow"), costly)
    with pytest.raises(ServiceError, match="too many steps") as refused:
        evaluate(make_policy_request(context=context), policy, ())
    assert refused.value.code == "LimitExceededException"


@pytest.mark.parametrize("value", ['"7"', "7", "true"])
def test_a_policy_with_too_many_values_is_refused(value: str) -> None:
    """With and without quotes."""
    text = f'{{"Statement":{{"Condition":{{"StringLike":{{"a:b":[{",".join([value] * 5_000)}]}}}}}}}}'
    with pytest.raises(ServiceError, match="too many steps"):
        parse_policy(text)


def test_each_decision_has_its_own_budget() -> None:
    """Earlier decisions do not reduce it."""
    condition = {"ForAnyValue:StringLike": {KEYS: ["*?a"] * 100}}
    policy, asked = (
        make_key_policy(make_statement("Allow", Condition=condition)),
        make_policy_request(ALICE, context={KEYS.lower(): NAMES}),
    )
    assert [decide(policy, asked) for _ in range(3)] == ["KEY"] * 3


def test_a_budget_can_be_used_completely() -> None:
    """But not exceeded by a single step."""
    budget = PolicyEvaluationBudget()
    budget.spend(MAX_EVALUATION_STEPS)
    with pytest.raises(ServiceError):
        budget.spend(1)
