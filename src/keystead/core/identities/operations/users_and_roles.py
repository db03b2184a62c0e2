"""Shared steps of the IAM operations on users and roles: lookup, authorization, creation and replacement.

Operations reach only identities in the caller's own account. The ``authorize_and_*`` functions evaluate the caller's
policies against the identity's full ARN, its tags and its permissions boundary. So a caller who may manage only the
users below a path, or within a boundary, cannot reach any others.
"""

from collections.abc import Callable, Mapping
from functools import partial
from types import MappingProxyType
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from keystead.core.identities.managed_policies import ManagedPolicy, index_default_versions, resolve_managed_policies
from keystead.core.identities.operations.operation import Caller, IamRequestContext, IamResult, IdentityOperation
from keystead.core.identities.operations.tagging import (
    build_request_tag_conditions,
    merge_tags,
    validate_requested_tags,
)
from keystead.core.identities.principals import MAX_TOTAL_POLICY_BYTES, Identities, Identity
from keystead.core.identities.splice import find_index_in_tuple
from keystead.core.identities.store import IdentityStore
from keystead.core.policy.condition_keys import ConditionValue, group_by_condition_key
from keystead.core.policy.decision import AccessDenied
from keystead.core.policy.literals import split_arn
from keystead.core.protocols.aws_query import iam_shapes
from keystead.core.protocols.aws_query.decoding import IAM_SERVICE_NAME, build_validation_error
from keystead.errors import ServiceError
from keystead.identifiers import PARTITION, AccountId

_EMPTY_CONDITION_CONTEXT: Final[Mapping[str, ConditionValue]] = MappingProxyType({})
BOUNDARY_CONDITION_KEY: Final = "iam:permissionsboundary"
"""Its value is the ARN of the requested permissions boundary, or else of the identity's current one."""


class IdentityKind(msgspec.Struct, frozen=True):
    """Describes users or roles, so that both can share the implementation of an operation."""

    noun: str
    """The word in operation names: ``User`` or ``Role``."""
    id_prefix: str
    """The prefix of unique ids."""
    max_per_account: int
    """The same limit as in AWS IAM."""

    @property
    def resource_type(self) -> str:
        """The resource type in ARNs: ``user`` or ``role``."""
        return self.noun.lower()

    def get_requested_name(self, request: object) -> str:
        """Return the name of the user or role in a request."""
        return str(getattr(request, f"{self.resource_type}_name"))


USER_KIND: Final = IdentityKind("User", "AIDA", 5_000)
ROLE_KIND: Final = IdentityKind("Role", "AROA", 1_000)


