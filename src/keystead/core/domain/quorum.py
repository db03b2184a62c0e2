"""Quorum rules: "K of N" operators, nested thresholds, and the constitutional rule.

The constitutional rule is the default and strictest rule: it applies to every kind of change that has no rule of its
own. Only the routine changes of domain keys can have their own rule, so that a rotation can run with fewer signatures.
"""

from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet
from enum import IntEnum, unique
from itertools import combinations, product
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from keystead.core.encoding import Bytes16
from keystead.errors import QuorumNotMet, UnsatisfiableRule
from keystead.identifiers import OperatorId

Count = Annotated[int, Meta(ge=1, le=64)]
_MAX_SIGNER_COMBINATIONS_PER_RULE: Final = 20_000
"""Maximum number of minimal quorums to enumerate. A more complex rule is rejected."""


@unique
class RequestKind(IntEnum):
    """Kinds of change requests. Numbers are never reused."""

    ADD_DOMAIN_KEY = 1
    ADD_MEMBER = 2
    REMOVE_MEMBER = 3
    ADD_OPERATOR = 4
    REMOVE_OPERATOR = 5
    CHANGE_RULES = 6
    RETIRE_DOMAIN_KEY = 7
    DROP_DOMAIN_KEY = 8
    ABANDON = 9
    RECOVER = 10
    REINSTATE_DOMAIN_KEY = 11
    RENEW_HOLDER = 12
    RECORD_DESTRUCTION = 13
    CHANGE_PARAMETERS = 14
    DISCARD_DAMAGED = 15
    ADD_HOST = 16
    CHANGE_PLACEMENT = 17
    REMOVE_HOST = 18
    UNDELETE_KEYS = 19


KEY_ROTATION_REQUEST_KINDS: Final = frozenset(
    {RequestKind.ADD_DOMAIN_KEY, RequestKind.RETIRE_DOMAIN_KEY, RequestKind.REINSTATE_DOMAIN_KEY}
)
"""Kinds of requests that can have their own quorum rule. The default (constitutional) rule applies to all others."""


