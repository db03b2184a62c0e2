"""The authorizer, which uses ``core.policy`` to evaluate each permission that an operation requires."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from keystead.core.identities.caller import build_caller_principal, list_attached_policies
from keystead.core.keys.attachments import KeyGrant, decode_grants
from keystead.core.keys.record import GRANTS_ATTACHMENT, POLICY_ATTACHMENT, VerifiedKeyRecord, compute_attachment_digest
from keystead.core.operations.access.grant_index import GRANT_BYTES_DECODED_PER_CPU_STEP, GrantIndex
from keystead.core.operations.authorization_cache import AuthorizationCache
from keystead.core.operations.conditions import (
    format_boolean,
    get_conditions_of_aws_equivalent,
    get_key_conditions,
    get_module_and_operator_conditions,
    get_recipient_conditions,
    get_signer_conditions,
)
from keystead.core.operations.context import ActionOnResource, AuthorizationRequest, OperationContext, ValidatedPolicy
from keystead.core.operations.grant_constraints import EMPTY_ENCRYPTION_CONTEXT
from keystead.core.policy import successors
from keystead.core.policy.budget import EvaluationThrottle, PolicyEvaluationBudget
from keystead.core.policy.compiled import CompiledPolicy, compile_policy, estimate_cached_policy_bytes
from keystead.core.policy.condition_keys import ConditionValues
from keystead.core.policy.decision import require_allowed
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.core.policy.enforceability import require_enforceable_policy
from keystead.core.policy.evaluation import AttachedPolicies, evaluate, evaluate_grant_retirement
from keystead.core.policy.grants import Grant, NewGrant, depends_on_request_parameters, match_retiring_principal
from keystead.core.policy.key_policy import check_policy_lockout
from keystead.core.policy.named_principals import (
    rename_principals_in_policy,
    replace_arns_by_ids,
    require_existing_principals,
)
from keystead.core.policy.principals import Principal
from keystead.core.policy.request import (
    EvaluationRequest,
    RequestContext,
    get_principal_conditions,
    get_time_conditions,
)
from keystead.core.policy.signers import find_required_request_signers
from keystead.errors import FormatError, RecordError, ServiceError
from keystead.identifiers import AccountId
from keystead.primitives.cache import PROCESS_BUDGET, Cache, CacheBudget


class PolicyAuthorizer:
    """The production ``Authorizer``. It caches compiled policies by the digests in key metadata."""

    def __init__(self, memory: CacheBudget = PROCESS_BUDGET, throttle: EvaluationThrottle | None = None) -> None:
        """Create empty caches. ``throttle`` can be shared with other authorizers."""
        self._policies: Cache[bytes, CompiledPolicy] = Cache("policies", memory)
        self._attached: Cache[tuple[PolicyKind, str], CompiledPolicy] = Cache("policies", memory)
        self._last_validated: Cache[str, CompiledPolicy] = Cache("policies", memory)
        """By account. It keeps the policy's statements in use, so that the next tenant's policy can share them."""
        self._grants: Cache[bytes, GrantIndex] = Cache("grants", memory)
        self._authorization_cache = AuthorizationCache(memory)
        self._throttle = throttle or EvaluationThrottle()

    def authorize(self, context: OperationContext, access: ActionOnResource) -> RequestContext | None:
        """Check that the caller may perform one action on one resource.

        Returns the request context, which records the condition keys that the policies tested, so that the decision can
        be cached. Returns None if the decision depended on grant constraints, and so must not be cached.

        Raises:
            ServiceError: AccessDeniedException if the caller does not have the permission.
            RecordError: a stored policy is malformed.
        """
        key, caller = access.key, _get_caller(context)
        request_context = _build_request_context(context, access, caller)
        if key is None:
            self._evaluate(context, _build_evaluation_request(context, access, caller, request_context), None)
            return request_context
        policy = self._get_key_policy(key, context)
        grants = self._get_grant_index(key, context).find_matching(access.action, caller) if key.metadata.grants else ()
        constraint_inputs = (
            access.constraint_inputs()
            if any(depends_on_request_parameters(grant, access.action) for grant in grants)
            else ()
        )
        self._evaluate(
            context,
            _build_evaluation_request(context, access, caller, request_context, *constraint_inputs),
            policy,
            grants,
        )
        return None if constraint_inputs else request_context

    def was_allowed(
        self,
        context: OperationContext,
        authorization: AuthorizationRequest,
        accesses: Callable[[], Sequence[ActionOnResource]],
    ) -> bool:
        """Whether the cache holds a decision that allows this request.

        The callback ``accesses`` returns the actions and resources that the request needs permission for. It is called
        only if the cached decision depends on condition keys.
        """
        keys_read = self._authorization_cache.find(authorization)
        if keys_read is None:
            return False
        if not keys_read.any_read:
            return True
        values: Sequence[ConditionValues]
        if keys_read.reads_only_encryption_context:
            # Only the operation supplies these condition keys, so those of the caller and the key need not be computed.
            values = [access.conditions() for access in accesses()]
        else:
            values = [_build_request_context(context, access, _get_caller(context)) for access in accesses()]
        return self._authorization_cache.allows(keys_read, values)

    def cache_allow_decision(
        self, authorization: AuthorizationRequest, request_context: Sequence[RequestContext]
    ) -> None:
        """Cache the decision that a request is allowed, along with the condition keys that the decision depends on."""
        self._authorization_cache.add(authorization, request_context)

    def charge_evaluation_steps(self, context: OperationContext, steps: int) -> None:
        """Count policy evaluation steps against the account's rate limit; raises ThrottlingException above it."""
        self._evaluate_with_rate_limit(context, lambda budget: budget.spend(steps))

    def get_cached_grants(self, key: VerifiedKeyRecord) -> tuple[KeyGrant, ...]:
        """Return the key's grants if they have been decoded before, and otherwise none."""
        index = self._grants.peek(key.metadata.grants)
        return () if index is None else index.grants

    def replace_cached_grants(self, key: VerifiedKeyRecord, grants: tuple[KeyGrant, ...], encoded: bytes) -> None:
        """Cache the grants that a change gives the key. They are found only by a record that has their digest."""
        self._grants.discard(key.metadata.grants)
        index = GrantIndex(grants, len(encoded))
        self._grants.put(compute_attachment_digest(encoded), index, index.memory_bytes)

    def authorize_grant_retirement(
        self, context: OperationContext, access: ActionOnResource, grant: Grant, issuer: AccountId
    ) -> None:
        """Raise AccessDeniedException unless the caller may retire this grant. Key policies do not apply."""
        caller = _get_caller(context)
        request = _build_evaluation_request(context, access, caller, _build_request_context(context, access, caller))
        caller_match, identity = match_retiring_principal(grant, caller, issuer), self._get_attached_policies(context)
        require_allowed(
            self._evaluate_with_rate_limit(
                context, lambda budget: evaluate_grant_retirement(request, caller_match, identity, budget)
            ),
            request,
        )

    def distinguishes_keys(self, context: OperationContext, old: VerifiedKeyRecord, new: VerifiedKeyRecord) -> bool:
        """Whether the policy that both keys have treats them differently because of their ARNs."""
        on_old, on_new = (_build_request_without_action(context, key) for key in (old, new))
        policy = self._get_key_policy(old, context)
        return self._evaluate_with_rate_limit(context, partial(successors.distinguishes_keys, on_old, on_new, policy))

    def may_gain_access(
        self, context: OperationContext, actions: Sequence[str], old: VerifiedKeyRecord, new: VerifiedKeyRecord
    ) -> bool:
        """Whether the ARN of ``new``, which has the policy of ``old``, may help the caller to one of these actions."""
        on_old, on_new = (_build_request_without_action(context, key) for key in (old, new))
        policy, identity = self._get_key_policy(old, context), self._get_attached_policies(context)
        compare = partial(successors.may_gain_access, actions, on_old, on_new, policy, identity)
        return self._evaluate_with_rate_limit(context, compare)

    def validate_policy(
        self,
        context: OperationContext,
        access: ActionOnResource,
        policy: str,
        *,
        bypass_lockout_check: bool,
        is_new: bool = True,
    ) -> ValidatedPolicy:
        """Validate a new key policy, and return it in its stored form.

        Raises:
            ServiceError: LimitExceededException if it is too long; MalformedPolicyDocumentException if it is invalid,
                names a principal that does not exist, or would lock the caller out and the check is not bypassed.
        """
        document = self._evaluate_with_rate_limit(context, lambda budget: parse_policy(policy, budget=budget))
        if is_new:  # otherwise it is only compared with the policy that a key already has
            replaced = _read_stored_policy(access.key, context.claims.existing_principals)
            self._evaluate_with_rate_limit(
                context,
                lambda budget: require_enforceable_policy(document, is_for_key=True, replaced=replaced, budget=budget),
            )
        compiled = compile_policy(document)
        self._last_validated.put(context.claims.account, compiled, compiled.memory_bytes)
        require_existing_principals(compiled, context.claims.existing_principals)
        if not bypass_lockout_check:
            caller = _get_caller(context)
            request, identity = (
                _build_evaluation_request(context, access, caller, _build_request_context(context, access, caller)),
                self._get_attached_policies(context),
            )
            self._evaluate_with_rate_limit(
                context, lambda budget: check_policy_lockout(request, compiled, identity, budget)
            )
        stored = replace_arns_by_ids(policy, PolicyKind.KEY, context.claims.existing_principals, context.account)
        return ValidatedPolicy(stored, find_required_request_signers(compiled))

    def _evaluate_with_rate_limit[T](self, context: OperationContext, work: Callable[[PolicyEvaluationBudget], T]) -> T:
        return self._throttle.run(context.claims.account, context.now, work)

    def _evaluate(
        self,
        context: OperationContext,
        request: EvaluationRequest,
        policy: CompiledPolicy | None,
        grants: tuple[Grant, ...] = (),
    ) -> None:
        identity = self._get_attached_policies(context)
        decision = self._evaluate_with_rate_limit(
            context, lambda budget: evaluate(request, policy, identity, grants, budget)
        )
        require_allowed(decision, request)

    def _get_attached_policies(self, context: OperationContext) -> AttachedPolicies:
        """Return the policies attached to the caller and to the account; FormatError if one is malformed."""
        attached, account_policies = context.claims.attached, context.claims.account_policies
        if attached is None and not account_policies:
            return ()  # the usual case for root users
        return tuple(
            [
                self._get_attached_policy(kind, text, context)
                for kind, text in list_attached_policies(attached, account_policies)
            ]
        )

    def _get_attached_policy(self, kind: PolicyKind, text: str, context: OperationContext) -> CompiledPolicy:
        cached = self._attached.get((kind, text))
        if cached is None:
            cached = self._try_compile(text, kind, context)
            if cached is None:
                raise FormatError("the authentication service supplied a malformed policy for the caller")
            self._attached.put((kind, text), cached, estimate_cached_policy_bytes(cached, text))
        return cached

    def _get_key_policy(self, key: VerifiedKeyRecord, context: OperationContext) -> CompiledPolicy:
        encoded = key.get_attachment(POLICY_ATTACHMENT)
        cached = self._policies.get(key.metadata.policy)
        if cached is None:
            cached = self._try_compile(encoded, PolicyKind.KEY, context)
            if cached is None:
                raise RecordError("the key's policy is malformed")
            self._policies.put(key.metadata.policy, cached, cached.memory_bytes)
        return cached

    def _try_compile(self, encoded: str | bytes, kind: PolicyKind, context: OperationContext) -> CompiledPolicy | None:
        """Return the compiled policy, or None if it is malformed; may raise ThrottlingException."""
        try:
            return self._evaluate_with_rate_limit(
                context, lambda budget: compile_policy(parse_policy(encoded, kind, budget))
            )
        except ServiceError as error:
            if error.code == "ThrottlingException":
                raise
            return None

    def _get_grant_index(self, key: VerifiedKeyRecord, context: OperationContext) -> GrantIndex:
        encoded = key.get_attachment(GRANTS_ATTACHMENT)
        cached = self._grants.get(key.metadata.grants)
        if cached is None:
            cached = self._evaluate_with_rate_limit(context, lambda budget: _build_grant_index(encoded, budget))
            self._grants.put(key.metadata.grants, cached, cached.memory_bytes)
        return cached


