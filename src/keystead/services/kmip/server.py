"""The KMIP listener: mutual TLS, the framing of messages, and the limits on connections."""

import asyncio
import socket
import ssl
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final, Protocol

import msgspec

from keystead.core import metrics
from keystead.core.kmip import messages, ttlv
from keystead.errors import KmipError
from keystead.primitives.digest import sha256
from keystead.services.kmip.client_trust import TrustedClientCertificates
from keystead.services.kmip.object_store import KmipCaller
from keystead.transport.acceptor import Acceptor

_DRAIN_TIMEOUT_SECONDS: Final = 15.0
"""Time for requests in flight to finish when the server stops."""
_CLOSE_TIMEOUT_SECONDS: Final = 2.0
"""Time for a client to acknowledge the TLS shutdown. Idle clients do not read, so they never acknowledge it."""


class ConnectionLimits(msgspec.Struct, frozen=True):
    """Bounds on the memory and the time that clients can occupy."""

    max_connections: int = 1_024
    max_connections_per_certificate: int = 256
    max_handshakes: int = 256
    """At this limit, a new handshake aborts the oldest one in progress."""
    handshake_timeout_seconds: float = 10.0
    idle_timeout_seconds: float = 600.0
    transfer_timeout_seconds: float = 30.0
    """Time to send the rest of a request after its first 8 bytes, and time to read a response."""


DEFAULT_LIMITS: Final = ConnectionLimits()


class Application(Protocol):
    """Answers the messages of a server."""

    async def respond(self, caller: KmipCaller, data: bytes) -> bytes:
        """Return the response to a complete message."""

    def reject(self, error: KmipError) -> bytes:
        """Return the response to a message whose header is invalid, and whose body is therefore not read."""


class _Connection(msgspec.Struct, eq=False):
    caller: KmipCaller
    writer: asyncio.StreamWriter
    is_idle: bool = True
    """Whether no request is being executed or answered, so that closing loses nothing."""


class KmipServer:
    """Serves until ``stop``, then finishes the requests in flight. Owned by one event loop."""

    def __init__(
        self,
        application: Application,
        trust: TrustedClientCertificates,
        report_rejection: Callable[[str], None],
        limits: ConnectionLimits = DEFAULT_LIMITS,
    ) -> None:
        """``report_rejection`` gets the reason for each connection that is refused."""
        self._application = application
        self._trust = trust
        self._report_rejection = report_rejection
        self._limits = limits
        self._connections: dict[_Connection, asyncio.Task[object] | None] = {}
        self._connection_counts: Counter[bytes] = Counter()
        """Open connections, by the fingerprint of their certificate."""
        self._stopping = asyncio.Event()

    def stop(self) -> None:
        """Accept no more connections, and make ``serve`` return when all requests are finished."""
        self._stopping.set()

    def collect_samples(self) -> Iterator[metrics.Sample]:
        """Yield the number of connections."""
        yield metrics.KMIP_CONNECTIONS_METRIC.sample(len(self._connections))

    def close_revoked_connections(self) -> None:
        """Close the idle connections whose certificate is no longer registered."""
        for connection in self._connections:
            if connection.is_idle and connection.caller.fingerprint not in self._trust.fingerprints:
                connection.writer.transport.abort()

    async def serve(self, listener: socket.socket) -> None:
        """Serve KMIP clients on a listening socket until the server is stopped, then close the socket."""
        acceptor = Acceptor(
            listener,
            lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader(), self._serve_connection),
            self._close_idle_connection,
            handshake_timeout_seconds=self._limits.handshake_timeout_seconds,
            max_handshakes=self._limits.max_handshakes,
            select_tls=self._trust.get_tls_context,
            on_tls_error=self._report_tls_error,
        )
        await self._stopping.wait()
        await acceptor.close()
        while self._close_idle_connection():
            pass
        if tasks := [task for task in self._connections.values() if task is not None]:
            await asyncio.wait(tasks, timeout=_DRAIN_TIMEOUT_SECONDS)

    def _report_tls_error(self, error: ssl.SSLError) -> None:
        if isinstance(error, ssl.SSLCertVerificationError):
            self._report_rejection(f"the certificate is not registered or not usable: {error.verify_message}")
        elif not isinstance(error, ssl.SSLEOFError):  # some clients test a server by connecting and closing
            self._report_rejection(f"the TLS handshake failed: {error.reason}")

    def _close_idle_connection(self) -> bool:
        for connection in self._connections:
            if connection.is_idle and not connection.writer.is_closing():
                connection.writer.transport.abort()
                return True
        return False

    async def _serve_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        caller = self._admit(writer)
        if caller is None:
            writer.transport.abort()
            return
        connection = _Connection(caller, writer)
        self._connections[connection] = asyncio.current_task()
        self._connection_counts[caller.fingerprint] += 1
        try:
            with suppress(OSError, asyncio.IncompleteReadError):  # the client has gone, or a timeout has passed
                await self._serve_requests(connection, reader)
                writer.close()
                async with asyncio.timeout(_CLOSE_TIMEOUT_SECONDS):
                    await writer.wait_closed()
        finally:
            writer.transport.abort()
            del self._connections[connection]
            self._connection_counts -= Counter((caller.fingerprint,))

    def _admit(self, writer: asyncio.StreamWriter) -> KmipCaller | None:
        """Identify the client of a new connection; return None if the connection must be closed instead."""
        tls, peer = writer.get_extra_info("ssl_object"), writer.get_extra_info("peername")
        certificate = None if tls is None else tls.getpeercert(binary_form=True)
        if certificate is None or peer is None or self._stopping.is_set():
            return None
        fingerprint = sha256(certificate)
        # TLS also accepts certificates that a registered certificate has signed, so a client could issue new identities
        # to itself. Require an exact match.
        if fingerprint not in self._trust.fingerprints:
            self._report_rejection("the certificate is not registered")
        elif len(self._connections) >= self._limits.max_connections:
            self._report_rejection(f"the service has {len(self._connections)} connections, which is the limit")
        elif self._connection_counts[fingerprint] >= self._limits.max_connections_per_certificate:
            self._report_rejection(f"the certificate {fingerprint.hex()} has reached its limit of connections")
        else:
            return KmipCaller(fingerprint, peer[0])
        return None

    async def _serve_requests(self, connection: _Connection, reader: asyncio.StreamReader) -> None:
        """Serve a connection's requests one at a time, until the connection must be closed."""
        while not self._stopping.is_set() and connection.caller.fingerprint in self._trust.fingerprints:
            connection.is_idle = True
            async with asyncio.timeout(self._limits.idle_timeout_seconds):
                header = await reader.readexactly(ttlv.HEADER_BYTES)
            try:
                length = messages.read_request_length(header)
            except KmipError as error:  # nothing tells where the next message starts
                connection.writer.write(self._application.reject(error))
                return
            async with asyncio.timeout(self._limits.transfer_timeout_seconds):
                data = header + await reader.readexactly(length)
            if connection.writer.is_closing():  # the client could not learn the result
                return
            connection.is_idle = False
            response = await self._application.respond(connection.caller, data)
            if connection.writer.is_closing():
                return
            connection.writer.write(response)
            async with asyncio.timeout(self._limits.transfer_timeout_seconds):
                await connection.writer.drain()
            await asyncio.sleep(0)  # a client that sends invalid messages without a pause must not starve the others
