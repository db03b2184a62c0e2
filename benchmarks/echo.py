"""Bare HTTP echo servers, one on a common ASGI server and one on the front end's HTTP server."""

import socket
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator, MutableMapping
from contextlib import contextmanager
from typing import Any, Final, TypeAlias

import psutil
import uvicorn

from benchmarks.ports import wait_for
from keystead.bootstrap.serving import request_long_slices, run
from keystead.host.system import HostClock
from keystead.transport.http.messages import Client, HttpRequest, HttpResponse, response_head
from keystead.transport.http.server import Server

Message: TypeAlias = MutableMapping[str, Any]

UVICORN: Final = "uvicorn"
OURS: Final = "ours"
TYPE: Final = "application/x-amz-json-1.1"


async def on_asgi(_scope: Message, receive: Callable[[], Awaitable[Message]], send: Callable[..., Any]) -> None:
    """Respond with the request's body."""
    body, more = b"", True
    while more:
        message = await receive()
        body += message["body"]
        more = message["more_body"]
    headers = [(b"content-type", TYPE.encode()), (b"content-length", b"%d" % len(body))]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    await send({"type": "http.response.body", "body": body})


_HEAD: Final = response_head(200, {"content-type": TYPE})


def on_front_end_server(request: HttpRequest, client: Client) -> None:
    """Respond with the request's body."""
    client.answer(HttpResponse(_HEAD, request.body))


@contextmanager
def running(server: str, port: int) -> Iterator[psutil.Process]:
    """Run an echo server in a process of its own for the duration of the block, and yield the process."""
    with subprocess.Popen([sys.executable, "-m", "benchmarks.echo", server, str(port)]) as process:
        try:
            wait_for(port)
            yield psutil.Process(process.pid)
        finally:
            process.kill()


def main(server: str, port: int) -> None:
    """Serve on a local port."""
    request_long_slices()
    with socket.create_server(("127.0.0.1", port), backlog=256) as listener:
        if server == OURS:
            run(Server(on_front_end_server, HostClock()).serve(listener))
        else:
            config = uvicorn.Config(
                on_asgi,
                http="httptools",
                ws="none",
                lifespan="off",
                interface="asgi3",
                log_config=None,
                access_log=False,
                server_header=False,
                proxy_headers=False,
            )
            run(uvicorn.Server(config).serve(sockets=[listener]))


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
