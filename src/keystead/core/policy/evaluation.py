"""Evaluates a request against all policies and grants that apply to it (``spec/policy.md``, Evaluation).

1. An explicit deny in any policy overrides everything.
2. For a request on a key, the key policy or a grant must allow it. The key policy can name the caller, the caller's
   account or everyone.
3. The caller's identity policies must also allow the request if the key policy names only the account, or if the key
   belongs to another account.
4. A permissions boundary and a session policy, if present, must allow the request, unless the key policy names the
   calling user or session directly. They do not need to allow the storage service to use the account's default key for
   objects.
5. The account's service control policies, if present, must always allow the request. An action that concerns the whole
   service needs a service control policy that allows it by its exact name.

For a request that is not on a key, the allow comes from identity policies alone. ``_evaluate_erasure`` has the one
exception to rule 2, and ``_evaluate_creators_right`` the one to rule 3.
"""

from typing import Final, TypeAlias

from msgspec.structs import replace

from keystead.core.policy import decision
from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.compiled import CompiledPolicy, StatementSet, allows_action_by_exact_name
from keystead.core.policy.document import PolicyKind
from keystead.core.policy.grants import Grant, get_grant_operation, match_grantee, permits_operation
from keystead.core.policy.principals import PrincipalMatch
from keystead.core.policy.request import EvaluationRequest

AttachedPolicies: TypeAlias = tuple[CompiledPolicy, ...]
"""The policies attached to the caller and its account, in any order: every kind except key policies."""

ACTIONS_EXEMPT_FROM_KEY_POLICIES: Final = frozenset(
    f"kms:{name}"
    for name in (
        "CreateKey",
        "ListKeys",
        "ListAliases",
        "GenerateRandom",
        "ListRetirableGrants",
        "ConnectCustomKeyStore",
        "CreateCustomKeyStore",
        "DeleteCustomKeyStore",
        "DescribeCustomKeyStores",
        "DisconnectCustomKeyStore",
        "UpdateCustomKeyStore",
    )
)
"""Actions that key policies do not apply to."""
STORAGE_KEY_ALIAS: Final = "alias/aws/s3"
"""The alias of an account's default key for objects."""
_BUCKET_POLICY_ACTIONS: Final = frozenset({"s3:GetBucketPolicy", "s3:PutBucketPolicy", "s3:DeleteBucketPolicy"})

_NOT, _ACCOUNT, _, _DIRECT = PrincipalMatch  # faster than reading enum members
_IDENTITY_POLICY_KIND: Final = PolicyKind.IDENTITY
_ALWAYS_ENFORCED_POLICY_KINDS: Final = (PolicyKind.ACCOUNT,)
"""Kinds of limiting policy that apply even if the key policy or a grant names the principal directly."""
_PERMISSION_LIMITING_POLICY_KINDS: Final = (*_ALWAYS_ENFORCED_POLICY_KINDS, PolicyKind.BOUNDARY, PolicyKind.SESSION)
_REASON_CALLER_IS_ROOT_USER: Final = decision.RootUserAccess()


def evaluate(
    request: EvaluationRequest,
    key_policy: CompiledPolicy | None,
    identity: AttachedPolicies,
    grants: tuple[Grant, ...] = (),
    budget: PolicyEvaluationBudget | None = None,
) -> decision.PolicyDecision:
    """Evaluate a request against the key policy, the caller's policies and the grants, and return the decision.

    ``key_policy`` and ``grants`` belong to the key in ``request.resource``; pass None and an empty tuple if the
    resource is not a key. A request on a key is always denied if the key policy is missing.

    Raises:
        ServiceError: LimitExceededException or ThrottlingException if the evaluation exceeds the budget.
    """
    budget = budget or PolicyEvaluationBudget()
    if request.action in ACTIONS_EXEMPT_FROM_KEY_POLICIES:
        key_policy = None
    key_statements = None if key_policy is None else key_policy.get_statements_for_action(request.action, budget)
    denied = None if key_statements is None else key_statements.denies.match(request, budget, _ACCOUNT)[1]
    denied = denied or _find_explicit_deny(request, identity, budget)
    if denied is not None:
        return decision.ExplicitDeny(denied)
    if key_policy is not None and key_statements is not None:
        erasure = (
            _evaluate_erasure(request, key_policy, identity, budget)
            if request.action == decision.SHRED_ACTION
            else None
        )
        if isinstance(erasure, decision.Allow):
            return erasure
        return _evaluate_key_access(request, key_statements.allows, identity, grants, budget)
    # Fail closed: identity policies alone must never grant access to a key whose policy was left out.
    if _is_key_arn(request.resource):
        return decision.ImplicitDeny(PolicyKind.KEY)
    if request.action == decision.DESCRIBE_DOMAIN_ACTION and not _is_explicitly_allowed_by_scp(
        request, identity, budget
    ):
        return decision.ImplicitDeny(PolicyKind.ACCOUNT)
    return _evaluate_identity_policies(request, identity, (), budget)


