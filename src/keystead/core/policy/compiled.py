"""Compiles policy statements to functions, and selects the statements that apply to an action."""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from functools import partial
from sys import getsizeof
from typing import Final, TypeAlias
from weakref import WeakValueDictionary

import msgspec

from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.condition_keys import ConditionValues, fold_case
from keystead.core.policy.conditions import (
    Condition,
    RequiredConditionValues,
    compile_condition,
    find_required_condition_values,
)
from keystead.core.policy.decision import MatchedStatement
from keystead.core.policy.document import Effect, PolicyDocument, PolicyElementValues, PolicyKind, Statement
from keystead.core.policy.equivalents import get_aws_equivalent
from keystead.core.policy.known_keys import FEDERATED_PROVIDER_KEY, PROVIDER_NAMES_ENTRY
from keystead.core.policy.memory import estimate_statement_bytes
from keystead.core.policy.operators import compile_resource_pattern, match_any_resource
from keystead.core.policy.patterns import compile_matcher, parse_pattern
from keystead.core.policy.principals import Principal, PrincipalMatch
from keystead.core.policy.request import EvaluationRequest
from keystead.core.policy.variables import ConditionTest, find_variables, handle_missing_or_multiple_values
from keystead.primitives.cache import Cache, estimate_strings_bytes

StatementMatch: TypeAlias = tuple[PrincipalMatch, MatchedStatement | None]
"""How directly a policy names the principal, and the statement that names it."""

StatementIndex: TypeAlias = Mapping[str, Mapping[str, Sequence["CompiledStatement"]]]
"""The statements that require a specific value of a condition key, by condition key and value."""

_PRINCIPAL_NOT_MATCHED: Final = PrincipalMatch.NOT
_NO_MATCH: Final[StatementMatch] = (_PRINCIPAL_NOT_MATCHED, None)
_CPU_COST_PER_ACTION_PATTERN: Final = 8
"""Cost of compiling one action pattern."""
_MIN_CACHED_ACTIONS: Final = 4
_ACTION_PATTERNS_PER_CACHED_ACTION: Final = 16
"""A policy with many action patterns caches more actions, because selecting its statements costs more."""
_POLICY_OR_SELECTION_BYTES: Final = 600
_BYTES_PER_SELECTED_STATEMENT: Final = 9


class CompiledStatement(msgspec.Struct, frozen=True, weakref=True):
    """One policy statement, compiled to functions."""

    source: Statement
    reason: MatchedStatement
    match_principal: Callable[[Principal], PrincipalMatch]
    """Returns how directly the statement names a principal; always DIRECT for a policy attached to the principal."""
    covers_resource: Callable[[EvaluationRequest, PolicyEvaluationBudget], bool]
    """Returns whether the statement applies to the request's resource."""
    conditions: tuple[ConditionTest, ...]
    required_value: RequiredConditionValues | None
    """A condition value that the request needs for the statement to match, if known."""
    memory_bytes: int

    def match_request(
        self,
        request: EvaluationRequest,
        budget: PolicyEvaluationBudget,
        best_so_far: PrincipalMatch = _PRINCIPAL_NOT_MATCHED,
    ) -> PrincipalMatch:
        """Match the statement against a request, and return how specific its Principal is about the caller.

        From least to most specific, a Principal can name the caller's account, a group such as its role, or its exact
        ARN. Returns ``PrincipalMatch.NOT`` if the resource or a condition does not match, or if the match is not more
        specific than ``best_so_far``. The action must have been matched already.

        Raises LimitExceededException if the evaluation uses more CPU steps than ``budget`` allows.
        """
        principal_match = self.match_principal(request.principal)
        if principal_match <= best_so_far or not self.covers_resource(request, budget):
            return _PRINCIPAL_NOT_MATCHED
        if self.conditions:
            context = request.context
            for condition in self.conditions:
                if not condition(context, budget):
                    return _PRINCIPAL_NOT_MATCHED
        return principal_match


