"""``Operation``, a row in the table of operations, and ``perform_operation``, which runs it in a security module.

Every request passes through ``authorize_request`` before its handler runs:

1. The records from the untrusted front end must be those of the keys that the signed request names.
2. Keys that were deleted, or that the caller must not know about, are reported as missing.
3. If a key lists client public keys (signers), the request must be signed with one of them.
4. Policies and grants must allow every permission that the operation requires.
5. The state of each key must allow the operation.

If nothing in these steps depended on time or on a signature, the result is cached for the exact records and caller.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Any, Final, Literal, TypeAlias

from msgspec import structs

from keystead.core.keys.kmip import is_kmip_object_of_caller
from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import VerifiedKeyRecord
from keystead.core.keys.states import (
    RejectingStates,
    check_key_state,
    is_deleted_or_shredded,
    is_held,
    key_state_depends_only_on_metadata,
)
from keystead.core.operations.access.grant_tokens import validate_grant_tokens
from keystead.core.operations.conditions import ConditionBuilder, ConditionInputs, ConditionKeys, get_empty_conditions
from keystead.core.operations.context import (
    ActionOnResource,
    AuthorizationRequest,
    ConstraintInputs,
    OperationContext,
    OperationResult,
)
from keystead.core.operations.grant_constraints import get_encryption_context, get_requested_grant
from keystead.core.operations.key_stores import is_key_store_connected
from keystead.core.operations.lifecycle.last_usage import USAGE_TRACKED_OPERATIONS, record_last_use
from keystead.core.operations.lookup import Lookup, LookupOfRequiredKeys, verify_records_match_request
from keystead.core.operations.preconditions import build_dry_run_error
from keystead.core.operations.quotas import QuotaSelector
from keystead.core.operations.recipients import verify_recipient
from keystead.core.operations.references import (
    KeyIdFromCiphertext,
    KeyReference,
    choose_key_id_for_error_message,
    is_in_account,
)
from keystead.core.operations.required_permissions import PermissionsGetter, RequiredPermission
from keystead.core.operations.signers import reject_signature_older_than_alias, require_signature
from keystead.core.policy.decision import AccessDenied, build_unknown_resource_error
from keystead.core.policy.named_principals import PrincipalRenamer
from keystead.core.policy.request import RequestContext
from keystead.core.protocols.aws_json.extension import OPERATIONS as MODEL
from keystead.core.protocols.aws_json.model import (
    GET_RESOURCES_OPERATION,
    GET_RESOURCES_TARGET,
    KEYSTEAD_TARGET_PREFIX,
    KMS_TARGET_PREFIX,
    OPERATIONS_WITH_DEFAULT_KEY,
    Shape,
)
from keystead.core.protocols.proof import ORIGINAL_CALLER_CONTEXT_KEY, CallerClaims
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, Region, alias_arn, key_arn
from keystead.primitives.secret import wipe

LookupPlanner: TypeAlias = Callable[[Any, AccountId, Region], Lookup]
"""Returns the records that a request needs, given the caller's account and region."""
PrincipalFinder: TypeAlias = Callable[[Any], Collection[str]]
"""Returns the principals that a request names in a policy or grant."""
ResponseRenamer: TypeAlias = Callable[[dict[str, Any], PrincipalRenamer], dict[str, Any]]
"""Replaces the names of principals in the JSON of a response."""
Handler: TypeAlias = Callable[[OperationContext, Any, tuple[VerifiedKeyRecord, ...]], OperationResult]
BatchHandlerFactory: TypeAlias = Callable[
    [OperationContext, Any, tuple[VerifiedKeyRecord, ...]], Callable[[Any], OperationResult]
]
"""Returns a handler for this request, and for others with the same keys and encryption context."""
QuotaCostGetter: TypeAlias = Callable[[Any], int]
RegionGetter: TypeAlias = Callable[[Any], str]
"""Returns the other region that a request concerns."""
OperationEffect: TypeAlias = Literal["use", "reading", "change"]
"""Whether an operation uses key material, reads stored data, or changes stored data."""