def evaluate_grant_retirement(
    request: EvaluationRequest, caller_match: PrincipalMatch, identity: AttachedPolicies, budget: PolicyEvaluationBudget
) -> decision.PolicyDecision:
    """Decide whether the caller may retire a grant. Key policies do not apply.

    ``caller_match`` is the result of ``match_retiring_principal``. Raises the same errors as ``evaluate``.
    """
    denied = _find_explicit_deny(request, identity, budget)
    if denied is not None:
        return decision.ExplicitDeny(denied)
    if caller_match is _NOT:
        return decision.ImplicitDeny(PolicyKind.KEY)
    if caller_match is _ACCOUNT:
        return _evaluate_identity_policies(request, identity, (), budget)
    return _apply_limiting_policies(_ALWAYS_ENFORCED_POLICY_KINDS, request, identity, (), budget)


def evaluate_bucket_request(
    request: EvaluationRequest,
    bucket_policy: CompiledPolicy | None,
    identity: AttachedPolicies,
    budget: PolicyEvaluationBudget,
) -> decision.PolicyDecision:
    """Evaluate a request to the storage service, and return the decision.

    Unlike a key, a bucket needs no policy: within its account, identity policies are enough. Raises the same errors as
    ``evaluate``.
    """
    is_owners_root = not request.principal.direct and request.principal.account == request.resource_account
    if is_owners_root and request.action in _BUCKET_POLICY_ACTIONS:
        bucket_policy = None  # as in Amazon S3: a policy that locks everybody out can still be replaced
    selected = None if bucket_policy is None else bucket_policy.get_statements_for_action(request.action, budget)
    denied = None if selected is None else selected.denies.match(request, budget, _ACCOUNT)[1]
    denied = denied or _find_explicit_deny(request, identity, budget)
    if denied is not None:
        return decision.ExplicitDeny(denied)
    caller_match: PrincipalMatch = _NOT
    reason: decision.DecisionReason | None = None
    if selected is not None:
        caller_match, reason = selected.allows.match(request, budget, _DIRECT)
    if request.principal.account != request.resource_account:
        if reason is None:
            return decision.ImplicitDeny(PolicyKind.KEY)
        return _evaluate_identity_policies(request, identity, (reason,), budget)
    if reason is None or caller_match is _ACCOUNT:
        return _evaluate_identity_policies(request, identity, (), budget)
    return _apply_limiting_policies(
        _ALWAYS_ENFORCED_POLICY_KINDS if caller_match is _DIRECT else _PERMISSION_LIMITING_POLICY_KINDS,
        request,
        identity,
        (reason,),
        budget,
    )


def _is_key_arn(resource: str) -> bool:
    kind, _, name = resource.split(":", 5)[-1].partition("/")  # an alias may contain ":key/"
    return kind == "key" and not name.endswith("*")  # a wildcard for a key that does not exist yet


def _is_explicitly_allowed_by_scp(
    request: EvaluationRequest, identity: AttachedPolicies, budget: PolicyEvaluationBudget
) -> bool:
    """Whether a service control policy allows the action by its exact name.

    Wildcards do not count, because nearly every service control policy starts by allowing ``*``.
    """
    return any(
        allows_action_by_exact_name(statement.source, request.action) and statement.match_request(request, budget)
        for policy in identity
        if policy.kind is PolicyKind.ACCOUNT
        for statement in policy.statements
    )


def _find_explicit_deny(
    request: EvaluationRequest, identity: AttachedPolicies, budget: PolicyEvaluationBudget
) -> decision.MatchedStatement | None:
    for policy in identity:
        _, denied = policy.get_statements_for_action(request.action, budget).denies.match(request, budget, _ACCOUNT)
        if denied is not None:
            return denied
    return None


def _evaluate_key_access(
    request: EvaluationRequest,
    allows: StatementSet,
    identity: AttachedPolicies,
    grants: tuple[Grant, ...],
    budget: PolicyEvaluationBudget,
) -> decision.PolicyDecision:
    caller_match: PrincipalMatch
    reason: decision.DecisionReason | None
    caller_match, reason = allows.match(request, budget, _DIRECT)
    if caller_match < _DIRECT and grants:
        granted, grant = _find_grant_with_most_specific_grantee(request, grants)
        if granted > caller_match:
            caller_match, reason = granted, grant
    if reason is None:
        return decision.ImplicitDeny(PolicyKind.KEY)
    if caller_match is _ACCOUNT or request.principal.account != request.resource_account:
        return _evaluate_identity_policies(request, identity, (reason,), budget)
    result = _apply_limiting_policies(
        _ALWAYS_ENFORCED_POLICY_KINDS if caller_match is _DIRECT else _PERMISSION_LIMITING_POLICY_KINDS,
        request,
        identity,
        (reason,),
        budget,
    )
    if isinstance(result, decision.ImplicitDeny) and _is_s3_request_with_default_key(request):
        return _apply_limiting_policies(_ALWAYS_ENFORCED_POLICY_KINDS, request, identity, (reason,), budget)
    return result


