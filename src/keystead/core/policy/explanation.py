"""Explains a policy decision: whether each statement and grant matched, and if not, why.

The sentences appear in the output of ``keystead policy explain --json``, so programs may depend on their wording.
"""

import json
from collections.abc import Iterator, Mapping
from typing import Final

from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.compiled import CompiledPolicy, CompiledStatement, covers_action
from keystead.core.policy.decision import (
    DESCRIBE_DOMAIN_ACTION,
    Allow,
    ExplicitDeny,
    PolicyDecision,
    format_denial_reason,
)
from keystead.core.policy.document import Effect
from keystead.core.policy.equivalents import get_aws_equivalent
from keystead.core.policy.evaluation import ACTIONS_EXEMPT_FROM_KEY_POLICIES, AttachedPolicies, evaluate
from keystead.core.policy.grants import Grant, get_grant_operation, match_grantee, permits_operation
from keystead.core.policy.principals import PrincipalMatch
from keystead.core.policy.request import EvaluationRequest

_PRINCIPAL_MATCH_DESCRIPTIONS: Final = {
    PrincipalMatch.ACCOUNT: "names the account: identity policies decide",
    PrincipalMatch.GENERAL: "names anyone, the role or the provider",
    PrincipalMatch.DIRECT: "names the caller",
}


def explain_decision(
    request: EvaluationRequest,
    key_policy: CompiledPolicy | None,
    identity: AttachedPolicies,
    grants: tuple[Grant, ...] = (),
    names: Mapping[CompiledPolicy, str] | None = None,
) -> tuple[str, ...]:
    """Return one line for each statement and grant, followed by a line with the decision.

    A policy is called by its entry in ``names``, or else by its kind.

    Text from policies is quoted as ASCII JSON, so that a policy cannot send control sequences to the terminal.
    """
    decision = evaluate(request, key_policy, identity, grants)
    reasons = list(_explain_policies_and_grants(request, key_policy, identity, grants, names or {}))
    equivalents = get_aws_equivalent(request.action).actions
    if equivalents and isinstance(decision, ExplicitDeny):
        reasons.append(f"a Deny of {' or '.join(equivalents)} also applies to {request.action}")
    return (*reasons, _format_decision(decision, request))


def _explain_policies_and_grants(
    request: EvaluationRequest,
    key_policy: CompiledPolicy | None,
    identity: AttachedPolicies,
    grants: tuple[Grant, ...],
    names: Mapping[CompiledPolicy, str],
) -> Iterator[str]:
    if request.action in ACTIONS_EXEMPT_FROM_KEY_POLICIES:
        yield f"key policies do not apply to {request.action}"
    elif key_policy is not None:
        yield from _explain_policy(request, key_policy, names.get(key_policy))
        for grant in grants:
            yield f"grant {json.dumps(grant.id)}: {_explain_grant(request, grant)}"
    if request.action == DESCRIBE_DOMAIN_ACTION:
        yield f"a service control policy must allow {request.action} by its name: wildcards do not count"
    if not request.principal.direct:
        yield "root user: has all permissions of the account"
    for policy in identity:
        yield from _explain_policy(request, policy, names.get(policy))


def _explain_policy(request: EvaluationRequest, policy: CompiledPolicy, name: str | None) -> Iterator[str]:
    for statement in policy.statements:
        sid = "" if statement.reason.sid is None else f" {json.dumps(statement.reason.sid)}"
        yield (
            f"{name or policy.kind.value}, statement {statement.reason.statement}{sid}: "
            f"{_explain_statement(request, statement)}"
        )


def _explain_statement(request: EvaluationRequest, statement: CompiledStatement) -> str:
    caller_match = statement.match_principal(request.principal)
    if not caller_match:
        return "does not match: it does not name the caller"
    if not covers_action(statement.source, request.action, PolicyEvaluationBudget()):
        return "does not match: it is not about the action"
    if not statement.covers_resource(request, PolicyEvaluationBudget()):
        return "does not match: it is not about the resource"
    for condition, holds in zip(statement.source.conditions, statement.conditions, strict=True):
        if not holds(request.context, PolicyEvaluationBudget()):
            return f"does not match: the condition {json.dumps(str(condition))} does not hold"
    if statement.source.effect is Effect.DENY:
        return "matches and denies"
    return (
        "matches and allows"
        if statement.source.principals is None
        else f"matches and allows: it {_PRINCIPAL_MATCH_DESCRIPTIONS[caller_match]}"
    )


def _explain_grant(request: EvaluationRequest, grant: Grant) -> str:
    caller_match = match_grantee(grant, request.principal)
    if not caller_match:
        return "does not match: it is for someone else"
    operation = get_grant_operation(request.action)
    if operation is None or not permits_operation(grant, operation, request.encryption_context, request.new_grant):
        return f"does not match: its operations or its constraint do not fit: {_describe_grant_limit(grant, operation)}"
    return f"matches and allows: it {_PRINCIPAL_MATCH_DESCRIPTIONS[caller_match]}"


def _describe_grant_limit(grant: Grant, operation: str | None) -> str:
    operations = json.dumps(sorted(grant.operations))
    if operation not in grant.operations:
        return f"it allows only the operations {operations}"
    limits = [f"a new grant may have only the operations {operations}"] if operation == "CreateGrant" else []
    if grant.constraint is not None:
        verb = "equal" if grant.constraint.kind == "Equals" else "include"
        limits.append(f"the encryption context must {verb} {json.dumps(dict(grant.constraint.pairs), sort_keys=True)}")
    return ", and ".join(limits)


def _format_decision(decision: PolicyDecision, request: EvaluationRequest) -> str:
    return "allowed" if isinstance(decision, Allow) else f"denied {format_denial_reason(decision, request)}"
