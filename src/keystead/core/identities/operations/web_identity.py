"""STS AssumeRoleWithWebIdentity: exchanges a token from an identity provider for a role's credentials.

The request is unsigned. The token identifies the caller, and the role's trust policy decides whether to allow it.
"""

from collections.abc import Mapping
from itertools import islice
from typing import Final

from msgspec.structs import replace

from keystead.core.identities.issuers import EMAIL_CLAIM
from keystead.core.identities.operations.operation import IamRequestContext, IamResult, IdentityOperation
from keystead.core.identities.operations.role_session import create_role_session, find_assumable_role
from keystead.core.identities.principals import Identity
from keystead.core.identities.trust import list_condition_keys
from keystead.core.identities.web_tokens import SESSION_NAME_CLAIM, RejectedToken, WebIdentity, verify_token
from keystead.core.identities.web_trust import compile_web_trust_policy
from keystead.core.policy.condition_keys import ConditionValue, group_by_condition_key
from keystead.core.policy.principals import build_federated_principal
from keystead.core.protocols.aws_query import decoding
from keystead.core.protocols.aws_query.sts_shapes import AssumeRoleWithWebIdentityRequest
from keystead.errors import ServiceError
from keystead.identifiers import OWN_ACCOUNT_ROLE_PREFIX, PARTITION

_OPERATION_NAME: Final = "AssumeRoleWithWebIdentity"
_WEB_IDENTITY_ACTION: Final = f"sts:{_OPERATION_NAME}"
_UNVERIFIED_EMAIL: Final = (
    " The token has no verified email address. Verify it, or register the provider with --accept-unverified-email."
)
_MAX_RECORDED_CLAIMS: Final = 10


def _assume_role_with_web_identity(context: IamRequestContext, request: AssumeRoleWithWebIdentityRequest) -> IamResult:
    if request.provider_id is not None or request.minimum_session_token_size:
        raise decoding.build_validation_error("ProviderId and MinimumSessionTokenSize are not supported.")
    web_identity = verify_token(request.web_identity_token, context.store.issuers, context.now)
    session_name = _choose_session_name(request.role_session_name, web_identity)
    role = find_assumable_role(context, _complete_role_arn(context, request.role_arn))
    if role is None:
        raise _build_access_denied_error(web_identity, {"reason": "The role does not exist, or has no trust policy."})
    issuer_name, subject = web_identity.issuer.name, web_identity.subject
    _authorize_web_identity(context, role, web_identity, session_name)
    try:
        result = create_role_session(context, role, request, session_name, origin=f"{issuer_name}|{subject}")
    except ServiceError as error:
        raise RejectedToken(error, issuer_name, subject, {}) from None
    content = {
        **(result.content or {}),
        "SubjectFromWebIdentityToken": web_identity.subject,
        "Audience": web_identity.audience,
        "Provider": web_identity.issuer.url,
    }
    return replace(
        result, content=content, events=tuple([replace(event, name=_OPERATION_NAME) for event in result.events])
    )


def _choose_session_name(requested: str | None, web_identity: WebIdentity) -> str:
    """Return the name from the token or the request; raises RejectedToken if neither has one, or they differ."""
    name = web_identity.session_name or requested
    if name is None:
        problem = f"RoleSessionName is required, because the token has no claim {SESSION_NAME_CLAIM}."
    elif requested not in {None, name}:
        problem = f"RoleSessionName must be omitted, or be {name} as in the token's claim {SESSION_NAME_CLAIM}."
    else:
        return name
    raise RejectedToken(decoding.build_validation_error(problem), web_identity.issuer.name, web_identity.subject, {})


def _complete_role_arn(context: IamRequestContext, arn: str) -> str:
    """Return the full ARN for one without an account, which names a role of the installation's own account.

    The name is resolved here and not by the client, so that nobody learns an account or a role before being admitted.
    """
    if not arn.startswith(OWN_ACCOUNT_ROLE_PREFIX):
        return arn
    name = arn.removeprefix(OWN_ACCOUNT_ROLE_PREFIX)
    account = context.store.identities[0].account
    role = context.index.identities_by_name.get((account, "role", name))
    return f"arn:{PARTITION}:iam::{account}:role/{name}" if role is None else role.arn


def _authorize_web_identity(
    context: IamRequestContext, role: Identity, web_identity: WebIdentity, session_name: str
) -> None:
    """Check that the role's trust policy allows the token's subject to assume the role.

    Otherwise, raises RejectedToken with the error code AccessDenied. The message is the same as for a missing role, and
    reveals nothing about the trust policy.
    """
    keys = list_condition_keys(role.trust)
    claims = web_identity.get_claims_for_condition_keys(keys)
    withheld_keys = web_identity.select_withheld_keys(keys)
    condition_values: dict[str, ConditionValue] = {
        **context.condition_values,
        **claims,
        **group_by_condition_key("aws:resourcetag/", role.tags.items()),
        **group_by_condition_key("iam:resourcetag/", role.tags.items()),
        "aws:resourceaccount": role.account,
        "sts:rolesessionname": session_name,
    }
    try:
        context.authorize(
            _WEB_IDENTITY_ACTION,
            role.arn,
            condition_values,
            compile_web_trust_policy(role.trust, web_identity.issuer, withheld_keys),
            build_federated_principal(web_identity.issuer.format_arn(role.account)),
        )
    except ServiceError as error:
        if error.code != "AccessDeniedException":
            raise RejectedToken(error, web_identity.issuer.name, web_identity.subject, {}) from None
        details = {
            f"claim:{key[len(web_identity.issuer.name) + 1 :]}": value if isinstance(value, str) else ", ".join(value)
            for key, value in islice(claims.items(), _MAX_RECORDED_CLAIMS)
        }
        reason = "The role's trust policy does not allow the token."
        if withheld_keys:
            key = min(withheld_keys)
            is_email = key.endswith(f":{EMAIL_CLAIM}")
            reason += (
                _UNVERIFIED_EMAIL
                if is_email
                else f" The provider left {key} out of the token. Make it send this claim."
            )
        raise _build_access_denied_error(web_identity, {"reason": reason, **details}) from None


def _build_access_denied_error(web_identity: WebIdentity, details: Mapping[str, str]) -> RejectedToken:
    error = ServiceError("AccessDenied", f"Not authorized to perform {_WEB_IDENTITY_ACTION}")
    return RejectedToken(error, web_identity.issuer.name, web_identity.subject, details)


ASSUME_ROLE_WITH_WEB_IDENTITY = IdentityOperation(
    name=_OPERATION_NAME,
    service=decoding.STS_SERVICE_NAME,
    parameters=AssumeRoleWithWebIdentityRequest,
    run=_assume_role_with_web_identity,
    is_signed=False,
)
