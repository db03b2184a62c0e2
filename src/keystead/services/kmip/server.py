"""The KMIP listener: mutual TLS, the framing of messages, and the limits on connections."""

import asyncio
import socket
import ssl
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, Protocol

import msgspec

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.kmip import messages, ttlv
from keystead.core.kmip.constants import Reason
from keystead.errors import KmipError, ServiceError
from keystead.primitives.digest import sha256
from keystead.services.kmip.client_trust import TrustedClientCertificates
from keystead.services.kmip.object_store import KmipCaller
from keystead.services.kmip.refusal_log import RefusalLog
from keystead.transport.acceptor import Acceptor
from keystead.transport.memory_budget import (
    MAX_UNSENT_BYTES,
    MIB,
    TLS_COPIES_OF_RESPONSE,
    ConnectionMemory,
    MemoryBudget,
)
from keystead.transport.proxy_protocol import TrustedProxies

_DRAIN_TIMEOUT_SECONDS: Final = 15.0
"""Time for requests in flight to finish when the server stops."""
_CLOSE_TIMEOUT_SECONDS: Final = 2.0
"""Time for a client to acknowledge the TLS shutdown. Idle clients do not read, so they never acknowledge it."""
_IDENTIFY_TIMEOUT_SECONDS: Final = 1.0
_READ_BUFFER_BYTES: Final = 4096
_CONNECTION_BYTES: Final = 96 * 1024
_MEMORY_BYTES_PER_REQUEST_BYTE: Final = 256
"""A batch item of 100 bytes can fetch an object of 24 KiB."""
_MAX_REQUEST_MEMORY_BYTES: Final = 2 * messages.MAX_RESPONSE_BYTES


class ConnectionLimits(msgspec.Struct, frozen=True):
    """Bounds on the memory and the time that clients can occupy."""

    max_connections: int = 1_024
    """At this limit, a new connection replaces an idle one of the client that has the most."""
    max_connections_per_client: int = 256
    """At this limit, a new connection replaces one of the same client's idle connections."""
    max_handshakes: int = 256
    """At this limit, a new handshake aborts the oldest one in progress."""
    max_stranger_bytes: int = 64 * MIB
    """Memory for handshakes."""
    max_caller_bytes: int = 192 * MIB
    """Memory for the connections and requests of registered clients."""
    handshake_timeout_seconds: float = 10.0
    idle_timeout_seconds: float = 600.0
    transfer_timeout_seconds: float = 30.0
    """Time to send the rest of a request after its first 8 bytes, and time to read a response."""


DEFAULT_LIMITS: Final = ConnectionLimits()
_UNKNOWN_CERTIFICATE_REASON: Final = "the certificate is not registered, has expired or was revoked"
_RSA_HINT: Final = "If the client supports only RSA, run keystead kmip add-rsa-certificate"
_HINT_BY_TLS_ERROR: Final = {
    "NO_SHARED_CIPHER": _RSA_HINT,
    "NO_SHARED_SIGNATURE_ALGORITHMS": _RSA_HINT,
    "NO_SUITABLE_SIGNATURE_ALGORITHM": _RSA_HINT,
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "Give the client its certificate and key",
    "SSLV3_ALERT_BAD_CERTIFICATE": "Check the client's copy of ca.pem, and the name by which it connects",
    "TLSV1_ALERT_UNKNOWN_CA": "Give the client the server's certificate, ca.pem",
    "UNSUPPORTED_PROTOCOL": "The client must use TLS 1.2 or newer",
}


class Application(Protocol):
    """Answers the messages of a server."""

    async def identify(self, caller: KmipCaller) -> str:
        """Return the ARN of a client's user; raises ServiceError."""

    async def respond(self, caller: KmipCaller, data: bytes) -> bytes:
        """Return the response to a complete message."""

    def reject(self, caller: KmipCaller, error: KmipError) -> bytes:
        """Return the response to a message that is refused without being decoded."""


class _StreamProtocol(asyncio.StreamReaderProtocol):
    def eof_received(self) -> bool:
        """Keep the connection open for the responses. Over TLS, the base class closes it."""
        super().eof_received()
        return True


