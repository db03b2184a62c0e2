"""Signs requests and sends them to a front end."""

import json
import re
import time
from collections.abc import Callable, Iterator, Mapping
from functools import cached_property
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec
from botocore import exceptions
from botocore.auth import AUTH_TYPE_MAPS
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from keystead.client.http_session import HttpSession
from keystead.client.login.http_requests import HttpResponse, require_secure_url
from keystead.core.backoff import Backoff
from keystead.core.objects.documents import get_local_name, parse_document
from keystead.core.protocols.aws_json.model import KEYSTEAD_TARGET_PREFIX, KMS_TARGET_PREFIX
from keystead.errors import CredentialsError, ForbiddenError, OperatorError, ServiceError, UnreachableError
from keystead.host.advice import format_command
from keystead.primitives.randomness import SystemRandomness

_HEADER_WORD_PATTERN: Final = re.compile(r"[!-~]+")
_READING_OPERATION_PREFIXES: Final = ("Check", "Count", "Describe", "Get", "List", "Search")
_CRYPTOGRAPHIC_OPERATIONS: Final = frozenset({"Decrypt", "Encrypt", "GenerateDataKey", "Sign", "Verify"})
_MAX_FAILED_ATTEMPTS: Final = 4
_MAX_THROTTLED_ATTEMPTS: Final = 8
_INITIAL_RETRY_DELAY_SECONDS: Final = 0.2
_MAX_RETRY_DELAY_SECONDS: Final = 2.0
_GET_CALLER_IDENTITY_BODY: Final = b"Action=GetCallerIdentity&Version=2011-06-15"
_FORM_CONTENT_TYPE: Final = "application/x-www-form-urlencoded"


class CallerIdentity(msgspec.Struct, frozen=True, rename="pascal"):
    """The principal that signs the requests, and the region and endpoint to which they go."""

    arn: str
    account: str
    region: str
    endpoint: str


def build_credentials(access_key_id: str, secret_access_key: str, token: str | None = None) -> object:
    """Return fixed credentials for a ``KmsClient``."""
    return Credentials(access_key_id, secret_access_key, token)


