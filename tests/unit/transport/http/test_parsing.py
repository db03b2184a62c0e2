"""The table of bad HTTP: each case is answered as it says, and the connection ends."""

import asyncio
import contextlib
import gc
import threading
import weakref
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.transport.http.messages import HttpRequest, HttpResponse, Responder, encode_response_head
from keystead.transport.http.parsing import HttpLimits, RequestReader
from keystead.transport.http.server import Connection
from tests.simulators.http_server import run_http_server
from tests.unit.transport.http.rejected_requests import (
    CODES,
    LONG_TIMEOUT_LIMITS,
    MAX_BODY_BYTES,
    REJECTED_REQUESTS,
    make_post_request,
)


def respond_with_counts(request: HttpRequest, client: Responder) -> None:
    """Answer with the number of bytes and headers received."""
    client.respond(HttpResponse(encode_response_head(200, {}), b"%d %d" % (len(request.body), len(request.values))))


async def exchange(port: int, sent: bytes) -> bytes:
    """Send the bytes and return all that comes until the server closes."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(sent)
    received = bytearray()
    try:
        while piece := await reader.read(65536):
            received += piece
    except ConnectionResetError:
        pass
    writer.transport.abort()  # there may be bytes that the server did not want
    return bytes(received)


@pytest.fixture(scope="module")
def shared_server_port() -> Iterator[int]:
    """The port of one server for all cases that leave it as it was."""
    with asyncio.Runner() as runner:
        server = run_http_server(respond_with_counts, LONG_TIMEOUT_LIMITS)
        port = runner.run(server.__aenter__())
        stopping = threading.Event()

        async def until_told() -> None:
            await asyncio.to_thread(stopping.wait)

        thread = threading.Thread(target=runner.run, args=(until_told(),))
        thread.start()
        yield port
        stopping.set()
        thread.join()
        runner.run(server.__aexit__(None, None, None))


@pytest.mark.parametrize(("sent", "status"), REJECTED_REQUESTS.values(), ids=REJECTED_REQUESTS.keys())
def test_an_invalid_request_is_rejected_and_the_connection_closed(
    shared_server_port: int, sent: bytes, status: int
) -> None:
    """One answer, with the error that clients know, and nothing after it."""
    answer = asyncio.run(exchange(shared_server_port, sent))
    head, _, body = answer.partition(b"\r\n\r\n")
    assert head.startswith(f"HTTP/1.1 {status} ".encode())
    assert b"Connection: close" in head
    assert b"Content-Type: application/x-amz-json-1.1" in head
    assert b'{"__type":"%b","message":"' % CODES[status] in body
    assert b"HTTP/1.1" not in body


def test_a_request_has_its_path_and_the_values_of_its_headers() -> None:
    """The path of a URL that has none, and values without the blanks around them (RFC 9110, sections 4.2.3 and 5.5)."""
    reader = RequestReader(LONG_TIMEOUT_LIMITS, "", secure=False)
    reader.feed(b"GET http://localhost?a HTTP/1.1\r\nHost: localhost\r\nX:\t a  b \t\r\n\r\n")
    (request,) = reader.requests
    assert (request.path, request.query, request.values) == (b"/", b"a", (b"localhost", b"a  b"))


ACCEPTED_REQUESTS: dict[str, tuple[bytes, bytes]] = {
    "the largest header block": (make_post_request(f"X: {'a' * (16 * 1024 - 42)}\r\n"), b"0 3"),
    "100 headers": (make_post_request("".join(f"X-{number}: a\r\n" for number in range(98))), b"0 100"),
    "the longest body": (
        make_post_request(f"Content-Length: {MAX_BODY_BYTES}\r\n", bytes(MAX_BODY_BYTES)),
        b"%d 3" % MAX_BODY_BYTES,
    ),
    "the longest body in chunks": (
        make_post_request(
            "Transfer-Encoding: chunked\r\n", b"%x\r\n%b\r\n0\r\n\r\n" % (MAX_BODY_BYTES, bytes(MAX_BODY_BYTES))
        ),
        b"%d 3" % MAX_BODY_BYTES,
    ),
    "HTTP/1.0": (b"POST / HTTP/1.0\r\nContent-Length: 2\r\n\r\nab", b"2 1"),
    "HTTP/1.0 that would go on": (b"POST / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n", b"0 1"),
    "a health check without a host": (b"GET /healthz HTTP/1.1\r\nConnection: close\r\n\r\n", b"0 1"),
    "the same for the head alone": (b"HEAD /healthz HTTP/1.1\r\nConnection: close\r\n\r\n", b""),
    "the same with a query": (b"GET /healthz?from=lb HTTP/1.1\r\nConnection: close\r\n\r\n", b"0 1"),
    "a target with a host": (
        b"GET http://localhost/healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
        b"0 2",
    ),
}


@pytest.mark.parametrize(("sent", "body"), ACCEPTED_REQUESTS.values(), ids=ACCEPTED_REQUESTS.keys())
def test_a_request_within_the_limits_is_served(shared_server_port: int, sent: bytes, body: bytes) -> None:
    """Each limit includes its last value."""
    answer = asyncio.run(exchange(shared_server_port, sent))
    assert answer.startswith(b"HTTP/1.1 200 ")
    assert answer.endswith(b"\r\n\r\n" + body)


def test_a_request_may_come_byte_by_byte() -> None:
    """The head counts once, however it is split, and the connection stays open."""
    request = make_post_request(f"X: {'a' * 300}\r\nContent-Length: 2\r\n", b"ab", close=False)

    async def script() -> None:
        async with run_http_server(
            respond_with_counts, replace(LONG_TIMEOUT_LIMITS, max_head_bytes=len(request))
        ) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            for _ in range(2):
                for number in range(len(request)):
                    writer.write(request[number : number + 1])
                    await writer.drain()
                    await asyncio.sleep(0)
                assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200 ")
                assert await reader.readexactly(3) == b"2 3"
            writer.close()

    asyncio.run(script())


def test_a_protocol_upgrade_is_ignored() -> None:
    """The whole request is served, however it comes, and so is the next: a server may ignore ``Upgrade``."""
    proposal = "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AA\r\n"
    proposals = [
        make_post_request(f"{proposal}Content-Length: 2\r\n", b"ab", close=False),
        make_post_request(f"{proposal}Transfer-Encoding: chunked\r\n", b"3\r\nabc\r\n0\r\n\r\n", close=False),
        make_post_request(proposal, close=False),
    ]
    requests = b"".join(proposals) + make_post_request("Content-Length: 1\r\n", b"a")

    async def script() -> None:
        async with run_http_server(respond_with_counts, LONG_TIMEOUT_LIMITS) as port:
            for size in (1, 50, len(requests)):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                for start in range(0, len(requests), size):
                    writer.write(requests[start : start + size])
                    await writer.drain()
                    await asyncio.sleep(0)
                answer = await reader.read()
                assert [part[-3:] for part in answer.split(b"HTTP/1.1 200 OK")[1:]] == [b"2 4", b"3 4", b"0 3", b"1 3"]
                writer.close()

    asyncio.run(script())


def test_pipelined_requests_are_answered_in_order() -> None:
    """Pipelining: each request gets its own answer."""
    requests = b"".join(
        make_post_request(f"Content-Length: {size}\r\n", bytes(size), close=size == 3) for size in (1, 2, 3)
    )

    async def script() -> None:
        async with run_http_server(respond_with_counts, LONG_TIMEOUT_LIMITS) as port:
            answer = await exchange(port, requests)
        assert answer.count(b"HTTP/1.1 200 ") == 3
        assert [answer.find(body) > 0 for body in (b"1 2", b"2 2", b"3 3")] == [True] * 3
        assert answer.find(b"1 2") < answer.find(b"2 2") < answer.find(b"3 3")

    asyncio.run(script())


def test_a_request_is_dispatched_after_the_previous_response() -> None:
    """Else the answer to one could be taken for that to the other."""
    held: list[tuple[HttpRequest, Responder]] = []

    def holding(request: HttpRequest, client: Responder) -> None:
        if request.body:
            respond_with_counts(request, client)
        else:
            held.append((request, client))

    async def script() -> None:
        async with run_http_server(holding, LONG_TIMEOUT_LIMITS) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            for _ in range(2):
                writer.write(make_post_request("", close=False))
                await exchange(port, make_post_request("Content-Length: 1\r\n", b"a"))  # by then the other is read too
                assert len(held) == 1
            respond_with_counts(*held[0])
            await reader.readuntil(b"\r\n\r\n0 1")
            respond_with_counts(*held[1])
            await reader.readuntil(b"\r\n\r\n0 1")
            writer.close()

    asyncio.run(script())


def test_a_rejection_follows_the_responses_to_earlier_requests() -> None:
    """Else it could be taken for one of them; it does not matter whether nonsense comes with them or later."""
    received_requests: asyncio.Queue[tuple[HttpRequest, Responder]] = asyncio.Queue()

    async def script() -> None:
        async with run_http_server(lambda *asked: received_requests.put_nowait(asked), LONG_TIMEOUT_LIMITS) as port:
            for together in (True, False):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                writer.write(make_post_request("", close=False) * 2 + (b"nonsense\r\n\r\n" if together else b""))
                first = await received_requests.get()
                writer.write(b"nonsense\r\n\r\n")
                respond_with_counts(*first)
                respond_with_counts(*await received_requests.get())
                answers = (await reader.read()).split(b"HTTP/1.1 ")
                assert [answer[:3] for answer in answers] == [b"", b"200", b"200", b"400"]
                writer.close()

    asyncio.run(script())


STALLED_REQUESTS: dict[str, tuple[bytes, dict[str, float], int | None]] = {
    "nothing at all": (b"", {"first_byte_timeout_seconds": 0.05}, None),
    "empty lines only": (b"\r\n\r\n", {"first_byte_timeout_seconds": 0.05}, None),
    "part of the request line": (b"POST", {"head_timeout_seconds": 0.05}, 408),
    "part of the header": (b"POST / HTTP/1.1\r\nHost: localhost\r\n", {"head_timeout_seconds": 0.05}, 408),
    "part of the body": (
        make_post_request("Content-Length: 10\r\n", b"abc", close=False),
        {"body_timeout_seconds": 0.05},
        408,
    ),
    "part of a chunk": (
        make_post_request("Transfer-Encoding: chunked\r\n", b"5\r\nab", close=False),
        {"body_timeout_seconds": 0.05},
        408,
    ),
}


@pytest.mark.parametrize(("sent", "limit", "status"), STALLED_REQUESTS.values(), ids=STALLED_REQUESTS.keys())
def test_a_stalled_client_times_out(sent: bytes, limit: dict[str, Any], status: int | None) -> None:
    """A request that does not arrive in time is answered with 408; a connection without a request is just closed."""

    async def script() -> None:
        async with run_http_server(respond_with_counts, replace(LONG_TIMEOUT_LIMITS, **limit)) as port:
            answer = await exchange(port, sent)
        if status is None:
            assert answer == b""
        else:
            assert answer.startswith(f"HTTP/1.1 {status} ".encode())
            assert CODES[status] in answer

    asyncio.run(script())


def test_each_phase_of_a_connection_has_its_own_timeout() -> None:
    """A request may take longer than a connection may be idle."""

    async def script() -> None:
        async with run_http_server(
            respond_with_counts, replace(LONG_TIMEOUT_LIMITS, idle_timeout_seconds=0.02)
        ) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"POST")
            await asyncio.sleep(0.1)
            writer.write(make_post_request("").removeprefix(b"POST"))
            assert (await reader.read()).startswith(b"HTTP/1.1 200 ")
            writer.close()

    asyncio.run(script())


def test_a_stalled_request_gives_way_when_memory_runs_out() -> None:
    request = make_post_request("Content-Length: 600000\r\n", bytes(600_000))

    async def script() -> None:
        limits = replace(LONG_TIMEOUT_LIMITS, max_stranger_bytes=1_000_000)
        async with run_http_server(respond_with_counts, limits) as port:
            reader, unfinished = await asyncio.open_connection("127.0.0.1", port)
            unfinished.write(request[:-1])
            refusal = asyncio.create_task(reader.read())
            while not refusal.done():
                await exchange(port, request)
            assert refusal.result().startswith(b"HTTP/1.1 503 ")
            assert b"ServiceUnavailableException" in refusal.result()
            for _ in range(3):
                assert (await exchange(port, request)).endswith(b"\r\n\r\n600000 3")
            unfinished.close()

    asyncio.run(script())


def test_queued_requests_count_toward_the_memory_limit() -> None:
    """However short they are: a piece of 256 KiB has room for 14,000, which take many times as much memory."""

    async def script() -> None:
        async with run_http_server(
            respond_with_counts, replace(LONG_TIMEOUT_LIMITS, max_stranger_bytes=100_000)
        ) as port:
            assert await exchange(port, b"GET / HTTP/1.1\r\nHost: a\r\n\r\n" * 2_000) == b""
            assert (await exchange(port, make_post_request(""))).startswith(b"HTTP/1.1 200 ")

    asyncio.run(script())


def test_an_idle_connection_is_closed_after_its_response() -> None:
    """The limit between requests is its own."""

    async def script() -> None:
        async with run_http_server(
            respond_with_counts, replace(LONG_TIMEOUT_LIMITS, idle_timeout_seconds=0.05)
        ) as port:
            answer = await exchange(port, make_post_request("Content-Length: 0\r\n", close=False))
        assert answer.endswith(b"\r\n\r\n0 2")

    asyncio.run(script())


def test_clients_close_idle_connections_before_we_do() -> None:
    """Else a request might be on its way when its connection is closed; the SDKs for Go and Rust wait for 90 s."""
    assert HttpLimits().idle_timeout_seconds > 90


def test_processing_time_does_not_count_toward_client_timeouts() -> None:
    """While an answer is awaited no deadline runs; afterwards the connection serves again, and deadlines too."""
    asked: list[tuple[HttpRequest, Responder]] = []

    def slow(request: HttpRequest, client: Responder) -> None:
        asked.append((request, client))
        if len(asked) > 1:
            respond_with_counts(request, client)

    async def script() -> None:
        limits = HttpLimits(
            first_byte_timeout_seconds=0.02,
            head_timeout_seconds=0.02,
            body_timeout_seconds=0.02,
            idle_timeout_seconds=60,
            linger_seconds=0.05,
        )
        async with run_http_server(slow, limits) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(make_post_request("Content-Length: 1\r\n", b"a", close=False))
            asyncio.get_running_loop().call_later(0.2, lambda: respond_with_counts(*asked[0]))
            for _ in range(2):
                assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200 ")
                assert await reader.readexactly(3) == b"1 2"
                writer.write(make_post_request("Content-Length: 1\r\n", b"a", close=False))
            await reader.readuntil(b"\r\n\r\n1 2")
            writer.write(b"POST")
            async with asyncio.timeout(10):
                assert (await reader.read()).startswith(b"HTTP/1.1 408 ")
            writer.close()

    asyncio.run(script())


def test_an_unread_response_does_not_keep_the_connection_open() -> None:
    """A client that asks for much and reads nothing is cut off when it is idle for too long."""
    size = 16 * 1024 * 1024

    async def script() -> None:
        gone = asyncio.Event()

        def large(_request: HttpRequest, client: Responder) -> None:
            assert isinstance(client, Connection)
            forget = client.connection_lost

            def lost(error: Exception | None) -> None:
                forget(error)
                gone.set()

            vars(client)["connection_lost"] = lost
            client.respond(HttpResponse(encode_response_head(200, {}), bytes(size)))

        async with run_http_server(large, replace(LONG_TIMEOUT_LIMITS, idle_timeout_seconds=0.05)) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port, limit=1)
            writer.write(make_post_request("", close=False))
            async with asyncio.timeout(30):
                await gone.wait()
            received = 0
            with contextlib.suppress(ConnectionResetError):
                while piece := await reader.read(1 << 20):
                    received += len(piece)
            assert received < size
            writer.close()

    asyncio.run(script())


def test_an_incomplete_request_is_never_dispatched() -> None:
    """If the client disconnects during a request, the application does not see it."""
    received_requests: list[HttpRequest] = []

    async def script() -> None:
        async with run_http_server(lambda request, _: received_requests.append(request), LONG_TIMEOUT_LIMITS) as port:
            _, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(make_post_request("Content-Length: 10\r\n", b"abc", close=False))
            writer.close()
            await writer.wait_closed()

    asyncio.run(script())
    assert not received_requests


def test_data_after_the_last_request_is_ignored() -> None:
    """A client that says that it closes has said all; its answer does not suffer by what comes after."""

    async def script() -> None:
        async with run_http_server(respond_with_counts, LONG_TIMEOUT_LIMITS) as port:
            for after in (b"nonsense", make_post_request("")):
                answer = await exchange(port, make_post_request("") + after)
                assert (answer.count(b"HTTP/1.1"), answer[-3:]) == (1, b"0 2")

    asyncio.run(script())


def test_100_continue_is_sent_after_earlier_responses() -> None:
    """After the answers to earlier requests, and never with HTTP/1.0 (RFC 9110, section 10.1.1)."""

    async def script() -> None:
        asking = make_post_request("Content-Length: 2\r\nExpect: 100-continue\r\n", close=False)
        async with run_http_server(respond_with_counts, LONG_TIMEOUT_LIMITS) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(make_post_request("", close=False) + asking)
            received = await reader.readuntil(b"100 Continue\r\n\r\n")
            assert received.startswith(b"HTTP/1.1 200 ")
            writer.write(b"ab")
            assert (await reader.readuntil(b"2 3")).startswith(b"HTTP/1.1 200 ")
            writer.close()
            answer = await exchange(port, asking.replace(b"HTTP/1.1", b"HTTP/1.0") + b"ab")
            assert answer.startswith(b"HTTP/1.1 200 ")

    asyncio.run(script())


def test_the_response_to_a_head_request_has_no_body() -> None:
    """HEAD gets the length of what GET would get, and nothing of it (RFC 9110, section 9.3.2)."""

    async def script() -> None:
        async with run_http_server(respond_with_counts, LONG_TIMEOUT_LIMITS) as port:
            answer = await exchange(port, make_post_request("").replace(b"POST", b"HEAD"))
        assert answer.startswith(b"HTTP/1.1 200 ")
        assert b"Content-Length: 3\r\n" in answer
        assert answer.endswith(b"\r\n\r\n")

    asyncio.run(script())


def test_connections_over_the_limit_get_an_error() -> None:
    """One too many is answered with 503, and another can come when one has gone."""

    async def script() -> None:
        async with run_http_server(respond_with_counts, replace(LONG_TIMEOUT_LIMITS, max_connections=1)) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(make_post_request("", close=False))
            await reader.readuntil(b"\r\n\r\n0 1")
            assert (await exchange(port, make_post_request(""))).startswith(b"HTTP/1.1 503 ")
            writer.close()
            while not (await exchange(port, make_post_request(""))).startswith(b"HTTP/1.1 200 "):
                pass

    asyncio.run(script())


def test_a_client_that_keeps_sending_without_reading_is_disconnected() -> None:
    """Its next requests wait until it has read, and not for ever."""
    size = 16 * 1024 * 1024
    asked: list[HttpRequest] = []

    def large(request: HttpRequest, client: Responder) -> None:
        asked.append(request)
        client.respond(HttpResponse(encode_response_head(200, {}), bytes(size)))

    async def script() -> None:
        async with run_http_server(large, replace(LONG_TIMEOUT_LIMITS, idle_timeout_seconds=0.05)) as port:
            _, writer = await asyncio.open_connection("127.0.0.1", port, limit=1)
            writer.write(make_post_request("", close=False) * 3 + b"POST")
            await asyncio.sleep(0.3)
            writer.close()

    asyncio.run(script())
    assert len(asked) == 1


def test_a_busy_connection_holds_memory_only_for_unanswered_requests() -> None:
    """Each answer lets its request go, also if the next one has begun to come."""
    request = make_post_request("Content-Length: 6000\r\n", bytes(6000), close=False)

    async def script() -> None:
        async with run_http_server(
            respond_with_counts, replace(LONG_TIMEOUT_LIMITS, max_stranger_bytes=22_000)
        ) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(request[:10])
            for _ in range(5):
                writer.write(request[10:] + request[:10])
                assert (await reader.readuntil(b"6000 2")).startswith(b"HTTP/1.1 200 ")
            writer.close()

    asyncio.run(script())


def test_a_closed_connection_is_released_at_once() -> None:
    """With all that was sent over it, and without waiting for the garbage collector."""
    connections: list[weakref.ref[Responder]] = []

    def remembering(request: HttpRequest, client: Responder) -> None:
        connections.append(weakref.ref(client))
        respond_with_counts(request, client)

    async def script() -> None:
        async with run_http_server(remembering, LONG_TIMEOUT_LIMITS) as port:
            await exchange(port, make_post_request(""))

    gc.disable()
    try:
        asyncio.run(script())
        assert [connection() for connection in connections] == [None]
    finally:
        gc.enable()
