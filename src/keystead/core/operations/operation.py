"""``Operation``, a row of the table of operations, and ``perform``, which executes it inside a security module."""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Any, Final, Literal, TypeAlias

from msgspec import structs

from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import OpenedKey
from keystead.core.keys.states import Refusals, admit, is_gone, is_steady
from keystead.core.operations.access.grant_tokens import require_grant_tokens
from keystead.core.operations.conditions import ConditionInputs, ConditionKeys, ConditionsOf, no_conditions
from keystead.core.operations.context import (
    AuthorizationRequest,
    ConstraintInputs,
    OperationContext,
    OperationResult,
    ResourceAccess,
)
from keystead.core.operations.grant_constraints import encryption_context_of, new_grant_of
from keystead.core.operations.key_stores import is_connected
from keystead.core.operations.lifecycle.last_usage import TRACKED, with_last_use
from keystead.core.operations.lookup import Keys, Lookup, verify_lookup
from keystead.core.operations.preconditions import dry_run_succeeded
from keystead.core.operations.quotas import QuotaOf
from keystead.core.operations.recipients import recipient_of
from keystead.core.operations.references import CiphertextNamed, Reference, is_in_account, reported_as
from keystead.core.operations.required_permissions import RequiredPermission, RequiredPermissionsOf
from keystead.core.operations.signers import require_signature, require_signed_after_alias
from keystead.core.policy.decision import AccessDenied, unknown_resource
from keystead.core.policy.named_principals import Rename
from keystead.core.policy.request import RequestContext
from keystead.core.protocols.aws_json.constraints import body_limit
from keystead.core.protocols.aws_json.extension import OPERATIONS as MODEL
from keystead.core.protocols.aws_json.model import EXTENSION, KMS, WITH_DEFAULT_KEY, Shape
from keystead.core.protocols.proof import StandingClaims
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, Region, alias_arn, key_arn
from keystead.primitives.secret import wipe

LookupOf: TypeAlias = Callable[[Any, AccountId, Region], Lookup]
"""Returns the records that a request needs, given the caller's account and region."""
NamedPrincipalsOf: TypeAlias = Callable[[Any], Collection[str]]
"""Returns the principals that a request names in a policy or grant."""
RenamePrincipals: TypeAlias = Callable[[dict[str, Any], Rename], dict[str, Any]]
"""Replaces the names of principals in an answer's JSON."""
Handler: TypeAlias = Callable[[OperationContext, Any, tuple[OpenedKey, ...]], OperationResult]
Repeated: TypeAlias = Callable[[OperationContext, Any, tuple[OpenedKey, ...]], Callable[[Any], OperationResult]]
"""Returns a handler for this request, and for others with the same keys and encryption context."""
SizeOf: TypeAlias = Callable[[Any], int]
RegionOf: TypeAlias = Callable[[Any], str]
"""Returns the other region that a request concerns."""
Effect: TypeAlias = Literal["use", "reading", "change"]
"""What an operation does: it uses key material, reads what is stored, or changes it."""

SERVICE: Final = "kms"


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Operation:
    """One operation of the service."""

    name: str
    lookup: LookupOf
    permissions: RequiredPermissionsOf
    handler: Handler
    effect: Effect
    states: Refusals | None
    """The key states that refuse it; None if it is on no key, or consists of operations that have their own."""
    conditions: ConditionsOf = no_conditions
    state_checked: tuple[int, ...] = (0,)
    """Indexes of the keys whose state must allow the operation."""
    cross_account: bool = False
    """Whether it works on a key of another account, if that key's policy allows it."""
    allows_shredded_keys: bool = False
    """Whether it works on a shredded key. To all other operations such a key does not exist."""
    rate: float | None = None
    """Requests per second of the operation's own quota, which has its name; None if it shares a quota."""
    quota: QuotaOf | None = None
    """Returns the shared quota that a request counts against."""
    named_principals: NamedPrincipalsOf = lambda _: ()
    """Principals that the authentication service must confirm before a module gets the request."""
    rename_principals: RenamePrincipals | None = None
    """Set if the answer contains principals, which are stored by unique id and shown by ARN."""
    other_region: "OtherRegionPart | None" = None
    """The part of the other region in a multi-Region operation. The regions alternate until one answers."""

    first_action: str = ""
    """For an operation that consists of others: the action that the first of these needs on the key."""

    is_permit: bool = False
    """Whether a module's answer only permits the front end to get that for the client elsewhere."""

    repeated: Repeated | None = None
    """Set if there is a faster way than the handler for the items of a batch."""

    creates_named_key: bool = False
    """Whether it creates a key if a name is free. If another request takes the name first, it is repeated."""

    size: SizeOf = lambda _: 1
    """Returns how many requests of its quota a request counts as."""

    takes_default_key: bool = field(init=False)
    """Whether a request that names no key is about the caller's default key."""

    has_extra_stages: bool = field(init=False)
    """Whether its requests need stages before or after the call to a module."""

    def __post_init__(self) -> None:
        """Compute what is read for every request."""
        object.__setattr__(self, "takes_default_key", self.name in WITH_DEFAULT_KEY)
        has_extra_stages = self.mutates or self.is_permit or self.rename_principals is not None
        object.__setattr__(self, "has_extra_stages", has_extra_stages)

    @property
    def target(self) -> str:
        """The ``X-Amz-Target`` of its requests."""
        return self.name if self.name.startswith(EXTENSION) else f"{KMS}{self.name}"

    @property
    def request(self) -> type[Shape]:
        """The shape of its requests."""
        return MODEL[self.name].input

    @property
    def body_limit(self) -> int:
        """The maximum size of a request body in bytes."""
        return body_limit(self.name)

    def counts_against(self, request: Shape) -> str:
        """Return the name of the quota that a request counts against (``core.operations.quotas``)."""
        return self.name if self.quota is None else self.quota(request)

    def with_default_key(self, request: Shape, caller: StandingClaims) -> Shape:
        """Return the request with the caller's default key, if it names no key and the operation takes that one."""
        if not (self.takes_default_key and caller.default_key) or getattr(request, "key_id", None) is not None:
            return request
        return structs.replace(request, key_id=caller.default_key)

    def not_found_error(self, request: Shape, caller: StandingClaims, place: int, reference: Reference) -> ServiceError:
        """Return the error for a request whose key at this index does not exist."""
        actions = {permission.key: permission.action for permission in reversed(self.permissions(request))}
        lookup = self.lookup(request, AccountId(caller.account), caller.proven_to)
        if isinstance(lookup, Keys):
            foreign = [
                actions[index]
                for index, wanted in enumerate(lookup.wanted)
                if index in actions and not is_in_account(wanted.reference, caller.account)
            ]
            if len(foreign) > 1:  # naming the key that failed would reveal that the other one exists
                return unknown_resource(caller.principal, " or ".join(foreign))
        return reference.not_found_error(caller, actions.get(place) or self.first_action or f"{SERVICE}:{self.name}")

    @property
    def mutates(self) -> bool:
        """Whether it changes stored data. A use of a key does not, although the key's metadata may record it."""
        return self.effect == "change"


