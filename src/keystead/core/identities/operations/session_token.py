"""STS GetSessionToken: exchanges a user's access key for a session (``spec/identity-store.md``, Sessions of users).

The session has the user's permissions, except that it cannot call IAM. As on AWS, no policy is evaluated.
"""

from typing import Final

from keystead.core.identities.operations.operation import AuditDetails, IamRequestContext, IamResult, IdentityOperation
from keystead.core.identities.session import StsSession, describe_session
from keystead.core.protocols.aws_query import decoding
from keystead.core.protocols.aws_query.sts_shapes import GetSessionTokenRequest
from keystead.errors import ServiceError

_DEFAULT_DURATION_SECONDS: Final = 43_200


def _get_session_token(context: IamRequestContext, request: GetSessionTokenRequest) -> IamResult:
    caller = context.authenticated_caller
    if caller.session is not None:  # a stolen session could otherwise renew itself indefinitely
        raise ServiceError("AccessDenied", "Cannot call GetSessionToken with session credentials")
    if caller.attached is None:
        raise ServiceError("AccessDenied", "Root users cannot call GetSessionToken. Use the access key of a user.")
    if request.serial_number is not None or request.token_code is not None:
        raise ServiceError(
            "AccessDenied",
            "MultiFactorAuthentication failed: Keystead has no MFA devices. Omit SerialNumber and TokenCode.",
        )
    if request.minimum_session_token_size:
        raise decoding.build_validation_error("MinimumSessionTokenSize is not supported.")
    session = StsSession(
        key=context.generate_access_key("ASIA"),
        arn=caller.principal,
        unique_id=caller.attached.unique_id,
        issued=context.now,
        expires=context.now + (request.duration_seconds or _DEFAULT_DURATION_SECONDS) * 1000,
        origin=caller.access_key_id,  # so that deleting or deactivating the access key ends the session
    )
    event = AuditDetails(GET_SESSION_TOKEN.name, session.arn, describe_session(session))
    return IamResult(session=session, events=(event,))


GET_SESSION_TOKEN: Final = IdentityOperation(
    name="GetSessionToken", service=decoding.STS_SERVICE_NAME, parameters=GetSessionTokenRequest, run=_get_session_token
)
