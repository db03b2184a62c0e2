"""The authorizer, which uses ``core.policy`` to evaluate each permission that an operation requires."""

from collections.abc import Callable, Mapping, Sequence
from typing import Final, TypeVar

from keystead.core.identities.caller import attached_policies, caller_of
from keystead.core.keys.record import GRANTS, POLICY, OpenedKey
from keystead.core.operations.access.grant_index import STEP, GrantIndex
from keystead.core.operations.authorization_cache import AuthorizationCache, SizeLimitedCache
from keystead.core.operations.conditions import of_domain, of_key, of_recipient, of_signer, truth
from keystead.core.operations.context import AdmittedPolicy, AuthorizationRequest, OperationContext, ResourceAccess
from keystead.core.operations.grant_constraints import NOTHING
from keystead.core.policy.budget import Budget, EvaluationThrottle
from keystead.core.policy.compiled import CompiledPolicy, compile_policy
from keystead.core.policy.decision import require
from keystead.core.policy.document import PolicyKind, parse
from keystead.core.policy.evaluation import AttachedPolicies, evaluate, evaluate_retirement
from keystead.core.policy.grants import Grant, NewGrant, depends_on_request, retiring
from keystead.core.policy.key_policy import keep_changeable
from keystead.core.policy.named_principals import replace_arns_by_ids, require_existing_principals
from keystead.core.policy.principals import Principal
from keystead.core.policy.request import EvaluationRequest, RequestContext, of_principal, of_time
from keystead.core.policy.signers import signers_in
from keystead.errors import FormatError, RecordError, ServiceError
from keystead.identifiers import AccountId

T = TypeVar("T")

CACHE_SIZE: Final = 2 * 1024 * 1024
"""Size of each cache: key policies, attached policies, grants and authorizations."""


