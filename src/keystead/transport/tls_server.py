"""The server's end of a TLS connection, with small buffers.

By default, a client can fill more than 1 MiB of TLS buffers, which the connection's handler never sees. uvloop's sizes
are compiled in, so this extends the standard library's version of the same code. It uses private parts of asyncio, so
run ``tests/acceptance/attacks/test_memory_floods.py`` on each new Python.
"""

import asyncio
import socket
import ssl
from asyncio import sslproto
from contextlib import suppress
from typing import Any, Final

from keystead.transport.memory_budget import MAX_UNSENT_BYTES, TLS_CONNECTION_BYTES, ConnectionMemory, MemoryBudget

_HANDSHAKE_BYTES: Final = 192 * 1024
"""OpenSSL allocates memory for a whole ClientHello, of up to 128 KiB, as soon as a client announces one."""


class _DecryptedTransport(sslproto._SSLProtocolTransport):  # noqa: SLF001 - it has no public name
    def close(self) -> None:
        # The base class forgets its protocol when it is closed twice, and then every other method raises.
        if not self._closed:
            super().close()


class TlsServerProtocol(sslproto.SSLProtocol):
    """Reads a little at a time, and charges its handshake to the strangers' share of a budget.

    As without TLS, a handler whose ``eof_received`` returns True can still write, and must close the connection itself.
    """

    _app_transport: Any
    _transport: asyncio.Transport | None
    _incoming: ssl.MemoryBIO
    _sslobj: ssl.SSLObject
    _app_protocol: asyncio.Protocol
    _state: sslproto.SSLProtocolState
    _app_state: sslproto.AppProtocolState
    _eof_received: bool

    def __init__(
        self,
        handler: asyncio.Protocol,
        context: ssl.SSLContext,
        timeout_seconds: float | None,
        read_bytes: int,
        budget: MemoryBudget,
    ) -> None:
        """``handler`` gets the connection once the handshake is complete."""
        self.max_size = read_bytes  # type: ignore[misc]
        loop = asyncio.get_running_loop()
        self._completed: asyncio.Future[None] = loop.create_future()
        super().__init__(
            loop,
            handler,
            context,
            self._completed,
            server_side=True,
            ssl_handshake_timeout=timeout_seconds,  # type: ignore[arg-type]  # a float works too
        )
        self._get_app_transport().set_read_buffer_limits(read_bytes)
        self._memory = ConnectionMemory(budget, self._abort_handshake)

    async def accept(self, connection: socket.socket) -> BaseException | None:
        """Run the handshake, and return its error, if any. Raising that would keep the buffers in a reference cycle."""
        try:
            await asyncio.get_running_loop().connect_accepted_socket(lambda: self, connection)
            await asyncio.wait([self._completed])
            return self._completed.exception()
        except BaseException:
            self._completed.cancel()
            self._abort_handshake()
            # uvloop omits this call after an early cancellation, and the handshake's timer would keep the buffers.
            self.connection_lost(None)
            raise
        finally:
            self._memory.close()

    def connection_made(self, transport: Any) -> None:  # noqa: ANN401 - uvloop's transport has a type of its own
        """Start the handshake."""
        transport.set_write_buffer_limits(MAX_UNSENT_BYTES)
        super().connection_made(transport)
        self._memory.resize(TLS_CONNECTION_BYTES + self.max_size)

    def eof_received(self) -> bool | None:  # type: ignore[override]  # the base class also returns True
        """Treat the end of the TCP stream like the client's close_notify."""
        if self._state is not sslproto.SSLProtocolState.WRAPPED:
            return super().eof_received()
        self._eof_received = True
        self._do_read()  # type: ignore[attr-defined]
        return True

    def _get_app_transport(self) -> Any:  # noqa: ANN401 - its type is private
        if self._app_transport is None:
            self._app_transport = _DecryptedTransport(self._loop, self)
        return self._app_transport

    def _do_handshake(self) -> None:
        has_data = self._incoming.pending
        super()._do_handshake()  # type: ignore[misc]
        if has_data and not self._completed.done():
            self._memory.resize(_HANDSHAKE_BYTES + 2 * self.max_size)

    def _wakeup_waiter(self, exc: BaseException | None = None) -> None:
        # The future would store the traceback, whose frames refer to this object: only a collection frees such a cycle.
        super()._wakeup_waiter(exc and exc.with_traceback(None))

    def _do_read__copied(self) -> None:
        """Deliver what has arrived. The base class reads until a read fails, which slows every request."""
        records = []
        try:
            while self._incoming.pending or self._sslobj.pending():
                records.append(self._sslobj.read(self.max_size))
                if not records[-1]:
                    break
        except sslproto.SSLAgainErrors:
            pass
        if data := b"".join(records):
            self._app_protocol.data_received(data)
        if self._eof_received or (records and not records[-1]):  # the client has closed its side
            self._call_eof_received()

    def _call_eof_received(self) -> None:
        if self._app_state is sslproto.AppProtocolState.STATE_CON_MADE:
            self._app_state = sslproto.AppProtocolState.STATE_EOF
            if not self._app_protocol.eof_received():
                self._start_shutdown()

    def _do_shutdown(self) -> None:
        if self._eof_received:  # the base class then sends no close_notify, and a client would suspect a truncation
            with suppress(ssl.SSLError):
                self._sslobj.unwrap()
        super()._do_shutdown()  # type: ignore[misc]

    def _abort_handshake(self) -> None:
        self._memory.close()
        if self._transport is not None:
            self._transport.abort()
