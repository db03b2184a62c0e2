"""Serves STS GetCallerIdentity, which many clients call first (``spec/aws-query.md``).

The request's proof already contains the result, and none of it is secret, so no module is involved. The other STS
operations are not served here, because their responses contain secrets that a compromised front end could read.
"""

from typing import Final

from keystead.core.identities.operations.sts import caller_identity
from keystead.core.protocols.authentication import AuthenticatedRequest, AuthenticationRequest
from keystead.core.protocols.aws_query import decoding, rendering
from keystead.core.protocols.proof import read_claims
from keystead.core.request_ids import format_request_id
from keystead.errors import ServiceError
from keystead.primitives.digest import sha256
from keystead.services.frontend.stages.received import PATH
from keystead.services.frontend.stages.rendered import OK, public_error
from keystead.transport.http.messages import HttpRequest, HttpResponse, response_head

_NAME: Final = "GetCallerIdentity"
_PARAMETERS: Final = [f"Action={_NAME}".encode(), f"Version={decoding.VERSIONS[decoding.STS]}".encode()]


def check_operation(body: bytes) -> None:
    """Raise ServiceError UnknownOperationException unless the body requests GetCallerIdentity."""
    if sorted(body.split(b"&", len(_PARAMETERS))) != _PARAMETERS:
        raise ServiceError(
            "UnknownOperationException", "GetCallerIdentity is the only AWS STS operation at this endpoint."
        )


def is_query(request: HttpRequest) -> bool:
    """Return whether the request uses the AWS query protocol, as STS requests do."""
    content_type = request.header(request.names.content_type).partition(b";")[0].strip().lower()
    return content_type == decoding.CONTENT_TYPE.encode() and request.method == b"POST" and request.path == PATH


def authentication_request(request: HttpRequest) -> AuthenticationRequest:
    """Return the request for the authentication service; raises ServiceError unless the action is GetCallerIdentity."""
    body = request.body
    check_operation(body)
    return AuthenticationRequest(
        request.query, request.names.text, request.values, sha256(body), request.source, request.secure
    )


def identity_response(authenticated: AuthenticatedRequest) -> HttpResponse:
    """Return the response to an authenticated request; raises FormatError if the proof is malformed."""
    claims, request_id = read_claims(authenticated.proof), _text(authenticated.request_id)
    user_id = claims.context.get("aws:userid", claims.account)  # a root user has the account id
    content = caller_identity(claims.principal, user_id, claims.account)
    return _response(OK, rendering.render(decoding.STS, _NAME, content, request_id), request_id)


def error_response(error: Exception, request_id: bytes) -> HttpResponse:
    """Return the response to a failed request. It reveals nothing about internal errors."""
    shown, text_id = public_error(error), _text(request_id)
    name = rendering.caller_error_name(shown.code)
    body = rendering.error_body(decoding.STS, name, shown.message, text_id)
    return _response(rendering.status_of(name), body, text_id)


def _response(status: int, body: bytes, request_id: str) -> HttpResponse:
    headers = {"Content-Type": rendering.CONTENT_TYPE, "x-amzn-RequestId": request_id}
    return HttpResponse(response_head(status, headers), body)


def _text(request_id: bytes) -> str:
    return format_request_id(request_id).decode()
