"""Forwards each HTTP request to the authentication service, and returns that service's response."""

import re
from collections import Counter
from collections.abc import Callable, Iterable
from http import HTTPStatus
from typing import Final, Protocol

import msgspec

from keystead.core.failures import FailureCode
from keystead.core.ports import Clock
from keystead.core.protocols.authentication import AuthenticationRequest, IdentityResponse
from keystead.core.protocols.aws_query import decoding, rendering
from keystead.core.request_ids import RequestIdGenerator, format_request_id
from keystead.errors import PeerUnavailable
from keystead.primitives.digest import sha256
from keystead.transport.clients.identity_client import PROBE_BODY, PROBE_REQUEST, list_refusal_codes
from keystead.transport.http import cross_origin, health
from keystead.transport.http.messages import HttpRequest, HttpResponse, Responder, encode_response_head
from keystead.transport.http.parsing import build_rejection_responses
from keystead.transport.replies import ensure_task, run_coroutine_inline

RESPONSES_TO_INVALID_HTTP: Final = build_rejection_responses(
    rendering.CONTENT_TYPE,
    lambda code, message: rendering.render_error(
        decoding.STS_SERVICE_NAME, code.removesuffix("Exception"), message, ""
    ),
)
"""The responses to requests that violate the HTTP protocol."""
_API_PATH: Final = b"/"
_CONTENT_TYPE: Final = decoding.CONTENT_TYPE.encode()
_HTTPS_PORT: Final = 443
_PUBLIC_NAME_PATTERN: Final = re.compile(r".+\.[A-Za-z][A-Za-z0-9-]*")
"""Neither an IP address, nor a name such as localhost."""
_MAX_SHOWN_HOST_BYTES: Final = 260


class IdentityServiceHealth(msgspec.Struct, frozen=True):
    """The state of this service's dependencies. It contains no secrets."""

    authentication: bool
    """Whether an authentication service responds."""
    listed: bool
    """Whether the domain lists this service with the IDENTIFY permission, which it needs to forward requests."""


class FrontEndAddress(msgspec.Struct, frozen=True):
    """What tells a request that was signed for a front end from one for this service."""

    ports: frozenset[int]
    names: tuple[str, ...] = ()
    """The names in its certificate. They count only on port 443, which a load balancer of this service may have too."""
    own_names: tuple[str, ...] = ()
    """The names in this service's certificate."""

    def is_host(self, host: bytes) -> bool:
        """Return whether a normalized Host header is this address."""
        has_port = any(host.endswith(b":%d" % port) for port in self.ports)
        return has_port or host.strip(b"[]") in {name.lower().encode() for name in self._list_names_on_https_port()}

    def _list_names_on_https_port(self) -> Iterable[str]:
        """Return the names that lead to a front end on port 443, whether directly or through a load balancer."""
        if _HTTPS_PORT in self.ports:
            return self.names
        public = [name for name in self.names if _PUBLIC_NAME_PATTERN.fullmatch(name)]
        if len(public) == 1:
            return public
        # Any of several names that both certificates have may be that of this service's load balancer.
        return set(public) - set(self.own_names or public)


class AuthenticationServiceClient(Protocol):
    """A client of the authentication service."""

    async def send_request(self, signed: AuthenticationRequest, body: bytes) -> IdentityResponse:
        """Forward a request and return the response for the client; raises PeerUnavailable."""


