"""Bare HTTP echo servers, one on a common ASGI server and one on the front end's HTTP server."""

import socket
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator, MutableMapping
from contextlib import contextmanager
from typing import Any, Final, TypeAlias

import psutil
import uvicorn

from benchmarks.ports import wait_for_port
from keystead.bootstrap.runtime.process import request_long_scheduler_slices, run_event_loop
from keystead.host.system import HostClock
from keystead.transport.http.messages import HttpRequest, HttpResponse, Responder, encode_response_head
from keystead.transport.http.server import HttpServer

Message: TypeAlias = MutableMapping[str, Any]

UVICORN: Final = "uvicorn"
KEYSTEAD_SERVER: Final = "ours"
CONTENT_TYPE: Final = "application/x-amz-json-1.1"


async def echo_on_asgi(_scope: Message, receive: Callable[[], Awaitable[Message]], send: Callable[..., Any]) -> None:
    """Respond with the request's body."""
    body, more = b"", True
    while more:
        message = await receive()
        body += message["body"]
        more = message["more_body"]
    headers = [(b"content-type", CONTENT_TYPE.encode()), (b"content-length", b"%d" % len(body))]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    await send({"type": "http.response.body", "body": body})


_HEAD: Final = encode_response_head(200, {"content-type": CONTENT_TYPE})


def echo_on_front_end_server(request: HttpRequest, client: Responder) -> None:
    """Respond with the request's body."""
    client.respond(HttpResponse(_HEAD, request.body))


@contextmanager
def run_server(server: str, port: int) -> Iterator[psutil.Process]:
    """Run an echo server in a process of its own for the duration of the block, and yield the process."""
    with subprocess.Popen([sys.executable, "-m", "benchmarks.echo", server, str(port)]) as process:
        try:
            wait_for_port(port)
            yield psutil.Process(process.pid)
        finally:
            process.kill()


def main(server: str, port: int) -> None:
    """Serve on a local port."""
    request_long_scheduler_slices()
    with socket.create_server(("127.0.0.1", port), backlog=256) as listener:
        if server == KEYSTEAD_SERVER:
            run_event_loop(HttpServer(echo_on_front_end_server, HostClock()).serve(listener))
        else:
            config = uvicorn.Config(
                echo_on_asgi,
                http="httptools",
                ws="none",
                lifespan="off",
                interface="asgi3",
                log_config=None,
                access_log=False,
                server_header=False,
                proxy_headers=False,
            )
            run_event_loop(uvicorn.Server(config).serve(sockets=[listener]))


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