class OperatorThreshold(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """At least ``count`` of these operators."""

    count: Count
    operators: tuple[Bytes16, ...]


class RuleThreshold(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """At least ``count`` of these rules, such as "2 security officers and 1 auditor". No operator appears twice."""

    count: Count
    rules: tuple[OperatorThreshold | RuleThreshold, ...]


Rule = OperatorThreshold | RuleThreshold


class RuleForRequestKind(msgspec.Struct, frozen=True, array_like=True):
    """The quorum rule for one kind of request that a domain key rotation makes."""

    kind: RequestKind
    rule: Rule


class QuorumRules(msgspec.Struct, frozen=True, array_like=True):
    """The quorum rules of a domain."""

    constitutional: Rule
    routine: tuple[RuleForRequestKind, ...] = ()
    """Sorted by kind, without duplicates. The ``constitutional`` rule applies to kinds that are not listed."""

    def get_rule(self, kind: RequestKind) -> Rule:
        """Return the rule for a kind of request."""
        return next(
            (routine_rule.rule for routine_rule in self.routine if routine_rule.kind is kind), self.constitutional
        )


def require_quorum(rule: Rule, signers: AbstractSet[OperatorId]) -> None:
    """Raise QuorumNotMet unless the signers satisfy the rule."""
    if not _is_satisfied(rule, signers):
        raise QuorumNotMet("the signatures do not satisfy the rule for this kind of request")


def list_rotation_steps_needing_others(rules: QuorumRules, coordinator: bytes) -> list[RequestKind]:
    """Return the kinds of requests that every rotation makes, and that this coordinator may not sign alone."""
    kinds = (RequestKind.ADD_DOMAIN_KEY, RequestKind.RETIRE_DOMAIN_KEY)
    return [kind for kind in kinds if not _is_satisfied(rules.get_rule(kind), {coordinator})]


def check_rules(rules: QuorumRules, governors: AbstractSet[OperatorId]) -> None:
    """Raise UnsatisfiableRule unless the quorum rules can be satisfied, and none is stricter than the default rule.

    ``governors`` are the operators that may sign change requests. The default rule (``rules.constitutional``) applies
    to every kind of change that has no rule of its own.
    """
    _validate_quorum_rule(rules.constitutional, governors)
    kinds = [routine_rule.kind for routine_rule in rules.routine]
    # Stops a weak rule for adding members or changing rules, through which a minority (T7) could take over.
    if kinds != sorted(set(kinds)) or not KEY_ROTATION_REQUEST_KINDS.issuperset(kinds):
        raise UnsatisfiableRule(
            "separate quorum rules are allowed only for adding, retiring and reinstating a domain key, "
            "with at most one rule for each"
        )
    minimal_quorums = _list_minimal_quorums(_simplify_rule(rules.constitutional))
    for routine_rule in rules.routine:
        _validate_quorum_rule(routine_rule.rule, governors)
        routine = _simplify_rule(routine_rule.rule)
        if not all(_is_satisfied(routine, signers) for signers in minimal_quorums):
            raise UnsatisfiableRule(
                "the quorum rule for a specific kind of change must not be stricter than the default quorum rule"
            )


def _is_satisfied(rule: Rule, signers: AbstractSet[bytes]) -> bool:
    if isinstance(rule, OperatorThreshold):
        return len(signers & set(rule.operators)) >= rule.count
    return sum(_is_satisfied(part, signers) for part in rule.rules) >= rule.count


def _validate_quorum_rule(rule: Rule, governors: AbstractSet[bytes]) -> None:
    _check_rule_satisfiable(rule, governors)
    everyone = list(iter_operators(rule))
    # Stops one operator's signature from counting toward several parts of a rule.
    if len(everyone) != len(set(everyone)):
        raise UnsatisfiableRule("a quorum rule lists the same operator in two of its groups")


def remove_operators(rule: Rule, removed: AbstractSet[bytes]) -> Rule:
    """Return the rule without these operators. Its thresholds stay, so it may become impossible to satisfy."""
    if isinstance(rule, OperatorThreshold):
        return OperatorThreshold(rule.count, tuple(operator for operator in rule.operators if operator not in removed))
    return RuleThreshold(rule.count, tuple(remove_operators(part, removed) for part in rule.rules))


def replace_operators(rule: Rule, successors: Mapping[bytes, bytes]) -> Rule:
    """Return the rule with each of these operators replaced by its successor."""
    if isinstance(rule, OperatorThreshold):
        operators = sorted(successors.get(operator, operator) for operator in rule.operators)
        return OperatorThreshold(rule.count, tuple(operators))
    return RuleThreshold(rule.count, tuple(replace_operators(part, successors) for part in rule.rules))


def count_min_signers(rule: Rule) -> int:
    """Return the size of the smallest quorum."""
    if isinstance(rule, OperatorThreshold):
        return rule.count
    return sum(sorted(map(count_min_signers, rule.rules))[: rule.count])


def find_indispensable_operators(rule: Rule) -> frozenset[OperatorId]:
    """Return the operators who are in every quorum. If one of their keys is lost, the rule cannot be satisfied."""
    everyone = frozenset(map(OperatorId, iter_operators(rule)))
    return frozenset(operator for operator in everyone if not _is_satisfied(rule, everyone - {operator}))


def iter_operators(rule: Rule) -> Iterator[bytes]:
    """Yield the ID of every operator that a quorum rule lists, including those in nested rules, from left to right."""
    if isinstance(rule, OperatorThreshold):
        yield from rule.operators
        return
    for part in rule.rules:
        yield from iter_operators(part)


def _check_rule_satisfiable(rule: Rule, governors: AbstractSet[bytes]) -> None:
    if isinstance(rule, OperatorThreshold):
        if list(rule.operators) != sorted(set(rule.operators)):
            raise UnsatisfiableRule("the operators in a quorum rule must be sorted by ID, without duplicates")
        if rule.count > len(rule.operators):
            raise UnsatisfiableRule(
                f"a quorum rule requires approval from {rule.count} operators, but lists only {len(rule.operators)}"
            )
        if not governors >= set(rule.operators):
            raise UnsatisfiableRule(
                "a quorum rule names an operator that lacks the 'govern' permission to sign change requests"
            )
        return
    if rule.count > len(rule.rules):
        raise UnsatisfiableRule(
            f"a quorum rule requires approval from {rule.count} groups of operators, but lists only {len(rule.rules)}"
        )
    for part in rule.rules:
        _check_rule_satisfiable(part, governors)


def _simplify_rule(rule: Rule) -> Rule:
    """Replace each nested rule that has only one sub-rule with that sub-rule."""
    if isinstance(rule, OperatorThreshold):
        return rule
    parts = tuple([_simplify_rule(part) for part in rule.rules])
    return parts[0] if len(parts) == 1 else RuleThreshold(rule.count, parts)


def _list_minimal_quorums(rule: Rule) -> list[frozenset[bytes]]:
    sets: list[frozenset[bytes]] = []
    for quorum in _iter_minimal_quorums(rule):
        sets.append(quorum)
        if len(sets) > _MAX_SIGNER_COMBINATIONS_PER_RULE:
            raise UnsatisfiableRule(
                "the quorum rule is too complex: "
                f"more than {_MAX_SIGNER_COMBINATIONS_PER_RULE} combinations of signers satisfy it"
            )
    return sets


def _iter_minimal_quorums(rule: Rule) -> Iterator[frozenset[bytes]]:
    if isinstance(rule, OperatorThreshold):
        yield from map(frozenset, combinations(rule.operators, rule.count))
        return
    for chosen in combinations([_list_minimal_quorums(part) for part in rule.rules], rule.count):
        for parts in product(*chosen):
            yield frozenset[bytes]().union(*parts)