class IdentityApplication:
    """Handles HTTP requests. Owned by one event loop."""

    def __init__(
        self,
        authentication: AuthenticationServiceClient,
        is_listed: Callable[[], bool],
        clock: Clock,
        request_ids: RequestIdGenerator,
        names: Iterable[str] = (),
    ) -> None:
        """``is_listed`` returns whether the domain lists this service; ``names`` are its public host names, if set."""
        self._names = frozenset([_normalize_host(name.encode()) for name in names])
        self.front_end: FrontEndAddress | None = None
        """Without ``names``, only requests that were signed for this address are refused."""
        self._authentication = authentication
        self._is_listed = is_listed
        self._clock = clock
        self._request_ids = request_ids
        self._health = IdentityServiceHealth(authentication=False, listed=False)
        self._health_expires_at = float("-inf")
        self.is_cut_off = False
        """Whether the last health check failed because no authentication service reaches the primary."""
        self.outcomes: Counter[str] = Counter()
        """Number of responses since startup, by outcome."""

    def __call__(self, request: HttpRequest, client: Responder) -> None:
        """Respond to one request, immediately or from a task. Never raises."""
        if request.path in health.READINESS_PATHS and request.method in health.HEALTH_CHECK_METHODS:
            run_coroutine_inline(self._serve_health(client))
        elif request.path == health.LIVENESS_PATH and request.method in health.HEALTH_CHECK_METHODS:
            client.respond(health.build_response({}, is_healthy=True))
        elif cross_origin.is_preflight(request):
            client.respond(cross_origin.build_preflight_response(request, self._request_ids.generate()))
        elif not _is_form_post(request) and not _has_only_query_parameters(request):
            self._send_error(client, "InvalidAction", "Send a form with POST, or parameters with GET, to the path /.")
        elif b"x-amz-signature=" in request.query.lower():
            message = "Presigned requests are not supported. Put the signature in the Authorization header."
            self._send_error(client, "ValidationError", message)
        elif _is_signed_post_with_query(request):
            self._send_error(client, "ValidationError", "Send parameters in the request body, or in the URL of a GET.")
        elif self._is_signed_for_other_host(request):
            host = request.get_header(request.names.host)[:_MAX_SHOWN_HOST_BYTES].decode("ascii", "replace")
            message = (
                f"The request is signed for the host '{host}', which is not a name of this identity service. "
                "Set AWS_ENDPOINT_URL_STS and AWS_ENDPOINT_URL_IAM, or have an operator list the host in its names."
            )
            self._send_error(client, "SignatureDoesNotMatch", message)
        else:
            run_coroutine_inline(self._forward(request, client))

    async def check_health(self) -> IdentityServiceHealth:
        """Return the state of the dependencies. The result is cached briefly."""
        if (now := self._clock.monotonic()) >= self._health_expires_at:
            self._health = IdentityServiceHealth(await self._probe_authentication(), self._is_listed())
            # From the start of the probe: if it has waited for a silent service, the next one goes to another.
            self._health_expires_at = now + health.RESULT_CACHE_SECONDS
        return self._health

    def _is_signed_for_other_host(self, request: HttpRequest) -> bool:
        # A front end that got an AssumeRole request by mistake could forward it here, and read the credentials in the
        # response. Checking the Host header stops that. The authentication service accepts no signature that omits
        # Host, so the front end cannot change this header.
        host = _normalize_host(request.get_header(request.names.host))
        if self._names:
            return _is_signed(request) and host not in self._names
        return _is_signed(request) and self.front_end is not None and self.front_end.is_host(host)

    async def _forward(self, request: HttpRequest, client: Responder) -> None:
        await ensure_task()
        signed = AuthenticationRequest(
            request.query, request.names.text, request.values, sha256(request.body), request.source, request.secure
        )
        try:
            response = await self._authentication.send_request(signed, request.body)
        except PeerUnavailable:
            self._send_error(client, "ServiceUnavailable", "The authentication service cannot be reached.")
        else:
            if response.status == HTTPStatus.OK:  # only a success tells this service that the client is no stranger
                client.reserve_memory(0)
            self._send_response(client, response.status, response.request_id, response.body)

    async def _serve_health(self, client: Responder) -> None:
        await ensure_task()
        state = await self.check_health()
        client.respond(health.build_response(state, is_healthy=state.authentication and state.listed))

    async def _probe_authentication(self) -> bool:
        """Whether the authentication service works: it must reject an unsigned request as a client error."""
        try:
            response = await self._authentication.send_request(PROBE_REQUEST, PROBE_BODY)
        except PeerUnavailable:
            self.is_cut_off = False
            return False
        self.is_cut_off = FailureCode.CUT_OFF in list_refusal_codes(response)
        return response.status < HTTPStatus.INTERNAL_SERVER_ERROR

    def _send_error(self, client: Responder, name: str, message: str) -> None:
        request_id = self._request_ids.generate()
        body = rendering.render_error(decoding.STS_SERVICE_NAME, name, message, format_request_id(request_id).decode())
        self._send_response(client, rendering.get_error_status(name), request_id, body)

    def _send_response(self, client: Responder, status: int, request_id: bytes, body: bytes) -> None:
        headers = {
            "Content-Type": rendering.CONTENT_TYPE,
            "Cache-Control": "no-store",
            "x-amzn-RequestId": format_request_id(request_id).decode(),
        }
        client.respond(HttpResponse(encode_response_head(status, headers), body))
        failure = "client_error" if status < HTTPStatus.INTERNAL_SERVER_ERROR else "server_error"
        self.outcomes["success" if status < HTTPStatus.BAD_REQUEST else failure] += 1


def _normalize_host(host: bytes) -> bytes:
    """Return a Host header in lower case, and without the port that clients omit for HTTPS."""
    return host.strip().lower().removesuffix(b":443")


def _is_form_post(request: HttpRequest) -> bool:
    content_type = request.get_header(request.names.content_type).partition(b";")[0].strip().lower()
    return content_type == _CONTENT_TYPE and request.method == b"POST" and request.path in decoding.FORM_PATHS


def _has_only_query_parameters(request: HttpRequest) -> bool:
    return (
        request.method in {b"GET", b"POST"} and request.path == _API_PATH and bool(request.query) and not request.body
    )


def _is_signed(request: HttpRequest) -> bool:
    return b"authorization" in request.names.text.split(b";")


def _is_signed_post_with_query(request: HttpRequest) -> bool:
    """Whether the signature would be reported as wrong, because it is verified as that of a GET.

    The signature of AssumeRoleWithWebIdentity is never verified.
    """
    needs_signature = _has_only_query_parameters(request) and b"AssumeRoleWithWebIdentity" not in request.query
    return request.method == b"POST" and needs_signature and _is_signed(request)
