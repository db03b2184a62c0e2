"""Sends requests to Keystead, signed with the same credentials that the user's AWS clients would use."""

from http import HTTPStatus
from typing import Any, Final

import msgspec
from botocore import exceptions
from botocore.auth import AUTH_TYPE_MAPS
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.httpsession import URLLib3Session
from botocore.session import Session
from botocore.utils import get_environ_proxies

from keystead.admin.login.http_requests import HttpResponse, require_secure_url
from keystead.core.objects.documents import get_local_name, parse_document
from keystead.core.protocols.aws_json.model import KEYSTEAD_TARGET_PREFIX, KMS_TARGET_PREFIX
from keystead.core.protocols.aws_query import decoding
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, ServiceError, UnreachableError

_RESPONSE_TIMEOUT_SECONDS: Final = 30
_GET_CALLER_IDENTITY_BODY: Final = f"Action=GetCallerIdentity&Version={decoding.API_VERSIONS[decoding.STS]}".encode()
_SETUP_ADVICE: Final = 'choose a configured --profile, or on the Keystead host run: eval "$(keystead env)"'


class CallerIdentity(msgspec.Struct, frozen=True, rename="pascal"):
    """The principal that signs the requests, and the region and endpoint to which they go."""

    arn: str
    account: str
    region: str
    endpoint: str


class ProfileClient:
    """A client that uses an AWS profile or the equivalent environment variables. Shared by the server's threads."""

    def __init__(self, name: str | None) -> None:
        """Read the profile; raises OperatorError."""
        session = Session(profile=name)
        try:
            # Cloud instance credentials are not meant for Keystead, so never query the instance metadata service.
            session.get_component("credential_provider").remove("iam-role")
            self._settings = _resolve_client_settings(session)
            self._credentials = session.get_credentials()
        except (exceptions.BotoCoreError, ValueError) as error:
            raise NotFoundError(f"cannot use the AWS profile: {error}", _SETUP_ADVICE) from None
        if self._credentials is None:
            raise NotFoundError("there are no AWS credentials", _SETUP_ADVICE)
        self._endpoint = require_secure_url(self._settings.endpoint_url)
        self._http = URLLib3Session(
            verify=session.get_config_variable("ca_bundle") or True,
            proxies=get_environ_proxies(self._endpoint),
            timeout=_RESPONSE_TIMEOUT_SECONDS,
        )

    def call(self, operation: str, body: bytes) -> HttpResponse:
        """Send one KMS request and return the response; raises OperatorError."""
        target = operation if operation.startswith(KEYSTEAD_TARGET_PREFIX) else f"{KMS_TARGET_PREFIX}{operation}"
        return self._send("kms", {"Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": target}, body)

    def get_caller_identity(self) -> CallerIdentity:
        """Return the principal that Keystead identifies from the credentials; raises OperatorError."""
        status, body = self._send("sts", {"Content-Type": decoding.CONTENT_TYPE}, _GET_CALLER_IDENTITY_BODY)
        try:
            fields = {get_local_name(element): element.text or "" for element in parse_document(body).iter()}
        except ServiceError:
            fields = {}
        if status == HTTPStatus.OK and {"Arn", "Account"} <= fields.keys():
            return CallerIdentity(fields["Arn"], fields["Account"], self._settings.region_name, self._endpoint)
        if "Code" not in fields:
            raise OperatorError(
                f"{self._endpoint} does not look like a Keystead endpoint", "check the profile's endpoint_url"
            )
        message = f"the service rejected the request: {fields['Code']}: {fields.get('Message', '')}"
        raise ForbiddenError(message, "check the credentials and the region of the profile")

    def _send(self, service: str, headers: dict[str, str], body: bytes) -> HttpResponse:
        request = AWSRequest("POST", self._endpoint, headers | {"User-Agent": "keystead-console"}, body)
        signer = AUTH_TYPE_MAPS[self._settings.config.signature_version]
        signer(self._get_current_credentials(), service, self._settings.region_name).add_auth(request)
        try:
            response = self._http.send(request.prepare())
        except exceptions.SSLError as error:
            raise UnreachableError(str(error), "set ca_bundle to the service's certificate authority") from None
        except exceptions.BotoCoreError:
            advice = "a requested change may still have been made: check before you retry"
            raise UnreachableError(f"{self._endpoint} does not respond", advice) from None
        return HttpResponse(response.status_code, response.content)

    def _get_current_credentials(self) -> object:
        """Return the credentials, which botocore renews before they expire."""
        try:
            return self._credentials.get_frozen_credentials()
        except (exceptions.BotoCoreError, exceptions.ClientError, RuntimeError, ValueError):
            # Omit the reason: it can contain anything a credential process printed, and this text reaches the page.
            raise ForbiddenError(
                "the profile provides no credentials", "run aws sts get-caller-identity to see why"
            ) from None


def _resolve_client_settings(session: Session) -> Any:  # noqa: ANN401 - botocore has no types
    """Return the endpoint, region and signature version that an AWS KMS client would use."""
    settings = session.create_client("kms").meta
    aws_defaults = session.create_client("kms", config=Config(ignore_configured_endpoint_urls=True)).meta
    if settings.endpoint_url == aws_defaults.endpoint_url:
        raise NotFoundError("no endpoint_url is set, so requests would go to AWS", _SETUP_ADVICE)
    if settings.config.signature_version not in {"v4", "v4a"} & AUTH_TYPE_MAPS.keys():
        raise NotFoundError("cannot sign with the profile's signature_version", "use v4, or install awscrt for v4a")
    return settings
