"""For any bytes on a connection, the HTTP server passes on whole requests or refuses them, and never raises."""

import asyncio
import socket
from collections.abc import Sequence
from itertools import pairwise
from random import Random  # noqa: TID251, the seed is the test's
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from keystead.transport.http.messages import HttpRequest, HttpResponse, Responder, encode_response_head
from keystead.transport.http.parsing import HttpLimits
from keystead.transport.http.server import Connection, SharedServerState
from tests.simulators.simulated_host import SettableClock

LIMITS = HttpLimits(max_head_bytes=400, max_headers=8, max_body_bytes=64)
"""Small enough for examples to reach them."""


SETTLE_LOOP_ITERATIONS = 50
"""Turns of the event loop in which all that can be done is done."""


class FakeSocket:
    """Records the socket options."""

    def __init__(self) -> None:
        self.options: list[tuple[int, int, int]] = []

    def setsockopt(self, *option: int) -> None:
        """Record an option."""
        self.options.append(option)


class FakeTransport(asyncio.Transport):
    """Records what is written."""

    def __init__(self) -> None:
        self.socket = FakeSocket()
        super().__init__({"socket": self.socket})
        self.written = bytearray()
        self.ended = False
        self.closed = False
        self.gone = asyncio.Event()

    def write(self, data: Any) -> None:
        """Record the data, unless the connection is closed; nothing may follow the end of the stream."""
        assert not self.ended
        if not self.closed:
            self.written += data

    def write_eof(self) -> None:
        """End the stream."""
        self.ended = True

    def can_write_eof(self) -> bool:
        """Return True."""
        return True

    def close(self) -> None:
        """Close."""
        self.closed = True
        self.gone.set()

    abort = close

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing: no data is buffered."""

    def is_closing(self) -> bool:
        """Whether it was closed."""
        return self.closed

    def pause_reading(self) -> None:
        """Do nothing: all data was read already."""

    def resume_reading(self) -> None:
        """Do nothing: all data was read already."""


async def run_loop(number: int) -> None:
    """Let the event loop run this many iterations."""
    for _ in range(number):
        await asyncio.sleep(0)


async def serve_pieces(pieces: Sequence[bytes], limits: HttpLimits = LIMITS) -> tuple[list[bytes], bytes]:
    """Feed the pieces to a connection; return the bodies that the application received, and everything written."""
    bodies: list[bytes] = []

    def application(request: HttpRequest, client: Responder) -> None:
        assert len(request.names.text) + sum(map(len, request.values)) <= limits.max_head_bytes
        bodies.append(request.body)
        client.respond(HttpResponse(encode_response_head(200, {}), b""))

    common = SharedServerState(application, limits, SettableClock())
    connection = Connection(common)
    transport = FakeTransport()
    connection.connection_made(transport)
    for piece in pieces:
        connection.data_received(piece)
        await run_loop(1)
        if transport.closed:
            break
    await run_loop(SETTLE_LOOP_ITERATIONS)
    connection.connection_lost(None)
    assert not common.connections
    assert common.budget.strangers.used_bytes == 0
    return bodies, bytes(transport.written)


def cut(stream: bytes, places: list[int]) -> list[bytes]:
    """Split the stream at these places."""
    ends = sorted({min(place, len(stream)) for place in places} | {0, len(stream)})
    return [stream[begin:end] for begin, end in pairwise(ends)]


BODIES = st.binary(max_size=LIMITS.max_body_bytes)
SPLIT_OFFSETS = st.lists(st.integers(0, 2000), max_size=12)
VALUES = st.text(st.characters(min_codepoint=0x21, max_codepoint=0x7E), max_size=20)


def make_request(body: bytes, value: str, *, chunked: bool) -> bytes:
    """A well-formed request."""
    if chunked:
        framed = (b"%x\r\n%b\r\n" % (len(body), body) if body else b"") + b"0\r\n\r\n"
        return f"POST / HTTP/1.1\r\nHost: a\r\nX: {value}\r\nTransfer-Encoding: chunked\r\n\r\n".encode() + framed
    return f"POST / HTTP/1.1\r\nHost: a\r\nX: {value}\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body


WELL_FORMED_REQUESTS = st.builds(make_request, BODIES, VALUES, chunked=st.booleans())
FRAGMENTS = st.sampled_from(
    [
        *(
            b"POST / HTTP/1.1\r\n",
            b"Host: a\r\n",
            b"GET /healthz HTTP/1.0\r\n",
            b"\r\n",
            b"\n",
            b"\r",
            b" ",
            b":",
            b"\0",
            b"0\r\n\r\n",
        ),
        *(
            b"Content-Length: 3\r\n",
            b"Content-Length: 99\r\n",
            b"Transfer-Encoding: chunked\r\n",
            b"abc",
            b"3\r\nabc\r\n",
        ),
        *(b"Connection: close\r\n", b"Connection: upgrade\r\n", b"Upgrade: h2c\r\n", b"Expect: 100-continue\r\n"),
        *(b"X-Amz-Target: TrentService.Encrypt\r\n", b"CONNECT a:1 HTTP/1.1\r\n", b"x" * 200, b"A: b\r\n" * 9),
    ]
)
STREAMS = st.one_of(
    st.binary(max_size=600),
    st.lists(st.one_of(FRAGMENTS, WELL_FORMED_REQUESTS, st.binary(max_size=4)), max_size=14).map(b"".join),
)


@given(
    st.lists(
        st.builds(
            lambda body, value, chunked: (body, make_request(body, value, chunked=chunked)),
            BODIES,
            VALUES,
            st.booleans(),
        ),
        min_size=1,
        max_size=4,
    ),
    SPLIT_OFFSETS,
)
def test_the_application_gets_whole_bodies_however_requests_are_split(
    requests: list[tuple[bytes, bytes]], places: list[int]
) -> None:
    bodies, written = asyncio.run(serve_pieces(cut(b"".join(each for _, each in requests), places)))
    assert bodies == [body for body, _ in requests]
    assert written.count(b"HTTP/1.1 200 OK") == len(requests)


@given(STREAMS, SPLIT_OFFSETS)
def test_any_bytes_are_answered_or_refused(stream: bytes, places: list[int]) -> None:
    """Only whole answers are written, and at most one refusal, as the last."""
    bodies, written = asyncio.run(serve_pieces(cut(stream, places)))
    answers = [int(answer[:3]) for answer in written.split(b"HTTP/1.1 ")[1:] if not answer.startswith(b"100 ")]
    good = answers.count(200)
    assert good <= len(bodies)
    assert answers[:good] == [200] * good
    assert len(answers) <= good + 1
    assert set(answers[good:]) <= {400, 413, 431, 503}
    assert all(len(body) <= LIMITS.max_body_bytes for body in bodies)


HEADS = (
    *(b"POST / HTTP/1.1\r\nHost: a\r\n", b"POST / HTTP/1.1\r\nHost: a\r\n", b"\r\nGET / HTTP/1.1\r\nHost: a\r\n"),
    *(b"POST / HTTP/1.0\r\n", b"POST / HTTP/1.0\r\nConnection: keep-alive\r\n", b"POST / HTTP/1.1\n"),
    b"POST / HTTP/1.0\r\nProxy-Connection: keep-alive\r\n",
)
LINES = (
    *(
        b"",
        b"",
        b"",
        b"Connection: close\r\n",
        b"Connection: upgrade\r\nUpgrade: h2c\r\n",
        b"A:" + b" " * 150 + b"b\r\n",
    ),
    *(b"A: " + b"b" * 350 + b"\r\n", b"Expect: 100-continue\r\n"),
)
CHUNKED_HEADER = b"Transfer-Encoding: chunked\r\n\r\n"
REQUEST_ENDINGS = (
    *(b"\r\n", b"Content-Length: 4\r\n\r\n\r\n\r\n", b"Content-Length: 0\r\n\r\n", b"Content-Length: 99\r\n\r\n"),
    *(
        CHUNKED_HEADER + b"4\r\n\r\n\r\n\r\n0\r\n\r\n",
        CHUNKED_HEADER + b"1\r\na\r\n0\r\nX: a\r\n\r\n",
        CHUNKED_HEADER + b"1\r\nab\r\n0\r\n\r\n",
    ),
    *(CHUNKED_HEADER + b"1\r\na\r\n" * 80 + b"0\r\n\r\n", b"Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n"),
)


@pytest.mark.parametrize("seed", range(12))
def test_answers_do_not_depend_on_how_the_stream_is_split(seed: int) -> None:
    chance = Random(seed)

    async def script() -> None:
        stream = b"".join(
            chance.choice(HEADS) + chance.choice(LINES) + chance.choice(REQUEST_ENDINGS) for _ in range(3)
        )

        async def outcome(*places: int) -> tuple[list[bytes], bytes]:
            bodies, written = await serve_pieces(cut(stream, list(places)))
            return bodies, written.replace(b"HTTP/1.1 100 Continue\r\n\r\n", b"")  # said only if the body lets wait

        whole = await outcome()
        for place in range(1, len(stream)):
            assert await outcome(place) == whole, (place, stream)
        assert await outcome(*range(len(stream))) == whole, stream

    asyncio.run(script())


def test_a_partial_request_is_acknowledged_immediately() -> None:
    """A client's host may hold back the rest until then. Whole requests cost no extra system call."""
    whole = make_request(b"ab", "a", chunked=False)

    async def script() -> None:
        common = SharedServerState(
            lambda _, client: client.respond(HttpResponse(encode_response_head(200, {}), b"")), LIMITS, SettableClock()
        )
        connection, transport = Connection(common), FakeTransport()
        connection.connection_made(transport)
        connection.data_received(whole)
        assert not transport.socket.options
        connection.data_received(whole[:-2])
        assert transport.socket.options == [(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)]
        connection.connection_lost(None)

    asyncio.run(script())


def test_a_client_that_reads_no_answers_is_disconnected_even_during_a_request() -> None:
    """A refusal could not reach it."""

    async def script() -> None:
        limits = replace(LIMITS, idle_timeout_seconds=0.01, linger_seconds=0.01)
        common = SharedServerState(
            lambda _, client: client.respond(HttpResponse(encode_response_head(200, {}), b"")), limits, SettableClock()
        )
        connection, transport = Connection(common), FakeTransport()
        connection.connection_made(transport)
        connection.data_received(make_request(b"", "a", chunked=False) + b"POST")
        connection.pause_writing()
        async with asyncio.timeout(10):
            await transport.gone.wait()
        connection.connection_lost(None)

    asyncio.run(script())
