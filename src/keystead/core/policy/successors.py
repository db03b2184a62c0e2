"""Finds the differences that its ARN makes to a copy of a key (``spec/rekeying.md``, Permissions).

A successor has the policy and tags of the old key, so only the ``Resource`` of a statement can tell the two apart. Each
function takes the same request twice: on the old key, and on the new one.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.compiled import CompiledPolicy, covers_action
from keystead.core.policy.decision import Allow, ExplicitDeny, PolicyDecision
from keystead.core.policy.document import Effect, Statement
from keystead.core.policy.evaluation import AttachedPolicies, evaluate
from keystead.core.policy.request import EvaluationRequest

_ACTIONS_THAT_GIVE_ACCESS: Final = ("kms:CreateGrant", "kms:PutKeyPolicy")
_ACTIONS_THAT_CHANGE_CONDITION_KEYS: Final = (
    *("kms:CreateAlias", "kms:DeleteAlias", "kms:UpdateAlias"),
    *("kms:TagResource", "kms:UntagResource"),
)


def distinguishes_keys(
    old: EvaluationRequest, new: EvaluationRequest, policy: CompiledPolicy, budget: PolicyEvaluationBudget
) -> bool:
    """Whether a statement of the policy may apply to only one of the keys, for any principal."""
    for statement in policy.statements:
        resources = statement.source.resources
        # Another principal has other values for a variable.
        if resources is not None and any("${" in text for text in resources.texts):
            return True
        if statement.covers_resource(old, budget) != statement.covers_resource(new, budget):
            return True
    return False


def may_gain_access(
    actions: Collection[str],
    old: EvaluationRequest,
    new: EvaluationRequest,
    key_policy: CompiledPolicy,
    identity: AttachedPolicies,
    budget: PolicyEvaluationBudget,
) -> bool:
    """Whether the new key's ARN may help the caller to one of these actions, now or in a later request."""
    relevant_actions = (*actions, *_ACTIONS_THAT_GIVE_ACCESS, *_ACTIONS_THAT_CHANGE_CONDITION_KEYS)
    favorable = _find_statements_that_favor_new_key(old, new, (key_policy, *identity), budget)
    if not any(covers_action(statement, action, budget) for statement in favorable for action in relevant_actions):
        return False
    # The caller chooses when and how to send later requests, so no condition can be relied on.
    best_key_policy = _assume_favorable_conditions(key_policy)
    best_identity = tuple(map(_assume_favorable_conditions, identity))

    def decide(action: str, policy: CompiledPolicy | None) -> PolicyDecision:
        return evaluate(replace(new, action=action), policy, best_identity, (), budget)

    if any(isinstance(decide(action, best_key_policy), Allow) for action in _ACTIONS_THAT_GIVE_ACCESS):
        # Only a Deny outside the key policy stops a caller who can give access to itself.
        return not all(isinstance(decide(action, None), ExplicitDeny) for action in actions)
    return any(isinstance(decide(action, best_key_policy), Allow) for action in actions)


def _find_statements_that_favor_new_key(
    old: EvaluationRequest, new: EvaluationRequest, policies: Iterable[CompiledPolicy], budget: PolicyEvaluationBudget
) -> Iterator[Statement]:
    """Yield each Allow that covers only the new key, and each Deny that covers only the old one."""
    for policy in policies:
        for statement in policy.statements:
            covered, other = (new, old) if statement.source.effect is Effect.ALLOW else (old, new)
            if statement.covers_resource(covered, budget) and not statement.covers_resource(other, budget):
                yield statement.source


def _assume_favorable_conditions(policy: CompiledPolicy) -> CompiledPolicy:
    """Return the policy as if the conditions of every Allow held, and those of no Deny."""
    statements = [
        replace(statement, conditions=(), required_value=None)
        for statement in policy.statements
        if statement.source.effect is Effect.ALLOW or not statement.conditions
    ]
    return CompiledPolicy(policy.kind, tuple(statements))
