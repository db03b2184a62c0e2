"""Forwards each HTTP request to the authentication service, and returns that service's response."""

from collections import Counter
from collections.abc import Callable, Iterable
from http import HTTPStatus
from typing import Final, Protocol

import msgspec

from keystead.core.ports import Clock
from keystead.core.protocols.authentication import AuthenticationRequest, IdentityAnswer
from keystead.core.protocols.aws_query import decoding, rendering
from keystead.core.request_ids import RequestIds, format_request_id
from keystead.errors import PeerUnavailable
from keystead.primitives.digest import sha256
from keystead.transport.http import cross_origin, health
from keystead.transport.http.messages import Client, HttpRequest, HttpResponse, response_head
from keystead.transport.http.parsing import rejection_responses
from keystead.transport.replies import in_task, start

REJECTIONS: Final = rejection_responses(
    rendering.CONTENT_TYPE,
    lambda code, message: rendering.error_body(decoding.STS, code.removesuffix("Exception"), message, ""),
)
"""The responses to requests that violate the HTTP protocol."""
_PATH: Final = b"/"
_CONTENT_TYPE: Final = decoding.CONTENT_TYPE.encode()
_PROBE: Final = b"Action=GetCallerIdentity&Version=2011-06-15"
_UNSIGNED: Final = AuthenticationRequest(b"", b"", (), sha256(_PROBE), "", False)  # noqa: FBT003 - not TLS
_MAX_SHOWN_HOST_BYTES: Final = 260


class Health(msgspec.Struct, frozen=True):
    """The state of this service's dependencies. It contains no secrets."""

    authentication: bool
    """Whether an authentication service responds."""
    listed: bool
    """Whether the domain lists this service with the permission to identify."""


class Authentication(Protocol):
    """A client of the authentication service."""

    async def ask(self, signed: AuthenticationRequest, body: bytes) -> IdentityAnswer:
        """Forward a request and return the response for the client; raises PeerUnavailable."""


class Application:
    """Handles HTTP requests. Owned by one event loop."""

    def __init__(
        self,
        authentication: Authentication,
        is_listed: Callable[[], bool],
        clock: Clock,
        request_ids: RequestIds,
        names: Iterable[str] = (),
    ) -> None:
        """``is_listed`` returns whether the domain lists this service; ``names`` are its public host names, if set."""
        self._names = frozenset([_normalize_host(name.encode()) for name in names])
        self._authentication = authentication
        self._is_listed = is_listed
        self._clock = clock
        self._request_ids = request_ids
        self._health = Health(authentication=False, listed=False)
        self._health_ends = float("-inf")
        self.outcomes: Counter[str] = Counter()
        """Number of responses since startup, by outcome."""

    def __call__(self, request: HttpRequest, client: Client) -> None:
        """Respond to one request, immediately or from a task. Never raises."""
        if request.path in health.READY and request.method in health.METHODS:
            start(self._serve_health(client))
        elif request.path == health.LIVE and request.method in health.METHODS:
            client.answer(health.response({}, works=True))
        elif cross_origin.is_preflight(request):
            client.answer(cross_origin.preflight_response(request, self._request_ids.make()))
        elif not _is_query(request):
            self._fail(client, "InvalidAction", "Send a form with POST to the path /.")
        elif self._is_signed_for_other_host(request):
            host = request.header(request.names.host)[:_MAX_SHOWN_HOST_BYTES].decode("ascii", "replace")
            message = f"The request is signed for the host '{host}', which is not a name of this identity service."
            self._fail(client, "SignatureDoesNotMatch", message)
        else:
            start(self._serve(request, client))

    async def health(self) -> Health:
        """Return the state of the dependencies. The result is cached briefly."""
        if self._clock.monotonic() >= self._health_ends:
            self._health = Health(await self._answers(), self._is_listed())
            self._health_ends = self._clock.monotonic() + health.MAX_AGE
        return self._health

    def _is_signed_for_other_host(self, request: HttpRequest) -> bool:
        # A front end that got an AssumeRole by mistake could forward it here, and read the credentials. The
        # authentication service accepts no signature that omits Host, so the front end cannot change this header.
        is_signed = b"authorization" in request.names.text.split(b";")
        host = _normalize_host(request.header(request.names.host))
        return bool(self._names) and is_signed and host not in self._names

    async def _serve(self, request: HttpRequest, client: Client) -> None:
        await in_task()
        signed = AuthenticationRequest(
            request.query, request.names.text, request.values, sha256(request.body), request.source, request.secure
        )
        try:
            answer = await self._authentication.ask(signed, request.body)
        except PeerUnavailable:
            self._fail(client, "ServiceUnavailable", "The authentication service cannot be reached.")
        else:
            self._answer(client, answer.status, answer.request_id, answer.body)

    async def _serve_health(self, client: Client) -> None:
        await in_task()
        found = await self.health()
        client.answer(health.response(found, works=found.authentication and found.listed))

    async def _answers(self) -> bool:
        """Whether the authentication service works: it must reject an unsigned request as a client error."""
        try:
            answer = await self._authentication.ask(_UNSIGNED, _PROBE)
        except PeerUnavailable:
            return False
        return answer.status < HTTPStatus.INTERNAL_SERVER_ERROR

    def _fail(self, client: Client, name: str, message: str) -> None:
        request_id = self._request_ids.make()
        body = rendering.error_body(decoding.STS, name, message, format_request_id(request_id).decode())
        self._answer(client, rendering.status_of(name), request_id, body)

    def _answer(self, client: Client, status: int, request_id: bytes, body: bytes) -> None:
        headers = {
            "Content-Type": rendering.CONTENT_TYPE,
            "Cache-Control": "no-store",
            "x-amzn-RequestId": format_request_id(request_id).decode(),
        }
        client.answer(HttpResponse(response_head(status, headers), body))
        failure = "client_error" if status < HTTPStatus.INTERNAL_SERVER_ERROR else "server_error"
        self.outcomes["success" if status < HTTPStatus.BAD_REQUEST else failure] += 1


def _normalize_host(host: bytes) -> bytes:
    """Return a Host header in lower case, and without the port that clients omit for HTTPS."""
    return host.strip().lower().removesuffix(b":443")


def _is_query(request: HttpRequest) -> bool:
    content_type = request.header(request.names.content_type).partition(b";")[0].strip().lower()
    return content_type == _CONTENT_TYPE and request.method == b"POST" and request.path == _PATH