@dataclass(frozen=True, slots=True)
class OtherRegionPart:
    """What the modules of the other region do in a multi-Region operation."""

    region: RegionOf
    operation: Operation


def perform(
    operation: Operation, context: OperationContext, request: Shape, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Perform a verified request on opened keys, and record the use; raises as ``perform_unrecorded`` does.

    A dry run does all of it and discards the result.
    """
    result = perform_unrecorded(operation, context, request, keys)
    if getattr(request, "dry_run", None):
        for secret in result.secrets:
            wipe(secret)
        raise dry_run_succeeded()
    return with_last_use(operation.name, context, keys, result) if operation.name in TRACKED else result


def perform_unrecorded(
    operation: Operation, context: OperationContext, request: Shape, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Perform a verified request on opened keys, if it is permitted.

    Raises:
        ServiceError: the request fails with this error.
        RecordError: the records are not those of the requested keys, or are inconsistent.
        ProofReplayed: the proof was already used for a change.
    """
    return operation.handler(permitted(operation, context, request, keys), request, keys)


def permitted(
    operation: Operation, context: OperationContext, request: Shape, keys: tuple[OpenedKey, ...]
) -> OperationContext:
    """Return the context for the operation's handler: the only path from a request to its answer and change.

    Verifies that the keys are the requested ones, then authorizes the caller, then checks the key states. In this
    order, because a caller without permission must not learn the state of a key. Raises as ``perform_unrecorded`` does.
    """
    authorization = _build_authorization_request(operation, context, request, keys)

    def accesses() -> tuple[ResourceAccess, ...]:
        return tuple(
            [
                _access(operation, context, request, authorization, permission)
                for permission in authorization.permissions
            ]
        )

    if _is_cacheable(request) and context.authorizer.was_allowed(context, authorization, accesses):
        return context
    context = _authorized(operation, context, request, authorization)
    if operation.mutates and operation.states is not None:  # one that consists of others may change nothing
        require_signed_after_alias(context, authorization.lookup, keys)
    return context


def _build_authorization_request(
    operation: Operation, context: OperationContext, request: Shape, keys: tuple[OpenedKey, ...]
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
    )


def is_hidden(
    operation: Operation, context: OperationContext, request: Shape, keys: tuple[OpenedKey, ...], index: int
) -> bool:
    """Whether the key at this index belongs to another account, and the caller must not learn that it exists."""
    metadata = keys[index].metadata
    if metadata.account == context.account:
        return False
    if not operation.cross_account or is_gone(metadata, context.now):
        return True
    authorization = _build_authorization_request(operation, context, request, keys)
    try:
        for permission in authorization.permissions:
            if permission.key == index:
                context.authorizer.authorize(context, _access(operation, context, request, authorization, permission))
    except AccessDenied as denied:
        return denied.hides_resource
    return False


def _is_cacheable(request: Shape) -> bool:
    """Whether the request has neither grant tokens nor an attested recipient, which the cache does not cover."""
    return getattr(request, "grant_tokens", None) is None and getattr(request, "recipient", None) is None


def _authorized(
    operation: Operation, context: OperationContext, request: Shape, authorization: AuthorizationRequest
) -> OperationContext:
    """Return the context of a permitted request, with its attested recipient if there is one.

    Caches the authorization with the condition keys that policies read.
    """
    lookup, keys = authorization.lookup, authorization.keys
    verify_lookup(lookup, keys, context.names)
    if isinstance(lookup, Keys):
        _require_accessible(operation, context, request, lookup, keys)
    try:
        require_grant_tokens(request)
        recipient = recipient_of(request, context.attestation, context.now)
        require_signature(context, _changed_or_used(operation, lookup, keys))
    except ServiceError:
        if any(key.metadata.account != context.account for key in keys):
            # A caller without permission gets AccessDeniedException, so it does not learn whether the key exists.
            _authorize_all(operation, context, request, authorization)
        raise
    if recipient is not None:
        context = structs.replace(context, recipient=recipient)
    request_context = _authorize_all(operation, context, request, authorization)
    if operation.states is not None:
        for place in operation.state_checked:
            _require_state(operation.states, context, keys[place].metadata)
    if request_context is not None and isinstance(lookup, Keys) and all(_is_repeatable(key.metadata) for key in keys):
        context.authorizer.cache_allowed(authorization, request_context)
    return context


def _changed_or_used(operation: Operation, lookup: Lookup, keys: tuple[OpenedKey, ...]) -> tuple[OpenedKey, ...]:
    """Return the keys whose signers must have signed the request.

    Reading what is stored about a key needs no signature. An operation that consists of others has no ``Keys`` of its
    own: these judge.
    """
    return keys if operation.effect != "reading" and isinstance(lookup, Keys) else ()


def _is_repeatable(metadata: KeyMetadata) -> bool:
    """Whether another request is judged alike if policies read the same of it: no signature or time matters."""
    return not metadata.signers and is_steady(metadata)


def _authorize_all(
    operation: Operation, context: OperationContext, request: Shape, authorization: AuthorizationRequest
) -> list[RequestContext] | None:
    """Authorize every required permission; return the request contexts, or None if grant constraints mattered."""
    contexts = []
    for permission in authorization.permissions:
        try:
            contexts.append(
                context.authorizer.authorize(context, _access(operation, context, request, authorization, permission))
            )
        except AccessDenied as denied:
            by_ciphertext = _named_by_ciphertext(authorization.lookup, permission.key)
            raise (denied.of_ciphertext() if by_ciphertext else denied) from None
    without_constraints = [context for context in contexts if context is not None]
    return without_constraints if len(without_constraints) == len(contexts) else None


def _require_accessible(
    operation: Operation, context: OperationContext, request: Shape, lookup: Keys, keys: tuple[OpenedKey, ...]
) -> None:
    """Refuse a key that no longer exists, or that belongs to another account unless the operation allows that."""
    if len(keys) > 1:
        # A front end reports a missing key before any check of the other key, so a hidden one must come first too.
        for index, wanted in enumerate(lookup.wanted):
            if is_hidden(operation, context, request, keys, index):
                raise operation.not_found_error(request, context.claims, index, wanted.reference)
    for place, key in enumerate(keys):
        ended = not operation.allows_shredded_keys and is_gone(key.metadata, context.now)
        if ended or not (operation.cross_account or key.metadata.account == context.account):
            raise operation.not_found_error(
                request, context.claims, place, reported_as(lookup.wanted[place].reference, key)
            )


def _named_by_ciphertext(lookup: Lookup, place: int | None) -> bool:
    """Whether the request names the key by a ciphertext alone."""
    return (
        isinstance(lookup, Keys) and place is not None and isinstance(lookup.wanted[place].reference, CiphertextNamed)
    )


def _require_state(refusals: Refusals, context: OperationContext, metadata: KeyMetadata) -> None:
    """Check that the key's state allows the operation.

    A disabled key reports "unavailable" instead while its key store is disconnected. For an enabled key the key store
    itself reports that on use.
    """
    try:
        admit(metadata, refusals, context.now)
    except ServiceError as error:
        if error.code != "DisabledException" or is_connected(context, metadata):
            raise
        admit(metadata, refusals, context.now, connected=False)


def _access(
    operation: Operation,
    context: OperationContext,
    request: Shape,
    authorization: AuthorizationRequest,
    permission: RequiredPermission,
) -> ResourceAccess:
    """Return one required permission, with the resource that this request is on."""
    claims, place = context.claims, permission.key
    key = None if place is None else authorization.keys[place]
    if key is not None:
        resource = key.metadata.arn
    elif permission.alias is not None:
        resource = alias_arn(claims.region, claims.account, permission.alias)
    elif permission.new_key:
        resource = key_arn(context.region, claims.account, permission.new_key)
    else:
        resource = permission.resource

    def conditions() -> ConditionKeys:
        return operation.conditions(ConditionInputs(claims, request, authorization.keys, place))

    def constraint_inputs() -> ConstraintInputs:
        return encryption_context_of(request, place), new_grant_of(request)

    return ResourceAccess(permission.action, resource, key, conditions, constraint_inputs)