class StatementSet:
    """The statements of one effect that apply to one action.

    Statements that require a condition value are found by index, so that a policy with one statement per tenant stays
    fast.
    """

    __slots__ = ("_index", "_indexed", "_indexed_mask", "_unindexed")

    def __init__(self, statements: Iterable[CompiledStatement], index_statements: StatementIndex) -> None:
        """Create the set.

        ``index_statements`` is the index of the whole policy, which all actions share to save memory.
        """
        # Unconditional statements first: if one matches, no condition key is read.
        in_order = sorted(statements, key=lambda statement: len(statement.conditions))
        self._unindexed: Final = tuple(statement for statement in in_order if statement.required_value is None)
        self._indexed: Final = tuple(statement for statement in in_order if statement.required_value is not None)
        # A bit mask, because a set for each action would take far more memory than the policy.
        self._indexed_mask: Final = sum(1 << statement.reason.statement for statement in self._indexed)
        self._index: Final = index_statements

    def match(
        self, request: EvaluationRequest, budget: PolicyEvaluationBudget, enough: PrincipalMatch
    ) -> StatementMatch:
        """Return the matching statement that has the most specific Principal.

        An exact ARN, for example, is more specific than an account. The search stops at the first match that is at
        least as specific as ``enough``. Raises LimitExceededException if it uses more CPU steps than ``budget`` allows.
        """
        best = (
            _find_best_matching_statement(self._unindexed, request, budget, enough, _NO_MATCH)
            if self._unindexed
            else _NO_MATCH
        )
        if self._indexed and best[0] < enough and self._may_have_better_principal_match(request.principal, best[0]):
            return _find_best_matching_statement(self._find_candidates(request), request, budget, enough, best)
        return best

    def _may_have_better_principal_match(self, caller: Principal, best_so_far: PrincipalMatch) -> bool:
        """Whether any indexed statement has a more specific Principal for this caller than ``best_so_far``.

        A statement is indexed if it requires a particular value of a condition key. If the result is False, those
        condition keys need not be read. The cached decision then does not depend on them, so more requests can reuse
        it.
        """
        return any(statement.match_principal(caller) > best_so_far for statement in self._indexed)

    def _find_candidates(self, request: EvaluationRequest) -> Iterable[CompiledStatement]:
        context = request.context
        found: list[CompiledStatement] = []
        for key, by_value in self._index.items():
            value = context.get(key, ())
            if isinstance(value, str):
                found += [
                    statement
                    for statement in by_value.get(value, ())
                    if self._indexed_mask >> statement.reason.statement & 1
                ]
            elif value:
                return self._indexed  # a multivalued key can match any of the indexed statements
        return found


def _find_best_matching_statement(
    statements: Iterable[CompiledStatement],
    request: EvaluationRequest,
    budget: PolicyEvaluationBudget,
    enough: PrincipalMatch,
    best: StatementMatch,
) -> StatementMatch:
    for statement in statements:
        principal_match = statement.match_request(request, budget, best[0])
        if principal_match:
            best = principal_match, statement.reason
            if principal_match >= enough:
                break
    return best


def index_statements(statements: Iterable[CompiledStatement]) -> StatementIndex:
    """Index statements by the condition key and value that they require, so that evaluation can skip the rest."""
    found: dict[str, dict[str, list[CompiledStatement]]] = {}
    for statement in statements:
        if statement.required_value is not None:
            for value in statement.required_value.values:
                found.setdefault(statement.required_value.key, {}).setdefault(value, []).append(statement)
    return found


class StatementsForOneAction(msgspec.Struct, frozen=True, gc=False):
    """The Deny and Allow statements of a policy that apply to one action."""

    denies: StatementSet
    allows: StatementSet


class CompiledPolicy:
    """A policy that is ready for evaluation. It caches the statements that apply to each action."""

    __slots__ = ("_index", "_max_selected", "_selected", "kind", "statements")

    def __init__(self, kind: PolicyKind, statements: tuple[CompiledStatement, ...]) -> None:
        self.kind: Final = kind
        self.statements: Final = statements
        self._index: Final = index_statements(statements)
        self._selected: dict[str, StatementsForOneAction] = {}
        patterns = sum(len(each.source.actions.texts) for each in statements if each.source.actions is not None)
        self._max_selected: Final = _MIN_CACHED_ACTIONS + patterns // _ACTION_PATTERNS_PER_CACHED_ACTION

    @property
    def memory_bytes(self) -> int:
        """An upper estimate. Shared statements count in full, because this policy may be the last that has them."""
        selection_bytes = _POLICY_OR_SELECTION_BYTES + _BYTES_PER_SELECTED_STATEMENT * len(self.statements)
        return (1 + self._max_selected) * selection_bytes + sum(each.memory_bytes for each in self.statements)

    def get_statements_for_action(self, action: str, budget: PolicyEvaluationBudget) -> StatementsForOneAction:
        """Return the statements that apply to an action, from the cache if possible."""
        found = self._selected.get(action)
        if found is None:
            if len(self._selected) >= self._max_selected:
                self._selected.clear()
            found = self._selected[action] = self._filter_statements_by_action(action, budget)
        return found

    def _filter_statements_by_action(self, action: str, budget: PolicyEvaluationBudget) -> StatementsForOneAction:
        applicable = [statement for statement in self.statements if covers_action(statement.source, action, budget)]
        return StatementsForOneAction(
            StatementSet(
                (statement for statement in applicable if statement.source.effect is Effect.DENY), self._index
            ),
            StatementSet(
                (statement for statement in applicable if statement.source.effect is Effect.ALLOW), self._index
            ),
        )


_action_matches: Final[Cache[tuple[str, ...], bool]] = Cache("actions")


def covers_action(statement: Statement, action: str, budget: PolicyEvaluationBudget) -> bool:
    """Whether the statement's Action or NotAction element covers this action, ignoring case.

    The Action of a Deny also covers each of Keystead's own actions whose AWS equivalent it lists.
    """
    actions = statement.actions
    if actions is None:
        return False
    if actions.negated:
        return not _lists_action(actions, action, budget)
    equivalents = get_aws_equivalent(action).actions if statement.effect is Effect.DENY else ()
    return any(_lists_action(actions, name, budget) for name in (action, *equivalents))


