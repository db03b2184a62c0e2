"""Compiled policies share their statements, and are charged all of their memory."""

import json
from contextlib import suppress
from functools import partial
from typing import Any

import pytest

from benchmarks.tenants import build_key_policy
from keystead.core.policy.budget import EvaluationThrottle, PolicyEvaluationBudget
from keystead.core.policy.compiled import CompiledPolicy, compile_policy
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.errors import ServiceError
from keystead.primitives.cache import Cache
from tests.cache_memory import expect_full_charge

ALLOW = {"Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*"}
MANY = range(200)


def compile_statements(
    *changes: dict[str, Any], version: str = "2012-10-17", kind: PolicyKind = PolicyKind.KEY
) -> CompiledPolicy:
    """Compile a policy whose statements are variations of one that allows everything."""
    document = {"Version": version, "Statement": [ALLOW | change for change in changes]}
    return compile_policy(parse_policy(json.dumps(document, separators=(",", ":")), kind))


def condition(operator: str, values: object) -> list[dict[str, Any]]:
    """Return one statement with one condition."""
    return [{"Condition": {operator: {"a:b": values}}}]


COSTLY_STATEMENTS: dict[str, list[dict[str, Any]]] = {
    "statements": [{"Sid": str(n)} for n in MANY],
    "indexed statements": [
        {"Condition": {"StringEquals": {f"aws:RequestTag/{n}": ["aa", "bb", "cc", "dd"]}}} for n in range(80)
    ],
    "principals": [{"Principal": {"AWS": [f"{n:012}" for n in range(310)]}}],
    "actions": [{"Action": [f"*:*a?{n}*" for n in range(60)]}],
    "resources": [{"Resource": ["arn:::::"] * 200}],
    "resources with wildcards": [{"Resource": ["arn:aa*:bb*:cc*:dd*:ee*"] * 100}],
    "conditions": [{"Condition": {"StringNotEqualsIgnoreCase": {f"aws:RequestTag/{n}": "${a:b}" for n in MANY}}}],
    "ARNs": condition("ArnLike", ["aa:bb:cc:dd:ee:ff"] * 200),
    "patterns": condition("StringLike", ["aa*bb"] * 200),
    "stars": condition("StringLike", "*ab?cd" * 500),
    "bit masks": condition("StringLike", "*" + "?" * 1_000 + "".join(map(chr, range(0x4E00, 0x5E00))) + "*"),
    "variables": condition("StringNotEquals", "".join(f"xx${{a:{n},'yy'}}" for n in MANY)),
    "wide characters": condition("StringLike", "A" * 5_000 + "${*}\U00010400"),
    "numbers": condition("NumericEquals", list(MANY)),
    "addresses": condition("IpAddress", [f"f::{n}" for n in MANY]),
}


@pytest.mark.parametrize("shape", COSTLY_STATEMENTS)
def test_the_estimate_covers_a_costly_policy_after_it_was_evaluated(shape: str) -> None:
    cache = Cache[str, CompiledPolicy]("policies")

    def compile_and_evaluate() -> None:
        policy = compile_statements(*COSTLY_STATEMENTS[shape])
        cache.put(shape, policy, policy.memory_bytes)
        for number in range(16):
            policy.get_statements_for_action(f"kms:Action{number}", PolicyEvaluationBudget())
        for test in policy.statements[0].conditions:
            with suppress(ServiceError):
                test({"a:b": "ab-cd" * 1_100}, PolicyEvaluationBudget(10**7))

    with expect_full_charge():
        compile_and_evaluate()


def test_policies_share_the_statements_that_they_have_in_common() -> None:
    first, second = (compile_statements({}, *condition("StringEquals", tenant)) for tenant in "ab")
    assert first.statements[0] is second.statements[0]
    assert first.statements[1].source != second.statements[1].source


def test_a_repeated_statement_keeps_its_own_number() -> None:
    assert [statement.reason.statement for statement in compile_statements({}, {}).statements] == [1, 2]


def test_a_statement_is_not_shared_between_policy_versions() -> None:
    statements = condition("StringEquals", "${a:b}")
    policies = [compile_statements(*statements, version=version) for version in ("2008-10-17", "2012-10-17")]
    results = [policy.statements[0].conditions[0]({"a:b": "x"}, PolicyEvaluationBudget()) for policy in policies]
    assert results == [False, True]


def test_a_statement_in_use_does_not_make_a_similar_one_valid() -> None:
    _in_use = compile_statements({"Sid": "1"}, *condition("StringEquals", "${"), version="2008-10-17")
    with pytest.raises(ServiceError, match="Sid must be a string"):
        compile_statements({"Sid": 1}, version="2008-10-17")
    with pytest.raises(ServiceError, match="should not specify a principal"):
        compile_statements({"Sid": "1"}, version="2008-10-17", kind=PolicyKind.IDENTITY)
    with pytest.raises(ServiceError, match="A policy variable must be"):
        compile_statements(*condition("StringEquals", "${"))


def test_loading_the_policies_of_many_tenants_at_once_is_not_throttled() -> None:
    """This happens after a restart, and whenever the policies do not fit into the caches."""
    throttle, loaded = EvaluationThrottle(), []
    for number in range(200):
        document = throttle.run("account", 0, partial(parse_policy, build_key_policy(str(number)), PolicyKind.KEY))
        loaded.append(compile_policy(document))


def test_statements_in_use_count_in_full_toward_the_limit_of_one_policy() -> None:
    large = {"Action": ["a:b"] * 2_500}
    _in_use = compile_statements(large)
    with pytest.raises(ServiceError, match="too many steps"):
        compile_statements(large, large)