class KmsClient:
    """A client of one endpoint and region. Threads can share it."""

    def __init__(
        self,
        endpoint: str,
        region: str,
        credentials: Any,  # noqa: ANN401 - botocore has no types
        *,
        signature_version: str,
        ca_bundle: str | None,
        user_agent: str,
        post: Callable[[dict[str, str], bytes], tuple[int, bytes]] | None = None,
    ) -> None:
        """Raise ForbiddenError if the endpoint needs TLS and has none. ``post`` replaces the connection to it."""
        self._post = post
        self.endpoint, self.region = require_secure_url(endpoint), region
        self._credentials, self._user_agent = credentials, user_agent
        self._signer = AUTH_TYPE_MAPS[signature_version]
        self._http = HttpSession(endpoint, ca_bundle)
        self._signature_version, self.ca_bundle = signature_version, ca_bundle

    def connect_to[T: KmsClient](self, kind: type[T], endpoint: str) -> T:
        """Return a client of another service of the installation, with the same credentials and certificates."""
        return kind(
            endpoint,
            self.region,
            self._credentials,
            signature_version=self._signature_version,
            ca_bundle=self.ca_bundle,
            user_agent=self._user_agent,
        )

    def call(self, operation: str, body: bytes) -> HttpResponse:
        """Send one KMS request and return the response; raises OperatorError."""
        target = operation if operation.startswith(KEYSTEAD_TARGET_PREFIX) else f"{KMS_TARGET_PREFIX}{operation}"
        return self._send("kms", {"Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": target}, body)

    def request(self, operation: str, **members: object) -> dict[str, Any]:
        """Call a KMS operation and return its decoded JSON response; raises ServiceError and OperatorError.

        Parameters that are None are left out. Throttled requests are retried. After a lost connection or a server
        error, a request may have taken effect, so it is retried only if it changes nothing.
        """
        body = self._encode({name: value for name, value in members.items() if value is not None})
        backoff = Backoff(_INITIAL_RETRY_DELAY_SECONDS, _MAX_RETRY_DELAY_SECONDS, jitter=SystemRandomness())
        retries_left = _MAX_FAILED_ATTEMPTS - 1 if _is_safe_to_repeat(operation) else 0
        for _ in range(_MAX_THROTTLED_ATTEMPTS - 1):
            try:
                response = self.call(operation, body)
                if response.status < HTTPStatus.INTERNAL_SERVER_ERROR or not retries_left:
                    return self._decode(operation, response)
                retries_left -= 1
            except UnreachableError as error:
                if not (error.is_transient and retries_left):
                    raise
                retries_left -= 1
            except ServiceError as error:
                if error.code not in {"ThrottlingException", "Throttling"}:
                    raise
            time.sleep(backoff.next_delay())
        return self._decode(operation, self.call(operation, body))

    def list_all(self, operation: str, member: str, **members: object) -> list[dict[str, Any]]:
        """Call a paginated operation, and return the items in the response field ``member`` from all pages.

        Raises ServiceError and OperatorError.
        """
        return list(self.iter_all(operation, member, **members))

    def iter_all(self, operation: str, member: str, **members: object) -> Iterator[dict[str, Any]]:
        """Like ``list_all``, but with only one page in memory."""
        page = self.request(operation, **members)
        yield from page[member]
        while page.get("Truncated"):
            page = self.request(operation, **members, Marker=page["NextMarker"])
            yield from page[member]

    def get_caller_identity(self) -> CallerIdentity:
        """Return the principal that Keystead identifies from the credentials; raises OperatorError."""
        status, body = self._send("sts", {"Content-Type": _FORM_CONTENT_TYPE}, _GET_CALLER_IDENTITY_BODY)
        try:
            fields = {get_local_name(element): element.text or "" for element in parse_document(body).iter()}
        except ServiceError:
            fields = {}
        if status == HTTPStatus.OK and {"Arn", "Account"} <= fields.keys():
            return CallerIdentity(fields["Arn"], fields["Account"], self.region, self.endpoint)
        if status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            problem = f"{self.endpoint} responded with HTTP status {status}"
            raise UnreachableError(problem, _suggest_retry("GetCallerIdentity"))
        if "Code" not in fields:
            raise self._build_wrong_endpoint_error()
        message = f"the service rejected the request: {fields['Code']}: {fields.get('Message', '')}"
        advice = "check the credentials and the region of the profile"
        if "Signature" in fields["Code"]:
            advice += ", and that no reverse proxy changes the Host header"
        raise ForbiddenError(message, advice)

    @cached_property
    def account(self) -> str:
        """The caller's account, which only Keystead tells at this endpoint; raises OperatorError."""
        return self.get_caller_identity().account

    def _encode(self, members: Mapping[str, object]) -> bytes:
        return msgspec.json.encode(members)

    def _decode(self, operation: str, response: HttpResponse) -> dict[str, Any]:
        try:
            members = json.loads(response.body or b"{}")
        except ValueError, RecursionError:
            members = None
        if isinstance(members, dict) and response.status == HTTPStatus.OK:
            return members
        if isinstance(members, dict) and "__type" in members:
            raise ServiceError(str(members["__type"]), members.get("message") or members.get("Message"))
        if response.status >= HTTPStatus.INTERNAL_SERVER_ERROR:  # from a load balancer
            raise UnreachableError(
                f"{self.endpoint} responded with HTTP status {response.status}", _suggest_retry(operation)
            )
        raise self._build_wrong_endpoint_error()

    def _build_wrong_endpoint_error(self) -> OperatorError:
        return OperatorError(
            f"{self.endpoint} does not look like a Keystead endpoint",
            "check the profile's endpoint_url: most commands work only with Keystead",
        )

    def _send(self, service: str, headers: dict[str, str], body: bytes) -> HttpResponse:
        request = AWSRequest("POST", self.endpoint, headers | {"User-Agent": self._user_agent}, body)
        if self._post is not None:
            request.headers["Host"] = urlsplit(self.endpoint).netloc
        credentials = self._get_current_credentials()
        if setting := _find_unusable_setting(credentials, self.region):
            raise CredentialsError(
                f"the {setting} is empty, or has a space or another invalid character",
                "correct it in the AWS profile, or in the option or variable that overrides it",
            )
        self._signer(credentials, service, self.region).add_auth(request)
        if self._post is not None:
            return HttpResponse(*self._post(dict(request.headers.items()), body))
        problem = f"{self.endpoint} does not respond{self._http.route}"
        try:
            response = self._http.send(request.prepare())
        except exceptions.EndpointConnectionError, exceptions.ConnectTimeoutError:
            advice = (
                f"check the address, and run {format_command('status')} on the host; "
                f"in a trial, {format_command('up')} starts it"
            )
            raise UnreachableError(problem, advice, is_transient=self._http.has_responded) from None
        except exceptions.BotoCoreError:
            advice = _suggest_retry(headers.get("X-Amz-Target", "GetCallerIdentity"))
            raise UnreachableError(problem, advice, is_transient=True) from None
        return HttpResponse(response.status_code, response.content)

    def _get_current_credentials(self) -> object:
        """Return the credentials, which botocore renews before they expire."""
        try:
            return self._credentials.get_frozen_credentials()
        except exceptions.ClientError as error:
            reason = f": {error.operation_name} failed with {error.response.get('Error', {}).get('Code')}"
        except exceptions.BotoCoreError, OSError, RuntimeError, ValueError:
            reason = ""  # it can contain anything a credential process printed, and this text reaches the console
        raise CredentialsError(
            f"the profile provides no credentials{reason}", "run aws sts get-caller-identity to see why"
        )


def _is_safe_to_repeat(operation: str) -> bool:
    name = operation.rpartition(".")[2]
    return name.startswith(_READING_OPERATION_PREFIXES) or name in _CRYPTOGRAPHIC_OPERATIONS


def _suggest_retry(operation: str) -> str:
    if _is_safe_to_repeat(operation):
        return "try again later, and check the endpoint: most commands work only with Keystead"
    return "a requested change may still have been made: check before you retry"


def _find_unusable_setting(credentials: Any, region: str) -> str | None:  # noqa: ANN401 - botocore has no types
    values = {
        "region": region,
        "aws_access_key_id": credentials.access_key,
        "aws_secret_access_key": credentials.secret_key,
    }
    if credentials.token:
        values["aws_session_token"] = credentials.token
    return next((name for name, value in values.items() if not _HEADER_WORD_PATTERN.fullmatch(str(value))), None)