class PolicyAuthorizer:
    """The production ``Authorizer``. It caches compiled policies by the digests in key metadata."""

    def __init__(self, limit: int = CACHE_SIZE, throttle: EvaluationThrottle | None = None) -> None:
        """Create caches of ``limit`` bytes each. ``throttle`` can be shared with other authorizers."""
        self._policies: SizeLimitedCache[CompiledPolicy] = SizeLimitedCache(limit)
        self._attached: SizeLimitedCache[CompiledPolicy] = SizeLimitedCache(limit)
        self._grants: SizeLimitedCache[GrantIndex] = SizeLimitedCache(limit)
        self._authorization_cache = AuthorizationCache(limit)
        self._throttle = throttle or EvaluationThrottle()

    @property
    def cached_bytes(self) -> int:
        """The size of all caches."""
        return sum(
            cache.cached_bytes for cache in (self._policies, self._attached, self._grants, self._authorization_cache)
        )

    def authorize(self, context: OperationContext, access: ResourceAccess) -> RequestContext | None:
        """Authorize one access, and return the request context that records which condition keys were read.

        Returns None if the decision depended on grant constraints, and so must not be cached.

        Raises:
            ServiceError: AccessDeniedException if the caller does not have the permission.
            RecordError: a stored policy is malformed.
        """
        key, caller = access.key, _caller(context)
        request_context = _request_context(context, access, caller)
        if key is None:
            self._evaluate(context, _request(context, access, caller, request_context), None)
            return request_context
        policy = self._policy(key, context)
        grants = self._grant_index(key, context).matching(access.action, caller) if key.metadata.grants else ()
        constraint_inputs = (
            access.constraint_inputs() if any(depends_on_request(grant, access.action) for grant in grants) else ()
        )
        self._evaluate(context, _request(context, access, caller, request_context, *constraint_inputs), policy, grants)
        return None if constraint_inputs else request_context

    def was_allowed(
        self,
        context: OperationContext,
        authorization: AuthorizationRequest,
        accesses: Callable[[], Sequence[ResourceAccess]],
    ) -> bool:
        """Whether a cached authorization covers this request.

        ``accesses`` returns the permissions that it needs, and is called only if the cached decision depends on
        condition keys.
        """
        return self._authorization_cache.allows(
            authorization, lambda: [_request_context(context, access, _caller(context)) for access in accesses()]
        )

    def cache_allowed(self, authorization: AuthorizationRequest, request_context: Sequence[RequestContext]) -> None:
        """Cache an allowed request, with the condition keys that were read for each permission."""
        self._authorization_cache.add(authorization, request_context)

    def charge(self, context: OperationContext, steps: int) -> None:
        """Charge steps to the caller's account; raises ThrottlingException if it is over its rate."""
        self._throttled(context, lambda budget: budget.spend(steps))

    def admit_retirement(
        self, context: OperationContext, access: ResourceAccess, grant: Grant, issuer: AccountId
    ) -> None:
        """Raise AccessDeniedException unless the caller may retire this grant. Key policies do not apply."""
        caller = _caller(context)
        request = _request(context, access, caller, _request_context(context, access, caller))
        named, identity = retiring(grant, caller, issuer), self._attached_policies(context)
        require(self._throttled(context, lambda budget: evaluate_retirement(request, named, identity, budget)), request)

    def admit_policy(
        self, context: OperationContext, access: ResourceAccess, policy: str, *, bypass_lockout_check: bool
    ) -> AdmittedPolicy:
        """Validate a new key policy, and return it in its stored form.

        Raises:
            ServiceError: LimitExceededException if it is too long; MalformedPolicyDocumentException if it is invalid,
                names a principal that does not exist, or would lock the caller out and the check is not bypassed.
        """
        cached = self._throttled(context, lambda budget: compile_policy(parse(policy, budget=budget)))
        require_existing_principals(cached, context.claims.existing)
        if not bypass_lockout_check:
            caller = _caller(context)
            request, identity = (
                _request(context, access, caller, _request_context(context, access, caller)),
                self._attached_policies(context),
            )
            self._throttled(context, lambda budget: keep_changeable(request, cached, identity, budget))
        stored = replace_arns_by_ids(policy, PolicyKind.KEY, context.claims.existing, context.account)
        return AdmittedPolicy(stored, signers_in(cached))

    def _throttled(self, context: OperationContext, work: Callable[[Budget], T]) -> T:
        return self._throttle.run(context.claims.account, context.now, work)

    def _evaluate(
        self,
        context: OperationContext,
        request: EvaluationRequest,
        policy: CompiledPolicy | None,
        grants: tuple[Grant, ...] = (),
    ) -> None:
        identity = self._attached_policies(context)
        decision = self._throttled(context, lambda budget: evaluate(request, policy, identity, grants, budget))
        require(decision, request)

    def _attached_policies(self, context: OperationContext) -> AttachedPolicies:
        """Return the policies attached to the caller and to the account; FormatError if one is malformed."""
        attached, of_account = context.claims.attached, context.claims.account_policies
        if attached is None and not of_account:
            return ()  # the usual case for root users
        return tuple(
            [self._attached_policy(kind, text, context) for kind, text in attached_policies(attached, of_account)]
        )

    def _attached_policy(self, kind: PolicyKind, text: str, context: OperationContext) -> CompiledPolicy:
        cached = self._attached.get((kind, text))
        if cached is None:
            cached = self._read(text, kind, context)
            if cached is None:
                raise FormatError("the proof has a malformed policy")
            self._attached.put((kind, text), cached, len(text))
        return cached

    def _policy(self, key: OpenedKey, context: OperationContext) -> CompiledPolicy:
        written = key.attachment(POLICY)
        cached = self._policies.get(key.metadata.policy)
        if cached is None:
            cached = self._read(written, PolicyKind.KEY, context)
            if cached is None:
                raise RecordError("the key's policy is malformed")
            self._policies.put(key.metadata.policy, cached, len(written))
        return cached

    def _read(self, written: str | bytes, kind: PolicyKind, context: OperationContext) -> CompiledPolicy | None:
        """Return the compiled policy, or None if it is malformed; may raise ThrottlingException."""
        try:
            return self._throttled(context, lambda budget: compile_policy(parse(written, kind, budget)))
        except ServiceError as error:
            if error.code == "ThrottlingException":
                raise
            return None

    def _grant_index(self, key: OpenedKey, context: OperationContext) -> GrantIndex:
        written = key.attachment(GRANTS)
        cached = self._grants.get(key.metadata.grants)
        if cached is None:
            cached = self._throttled(context, lambda budget: _read_grants(written, budget))
            self._grants.put(key.metadata.grants, cached, len(written))
        return cached


def _read_grants(written: bytes, budget: Budget) -> GrantIndex:
    budget.spend(len(written) // STEP)
    return GrantIndex(written)


def _caller(context: OperationContext) -> Principal:
    """Return the calling principal; FormatError if the proof's claims contradict one another."""
    caller = caller_of(context.claims.principal, context.claims.attached)
    if caller.account != context.claims.account:
        raise FormatError("the claims of the proof contradict one another")
    return caller


def _request_context(context: OperationContext, access: ResourceAccess, caller: Principal) -> RequestContext:
    return RequestContext(
        lambda: {
            "aws:requestedregion": context.region,
            **of_principal(caller),
            "aws:viaawsservice": truth(context.claims.is_forwarded),
            **of_domain(context.domain),
            **of_signer(context.claims.signed),
        },
        lambda: of_time(context.now),
        access.conditions,
        lambda: of_recipient(context.recipient) | of_key(access.key),
        # Last, so that a process that supplies condition values cannot override those that the module has verified.
        lambda: context.claims.stated_conditions,
    )


def _request(
    context: OperationContext,
    access: ResourceAccess,
    caller: Principal,
    request_context: RequestContext,
    encryption_context: Mapping[str, str] = NOTHING,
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
    )
