"""The HTTP server (``spec/http.md``).

It serves the requests of each connection in order, with a deadline for each step. After rejecting a request it closes
the connection, so that no following data can be mistaken for a request.
"""

import asyncio
import socket
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager
from heapq import nsmallest
from math import inf
from ssl import SSLContext
from time import gmtime, strftime
from typing import Final, cast

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.ports import Clock
from keystead.transport import memory_budget
from keystead.transport.acceptor import Acceptor
from keystead.transport.http import parsing
from keystead.transport.http.cross_origin import CORS_HEADERS
from keystead.transport.http.messages import HttpApplication, HttpRequest, HttpResponse, Responder
from keystead.transport.proxy_protocol import TrustedProxies
from keystead.transport.shared_memory.load_balancer import LoadBalancer

_CONTINUE_RESPONSE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"

_OPEN_CONNECTIONS_PER_EVICTION: Final = 64
"""When file descriptors run short, one in this many connections is closed.

Several are closed at once because finding the idlest requires a scan of all connections.
"""
DRAIN_TIMEOUT_SECONDS: Final = 10
"""Time for requests in flight to finish when the server stops."""
_LISTEN_BACKLOG: Final = 2048
_CONNECTION_BYTES: Final = 16 * 1024
_SMALL_MESSAGE_BYTES: Final = 4096
"""The charge for a connection covers a request and a response of this size, so most requests need not change it."""


