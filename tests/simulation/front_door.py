"""Carries requests from simulated clients to the front end, with delays; they fail if the front end dies."""

import asyncio
from functools import partial
from typing import Any

from botocore.awsrequest import AWSRequest
from msgspec import json

from keystead.services.frontend.application import KmsApplication
from keystead.transport.http.messages import HttpRequest, Responder
from tests.simulators.front_end import Response, ResponseWaiter, make_http_request
from tests.simulators.network import SimNetwork
from tests.simulators.simulated_host import SimProcess

CLIENT_TIMEOUT_SECONDS = 6.0


class NoAnswer(Exception):
    """The connection was refused or broken, or the client timed out."""


class FrontDoor:
    """Passes requests to the current front end's application, as its HTTP server does."""

    def __init__(self, network: SimNetwork) -> None:
        self._network = network
        self._open: tuple[SimProcess, KmsApplication] | None = None

    def attach_front_end(self, process: SimProcess, application: KmsApplication) -> None:
        """Pass requests to this front end from now on, until it dies."""
        self._open = (process, application)

    async def send(self, request: AWSRequest) -> tuple[int, dict[str, str], dict[str, Any]]:
        """Return the status, headers and content of the response; raises NoAnswer."""
        await asyncio.sleep(self._network.draw_latency())
        if self._open is None or not self._open[0].alive:
            raise NoAnswer
        process, application = self._open
        sent, client = convert_request(request), ResponseWaiter()
        self._network.add_to_trace("client", process.name, request.headers["X-Amz-Target"], len(sent.body))
        process.add_kill_callback(partial(_fail_request, client.answered))
        process.start(_call_application(application, sent, client))
        try:
            async with asyncio.timeout(CLIENT_TIMEOUT_SECONDS):
                answer = await client.answered
        except TimeoutError:
            raise NoAnswer from None
        self._network.add_to_trace(process.name, "client", str(answer.status), len(answer.body))
        await asyncio.sleep(self._network.draw_latency())
        return answer.status, dict(answer.headers), json.decode(answer.body) if answer.body else {}


def _fail_request(answered: asyncio.Future[Response]) -> None:
    """Fail a client's request because the front end died."""
    if not answered.done():
        answered.set_exception(NoAnswer())


async def _call_application(application: KmsApplication, request: HttpRequest, client: Responder) -> None:
    application(request, client)


def convert_request(request: AWSRequest) -> HttpRequest:
    """Return the request that the HTTP server would pass to the application."""
    headers = {"host": "keystead.example", **{name: str(value) for name, value in request.headers.items()}}
    return make_http_request(headers, request.data or b"")