KMS_SERVICE_NAME: Final = "kms"


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Operation:
    """One row in the table of operations: how to look up, authorize and handle an operation's requests."""

    name: str
    lookup: LookupPlanner
    permissions: PermissionsGetter
    handler: Handler
    effect: OperationEffect
    states: RejectingStates | None
    """The key states that reject the operation; None if it has no key, or its steps check their own states."""
    conditions: ConditionBuilder = get_empty_conditions
    state_checked: tuple[int, ...] = (0,)
    """Indexes of the keys whose state must allow the operation."""
    cross_account: bool = False
    """Whether it works on a key of another account, if that key's policy allows it."""
    allows_shredded_keys: bool = False
    """Whether it works on a shredded key. All other operations report such a key as not found."""
    takes_consent: bool = False
    """Whether it works on a held key with signers, in any state."""
    needs_own_kmip_object: bool = False
    """Whether it works only on the caller's KMIP objects. It reports every other key as not found."""
    rate: float | None = None
    """The limit, in requests per second, of the operation's own quota; None if it uses a shared quota."""
    quota: QuotaSelector | None = None
    """Returns the shared quota that a request counts against."""
    named_principals: PrincipalFinder = lambda _: ()
    """Returns the principals that the authentication service must confirm before a module gets the request."""
    rename_principals: ResponseRenamer | None = None
    """Set if the response contains principals, which are stored by unique id and shown by ARN."""
    other_region: CrossRegionStep | None = None
    """The other region's part in a multi-Region operation. The regions take turns until one returns a response."""

    first_action: str = ""
    """For a composite operation: the permission that its first step needs on the key."""

    is_permit: bool = False
    """Whether a module only authorizes the request, after which the front end gets the response data from elsewhere."""

    repeated: BatchHandlerFactory | None = None
    """Builds a faster handler for the items of a batch, if the operation has one."""

    creates_named_key: bool = False
    """Whether it creates a key if a name is unused. It is retried if another request takes the name first."""

    size: QuotaCostGetter = lambda _: 1
    """Returns the number of quota units that a request uses."""

    takes_default_key: bool = field(init=False)
    """Whether a request without a key id uses the caller's default key."""

    has_extra_stages: bool = field(init=False)
    """Whether its requests need stages before or after the call to a module."""

    def __post_init__(self) -> None:
        """Precompute the flags that every request reads."""
        object.__setattr__(self, "takes_default_key", self.name in OPERATIONS_WITH_DEFAULT_KEY)
        has_extra_stages = self.mutates or self.is_permit or self.rename_principals is not None
        object.__setattr__(self, "has_extra_stages", has_extra_stages)

    @property
    def target(self) -> str:
        """The ``X-Amz-Target`` header value for this operation."""
        if self.name == GET_RESOURCES_OPERATION:
            return GET_RESOURCES_TARGET
        return self.name if self.name.startswith(KEYSTEAD_TARGET_PREFIX) else f"{KMS_TARGET_PREFIX}{self.name}"

    @property
    def request(self) -> type[Shape]:
        """The request type of this operation."""
        return MODEL[self.name].input

    def get_quota_name(self, request: Shape) -> str:
        """Return the name of the quota that a request counts against (``core.operations.quotas``)."""
        return self.name if self.quota is None else self.quota(request)

    def apply_default_key(self, request: Shape, caller: CallerClaims) -> Shape:
        """Fill in the caller's default key, if the request names no key and the operation supports a default."""
        if not (self.takes_default_key and caller.default_key) or getattr(request, "key_id", None) is not None:
            return request
        return structs.replace(request, key_id=caller.default_key)

    def build_not_found_error(
        self, request: Shape, caller: CallerClaims, key_index: int, reference: KeyReference
    ) -> ServiceError:
        """Return the error for a request that refers to a key that does not exist.

        ``key_index`` is the position of the missing key among the keys that the request refers to.
        """
        actions = {permission.key: permission.action for permission in reversed(self.permissions(request))}
        lookup = self.lookup(request, AccountId(caller.account), caller.target_region)
        if isinstance(lookup, LookupOfRequiredKeys):
            foreign = [
                actions[index]
                for index, key_lookup in enumerate(lookup.lookups)
                if index in actions and not is_in_account(key_lookup.reference, caller.account)
            ]
            if len(foreign) > 1:  # naming the key that failed would reveal that the other one exists
                return build_unknown_resource_error(caller.principal, " or ".join(foreign))
        return reference.build_missing_key_error(
            caller, actions.get(key_index) or self.first_action or f"{KMS_SERVICE_NAME}:{self.name}"
        )

    @property
    def mutates(self) -> bool:
        """Whether the operation changes stored data. Updating a key's last-use time does not count."""
        return self.effect == "change"