class SharedServerState:
    """State that the connections of one server share. Owned by its event loop."""

    def __init__(
        self,
        application: HttpApplication,
        limits: parsing.HttpLimits,
        clock: Clock,
        rejections: Mapping[parsing.Rejection, bytes] = parsing.REJECTION_RESPONSES,
        balancer: LoadBalancer | None = None,
    ) -> None:
        """Start without connections."""
        self.rejection_responses: Final = rejections
        self.balancer: Final = balancer
        self.application = application
        self.limits = limits
        self.budget = memory_budget.MemoryBudget(
            stranger_bytes=limits.max_stranger_bytes, caller_bytes=limits.max_caller_bytes
        )
        self.connections: set[Connection] = set()
        self.rejected_count = 0
        """Connections that were rejected and are about to close."""
        self.rejections: Counter[parsing.Rejection] = Counter()
        self.all_closed = asyncio.Event()
        self._clock = clock
        self._date = b""
        self._date_expires = 0.0

    def remove_connection(self, connection: Connection, *, was_rejected: bool) -> None:
        """Remove a closed connection."""
        self.connections.discard(connection)
        if self.balancer is not None:
            self.balancer.publish_connection_count()
        self.rejected_count -= was_rejected
        if not self.connections:
            self.all_closed.set()

    def close_idle_connections(self) -> bool:
        """Close a few idle connections to free file descriptors; return whether any were closed.

        About one in 64 connections is closed, starting with those that are closest to their idle timeout.
        """
        number = 1 + len(self.connections) // _OPEN_CONNECTIONS_PER_EVICTION
        first = nsmallest(number, self.connections, key=lambda connection: connection.idle_until)
        idle = [connection for connection in first if connection.idle_until < inf]
        for connection in idle:
            connection.abort()
        return bool(idle)

    def get_date_header(self, now: float) -> bytes:
        """Return the Date header; ``now`` is the event loop's time."""
        if now >= self._date_expires:
            self._date_expires = now + 1.0
            # Day and month names are in English, as HTTP requires, because no service sets a locale.
            self._date = strftime("Date: %a, %d %b %Y %H:%M:%S GMT\r\n", gmtime(self._clock.now() // 1000)).encode()
        return self._date


class Connection(asyncio.Protocol, Responder):
    """One client's connection. Pipelined requests reach the application one at a time.

    A request moves the deadline without rescheduling the timer. When the timer fires, it checks the deadline and
    reschedules itself.
    """

    def __init__(self, shared: SharedServerState) -> None:
        """Prepare to serve a client."""
        self._shared = shared
        self._limits = shared.limits
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport
        self._reader: parsing.RequestReader
        self._memory: memory_budget.ConnectionMemory
        self._is_secure = False
        self._idle_bytes = _CONNECTION_BYTES
        self._response_bytes = 0
        """Memory that responses still occupy."""
        self._timer: asyncio.TimerHandle
        self._deadline: float | None = None
        """When the client must have sent the next part of a request; None while it waits for a response."""
        self._request: HttpRequest | None = None
        """The request that the application is serving."""
        self._closes_next = False
        """Whether the connection closes after the next response."""
        self._is_half_closed = False
        """Whether the client has closed its side, so that the connection closes after the last response."""
        self._is_paused = False
        """Whether reading is paused because pipelined requests wait."""
        self._is_write_blocked = False
        """Whether the write buffer is full because the client is not reading its responses."""
        self._rejection: parsing.Rejection | None = None
        """The reason for rejecting the client. Once it is set, nothing more is read."""
        self._is_rejected = False
        """Whether the rejection was sent, and the connection is about to close."""

    @property
    def idle_until(self) -> float:
        """The event loop time at which this connection's idle timeout expires; infinity if it is busy or closing."""
        is_busy = self._deadline is None or self._request is not None or self._reader.is_in_request
        return inf if is_busy or self._is_rejected or self._transport.is_closing() else cast(float, self._deadline)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the new connection, and start the timeout for its first byte."""
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transport has another type
        peer = transport.get_extra_info("peername")
        source = _strip_ipv4_mapped_prefix(peer[0]) if isinstance(peer, tuple) else ""
        self._is_secure = transport.get_extra_info("sslcontext") is not None
        if self._is_secure:
            self._idle_bytes += memory_budget.TLS_CONNECTION_BYTES
        self._reader = parsing.RequestReader(self._limits, source, secure=self._is_secure)
        self._memory = memory_budget.ConnectionMemory(self._shared.budget, self._give_up_memory)
        self._transport.set_write_buffer_limits(memory_budget.MAX_UNSENT_BYTES)
        self._shared.connections.add(self)
        now = self._loop.time()
        self._deadline = now + self._limits.first_byte_timeout_seconds
        self._timer = self._loop.call_at(self._compute_time_of_next_timeout_check(now), self._check_deadline)
        if len(self._shared.connections) - self._shared.rejected_count > self._limits.max_connections:
            self._reject(parsing.Rejection.TOO_BUSY)
        self._update_charge()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio names it
        """Cancel the timer, and release the connection's buffered requests."""
        self._timer.cancel()
        self._reader.close()
        self._memory.close()
        self._shared.remove_connection(self, was_rejected=self._is_rejected)

    def data_received(self, data: bytes) -> None:
        """Parse the data, and serve the first complete request."""
        if self._rejection is not None:
            return
        reader = self._reader
        steps = reader.steps
        try:
            reader.feed(data)
        except parsing.RequestRejected as rejected:
            self._reject(rejected.reason)
            self._update_charge()
        else:
            if reader.steps != steps:
                self._deadline = self._compute_read_deadline() if reader.is_in_request else None
            if reader.is_in_request:
                self._send_quick_ack()
            if reader.is_in_request or reader.buffered_bytes > _SMALL_MESSAGE_BYTES:
                self._update_charge()
            self._serve_next()
        if reader.requests and not self._is_paused and not self._transport.is_closing():
            self._pause_reading()

    def eof_received(self) -> bool:
        """Return whether to keep the connection open, because the client still waits for a response."""
        self._is_half_closed = True
        return self._request is not None or self._has_waiting_request()

    def _has_waiting_request(self) -> bool:
        """Whether a complete or a rejected request waits for its turn."""
        return bool(self._reader.requests) or (self._rejection is not None and not self._is_rejected)

    def reserve_memory(self, size: int) -> bool:
        """Charge an authenticated request until its response; return False if it must be throttled."""
        return self._memory.reserve(size)

    def respond(self, response: HttpResponse) -> None:
        """Send the response to the current request in the next iteration of the event loop.

        A write can make the kernel switch to another process. In the middle of a batch of results, that delays the
        other responses and shrinks the next batches, which costs a front end about a tenth of its rate.
        """
        self._loop.call_soon(self._send_response, response)

    def _send_response(self, response: HttpResponse) -> None:
        """Send the response to the current request, then serve or await the next one."""
        request, self._request = self._request, None
        reader, transport = self._reader, self._transport
        self._memory.finish_request()
        if request is None or transport.is_closing():
            return
        reader.buffered_bytes -= request.size
        now = self._loop.time()
        closes = self._closes_next or response.closes_connection or (reader.has_last_request and not reader.requests)
        closes = closes or (self._is_half_closed and not self._has_waiting_request())
        if self._shared.balancer is not None and not reader.is_in_request and not reader.requests:
            closes = closes or self._shared.balancer.shed_connection()
        transport.write(
            b"".join(
                (
                    response.head,
                    b"Content-Length: %d\r\n" % len(response.body),
                    self._shared.get_date_header(now),
                    b"" if request.names.origin is None else CORS_HEADERS,
                    b"Connection: close\r\n\r\n" if closes else b"\r\n",
                    b"" if request.method == b"HEAD" else response.body,
                )
            )
        )
        size = len(response.head) + len(response.body)
        if size > _SMALL_MESSAGE_BYTES or self._memory.size > self._idle_bytes:
            self._charge_response(size)
        if closes:
            transport.close()
        elif reader.requests or reader.awaits_continue or self._rejection is not None:
            self._loop.call_soon(self._serve_next)
        elif not reader.is_in_request:
            self._deadline = now + self._limits.idle_timeout_seconds

    def close_gracefully(self) -> None:
        """Close the connection, but first answer any request whose headers have already arrived."""
        self._closes_next = True
        if self._request is None and self._reader.is_in_head:
            self._transport.close()

    def abort(self) -> None:
        """Close immediately."""
        self._transport.abort()

    def pause_writing(self) -> None:
        """Serve no further request until the client reads its responses, which it must do within the idle timeout."""
        self._is_write_blocked = True
        self._deadline = self._loop.time() + self._limits.idle_timeout_seconds

    def resume_writing(self) -> None:
        """Continue serving requests, now that the client has read enough of its responses."""
        self._is_write_blocked = False
        self._charge_response(0)
        self._serve_next()

    def _charge_response(self, size: int) -> None:
        if self._is_secure:
            self._response_bytes = max(self._response_bytes, memory_budget.TLS_COPIES_OF_RESPONSE * size)
        else:
            self._response_bytes = size if self._is_write_blocked else 0
        self._update_charge()

    def _update_charge(self) -> None:
        buffered = self._reader.memory_bytes + self._response_bytes
        self._memory.resize(self._idle_bytes + max(0, buffered - _SMALL_MESSAGE_BYTES))

    def _give_up_memory(self) -> None:
        """Refuse the request that is arriving, or close the connection if that would free too little."""
        is_answerable = self._rejection is None and self._request is None and not self._transport.is_closing()
        is_one_request = self._reader.is_in_request + len(self._reader.requests) == 1
        frees_enough = 2 * self._reader.memory_bytes > self._memory.size
        self._reader.close()
        if is_answerable and is_one_request and frees_enough:
            self._reject(parsing.Rejection.TOO_BUSY)
            self._update_charge()
            return
        self._shared.rejections[parsing.Rejection.TOO_BUSY] += self._rejection is None
        self._rejection = parsing.Rejection.TOO_BUSY
        self._memory.close()
        self._transport.abort()

    def _serve_next(self) -> None:
        """Pass the next request to the application, or send a pending rejection or ``100 Continue``."""
        if self._request is not None or self._is_write_blocked or self._is_rejected or self._transport.is_closing():
            return
        reader = self._reader
        if reader.requests:
            self._request = request = reader.requests.popleft()
            self._memory.is_busy = True
            if self._is_paused:
                self._deadline = None
                if not reader.requests:
                    self._resume_reading()
            self._shared.application(request, self)
        elif self._rejection is not None:
            self._send_rejection(self._rejection)
        elif reader.awaits_continue:
            reader.awaits_continue = False
            self._transport.write(_CONTINUE_RESPONSE)

    def _pause_reading(self) -> None:
        """Pause reading, and suspend the timeout while the server is the one that is behind.

        If the client is not reading its responses, the timeout keeps running.
        """
        self._is_paused = True
        self._transport.pause_reading()
        if not self._is_write_blocked:
            self._deadline = None

    def _resume_reading(self) -> None:
        """Resume reading, and restart the timeout of any partly received request."""
        self._is_paused = False
        self._transport.resume_reading()
        self._deadline = self._compute_read_deadline()

    def _compute_read_deadline(self) -> float | None:
        """Return the time by which the client must finish sending the current request's headers or body.

        Returns None if no request is being received.
        """
        if self._rejection is not None or not self._reader.is_in_request:
            return None
        return self._loop.time() + (
            self._limits.head_timeout_seconds if self._reader.is_in_head else self._limits.body_timeout_seconds
        )

    def _send_quick_ack(self) -> None:
        """Send a TCP acknowledgement for a partial request immediately.

        Many clients write the head and the body separately, and their hosts hold back the body until the head is
        acknowledged (Nagle's algorithm; RFC 1122, section 4.2.3.4). A delayed acknowledgement would cost 40 ms.
        """
        if not self._transport.is_closing():
            self._transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)

    def _reject(self, reason: parsing.Rejection) -> None:
        """Stop reading, and send the rejection after the responses to earlier requests."""
        self._rejection = reason
        self._shared.rejections[reason] += 1
        if not self._is_write_blocked:
            self._deadline = None
        self._serve_next()

    def _send_rejection(self, reason: parsing.Rejection) -> None:
        self._is_rejected = True
        self._shared.rejected_count += 1
        self._transport.write(self._shared.rejection_responses[reason])
        # Closing while the client still sends would reset the connection and could discard the response on its way.
        if self._is_half_closed:
            self._transport.close()
        elif self._transport.can_write_eof():
            self._transport.write_eof()
        self._set_timer(self._loop.time() + self._limits.linger_seconds)

    def _set_timer(self, moment: float) -> None:
        self._timer.cancel()
        self._timer = self._loop.call_at(moment, self._check_deadline)

    def _check_deadline(self) -> None:
        now = self._loop.time()
        if self._is_rejected or self._transport.is_closing():
            self._transport.abort()
            return
        self._set_timer(self._compute_time_of_next_timeout_check(now))
        if self._deadline is None or self._deadline > now:
            return
        if self._reader.is_in_request and not self._is_write_blocked:
            self._reject(parsing.Rejection.TOO_SLOW)
        else:
            self._transport.close()
            self._set_timer(now + self._limits.linger_seconds)

    def _compute_time_of_next_timeout_check(self, now: float) -> float:
        """Return when to check for a timeout next: at the deadline, but at most one shortest timeout from now.

        That way the timer also fires in time for any deadline that is set in the meantime.
        """
        limits = self._limits
        latest = now + min(
            limits.first_byte_timeout_seconds,
            limits.head_timeout_seconds,
            limits.body_timeout_seconds,
            limits.idle_timeout_seconds,
        )
        if self._deadline is None or self._deadline <= now:
            return latest
        return min(self._deadline, latest)


class HttpServer:
    """Serves until ``stop``, then finishes the requests in flight."""

    def __init__(
        self,
        application: HttpApplication,
        clock: Clock,
        tls: SSLContext | None = None,
        limits: parsing.HttpLimits | None = None,
        rejections: Mapping[parsing.Rejection, bytes] = parsing.REJECTION_RESPONSES,
        balancer: LoadBalancer | None = None,
    ) -> None:
        """Serve ``application``, over TLS if ``tls`` is given. ``rejections`` maps each rejection to its response.

        ``balancer`` distributes clients among the processes that accept on the same socket.
        """
        self._shared = SharedServerState(application, limits or parsing.HttpLimits(), clock, rejections, balancer)
        self._tls = tls
        self._stopping = asyncio.Event()

    def stop(self) -> None:
        """Accept no more connections, and make ``serve`` return when all requests are finished."""
        self._stopping.set()

    def collect_samples(self) -> Iterator[Sample]:
        """Return the metric samples about connections."""
        yield metrics.HTTP_CONNECTIONS_METRIC.sample(len(self._shared.connections))
        for reason, count in self._shared.rejections.items():
            yield metrics.HTTP_REJECTIONS_METRIC.sample(count, reason.name.lower())

    @asynccontextmanager
    async def serve_in_background(self, listener: socket.socket) -> AsyncIterator[None]:
        """Serve clients while the context is active."""
        serving = asyncio.create_task(self.serve(listener))
        try:
            yield
        finally:
            self.stop()
            await serving

    async def serve(self, listener: socket.socket, proxies: TrustedProxies | None = None) -> None:
        """Serve clients on a listening socket until the server is stopped, then close the socket."""
        shared = self._shared
        listener.listen(_LISTEN_BACKLOG)
        handshake_timeout_seconds = shared.limits.first_byte_timeout_seconds if self._tls else None
        acceptor = Acceptor(
            listener,
            lambda: Connection(shared),
            shared.close_idle_connections,
            self._tls,
            handshake_timeout_seconds,
            siblings=shared.balancer,
            proxies=proxies,
            budget=shared.budget,
        )
        if shared.balancer is not None:
            shared.balancer.count_connections = lambda: len(shared.connections) + acceptor.pending_connection_count
        await self._stopping.wait()
        await acceptor.close()
        for connection in list(shared.connections):
            connection.close_gracefully()
        try:
            async with asyncio.timeout(DRAIN_TIMEOUT_SECONDS):
                while shared.connections:
                    shared.all_closed.clear()
                    await shared.all_closed.wait()
        except TimeoutError:
            for connection in list(shared.connections):
                connection.abort()


def _strip_ipv4_mapped_prefix(address: str) -> str:
    """Return an IPv4 client's address in its usual form. An IPv6 socket reports it as ``::ffff:192.0.2.1``."""
    return address.removeprefix("::ffff:") if "." in address else address
