"""Explains a policy decision: whether each statement and grant matched, and if not, why.

The sentences appear in the output of ``keystead policy explain --json``, so programs may depend on their wording.
"""

import json
from collections.abc import Iterator
from typing import Final

from keystead.core.policy.budget import Budget
from keystead.core.policy.compiled import CompiledPolicy, CompiledStatement, covers_action
from keystead.core.policy.decision import Allowed, PolicyDecision, reason_for_denial
from keystead.core.policy.document import Effect
from keystead.core.policy.evaluation import DESCRIBE_DOMAIN, IDENTITY_ONLY, AttachedPolicies, evaluate
from keystead.core.policy.grants import Grant, operation_of, permits, principal_match
from keystead.core.policy.principals import PrincipalMatch
from keystead.core.policy.request import EvaluationRequest

_NAMED: Final = {
    PrincipalMatch.ACCOUNT: "names the account: identity policies decide",
    PrincipalMatch.GENERAL: "names anyone, the role or the provider",
    PrincipalMatch.DIRECT: "names the caller",
}


def explain(
    request: EvaluationRequest,
    key_policy: CompiledPolicy | None,
    identity: AttachedPolicies,
    grants: tuple[Grant, ...] = (),
) -> tuple[str, ...]:
    """Return one line for each statement and grant, followed by a line with the decision.

    Text from policies is quoted as ASCII JSON, so that a policy cannot send control sequences to the terminal.
    """
    decision = evaluate(request, key_policy, identity, grants)
    return (*_reasons(request, key_policy, identity, grants), _decided(decision, request))


def _reasons(
    request: EvaluationRequest, key_policy: CompiledPolicy | None, identity: AttachedPolicies, grants: tuple[Grant, ...]
) -> Iterator[str]:
    if request.action in IDENTITY_ONLY:
        yield f"key policies do not apply to {request.action}"
    elif key_policy is not None:
        yield from _policy(request, key_policy)
        for grant in grants:
            yield f"grant {json.dumps(grant.id)}: {_grant(request, grant)}"
    if request.action == DESCRIBE_DOMAIN:
        yield f"a service control policy must allow {request.action} by its name: wildcards do not count"
    if not request.principal.direct:
        yield "root user: has all permissions of the account"
    for policy in identity:
        yield from _policy(request, policy)


def _policy(request: EvaluationRequest, policy: CompiledPolicy) -> Iterator[str]:
    for statement in policy.statements:
        sid = "" if statement.reason.sid is None else f" {json.dumps(statement.reason.sid)}"
        yield f"{policy.kind.value}, statement {statement.reason.statement}{sid}: {_statement(request, statement)}"


def _statement(request: EvaluationRequest, statement: CompiledStatement) -> str:
    named = statement.names(request.principal)
    if not named:
        return "does not match: it does not name the caller"
    if not covers_action(statement.source, request.action, Budget()):
        return "does not match: it is not about the action"
    if not statement.covers(request, Budget()):
        return "does not match: it is not about the resource"
    for condition, holds in zip(statement.source.conditions, statement.conditions, strict=True):
        if not holds(request.context, Budget()):
            return f"does not match: the condition {json.dumps(str(condition))} does not hold"
    if statement.source.effect is Effect.DENY:
        return "matches and denies"
    return "matches and allows" if statement.source.principals is None else f"matches and allows: it {_NAMED[named]}"


def _grant(request: EvaluationRequest, grant: Grant) -> str:
    named = principal_match(grant, request.principal)
    if not named:
        return "does not match: it is for someone else"
    operation = operation_of(request.action)
    if operation is None or not permits(grant, operation, request.encryption_context, request.new_grant):
        return "does not match: its operations or its constraint do not fit"
    return f"matches and allows: it {_NAMED[named]}"


def _decided(decision: PolicyDecision, request: EvaluationRequest) -> str:
    return "allowed" if isinstance(decision, Allowed) else f"denied {reason_for_denial(decision, request)}"
