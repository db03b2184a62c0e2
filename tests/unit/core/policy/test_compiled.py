"""Policies with one statement per tenant: selection of statements, and memory."""

import json
import tracemalloc

import pytest

from keystead.core.operations.table import OPERATIONS
from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.compiled import compile_policy
from keystead.core.policy.decision import ExplicitDeny
from keystead.core.policy.document import MAX_POLICY_BYTES, parse_policy
from keystead.core.policy.evaluation import evaluate
from tests.unit.core.policy.world import make_key_policy, make_policy_request, make_statement


def test_the_first_of_equal_statements_decides() -> None:
    """So the cost and the explanation are the same in every module."""
    policy = make_key_policy(*[make_statement("Deny", Condition={"StringEquals": {"aws:x": "a"}})] * 50)
    for value in ("a", ("a", "b")):
        decision = evaluate(make_policy_request(context={"aws:x": value}), policy, ())
        assert isinstance(decision, ExplicitDeny)
        assert decision.reason.statement == 1


@pytest.mark.slow
def test_selecting_every_action_takes_little_more_memory() -> None:
    """Caches are limited by the size of policy texts, so memory must be proportional to it."""
    short = json.dumps(
        {"Effect": "Deny", "Principal": "*", "Action": "*", "Condition": {"StringEquals": {"a:b": ""}}},
        separators=(",", ":"),
    )
    text = f'{{"Version":"2012-10-17","Statement":[{",".join([short] * (MAX_POLICY_BYTES // len(short) - 5))}]}}'
    ready = compile_policy(parse_policy(text))
    tracemalloc.start()
    try:
        for operation in OPERATIONS.values():
            ready.get_statements_for_action(f"kms:{operation.name}", PolicyEvaluationBudget())
        taken, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert taken < 12 * len(text)
