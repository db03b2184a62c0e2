"""A client without a network for a front end in tests, and fakes for the services behind the front end."""

import asyncio
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from keystead.core.protocols.sigv4.canonical import SignedRequest
from keystead.errors import PeerUnavailable
from keystead.transport.http.messages import HttpApplication, HttpRequest, HttpResponse, Responder, parse_header_names


@dataclass(frozen=True)
class Response:
    """An HTTP response as the client receives it."""

    status: int
    headers: Mapping[str, str]
    body: bytes


def make_http_request(
    headers: Mapping[str, str], body: bytes, *, method: str = "POST", path: str = "/", secure: bool = False
) -> HttpRequest:
    """Return the request that the HTTP server would pass to the application."""
    path, _, query = path.partition("?")
    return HttpRequest(
        method=method.encode(),
        path=path.encode(),
        query=query.encode(),
        names=parse_header_names(";".join(headers).encode()),
        values=tuple(map(str.encode, headers.values())),
        body=body,
        source="192.0.2.7",
        secure=secure,
        size=len(body),
    )


def split_headers(headers: Iterable[tuple[bytes, bytes]]) -> tuple[bytes, tuple[bytes, ...]]:
    """Return header names and values in the format of the authentication protocol."""
    lines = tuple(headers)
    return b";".join([name for name, _ in lines]), tuple([value for _, value in lines])


def join_headers(request: SignedRequest) -> dict[bytes, bytes]:
    """Return the headers of a request to the authentication service as a dictionary."""
    return dict(zip(request.names.split(b";"), request.values, strict=True))


class ResponseWaiter(Responder):
    """Waits for a single response."""

    def __init__(self) -> None:
        self.answered: asyncio.Future[Response] = asyncio.get_running_loop().create_future()

    def reserve_memory(self, size: int) -> bool:
        """Grant any amount."""
        return size >= 0

    def respond(self, response: HttpResponse) -> None:
        """Receive the response."""
        if not self.answered.done():
            self.answered.set_result(parse_response(response))


def parse_response(answer: HttpResponse) -> Response:
    """Parse an encoded response."""
    assert answer.head.endswith(b"\r\n")
    first, *lines = answer.head.decode().removesuffix("\r\n").split("\r\n")
    headers = dict(line.split(": ", 1) for line in lines) | (
        {"Connection": "close"} if answer.closes_connection else {}
    )
    return Response(int(first.split()[1]), headers, bytes(answer.body))


async def call_application(application: HttpApplication, request: HttpRequest) -> Response:
    """Return the application's response."""
    client = ResponseWaiter()
    application(request, client)
    return await client.answered


class NoKeyStores:
    """A key store service without key stores."""

    async def send_request(self, _request: bytes) -> bytes:
        """Fail."""
        raise PeerUnavailable("no key store service is configured")
