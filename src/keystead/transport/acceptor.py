"""Accepts connections for as long as the process lives, even when file descriptors run out.

The servers of asyncio and uvloop do not: uvloop's stops listening permanently the first time that it has no file
descriptor for a connection.
"""

import asyncio
import fcntl
import os
import select
import socket
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final, Protocol

from keystead.errors import FormatError
from keystead.transport.memory_budget import MIB, MemoryBudget
from keystead.transport.proxy_protocol import ProxiedProtocol, TrustedProxies
from keystead.transport.tls_server import TlsServerProtocol

RESERVED_FILE_DESCRIPTORS: Final = 64
"""File descriptors that connections must leave free for the process's files, database and outgoing connections."""
_ACCEPT_RETRY_DELAY_SECONDS: Final = 0.05
_TLS_READ_BYTES: Final = 16 * 1024
_DEFAULT_HANDSHAKE_BUDGET_BYTES: Final = 64 * MIB


class SiblingProcesses(Protocol):
    """Other processes that accept connections on the same socket."""

    def compute_accept_delay(self) -> float | None:
        """Return how many seconds to wait before accepting a connection, so that a less busy process can take it.

        Returns None if this process should not accept the connection.
        """

    def publish_connection_count(self) -> None:
        """Share this process's connection count with the other processes that accept on the same socket."""


