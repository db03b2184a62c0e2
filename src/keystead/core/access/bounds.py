"""Evaluates a request of which some condition values are unknown.

An Allow never takes access away, and a Deny never adds any. So two evaluations enclose every real request: in the best
case, each open condition holds in Allow statements and fails in Deny statements. In the worst case, it is the reverse.
"""

import json
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.access.callers import Caller, NamedPolicy
from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.compiled import CompiledPolicy, CompiledStatement, compile_policy, covers_action
from keystead.core.policy.condition_keys import fold_case
from keystead.core.policy.decision import Allow, PolicyDecision
from keystead.core.policy.document import Effect, PolicyElementValues, PolicyKind, Statement, parse_policy
from keystead.core.policy.evaluation import evaluate
from keystead.core.policy.grants import Grant
from keystead.core.policy.request import EvaluationRequest
from keystead.core.policy.variables import find_variables

MAX_CACHED_POLICIES: Final = 256
"""Enough for the policies that many principals share. The others are used for one principal, and never again."""
_WILDCARD_PATTERN: Final = re.compile(r"[*?]")


class RelaxedStatement(msgspec.Struct, frozen=True):
    """A statement without the tests that need an unknown value."""

    label: str
    compiled: CompiledStatement
    open_tests: tuple[str, ...]
    open_keys: frozenset[str]
    """The condition keys and variables of the open conditions."""

    @property
    def is_allow(self) -> bool:
        """Whether the effect is Allow."""
        return self.compiled.source.effect is Effect.ALLOW


class BoundedPolicy:
    """A policy in its best and its worst case for the caller."""

    def __init__(self, policy: NamedPolicy, is_known: Callable[[str], bool]) -> None:
        """``is_known`` tells whether the value, or the absence, of a case-folded condition key is known."""
        document = parse_policy(policy.text, policy.kind)
        relaxed = [_relax(source, is_known, variables=document.supports_variables) for source in document.statements]
        compiled = compile_policy(replace(document, statements=tuple(source for source, _ in relaxed)))
        self.kind = policy.kind
        self._statements = [
            RelaxedStatement(
                _format_label(policy, statement),
                statement,
                open_tests,
                _list_open_keys(source, settled, variables=document.supports_variables),
            )
            for source, statement, (settled, open_tests) in zip(
                document.statements, compiled.statements, relaxed, strict=True
            )
        ]
        self._by_action: dict[str, list[RelaxedStatement]] = {}
        self.best = self._select(keeps_open_allows=True)
        self.worst = self._select(keeps_open_allows=False)

    def _select(self, *, keeps_open_allows: bool) -> CompiledPolicy:
        kept = [entry for entry in self._statements if not entry.open_tests or entry.is_allow == keeps_open_allows]
        return CompiledPolicy(self.kind, tuple(entry.compiled for entry in kept))

    def find_matches(self, request: EvaluationRequest) -> list[RelaxedStatement]:
        """Return the statements that may match a request."""
        action, budget = request.action, PolicyEvaluationBudget(sys.maxsize)
        if action not in self._by_action:
            self._by_action[action] = [
                entry for entry in self._statements if covers_action(entry.compiled.source, action, budget)
            ]
        return [entry for entry in self._by_action[action] if entry.compiled.match_request(request, budget)]


def decide(
    request: EvaluationRequest,
    key_policy: CompiledPolicy | None,
    attached: Sequence[CompiledPolicy],
    grants: Sequence[Grant] = (),
) -> PolicyDecision:
    """Evaluate without a limit on the cost, so that one expensive policy cannot hide its principal or end a report."""
    return evaluate(request, key_policy, tuple(attached), tuple(grants), PolicyEvaluationBudget(sys.maxsize))


def is_allowed(decision: PolicyDecision) -> bool:
    """Return whether a decision allows the request."""
    return isinstance(decision, Allow)


def describe_open_tests(request: EvaluationRequest, policies: Sequence[BoundedPolicy]) -> Iterator[str]:
    """Yield a line for each statement that matches or not, depending on unknown values."""
    for policy in policies:
        for entry in policy.find_matches(request):
            if entry.open_tests:
                yield f"{entry.label} {'allows' if entry.is_allow else 'denies'} if {' and '.join(entry.open_tests)}"


def list_resource_prefixes(caller: Caller, actions: tuple[str, ...]) -> tuple[str, ...]:
    """Return beginnings of ARNs. On no other resource do the caller's identity policies allow one of these actions."""
    texts = [policy.text for policy in caller.policies if policy.kind is PolicyKind.IDENTITY]
    return tuple({prefix for text in texts for prefix in _list_prefixes_of_policy(text, actions)})


@lru_cache(MAX_CACHED_POLICIES)
def _list_prefixes_of_policy(text: str, actions: tuple[str, ...]) -> list[str]:
    prefixes, budget = [], PolicyEvaluationBudget(sys.maxsize)
    for statement in parse_policy(text, PolicyKind.IDENTITY).statements:
        resources = statement.resources
        if statement.effect is not Effect.ALLOW or resources is None:
            continue
        if any(covers_action(statement, action, budget) for action in actions):
            # In the best case, an element with an unknown variable covers every resource.
            if resources.negated or any("${" in pattern for pattern in resources.texts):
                return [""]
            prefixes += [_WILDCARD_PATTERN.split(pattern)[0] for pattern in resources.texts]
    return prefixes


def strip_name(condition_key: str) -> str:
    """Return the prefix of a condition key that ends in a name, such as a tag's; any other key is unchanged."""
    service, _, rest = condition_key.partition(":")
    end = next((index + 1 for index, character in enumerate(rest) if character in ":/"), len(rest))
    return f"{service}:{rest[:end]}"


def _relax(source: Statement, is_known: Callable[[str], bool], *, variables: bool) -> tuple[Statement, tuple[str, ...]]:
    def has_known_variables(texts: Sequence[str]) -> bool:
        return all(is_known(variable.key) for variable in find_variables(texts, variables=variables))

    settled, open_tests = [], []
    for condition in source.conditions:
        if is_known(fold_case(condition.key)) and has_known_variables(condition.values):
            settled.append(condition)
        else:
            open_tests.append(f"{condition} {json.dumps(condition.values)}")
    resources = source.resources
    if resources is not None and not has_known_variables(resources.texts):
        open_tests.append(f"{'NotResource' if resources.negated else 'Resource'} {json.dumps(resources.texts)}")
        resources = PolicyElementValues(("*",))
    return replace(source, conditions=tuple(settled), resources=resources), tuple(open_tests)


def _list_open_keys(source: Statement, settled: Statement, *, variables: bool) -> frozenset[str]:
    keys = set()
    for condition in source.conditions:
        if condition not in settled.conditions:
            keys.add(fold_case(condition.key))
            keys.update(variable.key for variable in find_variables(condition.values, variables=variables))
    return frozenset(keys)


def _format_label(policy: NamedPolicy, statement: CompiledStatement) -> str:
    sid = "" if statement.reason.sid is None else f" {json.dumps(statement.reason.sid)}"
    return f"{policy.name}, statement {statement.reason.statement}{sid}"