class _Connection(msgspec.Struct, eq=False):
    caller: KmipCaller
    writer: asyncio.StreamWriter
    memory: ConnectionMemory
    is_idle: bool = True
    """Whether no request is being executed or answered, so that closing loses nothing."""


class KmipServer:
    """Serves until ``stop``, then finishes the requests in flight. Owned by one event loop."""

    def __init__(
        self,
        application: Application,
        trust: TrustedClientCertificates,
        refusals: RefusalLog,
        limits: ConnectionLimits = DEFAULT_LIMITS,
    ) -> None:
        self._application = application
        self._trust = trust
        self._refusals = refusals
        self._limits = limits
        self._budget = MemoryBudget(stranger_bytes=limits.max_stranger_bytes, caller_bytes=limits.max_caller_bytes)
        self._connections: dict[_Connection, asyncio.Task[object] | None] = {}
        """The open connections, least recently used first."""
        self._stopping = asyncio.Event()

    def stop(self) -> None:
        """Accept no more connections, and make ``serve`` return when all requests are finished."""
        self._stopping.set()

    def collect_samples(self) -> Iterator[Sample]:
        """Yield the number of connections."""
        yield metrics.KMIP_CONNECTIONS_METRIC.sample(len(self._connections))

    def close_revoked_connections(self) -> None:
        """Close the idle connections whose certificate is no longer registered."""
        for connection in self._connections:
            if connection.is_idle and connection.caller.fingerprint not in self._trust.fingerprints:
                connection.writer.transport.abort()

    async def serve(self, listener: socket.socket, proxies: TrustedProxies | None = None) -> None:
        """Serve KMIP clients on a listening socket until the server is stopped, then close the socket."""
        acceptor = Acceptor(
            listener,
            lambda: _StreamProtocol(asyncio.StreamReader(_READ_BUFFER_BYTES), self._serve_connection),
            self._close_idle_connection,
            handshake_timeout_seconds=self._limits.handshake_timeout_seconds,
            max_handshakes=self._limits.max_handshakes,
            select_tls=self._trust.get_tls_context,
            on_tls_error=self._report_tls_error,
            proxies=proxies,
            budget=self._budget,
        )
        await self._stopping.wait()
        await acceptor.close()
        while self._close_idle_connection():
            pass
        if tasks := [task for task in self._connections.values() if task is not None]:
            await asyncio.wait(tasks, timeout=_DRAIN_TIMEOUT_SECONDS)

    def _report_tls_error(self, address: str, error: ssl.SSLError) -> None:
        if isinstance(error, ssl.SSLCertVerificationError):
            self._refusals.report(address, "", f"{_UNKNOWN_CERTIFICATE_REASON} ({error.verify_message})")
        elif not isinstance(error, ssl.SSLEOFError):  # some clients test a server by connecting and closing
            hint = _HINT_BY_TLS_ERROR.get(error.reason, "Check the client's TLS settings")
            self._refusals.report(address, "", f"the TLS handshake failed: {error.reason}. {hint}")

    def _close_idle_connection(self, client: str | None = None) -> bool:
        """Close the least recently used idle connection, of this client or of any; return whether there was one."""
        for connection in self._connections:
            if connection.is_idle and not connection.writer.is_closing() and client in {None, connection.caller.client}:
                connection.writer.transport.abort()
                return True
        return False

    async def _serve_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        caller = await self._identify(writer)
        if caller is None or self._stopping.is_set() or not self._make_room(caller):
            writer.transport.abort()
            return

        def give_up_memory() -> None:
            memory.close()
            writer.transport.abort()

        memory = ConnectionMemory(self._budget, give_up_memory)
        memory.reserve(0)  # TLS has authenticated the client
        writer.transport.set_write_buffer_limits(MAX_UNSENT_BYTES)
        connection = _Connection(caller, writer, memory)
        self._connections[connection] = asyncio.current_task()
        try:
            with suppress(OSError):  # the client has gone, or a timeout has passed
                with suppress(asyncio.IncompleteReadError):  # the client has closed its side, and may still read
                    await self._serve_requests(connection, reader)
                writer.close()
                async with asyncio.timeout(_CLOSE_TIMEOUT_SECONDS):
                    await writer.wait_closed()
        finally:
            give_up_memory()
            del self._connections[connection]

    async def _identify(self, writer: asyncio.StreamWriter) -> KmipCaller | None:
        """Identify the client of a new connection; return None if the connection must be closed instead."""
        tls, peer = writer.get_extra_info("ssl_object"), writer.get_extra_info("peername")
        certificate = None if tls is None else tls.getpeercert(binary_form=True)
        if certificate is None or peer is None:
            return None
        caller = KmipCaller(sha256(certificate), peer[0])
        # TLS also accepts certificates that a registered certificate has signed, so a client could issue new identities
        # to itself. Require an exact match.
        if caller.fingerprint not in self._trust.fingerprints:
            self._refusals.report(caller.source, "", f"{_UNKNOWN_CERTIFICATE_REASON} ({caller.fingerprint.hex()})")
            return None
        client = caller.fingerprint.hex()
        with suppress(ServiceError, TimeoutError):  # its requests then wait, or fail with a proper KMIP error
            async with asyncio.timeout(_IDENTIFY_TIMEOUT_SECONDS):
                client = await self._application.identify(caller)
        return msgspec.structs.replace(caller, client=client)

    def _make_room(self, caller: KmipCaller) -> bool:
        """Return whether the limits allow a new connection, after closing an idle one if necessary."""
        counts = Counter(other.caller.client for other in self._connections if not other.writer.is_closing())
        if counts[caller.client] >= self._limits.max_connections_per_client:
            problem = f"the client has {counts[caller.client]} busy connections: raise max_connections_per_client"
            donors = [caller.client]
        elif counts.total() >= self._limits.max_connections:
            problem = f"the service has {counts.total()} connections, which is the limit"
            donors = [client for client, count in counts.most_common() if count >= counts[caller.client]]
        else:
            return True
        if any(self._close_idle_connection(client) for client in donors):
            return True
        self._refusals.report(caller.source, caller.client, problem)
        return False

    async def _serve_requests(self, connection: _Connection, reader: asyncio.StreamReader) -> None:
        """Serve a connection's requests one at a time, until the connection must be closed."""
        idle_bytes = _CONNECTION_BYTES
        connection.memory.resize(idle_bytes)
        while not self._stopping.is_set() and connection.caller.fingerprint in self._trust.fingerprints:
            connection.is_idle = True
            async with asyncio.timeout(self._limits.idle_timeout_seconds):
                header = await reader.readexactly(ttlv.HEADER_BYTES)
            try:
                length = messages.read_request_length(header)
            except KmipError as error:  # nothing tells where the next message starts
                connection.writer.write(self._application.reject(connection.caller, error))
                return
            connection.memory.resize(idle_bytes + 2 * length)
            async with asyncio.timeout(self._limits.transfer_timeout_seconds):
                data = header + await reader.readexactly(length)
            if connection.writer.is_closing():  # the client could not learn the result
                return
            connection.is_idle = False
            self._connections[connection] = self._connections.pop(connection)
            response = await self._respond(connection, data)
            idle_bytes = max(idle_bytes, _CONNECTION_BYTES + length + (1 + TLS_COPIES_OF_RESPONSE) * len(response))
            connection.memory.resize(idle_bytes)
            if connection.writer.is_closing():
                return
            connection.writer.write(response)
            async with asyncio.timeout(self._limits.transfer_timeout_seconds):
                await connection.writer.drain()
            await asyncio.sleep(0)  # a client that sends invalid messages without a pause must not starve the others

    async def _respond(self, connection: _Connection, data: bytes) -> bytes:
        """Return the response to a message, or an error if there is no memory to execute it."""
        connection.memory.is_busy = True
        try:
            if connection.memory.reserve(min(_MEMORY_BYTES_PER_REQUEST_BYTE * len(data), _MAX_REQUEST_MEMORY_BYTES)):
                return await self._application.respond(connection.caller, data)
            error = KmipError(Reason.GENERAL_FAILURE, "The server's memory for requests is in use. Try again.")
            return self._application.reject(connection.caller, error)
        finally:
            connection.memory.finish_request()
