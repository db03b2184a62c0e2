"""Exchanges an ID token for a role's temporary credentials at the identity service (AssumeRoleWithWebIdentity)."""

from http import HTTPStatus
from typing import Final

from keystead.admin.login.web import ask
from keystead.admin.process_credentials import ProcessCredentials
from keystead.core.objects.documents import name_of, parse_document
from keystead.errors import ForbiddenError, OperatorError, ServiceError

_OUTDATED: Final = ("ExpiredTokenException", "IDPRejectedClaim", "InvalidIdentityToken")


class TokenRefused(ForbiddenError):
    """The service rejected the ID token. A newer token may be accepted."""


def take_role(url: str, role: str, name: str, seconds: int, token: str) -> ProcessCredentials:
    """Return credentials for a new role session; raises TokenRefused, or another OperatorError."""
    form = {
        "Action": "AssumeRoleWithWebIdentity",
        "Version": "2011-06-15",
        "RoleArn": role,
        "RoleSessionName": name,
        "DurationSeconds": str(seconds),
        "WebIdentityToken": token,
    }
    status, body = ask(url, form)
    try:
        texts = {name_of(element): element.text or "" for element in parse_document(body).iter()}
    except ServiceError:
        texts = {}
    if status == HTTPStatus.OK and "SessionToken" in texts:
        return ProcessCredentials(
            texts["AccessKeyId"],
            texts["SecretAccessKey"],
            session_token=texts["SessionToken"],
            expiration=texts["Expiration"],
        )
    if "Code" not in texts:
        raise OperatorError(
            f"{url} did not return a valid AWS STS response", "use the address of Keystead's identity service"
        )
    message = f"cannot assume the role: {texts['Code']}: {texts.get('Message', '')}"
    kind = TokenRefused if texts["Code"] in _OUTDATED else ForbiddenError
    raise kind(message, "ask the service's operators to check the issuer and the role's trust policy")
