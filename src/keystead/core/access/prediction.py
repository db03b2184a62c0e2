"""Completes the decision about one request to a real key: what else rejects it, and what it still depends on."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from keystead.core.access.bounds import BoundedPolicy, decide, describe_open_tests, is_allowed, strip_name
from keystead.core.access.callers import NamedPolicy
from keystead.core.access.keys import OPERATIONS_BY_ACTION, KeyFacts
from keystead.core.access.permissions import SMALLEST_GRANT, describe_grant_limits
from keystead.core.policy.grants import Grant, match_grantee
from keystead.core.policy.request import EvaluationRequest
from keystead.core.policy.signers import CONDITION_KEY_FOR_REQUEST_SIGNER

OPTIONAL_CONDITION_KEYS: Final = frozenset(
    {
        *("aws:multifactorauthage", "aws:multifactorauthpresent", "aws:principaltag/", "aws:sourceidentity"),
        *("aws:tokenissuetime", "aws:username", "keystead:signedwith", "kms:encryptioncontext:"),
        *("kms:encryptioncontextkeys", "kms:recipientattestation:", "kms:requestalias", "kms:viaservice"),
    }
)
"""A plain request lacks these, so they count as absent unless they are given. Other missing values are unknown."""
RECORDED_CONDITION_KEYS: Final = frozenset(
    {"aws:username", "kms:encryptioncontext:", "kms:encryptioncontextkeys", "kms:viaservice"}
)
"""Those optional keys whose values an event shows. A request in the audit trail may have had any of the others."""


def find_rejection(key: KeyFacts, request: EvaluationRequest) -> str:
    """Return why a request fails even if the policies allow it; empty if it does not."""
    operation = OPERATIONS_BY_ACTION[request.action]
    if obstacle := key.find_obstacle(request.action, request.principal.account):
        return obstacle
    signers = key.list_signers()
    is_signed = request.context.get(CONDITION_KEY_FOR_REQUEST_SIGNER, ()) in signers
    if signers and operation.effect != "reading" and not is_signed:
        return "one of the key's signers must sign the request"
    state = key.metadata.key_state if key.metadata else None
    if state and operation.states and state in operation.states:
        return f"the key is {operation.states[state]}"
    return ""


def list_open_questions(
    request: EvaluationRequest,
    known: frozenset[str],
    key_policy: NamedPolicy,
    attached: Sequence[NamedPolicy],
    grants: Sequence[Grant],
) -> list[str]:
    """Return the tests of unknown values that can change a decision. ``known`` has condition keys and prefixes."""
    policies = [
        BoundedPolicy(policy, lambda name: name in known or strip_name(name) in known)
        for policy in (key_policy, *attached)
    ]
    best, worst = [policy.best for policy in policies], [policy.worst for policy in policies]
    best_grants, limits = grants, []
    if request.action == "kms:CreateGrant":
        own = [grant for grant in grants if match_grantee(grant, request.principal)]
        best_grants = [replace(grant, constraint=None) for grant in own]
        limits = list(describe_grant_limits(request.action, own))
    has_key = not request.resource.endswith("*")
    at_best = decide(replace(request, new_grant=SMALLEST_GRANT), best[0] if has_key else None, best[1:], best_grants)
    at_worst = decide(request, worst[0] if has_key else None, worst[1:], grants)
    if is_allowed(at_best) == is_allowed(at_worst):
        return []
    return [*describe_open_tests(request, policies), *limits]
