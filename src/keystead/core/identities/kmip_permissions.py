"""Detects KMIP clients whose policies cannot let them get any object."""

from collections.abc import Iterable
from sys import getsizeof
from typing import Final

from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.compiled import covers_action
from keystead.core.policy.document import Effect, PolicyKind, parse_policy
from keystead.core.protocols.proof import IdentityPolicyClaims
from keystead.errors import ServiceError
from keystead.primitives.cache import cache_results

_ACTION_OF_GET: Final = "kms:Decrypt"


def may_get_objects(attached: IdentityPolicyClaims) -> bool:
    """Whether a user's policies and boundary allow Get for any object at all.

    Resources and conditions are ignored, so that a policy that was narrowed on purpose causes no false alarm.
    """
    return _has_allowing_policy(attached.policies) and (
        not attached.boundary or _has_allowing_policy([attached.boundary])
    )


def _has_allowing_policy(policies: Iterable[str]) -> bool:
    return any(map(_has_allowing_statement, policies))


@cache_results("policy_facts", lambda _result, policy: getsizeof(policy))
def _has_allowing_statement(policy: str) -> bool:
    budget = PolicyEvaluationBudget()
    try:
        return any(
            statement.effect is Effect.ALLOW and covers_action(statement, _ACTION_OF_GET, budget)
            for statement in parse_policy(policy, PolicyKind.IDENTITY).statements
        )
    except ServiceError:
        return False
