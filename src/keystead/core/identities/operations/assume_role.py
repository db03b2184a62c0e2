"""STS AssumeRole: exchanges the caller's credentials for a role's, if the role's trust policy allows it.

The trust policy must also allow sts:TagSession and sts:SetSourceIdentity if the session has tags or a source identity.
Within one account, it is enough that the trust policy names the calling user or role. Otherwise the caller's identity
policies must allow the request too.
"""

from collections.abc import Mapping
from typing import Final

from keystead.core.identities.operations.operation import Asked, Caller, Done, IdentityOperation
from keystead.core.identities.operations.role_session import find_role, open_session
from keystead.core.identities.register import Identity, check_tags
from keystead.core.identities.trust import compiled_trust
from keystead.core.policy.condition_keys import Values, ignoring_case, values_by_key
from keystead.core.protocols.aws_query import decoding
from keystead.core.protocols.aws_query.sts_shapes import AssumeRoleRequest
from keystead.errors import ServiceError, UsageError

_TAKE: Final = "sts:AssumeRole"


def _assume_role(asked: Asked, request: AssumeRoleRequest) -> Done:
    caller = asked.signer
    if caller.attached is None:
        raise ServiceError("AccessDenied", "Roles may not be assumed by root accounts.")
    _refuse_unsupported(request)
    inherited = _inherited_tags(caller)
    tags = {**inherited, **_own_tags(request, inherited)}
    source_identity = _source_identity(caller, request)
    role = find_role(asked, request.role_arn)
    if role is None:
        raise _not_authorized(caller, _TAKE, request.role_arn)
    context = _context(request, role, tags, inherited, source_identity)
    actions = (_TAKE, *(("sts:TagSession",) if tags else ()), *(("sts:SetSourceIdentity",) if source_identity else ()))
    for action in actions:
        _require(asked, action, role, context)
    return open_session(
        asked,
        role,
        request,
        tags=tags,
        transitive=(*inherited, *(request.transitive_tag_keys or ())),
        source_identity=source_identity,
        **_past(caller, caller.attached.unique_id, asked.now),
    )


def _refuse_unsupported(request: AssumeRoleRequest) -> None:
    """Raise ServiceError for parameters that would otherwise be ignored silently."""
    if request.serial_number is not None or request.token_code is not None:
        # STS does not verify MFA codes. An operator verifies the second factor and creates the session on the host.
        raise ServiceError("AccessDenied", "MultiFactorAuthentication failed with invalid MFA one time pass code.")
    if request.provided_contexts is not None or request.minimum_session_token_size:
        raise decoding.invalid("ProvidedContexts and MinimumSessionTokenSize are not supported.")


def _past(caller: Caller, unique_id: str, now: int) -> dict[str, object]:
    """Return the session fields that record the role chain. ``unique_id`` is the caller's."""
    before = caller.session
    if before is None:
        return {"origin": caller.access_key_id, "chain": (unique_id,)}
    chain = before.chain if unique_id in before.chain else (*before.chain, unique_id)
    # The clock of the host that made the calling session may be ahead of this one.
    return {"origin": before.origin or before.key.id, "first": min(before.began, now), "chain": chain}


def _inherited_tags(caller: Caller) -> dict[str, str]:
    session = caller.session
    return {} if session is None else {key: session.tags[key] for key in session.transitive}


def _own_tags(request: AssumeRoleRequest, inherited: Mapping[str, str]) -> dict[str, str]:
    """Return the tags in the request; raises ServiceError InvalidParameterValue if they are invalid."""
    tags = {tag.key: tag.value for tag in request.tags or ()}
    transitive = request.transitive_tag_keys or ()
    if len(tags) < len(request.tags or ()) or len(set(transitive)) < len(transitive):
        raise _wrong_tags("Duplicate tag keys found. Please note that Tag keys are case insensitive.")
    if set(map(ignoring_case, tags)) & set(map(ignoring_case, inherited)):
        raise _wrong_tags(
            "One of the specified transitive tag keys can't be set because it conflicts with a transitive tag key from "
            "the calling session."
        )
    if not set(transitive) <= tags.keys():
        raise _wrong_tags("The specified transitive tag key must be included in the requested tags.")
    try:
        check_tags({**inherited, **tags})
    except UsageError as error:
        raise _wrong_tags(error.problem) from None
    return tags


def _wrong_tags(message: str) -> ServiceError:
    return ServiceError("InvalidParameterValue", message)


def _source_identity(caller: Caller, request: AssumeRoleRequest) -> str:
    """Return the source identity of the new session. Once set, it cannot change within a role chain."""
    known = "" if caller.session is None else caller.session.source_identity
    if known and request.source_identity not in (None, known):
        raise ServiceError("AccessDenied", "The source identity of the calling session cannot be changed.")
    return known or request.source_identity or ""


def _context(
    request: AssumeRoleRequest,
    role: Identity,
    tags: Mapping[str, str],
    inherited: Mapping[str, str],
    source_identity: str,
) -> dict[str, Values]:
    """Return the condition keys that are specific to this request.

    Inherited tags count as requested tags, so a trust policy that restricts tags restricts all tags of the session.
    """
    context: dict[str, Values] = {
        **values_by_key("aws:requesttag/", tags.items()),
        **values_by_key("aws:resourcetag/", role.tags.items()),
        **values_by_key("iam:resourcetag/", role.tags.items()),
        "aws:resourceaccount": role.account,
        "sts:rolesessionname": request.role_session_name,
    }
    transitive = (*inherited, *(request.transitive_tag_keys or ()))
    optional: dict[str, Values] = {
        "aws:tagkeys": tuple(tags),
        "sts:transitivetagkeys": transitive,
        "sts:externalid": request.external_id or "",
        "sts:sourceidentity": source_identity,
    }
    return context | {key: value for key, value in optional.items() if value}


def _require(asked: Asked, action: str, role: Identity, context: Mapping[str, Values]) -> None:
    """Raise ServiceError AccessDenied unless the caller may perform this action on the role.

    The message is the same as for a missing role, and reveals nothing about the trust policy.
    """
    try:
        asked.judge(action, role.arn, context, compiled_trust(role.trust))
    except ServiceError as error:
        if error.code != "AccessDeniedException":
            raise
        raise _not_authorized(asked.signer, action, role.arn) from None


def _not_authorized(caller: Caller, action: str, role: str) -> ServiceError:
    return ServiceError(
        "AccessDenied", f"User: {caller.principal} is not authorized to perform: {action} on resource: {role}"
    )


ASSUME_ROLE = IdentityOperation(name="AssumeRole", service=decoding.STS, parameters=AssumeRoleRequest, run=_assume_role)
