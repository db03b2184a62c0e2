"""STS AssumeRole: exchanges the caller's credentials for a role's, if the role's trust policy allows it.

The trust policy must also allow sts:TagSession and sts:SetSourceIdentity if the session has tags or a source identity.
Within one account, it is enough that the trust policy names the calling user or role. Otherwise the caller's identity
policies must allow the request too.
"""

from collections.abc import Mapping
from typing import Final

from keystead.core.identities.operations.operation import Caller, IamRequestContext, IamResult, IdentityOperation
from keystead.core.identities.operations.role_session import create_role_session, find_assumable_role
from keystead.core.identities.principals import Identity, check_tags
from keystead.core.identities.trust import compile_trust_policy
from keystead.core.policy.condition_keys import ConditionValue, fold_case, group_by_condition_key
from keystead.core.protocols.aws_query import decoding
from keystead.core.protocols.aws_query.sts_shapes import AssumeRoleRequest
from keystead.errors import ServiceError, UsageError

_ASSUME_ROLE_ACTION: Final = "sts:AssumeRole"


def _assume_role(context: IamRequestContext, request: AssumeRoleRequest) -> IamResult:
    caller = context.authenticated_caller
    if caller.attached is None:
        raise ServiceError("AccessDenied", "Roles may not be assumed by root accounts.")
    _reject_unsupported_parameters(request)
    inherited = _get_inherited_tags(caller)
    tags = {**inherited, **_validate_requested_tags(request, inherited)}
    transitive = (*inherited, *_resolve_transitive_keys(request))
    source_identity = _resolve_source_identity(caller, request)
    role = find_assumable_role(context, request.role_arn)
    if role is None:
        raise _build_access_denied_error(caller, _ASSUME_ROLE_ACTION, request.role_arn)
    condition_values = _build_condition_values(request, role, tags, transitive, source_identity)
    actions = (
        _ASSUME_ROLE_ACTION,
        *(("sts:TagSession",) if tags else ()),
        *(("sts:SetSourceIdentity",) if source_identity else ()),
    )
    for action in actions:
        _authorize_role_action(context, action, role, condition_values)
    return create_role_session(
        context,
        role,
        request,
        request.role_session_name,
        tags=tags,
        transitive=transitive,
        source_identity=source_identity,
        **_build_role_chain_fields(caller, caller.attached.unique_id, context.now),
    )


def _reject_unsupported_parameters(request: AssumeRoleRequest) -> None:
    """Raise ServiceError for parameters that would otherwise be ignored silently."""
    if request.serial_number is not None or request.token_code is not None:
        # STS does not verify MFA codes. An operator verifies the second factor and creates the session on the host.
        raise ServiceError("AccessDenied", "MultiFactorAuthentication failed with invalid MFA one time pass code.")
    if request.provided_contexts is not None or request.minimum_session_token_size:
        raise decoding.build_validation_error("ProvidedContexts and MinimumSessionTokenSize are not supported.")


def _build_role_chain_fields(caller: Caller, unique_id: str, now: int) -> dict[str, object]:
    """Return the session fields that record the role chain. ``unique_id`` is the caller's."""
    parent = caller.session
    if parent is None:
        return {"origin": caller.access_key_id, "chain": (unique_id,)}
    chain = parent.chain if unique_id in parent.chain else (*parent.chain, unique_id)
    # The chain's start is capped at now, because the host that issued the calling session may have a clock that is
    # ahead.
    return {"origin": parent.origin or parent.key.id, "first": min(parent.chain_started_at, now), "chain": chain}


def _get_inherited_tags(caller: Caller) -> dict[str, str]:
    session = caller.session
    return {} if session is None else {key: session.tags[key] for key in session.transitive}


def _validate_requested_tags(request: AssumeRoleRequest, inherited: Mapping[str, str]) -> dict[str, str]:
    """Return the tags in the request; raises ServiceError InvalidParameterValue if they are invalid."""
    tags = {tag.key: tag.value for tag in request.tags or ()}
    transitive = request.transitive_tag_keys or ()
    if len(tags) < len(request.tags or ()) or len(set(map(fold_case, transitive))) < len(transitive):
        raise _build_tag_error("Duplicate tag keys found. Please note that Tag keys are case insensitive.")
    if set(map(fold_case, tags)) & set(map(fold_case, inherited)):
        raise _build_tag_error(
            "One of the specified transitive tag keys can't be set because it conflicts with a transitive tag key from "
            "the calling session."
        )
    try:
        check_tags({**inherited, **tags})
    except UsageError as error:
        raise _build_tag_error(error.problem) from None
    return tags


def _resolve_transitive_keys(request: AssumeRoleRequest) -> list[str]:
    """Return the transitive keys as their tags spell them, so that another spelling cannot evade a trust policy."""
    spellings = {fold_case(tag.key): tag.key for tag in request.tags or ()}
    try:
        return [spellings[fold_case(key)] for key in request.transitive_tag_keys or ()]
    except KeyError:
        raise _build_tag_error("The specified transitive tag key must be included in the requested tags.") from None


def _build_tag_error(message: str) -> ServiceError:
    return ServiceError("InvalidParameterValue", message)


def _resolve_source_identity(caller: Caller, request: AssumeRoleRequest) -> str:
    """Return the source identity of the new session. Once set, it cannot change within a role chain."""
    inherited = "" if caller.session is None else caller.session.source_identity
    if inherited and request.source_identity not in (None, inherited):
        raise ServiceError("AccessDenied", "The source identity of the calling session cannot be changed.")
    return inherited or request.source_identity or ""


def _build_condition_values(
    request: AssumeRoleRequest,
    role: Identity,
    tags: Mapping[str, str],
    transitive: tuple[str, ...],
    source_identity: str,
) -> dict[str, ConditionValue]:
    """Return the condition keys that are specific to this request.

    Inherited tags count as requested tags, so a trust policy that restricts tags restricts all tags of the session.
    """
    condition_values: dict[str, ConditionValue] = {
        **group_by_condition_key("aws:requesttag/", tags.items()),
        **group_by_condition_key("aws:resourcetag/", role.tags.items()),
        **group_by_condition_key("iam:resourcetag/", role.tags.items()),
        "aws:resourceaccount": role.account,
        "sts:rolesessionname": request.role_session_name,
    }
    optional: dict[str, ConditionValue] = {
        "aws:tagkeys": tuple(tags),
        "sts:transitivetagkeys": transitive,
        "sts:externalid": request.external_id or "",
        "sts:sourceidentity": source_identity,
    }
    return condition_values | {key: value for key, value in optional.items() if value}


def _authorize_role_action(
    context: IamRequestContext, action: str, role: Identity, condition_values: Mapping[str, ConditionValue]
) -> None:
    """Raise ServiceError AccessDenied unless the caller may perform this action on the role.

    The message is the same as for a missing role, and reveals nothing about the trust policy.
    """
    try:
        context.authorize(action, role.arn, condition_values, compile_trust_policy(role.trust))
    except ServiceError as error:
        if error.code != "AccessDeniedException":
            raise
        raise _build_access_denied_error(context.authenticated_caller, action, role.arn) from None


def _build_access_denied_error(caller: Caller, action: str, role: str) -> ServiceError:
    return ServiceError(
        "AccessDenied", f"User: {caller.principal} is not authorized to perform: {action} on resource: {role}"
    )


ASSUME_ROLE = IdentityOperation(
    name="AssumeRole", service=decoding.STS_SERVICE_NAME, parameters=AssumeRoleRequest, run=_assume_role
)