class Acceptor:
    """Accepts connections on one socket. Owned by the event loop that it is created on."""

    def __init__(  # noqa: PLR0913 - all but three are options
        self,
        listener: socket.socket,
        protocol: Callable[[], asyncio.Protocol],
        close_idle: Callable[[], bool],
        tls: ssl.SSLContext | None = None,
        handshake_timeout_seconds: float | None = None,
        max_handshakes: int | None = None,
        siblings: SiblingProcesses | None = None,
        *,
        select_tls: Callable[[], Awaitable[ssl.SSLContext | None]] | None = None,
        on_tls_error: Callable[[str, ssl.SSLError], None] | None = None,
        proxies: TrustedProxies | None = None,
        budget: MemoryBudget | None = None,
        tls_read_bytes: int = _TLS_READ_BYTES,
    ) -> None:
        """Start accepting; ``protocol`` creates the handler of each connection.

        When file descriptors run short, ``close_idle`` must close an idle connection. If it returns False because there
        is none, the new connection is closed instead. A TLS handshake beyond ``max_handshakes`` replaces the oldest
        one. ``siblings`` are the other processes that accept on this socket.

        ``select_tls`` replaces ``tls``. It returns the context for each connection, or None to close the connection.
        ``on_tls_error`` gets the client's IP address and the error of each handshake that fails. Connections from
        ``proxies`` must begin with a PROXY header, and their handlers see the address in it as the peer's.
        Handshakes are charged to ``budget``, or else to a budget of their own.
        """
        self._listener = listener
        self._protocol = protocol
        self._close_idle = close_idle
        self._tls = tls
        self._select_tls = select_tls
        self._on_tls_error = on_tls_error
        self._proxies = proxies
        self._budget = budget or MemoryBudget(stranger_bytes=_DEFAULT_HANDSHAKE_BUDGET_BYTES)
        self._tls_read_bytes = tls_read_bytes
        self._uses_tls = tls is not None or select_tls is not None
        self._handshake_timeout_seconds = handshake_timeout_seconds
        self._max_handshakes = max_handshakes
        self._siblings = siblings
        self._loop = asyncio.get_running_loop()
        self._opening: dict[asyncio.Task[None], None] = {}
        """Connections that are not open yet, oldest first."""
        self._resume_timer: asyncio.TimerHandle | None = None
        self._highest_safe_descriptor = -1
        """The highest file descriptor number known to leave RESERVED_FILE_DESCRIPTORS free above it."""
        listener.settimeout(0)
        self._resume()

    @property
    def pending_connection_count(self) -> int:
        """Number of accepted connections that are not open yet."""
        return len(self._opening)

    async def close(self) -> None:
        """Stop accepting. On return, every accepted connection either has its handler or is closed."""
        self._loop.remove_reader(self._listener)
        if self._resume_timer is not None:
            self._resume_timer.cancel()
        self._listener.close()
        await asyncio.sleep(0)  # by then each task has begun, and closes its connection when it is cancelled
        if self._uses_tls:
            for opening in self._opening:
                opening.cancel()
        await asyncio.gather(*self._opening, return_exceptions=True)

    def _resume(self) -> None:
        self._resume_timer = None
        if self._siblings is None:
            self._loop.add_reader(self._listener, self._accept)
        else:
            self._loop.add_reader(self._listener, self._accept_or_defer, self._siblings)

    def _accept_or_defer(self, siblings: SiblingProcesses) -> None:
        """Accept a connection now, or wait briefly so that a less busy sibling process can accept it first."""
        delay = siblings.compute_accept_delay()
        if delay == 0:
            self._accept()
            return
        self._loop.remove_reader(self._listener)
        if delay is None:
            self._resume_timer = self._loop.call_later(_ACCEPT_RETRY_DELAY_SECONDS, self._resume)
        else:
            self._resume_timer = self._loop.call_later(delay, self._accept_now)

    def _accept_now(self) -> None:
        self._resume()
        self._accept()

    def _accept(self) -> None:
        """Accept one connection. If more are waiting, the event loop calls this method again in its next iteration."""
        try:
            connection, _ = self._listener.accept()
        except BlockingIOError, ConnectionError:  # the client has disconnected
            return
        except OSError:  # no file descriptor is left, or no memory; the listener stays readable meanwhile
            self._close_idle()
            self._loop.remove_reader(self._listener)
            self._resume_timer = self._loop.call_later(_ACCEPT_RETRY_DELAY_SECONDS, self._resume)
            return
        if self._uses_tls and _has_client_disconnected(connection):
            connection.close()
        elif connection.fileno() <= self._highest_safe_descriptor or self._has_enough_free_file_descriptors(connection):
            self._serve(connection)
        elif self._close_idle():
            # Wait until the closed connection has released its descriptor.
            self._loop.call_soon(self._move_to_lower_descriptor_and_serve, connection)
        else:
            connection.close()

    def _move_to_lower_descriptor_and_serve(self, connection: socket.socket) -> None:
        """Serve a connection after moving it to the file descriptor that an idle connection has just released.

        This keeps the last RESERVED_FILE_DESCRIPTORS descriptors free for the process's own files and sockets.
        """
        with connection, suppress(OSError):
            self._serve(connection.dup())

    def _serve(self, connection: socket.socket) -> None:
        if len(self._opening) == self._max_handshakes:
            oldest = next(iter(self._opening))
            del self._opening[oldest]
            oldest.cancel()
        opening = self._loop.create_task(self._open(connection))
        self._opening[opening] = None
        opening.add_done_callback(lambda _: self._opening.pop(opening, None))
        if self._siblings is not None:
            self._siblings.publish_connection_count()

    async def _open(self, connection: socket.socket) -> None:
        address = await self._identify_proxied_client(connection)
        if address is None:
            return
        protocol = partial(self._create_proxied_handler, address) if address else self._protocol
        tls = self._tls
        if self._on_tls_error is not None and not address:
            with suppress(OSError):  # a failed handshake closes the socket, so ask now
                address = connection.getpeername()[0]
        if self._select_tls is not None:
            try:
                tls = await self._select_tls()
            finally:
                if tls is None:  # also if this task was cancelled
                    connection.close()
            if tls is None:
                return
        with suppress(OSError):  # the client has disconnected
            if tls is None:
                await self._loop.connect_accepted_socket(protocol, connection)
            else:
                await self._start_tls(connection, protocol(), tls, address)

    async def _start_tls(
        self, connection: socket.socket, handler: asyncio.Protocol, tls: ssl.SSLContext, address: str
    ) -> None:
        protocol = TlsServerProtocol(handler, tls, self._handshake_timeout_seconds, self._tls_read_bytes, self._budget)
        error = await protocol.accept(connection)
        if self._on_tls_error is not None and isinstance(error, ssl.SSLError):
            self._on_tls_error(address, error)

    async def _identify_proxied_client(self, connection: socket.socket) -> str | None:
        """Return the client's address if a proxy names one, or else an empty string.

        If the proxy's header is missing or invalid, closes the connection and returns None.
        """
        address = None
        try:
            with suppress(OSError, FormatError):
                address = "" if self._proxies is None else await self._proxies.identify_client(connection)
        finally:
            if address is None:  # also if this task was cancelled
                connection.close()
        return address

    def _create_proxied_handler(self, address: str) -> asyncio.Protocol:
        return ProxiedProtocol(self._protocol(), address)

    def _has_enough_free_file_descriptors(self, connection: socket.socket) -> bool:
        """Return whether RESERVED_FILE_DESCRIPTORS descriptors remain free after accepting a connection.

        A new connection gets the lowest free descriptor number. This method adds RESERVED_FILE_DESCRIPTORS to that
        number, and tries to allocate a descriptor at or above the sum. It cannot simply read the limit, because a
        security module's sandbox forbids that system call.
        """
        try:
            os.close(fcntl.fcntl(connection, fcntl.F_DUPFD_CLOEXEC, connection.fileno() + RESERVED_FILE_DESCRIPTORS))
        except OSError:
            return False
        self._highest_safe_descriptor = connection.fileno()
        return True


def _has_client_disconnected(connection: socket.socket) -> bool:
    """Return whether the client disconnected while waiting to be accepted.

    Without this check, an overloaded process would spend all its CPU time on handshakes that no client completes, and
    never reach the clients that are still waiting.
    """
    closing = select.poll()
    closing.register(connection, select.POLLRDHUP)
    return bool(closing.poll(0))