def _evaluate_erasure(
    request: EvaluationRequest, key_policy: CompiledPolicy, identity: AttachedPolicies, budget: PolicyEvaluationBudget
) -> decision.PolicyDecision | None:
    """Evaluate ShredKey for a caller with the job erase, which needs no statement in each key's policy.

    The job stands in for a change of the key policy. So that policy must let the account decide on PutKeyPolicy, and no
    policy may deny the caller that action.
    """
    is_eraser = request.principal.account == request.resource_account and any(
        allows_action_by_exact_name(statement.source, decision.ERASE_ACTION)
        and statement.match_request(request, budget)
        for policy in identity
        if policy.kind is PolicyKind.IDENTITY
        for statement in policy.statements
    )
    if not is_eraser:
        return None
    erasing, changing = replace(request, action=decision.ERASE_ACTION), replace(request, action="kms:PutKeyPolicy")
    if any(_find_explicit_deny(implied, (key_policy, *identity), budget) for implied in (erasing, changing)):
        return None
    _, reason = key_policy.get_statements_for_action(changing.action, budget).allows.match(changing, budget, _ACCOUNT)
    within_limits = _apply_limiting_policies(_PERMISSION_LIMITING_POLICY_KINDS, erasing, identity, (), budget)
    if reason is None or not isinstance(within_limits, decision.Allow):
        return None
    return _evaluate_identity_policies(request, identity, (reason,), budget)


def _evaluate_creators_right(
    request: EvaluationRequest, identity: AttachedPolicies, budget: PolicyEvaluationBudget
) -> decision.PolicyDecision:
    """Evaluate CreateAlias or TagResource on the key that the request creates, which no identity policy has to allow.

    Whoever may create a key could get both by writing its policy. An identity policy cannot select the new key, so an
    Allow there would also cover the keys of others.
    """
    # The boundary and the session policies have had to allow CreateAlias on the name.
    limits = _ALWAYS_ENFORCED_POLICY_KINDS if request.action == "kms:CreateAlias" else _PERMISSION_LIMITING_POLICY_KINDS
    return _apply_limiting_policies(limits, request, identity, (), budget)


def _is_s3_request_with_default_key(request: EvaluationRequest) -> bool:
    """Whether the storage service is using the account's default S3 key on the caller's behalf.

    In that case, the caller's policies have already allowed the S3 request. As on AWS, no KMS permission is needed in
    addition.
    """
    # These values are read as condition keys, so they become part of the module's cached decision. A direct request
    # from the caller has other values, and cannot reuse that decision.
    context = request.context
    if context.get("aws:viaawsservice", ()) != "true":
        return False
    aliases = context.get("kms:resourcealiases", ())
    return STORAGE_KEY_ALIAS in ((aliases,) if isinstance(aliases, str) else aliases)


def _find_grant_with_most_specific_grantee(
    request: EvaluationRequest, grants: tuple[Grant, ...]
) -> tuple[PrincipalMatch, decision.DecisionReason | None]:
    best, reason = _NOT, None
    operation = get_grant_operation(request.action)
    if operation is None:
        return best, reason
    for grant in grants:
        if permits_operation(grant, operation, request.encryption_context, request.new_grant):
            caller_match = match_grantee(grant, request.principal)
            if caller_match > best:
                best, reason = caller_match, decision.MatchedGrant(grant.id)
    return best, reason


def _evaluate_identity_policies(
    request: EvaluationRequest,
    identity: AttachedPolicies,
    reasons: tuple[decision.DecisionReason, ...],
    budget: PolicyEvaluationBudget,
) -> decision.PolicyDecision:
    if request.is_creators_right:
        return _evaluate_creators_right(request, identity, budget)
    identity_reason = (
        _find_allowing_statement(request, identity, _IDENTITY_POLICY_KIND, budget)
        if request.principal.direct
        else _REASON_CALLER_IS_ROOT_USER
    )
    if identity_reason is None:
        return decision.ImplicitDeny(_IDENTITY_POLICY_KIND)
    return _apply_limiting_policies(
        _PERMISSION_LIMITING_POLICY_KINDS, request, identity, (*reasons, identity_reason), budget
    )


def _find_allowing_statement(
    request: EvaluationRequest, identity: AttachedPolicies, kind: PolicyKind, budget: PolicyEvaluationBudget
) -> decision.MatchedStatement | None:
    for policy in identity:
        if policy.kind is kind:
            _, reason = policy.get_statements_for_action(request.action, budget).allows.match(request, budget, _ACCOUNT)
            if reason is not None:
                return reason
    return None


def _apply_limiting_policies(
    limits: tuple[PolicyKind, ...],
    request: EvaluationRequest,
    identity: AttachedPolicies,
    reasons: tuple[decision.DecisionReason, ...],
    budget: PolicyEvaluationBudget,
) -> decision.PolicyDecision:
    """Deny the request if a service control policy, permissions boundary or session policy does not allow it.

    Only the kinds of policy in ``limits`` are checked, and only if the caller has policies of that kind. One allowing
    policy of each kind is enough.
    """
    for kind in limits if identity else ():
        for policy in identity:
            if policy.kind is kind:
                if _find_allowing_statement(request, identity, kind, budget) is None:
                    return decision.ImplicitDeny(kind)
                break
    return decision.Allow(reasons)
