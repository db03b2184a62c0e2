"""Exchanges an ID token for a role's temporary credentials at the identity service (AssumeRoleWithWebIdentity)."""

from http import HTTPStatus
from typing import Final

from keystead.client.login.http_requests import send_form_request
from keystead.core.objects.documents import get_local_name, parse_document
from keystead.errors import ForbiddenError, OperatorError, ServiceError
from keystead.output.credentials import ProcessCredentials

_TOKEN_ERROR_CODES: Final = ("ExpiredTokenException", "IDPRejectedClaim", "InvalidIdentityToken")


class TokenRefused(ForbiddenError):
    """The service rejected the ID token. A newer token may be accepted."""


class RoleDenied(ForbiddenError):
    """The role's trust policy does not allow the ID token. A newer one may succeed, if the user has joined a group."""


def assume_role(
    url: str, role: str, session_name: str, duration_seconds: int, token: str, ca_bundle: str
) -> ProcessCredentials:
    """Return credentials for a new role session; raises TokenRefused, RoleDenied, or another OperatorError."""
    form = {
        "Action": "AssumeRoleWithWebIdentity",
        "Version": "2011-06-15",
        "RoleArn": role,
        "RoleSessionName": session_name,
        "DurationSeconds": str(duration_seconds),
        "WebIdentityToken": token,
    }
    status, body = send_form_request(url, form, ca_bundle)
    try:
        fields = {get_local_name(element): element.text or "" for element in parse_document(body).iter()}
    except ServiceError:
        fields = {}
    if status == HTTPStatus.OK and "SessionToken" in fields:
        return ProcessCredentials(
            fields["AccessKeyId"],
            fields["SecretAccessKey"],
            session_token=fields["SessionToken"],
            expiration=fields["Expiration"],
        )
    if "Code" not in fields:
        raise OperatorError(
            f"{url} did not return a valid AWS STS response", "use the address of Keystead's identity service"
        )
    message = f"cannot assume the role: {fields['Code']}: {fields.get('Message', '')}"
    error_type = TokenRefused if fields["Code"] in _TOKEN_ERROR_CODES else ForbiddenError
    raise (RoleDenied if fields["Code"] == "AccessDenied" else error_type)(
        message,
        "ask the service's operators to check the issuer, the role's name and trust policy, and the audit trail",
    )
