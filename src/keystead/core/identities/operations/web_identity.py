"""STS AssumeRoleWithWebIdentity: exchanges a token from an identity provider for a role's credentials.

The request is unsigned. The token identifies the caller, and the role's trust policy decides whether to allow it.
"""

from typing import Final

from msgspec.structs import replace

from keystead.core.identities.operations.operation import Asked, Done, IdentityOperation
from keystead.core.identities.operations.role_session import find_role, open_session
from keystead.core.identities.register import Identity
from keystead.core.identities.trust import compiled_web_trust, list_condition_keys
from keystead.core.identities.web_tokens import WebIdentity, read_token
from keystead.core.policy.condition_keys import Values, values_by_key
from keystead.core.policy.principals import visitor
from keystead.core.protocols.aws_query import decoding
from keystead.core.protocols.aws_query.sts_shapes import AssumeRoleWithWebIdentityRequest
from keystead.errors import ServiceError

_NAME: Final = "AssumeRoleWithWebIdentity"
_ACTION: Final = f"sts:{_NAME}"


def _assume_role(asked: Asked, request: AssumeRoleWithWebIdentityRequest) -> Done:
    if request.provider_id is not None or request.minimum_session_token_size:
        raise decoding.invalid("ProviderId and MinimumSessionTokenSize are not supported.")
    shown = read_token(request.web_identity_token, asked.stored.issuers, asked.now)
    role = find_role(asked, request.role_arn)
    if role is None:
        raise _not_authorized()
    _require(asked, role, shown, request.role_session_name)
    done = open_session(asked, role, request, origin=f"{shown.issuer.name}|{shown.subject}")
    content = {
        **(done.content or {}),
        "SubjectFromWebIdentityToken": shown.subject,
        "Audience": shown.audience,
        "Provider": shown.issuer.url,
    }
    return replace(done, content=content, events=tuple([replace(one, name=_NAME) for one in done.events]))


def _require(asked: Asked, role: Identity, shown: WebIdentity, session_name: str) -> None:
    """Raise ServiceError AccessDenied unless the trust policy allows the token's subject to assume the role.

    The message is the same as for a missing role, and reveals nothing about the trust policy.
    """
    context: dict[str, Values] = {
        **asked.context,
        **shown.select_conditions(list_condition_keys(role.trust)),
        **values_by_key("aws:resourcetag/", role.tags.items()),
        **values_by_key("iam:resourcetag/", role.tags.items()),
        "aws:resourceaccount": role.account,
        "sts:rolesessionname": session_name,
    }
    try:
        asked.judge(_ACTION, role.arn, context, compiled_web_trust(role.trust), visitor(shown.issuer.arn(role.account)))
    except ServiceError as error:
        if error.code != "AccessDeniedException":
            raise
        raise _not_authorized() from None


def _not_authorized() -> ServiceError:
    return ServiceError("AccessDenied", f"Not authorized to perform {_ACTION}")


ASSUME_ROLE_WITH_WEB_IDENTITY = IdentityOperation(
    name=_NAME,
    service=decoding.STS,
    parameters=AssumeRoleWithWebIdentityRequest,
    run=_assume_role,
    is_signed=False,
)