def _build_grant_index(encoded: bytes, budget: PolicyEvaluationBudget) -> GrantIndex:
    budget.spend(len(encoded) // GRANT_BYTES_DECODED_PER_CPU_STEP)
    return GrantIndex(decode_grants(encoded), len(encoded))


def _read_stored_policy(key: VerifiedKeyRecord | None, ids_by_arn: Mapping[str, str]) -> Iterator[str]:
    """Yield the policy of a key that has one, with these principals' ARNs in place of their unique IDs."""
    if key is not None and (stored := key.attachments.get(POLICY_ATTACHMENT)):
        arns = {unique_id: arn for arn, unique_id in ids_by_arn.items()}
        yield rename_principals_in_policy(stored.decode(), lambda name: arns.get(name, name))


def _get_caller(context: OperationContext) -> Principal:
    """Return the calling principal. Raises FormatError if the caller's ARN, account and role do not match."""
    caller = build_caller_principal(context.claims.principal, context.claims.attached, context.claims.context)
    if caller.account != context.claims.account:
        raise FormatError("the authenticated caller's ARN and account ID do not match")
    return caller


def _build_request_context(context: OperationContext, access: ActionOnResource, caller: Principal) -> RequestContext:
    return RequestContext(
        lambda: {
            "aws:requestedregion": context.region,
            **get_principal_conditions(caller),
            "aws:viaawsservice": format_boolean(context.claims.is_request_on_callers_behalf),
            **get_module_and_operator_conditions(context.domain),
            **get_signer_conditions(context.claims.signed),
        },
        lambda: get_time_conditions(context.now),
        access.conditions,
        lambda: get_conditions_of_aws_equivalent(access.action, access.key, context.claims),
        lambda: get_recipient_conditions(context.recipient) | get_key_conditions(access.key),
        # Last, so that a process that supplies condition values cannot override those that the module has verified.
        lambda: context.claims.authenticated_condition_values,
    )


def _build_request_without_action(context: OperationContext, key: VerifiedKeyRecord) -> EvaluationRequest:
    access, caller = ActionOnResource("", key.metadata.arn, key), _get_caller(context)
    return _build_evaluation_request(context, access, caller, _build_request_context(context, access, caller))


def _build_evaluation_request(
    context: OperationContext,
    access: ActionOnResource,
    caller: Principal,
    request_context: RequestContext,
    encryption_context: Mapping[str, str] = EMPTY_ENCRYPTION_CONTEXT,
    new_grant: NewGrant | None = None,
) -> EvaluationRequest:
    return EvaluationRequest(
        principal=caller,
        action=access.action,
        resource=access.resource,
        resource_account=context.account if access.key is None else access.key.metadata.account,
        context=request_context,
        encryption_context=encryption_context,
        new_grant=new_grant,
        is_creators_right=access.is_creators_right,
    )