def define_iam_operation(
    name: str, run: Callable[[IamRequestContext, Any], IamResult], *, mutates: bool = False
) -> IdentityOperation:
    """Define the IAM operation ``name``. Its request parameters come from AWS's service model."""
    shape = getattr(iam_shapes, f"{name}Request")

    def check_and_run(context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401, one for each operation
        _reject_user_session_without_mfa(context.authenticated_caller)
        return run(context, request)

    return IdentityOperation(name=name, service=IAM_SERVICE_NAME, parameters=shape, run=check_and_run, mutates=mutates)


def _reject_user_session_without_mfa(caller: Caller) -> None:
    """Raise ServiceError InvalidClientTokenId for a user's session without MFA, as AWS IAM does.

    Otherwise anyone who stole such a session could use it to create a permanent access key.
    """
    session = caller.session
    if session is not None and not session.second_factor and (caller.attached is None or not caller.attached.role):
        raise ServiceError(
            "InvalidClientTokenId",
            "The security token included in the request is invalid: a user's session cannot call IAM without MFA. "
            "Use the user's access key, or assume a role.",
        )


def define_user_and_role_operations(
    verb: str,
    suffix: str,
    run: Callable[[IdentityKind, str, IamRequestContext, Any], IamResult],
    *,
    mutates: bool = False,
) -> tuple[IdentityOperation, IdentityOperation]:
    """Define the user variant and the role variant of an IAM operation, which share one handler.

    For example, the verb ``Put`` and the suffix ``Policy`` define PutUserPolicy and PutRolePolicy.
    """
    user, role = (
        define_iam_operation(
            f"{verb}{kind.noun}{suffix}", partial(run, kind, f"iam:{verb}{kind.noun}{suffix}"), mutates=mutates
        )
        for kind in (USER_KIND, ROLE_KIND)
    )
    return user, role


def format_iam_arn(account: AccountId, kind: str, path: str, name: str) -> str:
    """Return the ARN of a user, a role or a policy; ``path`` begins and ends with a slash."""
    return f"arn:{PARTITION}:iam::{account}:{kind}{path}{name}"


def get_arn_path(arn: str) -> str:
    """Return the path in an ARN."""
    return arn[arn.index("/") : arn.rindex("/") + 1]


def get_arn_name(arn: str) -> str:
    """Return the name at the end of an ARN."""
    return arn.rpartition("/")[2]


def authorize_and_find_identity(
    kind: IdentityKind,
    action: str,
    context: IamRequestContext,
    request: object,
    condition_values: Mapping[str, ConditionValue] = _EMPTY_CONDITION_CONTEXT,
) -> Identity:
    """Return the user or role that a request names, if the caller may perform the action on it.

    ``condition_values`` has the condition keys from the request's other parameters. Raises ServiceError AccessDenied,
    or NoSuchEntity if the identity is missing and the caller would be allowed to act on that name.
    """
    account, name = context.authenticated_caller.account, kind.get_requested_name(request)
    identity = _find_by_name(context, kind, name)
    arn = format_iam_arn(account, kind.resource_type, "/", name) if identity is None else identity.arn
    try:
        context.authorize(
            action,
            arn,
            condition_values if identity is None else {**build_resource_conditions(identity), **condition_values},
        )
    # Like AWS IAM, show the name instead of the ARN, whose path would reveal that the identity exists.
    except AccessDenied as denied:
        raise ServiceError(denied.code, (denied.message or "").replace(arn, f"{kind.resource_type} {name}")) from None
    if identity is None:
        raise build_no_such_entity_error(kind, name)
    return identity


def authorize_and_find_user(action: str, context: IamRequestContext, request: Any) -> Identity:  # noqa: ANN401, one of several requests
    """Authorize an action on the request's ``UserName``, which defaults to the caller, and return that user.

    Raises the same errors as ``authorize_and_find_identity``.
    """
    if request.user_name is not None:
        return authorize_and_find_identity(USER_KIND, action, context, request)
    caller = context.authenticated_caller
    if caller.session is not None:
        raise ServiceError("ValidationError", "Must specify userName when calling with non-User credentials")
    identity = _find_in_store(context, context.index.identities.get(caller.principal))
    if identity is None:
        raise build_no_such_entity_error(USER_KIND, caller.principal.rpartition("/")[2])
    context.authorize(action, identity.arn, build_resource_conditions(identity))
    return identity


def build_no_such_entity_error(kind: IdentityKind, name: str) -> ServiceError:
    """Return the error for a user or role that does not exist."""
    return ServiceError("NoSuchEntity", f"The {kind.resource_type} with name {name} cannot be found.")


def _find_by_name(context: IamRequestContext, kind: IdentityKind, name: str) -> Identity | None:
    """Return the user or role of the caller's account with this name, ignoring case.

    ``keystead principal put`` can register names that differ only in case. Those must be spelled exactly.
    """
    account, index, lowered = context.authenticated_caller.account, context.index, name.lower()
    exact = index.identities_by_name.get((account, kind.resource_type, name))
    if exact is not None or index.name_counts.get((account, kind.resource_type, lowered)) != 1:
        return _find_in_store(context, exact)
    return next((entry for entry in list_account_identities(context, kind) if entry.name[2].lower() == lowered), None)


def _find_in_store(context: IamRequestContext, indexed: Identity | None) -> Identity | None:
    """Return the full record of an identity that was found in the lookup index, which omits secret access keys."""
    return (
        None
        if indexed is None
        else context.store.identities[find_index_in_tuple(context.index.stored.identities, indexed)]
    )


def list_account_identities(context: IamRequestContext, kind: IdentityKind) -> list[Identity]:
    """Return all users or all roles of the caller's account."""
    prefix = format_iam_arn(context.authenticated_caller.account, kind.resource_type, "/", "")
    return [identity for identity in context.store.identities if identity.arn.startswith(prefix)]


def build_resource_conditions(identity: Identity) -> dict[str, ConditionValue]:
    """Return the condition keys that describe a user or role as the resource of a request."""
    tags = identity.tags.items()
    boundary: dict[str, ConditionValue] = (
        {BOUNDARY_CONDITION_KEY: identity.boundary} if identity.has_managed_permissions_boundary else {}
    )
    return {
        **group_by_condition_key("aws:resourcetag/", tags),
        **group_by_condition_key("iam:resourcetag/", tags),
        **boundary,
    }


def authorize_and_build_identity(kind: IdentityKind, context: IamRequestContext, request: Any) -> Identity:  # noqa: ANN401, CreateUser or CreateRole
    """Return the new user or role that a CreateUser or CreateRole request describes.

    Raises ServiceError with the code AccessDenied, EntityAlreadyExists, LimitExceeded or InvalidInput. If the
    permissions boundary does not exist, the code is NoSuchEntity.
    """
    account, name = context.authenticated_caller.account, kind.get_requested_name(request)
    arn, tags = (
        format_iam_arn(account, kind.resource_type, request.path or "/", name),
        validate_requested_tags(request.tags),
    )
    boundary = request.permissions_boundary or ""
    condition_values: dict[str, ConditionValue] = {BOUNDARY_CONDITION_KEY: boundary} if boundary else {}
    context.authorize(f"iam:Create{kind.noun}", arn, {**build_request_tag_conditions(tags), **condition_values})
    if tags:  # tags can grant permissions, so setting them at creation needs the permission to tag
        context.authorize(f"iam:Tag{kind.noun}", arn, build_request_tag_conditions(tags))
    require_unused_name(kind, context, name)
    if context.index.kind_counts.get((account, kind.resource_type), 0) >= kind.max_per_account:
        raise ServiceError("LimitExceeded", f"Cannot exceed quota for {kind.noun}sPerAccount: {kind.max_per_account}")
    require_existing_boundary(context, boundary)
    return Identity(
        arn, context.generate_id(kind.id_prefix), boundary=boundary, tags=merge_tags({}, tags), created=context.now
    )


def require_unused_name(
    kind: IdentityKind, context: IamRequestContext, name: str, renamed: Identity | None = None
) -> None:
    """Raise ServiceError EntityAlreadyExists if another identity has this name, ignoring path and case."""
    own_uses = int(renamed is not None and renamed.name[2].lower() == name.lower())
    if (
        context.index.name_counts.get((context.authenticated_caller.account, kind.resource_type, name.lower()), 0)
        > own_uses
    ):
        raise ServiceError("EntityAlreadyExists", f"{kind.noun} with name {name} already exists.")


def require_existing_boundary(context: IamRequestContext, arn: str) -> None:
    """Check that ``arn``, a requested permissions boundary, is a managed policy in the caller's account.

    An empty ``arn`` means no boundary, and is accepted. Raises ServiceError with the code NoSuchEntity.
    """
    if arn and find_account_policy(context, arn) is None:
        raise ServiceError("NoSuchEntity", f"Scope ARN: {arn} does not exist or is not attachable.")


def require_parsable_arn(arn: str) -> None:
    """Raise ServiceError ValidationError unless the string has the six parts of an ARN."""
    if not arn.startswith("arn:") or split_arn(arn) is None:
        raise build_validation_error(f"Invalid ARN: {arn} could not be parsed. Give the ARN of a managed policy.")


def find_account_policy(context: IamRequestContext, arn: str) -> ManagedPolicy | None:
    """Return the managed policy with this ARN, or None if that policy does not exist in the caller's account."""
    match = next((policy for policy in context.store.policies if policy.arn == arn), None)
    return match if match is not None and match.account == context.authenticated_caller.account else None


def replace_identity(stored: IdentityStore, before: Identity | None, after: Identity | None) -> IdentityStore:
    """Return the store with ``before`` replaced by ``after``. Pass None for one of them to add or remove.

    Raises ServiceError LimitExceeded if the identity's policies would exceed ``MAX_TOTAL_POLICY_BYTES``.
    """
    added = () if after is None else (after,)
    check_policy_sizes(stored, added)
    identities = stored.identities
    position = len(identities) if before is None else find_index_in_tuple(identities, before)
    return replace(stored, identities=identities[:position] + added + identities[position + 1 :])


def check_policy_sizes(stored: IdentityStore, identities: Identities) -> None:
    """Raise ServiceError LimitExceeded if the policies of one of these identities exceed the total size limit."""
    needs_texts = any(identity.managed or identity.has_managed_permissions_boundary for identity in identities)
    texts = index_default_versions(stored.policies) if needs_texts else {}
    for identity in identities:
        size = resolve_managed_policies(identity, texts).total_policy_bytes
        if size > MAX_TOTAL_POLICY_BYTES:
            raise ServiceError(
                "LimitExceeded",
                f"The policies and permissions boundary of {identity.arn} would total {size} bytes. "
                f"Cannot exceed quota for PolicySize: {MAX_TOTAL_POLICY_BYTES}",
            )