def _lists_action(actions: PolicyElementValues, action: str, budget: PolicyEvaluationBudget) -> bool:
    lowered = action.lower()
    budget.spend(_CPU_COST_PER_ACTION_PATTERN * len(actions.texts))
    cache_key = (lowered, *actions.texts)
    matches = _action_matches.get(cache_key)
    if matches is None:
        matches = any(compile_matcher(parse_pattern(text.lower()))(lowered, budget) for text in actions.texts)
        _action_matches.put(cache_key, matches, estimate_strings_bytes(cache_key))
    return matches


def allows_action_by_exact_name(statement: Statement, action: str) -> bool:
    """Whether the statement allows this action by its exact name rather than by a wildcard, ignoring case."""
    actions = statement.actions
    if statement.effect is not Effect.ALLOW or actions is None or actions.negated:
        return False
    return action.lower() in map(str.lower, actions.texts)


def compile_policy(document: PolicyDocument) -> CompiledPolicy:
    """Compile a policy for evaluation."""
    statements = enumerate(document.statements, 1)
    return CompiledPolicy(
        document.kind,
        tuple(_compile_or_share_statement(statement, position, document) for position, statement in statements),
    )


def estimate_cached_policy_bytes(policy: CompiledPolicy, text: str, *_other_arguments: object) -> int:
    """Estimate the memory of a cache entry that maps a policy's text to its compiled form."""
    return policy.memory_bytes + getsizeof(text)


_statements_in_use: Final[WeakValueDictionary[Hashable, CompiledStatement]] = WeakValueDictionary()


def _compile_or_share_statement(statement: Statement, position: int, document: PolicyDocument) -> CompiledStatement:
    inputs = (statement, position, document.kind, document.supports_variables)
    compiled = _statements_in_use.get(inputs)
    if compiled is None:
        compiled = _statements_in_use[inputs] = _compile_statement(statement, position, document)
    return compiled


def _compile_statement(statement: Statement, position: int, document: PolicyDocument) -> CompiledStatement:
    allow = statement.effect is Effect.ALLOW
    return CompiledStatement(
        statement,
        MatchedStatement(document.kind, position, statement.sid),
        _compile_principal_test(statement),
        _compile_resource_test(statement.resources, variables=document.supports_variables, allow=allow),
        tuple(
            _compile_condition_test(condition, variables=document.supports_variables, allow=allow)
            for condition in statement.conditions
        ),
        find_required_condition_values(tuple(each for each in statement.conditions if not _tests_provider(each))),
        estimate_statement_bytes(statement),
    )


def _tests_provider(condition: Condition) -> bool:
    return fold_case(condition.key) == FEDERATED_PROVIDER_KEY


def _compile_condition_test(condition: Condition, *, variables: bool, allow: bool) -> ConditionTest:
    test = compile_condition(condition, variables=variables, allow=allow)
    if not _tests_provider(condition):
        return test
    # This policy was stored when no request had the key. Trying it without the key too means that nobody gains access.
    with_provider = compile_condition(
        msgspec.structs.replace(condition, key=PROVIDER_NAMES_ENTRY), variables=variables, allow=allow
    )
    combine = all if allow else any
    return lambda context, budget: combine((test(context, budget), with_provider(context, budget)))


def _compile_principal_test(statement: Statement) -> Callable[[Principal], PrincipalMatch]:
    listed = statement.principals
    if listed is None:
        return lambda _: PrincipalMatch.DIRECT
    match_caller = listed.match_caller
    # Where being listed takes access away, an identity provider stands for all of its sessions.
    if (statement.effect is Effect.DENY) is not statement.all_but_principals and (providers := listed.providers):

        def match_caller(caller: Principal) -> PrincipalMatch:
            return PrincipalMatch.GENERAL if caller.provider in providers else listed.match_caller(caller)

    if not statement.all_but_principals:
        return match_caller
    if statement.effect is Effect.DENY:
        return lambda caller: (
            PrincipalMatch.NOT
            if listed.lists_all_identities_of(caller) and not caller.bounded
            else PrincipalMatch.GENERAL
        )
    return lambda caller: PrincipalMatch.NOT if match_caller(caller) else PrincipalMatch.GENERAL


def _compile_resource_test(
    listed: PolicyElementValues | None, *, variables: bool, allow: bool
) -> Callable[[EvaluationRequest, PolicyEvaluationBudget], bool]:
    if listed is None:
        return lambda _request, _budget: False
    tests = [compile_resource_pattern(text, variables=variables) for text in listed.texts]
    negated = listed.negated
    if match_any_resource in tests:
        return lambda _request, _budget: not negated

    def covers(request: EvaluationRequest, context: ConditionValues, budget: PolicyEvaluationBudget) -> bool:
        return any(test(request.resource, context, budget) for test in tests) is not negated

    used_variables = find_variables(listed.texts, variables=variables)
    if not used_variables:
        return lambda request, budget: covers(request, request.context, budget)
    guarded = handle_missing_or_multiple_values(used_variables, negated=negated, allow=allow)
    return lambda request, budget: guarded(partial(covers, request))(request.context, budget)