@dataclass(frozen=True, slots=True)
class CrossRegionStep:
    """The step that the other region's modules perform in a multi-Region operation."""

    region: RegionGetter
    operation: Operation


def perform_operation(
    operation: Operation, context: OperationContext, request: Shape, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Authorize and perform an authenticated request, and update the last-used time of the keys that it uses.

    The records in ``keys`` must already be verified. A dry run does all the work and discards the result. Raises the
    same errors as ``perform_without_usage_tracking``.
    """
    result = perform_without_usage_tracking(operation, context, request, keys)
    if getattr(request, "dry_run", None):
        for secret in result.secrets:
            wipe(secret)
        raise build_dry_run_error()
    return (
        record_last_use(operation.name, context, keys, result) if operation.name in USAGE_TRACKED_OPERATIONS else result
    )


def perform_without_usage_tracking(
    operation: Operation, context: OperationContext, request: Shape, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Authorize and perform an authenticated request on verified key records, without updating their last-used time.

    Raises:
        ServiceError: the error to return to the client.
        RecordError: the records do not belong to the requested keys, or are inconsistent.
        ProofReplayed: this authenticated request has already made a change.
    """
    return operation.handler(authorize_request(operation, context, request, keys), request, keys)


def authorize_request(
    operation: Operation, context: OperationContext, request: Shape, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationContext:
    """Run all checks on a request, and return the context for its handler. No handler runs without this.

    The checks verify that the keys are the requested ones, then authorize the caller, then check the key states. The
    order matters, because a caller without permission must not learn the state of a key. Raises the same errors as
    ``perform_without_usage_tracking``.
    """
    authorization = _build_authorization_request(operation, context, request, keys)

    def list_accesses() -> tuple[ActionOnResource, ...]:
        return tuple(
            [
                _build_action_to_authorize(operation, context, request, authorization, permission)
                for permission in authorization.permissions
            ]
        )

    if _is_cacheable(request) and context.authorizer.was_allowed(context, authorization, list_accesses):
        return context
    context = _authorize_uncached(operation, context, request, authorization)
    if operation.mutates and operation.states is not None:  # a composite operation may change nothing
        reject_signature_older_than_alias(context, authorization.lookup, keys)
    return context


def _build_authorization_request(
    operation: Operation, context: OperationContext, request: Shape, keys: tuple[VerifiedKeyRecord, ...]
) -> AuthorizationRequest:
    claims = context.claims
    return AuthorizationRequest(
        operation,
        operation.lookup(request, context.account, context.region),
        keys,
        operation.permissions(request),
        claims.principal,
        claims.account,
        claims.region,
        claims.attached,
        claims.account_policies,
        claims.context.get(ORIGINAL_CALLER_CONTEXT_KEY),
    )


def must_hide_key_existence(
    operation: Operation, context: OperationContext, request: Shape, keys: tuple[VerifiedKeyRecord, ...], index: int
) -> bool:
    """Whether ``keys[index]`` belongs to another account, and the caller must not learn that this key exists."""
    metadata = keys[index].metadata
    if metadata.account == context.account:
        return False
    if not operation.cross_account or is_deleted_or_shredded(metadata, context.now):
        return True
    authorization = _build_authorization_request(operation, context, request, keys)
    try:
        for permission in authorization.permissions:
            if permission.key == index:
                context.authorizer.authorize(
                    context, _build_action_to_authorize(operation, context, request, authorization, permission)
                )
    except AccessDenied as denied:
        return denied.hides_resource
    return False


def _is_cacheable(request: Shape) -> bool:
    """Whether the request's authorization may be cached: it has no grant tokens and no attested recipient."""
    return getattr(request, "grant_tokens", None) is None and getattr(request, "recipient", None) is None


def _authorize_uncached(
    operation: Operation, context: OperationContext, request: Shape, authorization: AuthorizationRequest
) -> OperationContext:
    """Run all checks on a request, cache the decision if possible, and return the context for the handler.

    If the request has a Recipient (such as a Nitro enclave), its attestation document is verified, and the returned
    context includes that recipient.
    """
    lookup, keys = authorization.lookup, authorization.keys
    verify_records_match_request(lookup, keys, context.names)
    if isinstance(lookup, LookupOfRequiredKeys):
        _require_keys_visible_to_caller(operation, context, request, lookup, keys)
    try:
        validate_grant_tokens(request)
        recipient = verify_recipient(request, context.attestation, context.now)
        require_signature(context, _select_keys_needing_signature(operation, lookup, keys))
    except ServiceError:
        if any(key.metadata.account != context.account for key in keys):
            # A caller without permission gets AccessDeniedException, so it does not learn whether the key exists.
            _authorize_all(operation, context, request, authorization)
        raise
    if recipient is not None:
        context = structs.replace(context, recipient=recipient)
    request_context = _authorize_all(operation, context, request, authorization)
    if operation.states is not None and not _is_consent(operation, context, keys):
        for key_index in operation.state_checked if keys else ():  # CheckPermissions may name none
            _require_state(operation.states, context, keys[key_index].metadata)
    if (
        request_context is not None
        and isinstance(lookup, LookupOfRequiredKeys)
        and all(_is_key_cacheable(key.metadata) for key in keys)
    ):
        context.authorizer.cache_allow_decision(authorization, request_context)
    return context


def _is_consent(operation: Operation, context: OperationContext, keys: tuple[VerifiedKeyRecord, ...]) -> bool:
    """Whether the request asks for the revival of a held key with signers (``spec/undeletion.md``)."""
    return operation.takes_consent and bool(keys[0].metadata.signers) and is_held(keys[0].metadata, context.now)


def _select_keys_needing_signature(
    operation: Operation, lookup: Lookup, keys: tuple[VerifiedKeyRecord, ...]
) -> tuple[VerifiedKeyRecord, ...]:
    """Return the KMS keys whose signer requirement (``keystead:SignedWith``) this request must meet.

    Read-only operations are exempt. So are operations that consist of several steps, because each step is checked
    separately.
    """
    return keys if operation.effect != "reading" and isinstance(lookup, LookupOfRequiredKeys) else ()


def _is_key_cacheable(metadata: KeyMetadata) -> bool:
    """Whether authorization decisions about this key may be cached.

    They may not if the key requires the module to verify each request's signature, or if the key's state depends on the
    time or on a custom key store.
    """
    return not metadata.signers and key_state_depends_only_on_metadata(metadata)


def _authorize_all(
    operation: Operation, context: OperationContext, request: Shape, authorization: AuthorizationRequest
) -> list[RequestContext] | None:
    """Check every permission that the request needs, and return one request context per permission.

    The contexts record which condition keys the policies tested, so that the decision can be cached. Returns None if a
    decision depended on grant constraints, and so must not be cached.
    """
    contexts = []
    for permission in authorization.permissions:
        try:
            contexts.append(
                context.authorizer.authorize(
                    context, _build_action_to_authorize(operation, context, request, authorization, permission)
                )
            )
        except AccessDenied as denied:
            by_ciphertext = _is_key_identified_by_ciphertext(authorization.lookup, permission.key)
            raise (denied.hide_foreign_key_arn() if by_ciphertext else denied) from None
    without_constraints = [context for context in contexts if context is not None]
    return without_constraints if len(without_constraints) == len(contexts) else None


def _require_keys_visible_to_caller(
    operation: Operation,
    context: OperationContext,
    request: Shape,
    lookup: LookupOfRequiredKeys,
    keys: tuple[VerifiedKeyRecord, ...],
) -> None:
    """Raise a not-found error if one of the keys must be hidden from the caller.

    That applies to:

    - a key that was deleted or shredded, unless the operation allows such keys;
    - another account's key, unless the operation works across accounts;
    - in a KMIP operation, a key that does not protect one of the caller's own KMIP objects.
    """
    if len(keys) > 1:
        # A key that does not exist is reported by the front end, before the other key is checked. A key that the caller
        # must not know about has to be reported just as early, or the order of errors would reveal that it exists.
        for index, key_lookup in enumerate(lookup.lookups):
            if must_hide_key_existence(operation, context, request, keys, index):
                raise operation.build_not_found_error(request, context.claims, index, key_lookup.reference)
    allows_ended_keys = operation.allows_shredded_keys or _is_consent(operation, context, keys)
    for key_index, key in enumerate(keys):
        ended = not allows_ended_keys and is_deleted_or_shredded(key.metadata, context.now)
        # Stops a compromised KMIP service from reaching an ordinary key, whatever the policies allow its clients.
        is_foreign = operation.needs_own_kmip_object and not is_kmip_object_of_caller(key.metadata, context.claims)
        if ended or is_foreign or not (operation.cross_account or key.metadata.account == context.account):
            raise operation.build_not_found_error(
                request,
                context.claims,
                key_index,
                choose_key_id_for_error_message(lookup.lookups[key_index].reference, key),
            )


def _is_key_identified_by_ciphertext(lookup: Lookup, key_index: int | None) -> bool:
    """Whether the request identifies the key only through its ciphertext, without a KeyId."""
    return (
        isinstance(lookup, LookupOfRequiredKeys)
        and key_index is not None
        and isinstance(lookup.lookups[key_index].reference, KeyIdFromCiphertext)
    )


def _require_state(rejecting_states: RejectingStates, context: OperationContext, metadata: KeyMetadata) -> None:
    """Raise an error unless the key's state allows the operation.

    If a disabled key's custom key store is disconnected, the error says "unavailable" instead of "disabled". The
    connection is not checked for an enabled key, because using the key reports a disconnected key store anyway.
    """
    try:
        check_key_state(metadata, rejecting_states, context.now)
    except ServiceError as error:
        if error.code != "DisabledException" or is_key_store_connected(context, metadata):
            raise
        check_key_state(metadata, rejecting_states, context.now, connected=False)


def _build_action_to_authorize(
    operation: Operation,
    context: OperationContext,
    request: Shape,
    authorization: AuthorizationRequest,
    permission: RequiredPermission,
) -> ActionOnResource:
    """Return the action, resource and condition keys to evaluate for one required permission."""
    claims, key_index = context.claims, permission.key
    key = None if key_index is None else authorization.keys[key_index]
    if key is not None:
        resource = key.metadata.arn
    elif permission.alias is not None:
        resource = alias_arn(claims.region, claims.account, permission.alias)
    elif permission.new_key:
        resource = key_arn(context.region, claims.account, permission.new_key)
    else:
        resource = permission.resource

    def get_conditions() -> ConditionKeys:
        return operation.conditions(ConditionInputs(claims, request, authorization.keys, key_index))

    def get_constraint_inputs() -> ConstraintInputs:
        return get_encryption_context(request, key_index), get_requested_grant(request)

    return ActionOnResource(
        permission.action, resource, key, get_conditions, get_constraint_inputs, permission.is_creators_right
    )
