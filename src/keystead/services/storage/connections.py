"""Charges the storage service's connections and requests to its memory budget (``spec/http.md``).

This extends private parts of aiohttp. After updating it, run ``tests/acceptance/attacks/test_memory_floods.py``.
"""

import asyncio
from collections.abc import Awaitable, Callable
from logging import Logger
from typing import Final, cast

from aiohttp import StreamReader
from aiohttp.web import BaseRequest, RequestHandler, Response, Server, StreamResponse

from keystead.errors import ServiceError
from keystead.transport.memory_budget import MIB, TLS_COPIES_OF_RESPONSE, ConnectionMemory, MemoryBudget

MAX_STRANGER_BYTES: Final = 96 * MIB
MAX_CALLER_BYTES: Final = 256 * MIB
READ_BYTES: Final = 64 * 1024
_MAX_STREAMED_BYTES: Final = 384 * 1024
"""aiohttp stops reading a body above twice READ_BYTES, which one read from the socket can exceed by 250 KiB."""
_TRANSFER_BYTES: Final = 704 * 1024
"""The buffers of an upload or download, on both of its connections."""
_MAX_HTTP_LINE_BYTES: Final = 32_768
"""Limit for a request line or header. It is high because presigned URLs contain session tokens."""
_HEAD_OVERHEAD_BYTES: Final = 32 * 1024
"""The objects for the most headers that a request may have."""
_COPIES_OF_WAITING_HEAD: Final = 3
_COPIES_OF_SERVED_HEAD: Final = 8
_TLS_CONNECTION_BYTES: Final = 2 * READ_BYTES
FIRST_REQUEST_TIMEOUT_SECONDS: Final = 30.0


class StorageConnection(RequestHandler):
    """One client's connection."""

    def __init__(self, server: Server, budget: MemoryBudget, logger: Logger) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            max_line_size=_MAX_HTTP_LINE_BYTES,
            max_field_size=_MAX_HTTP_LINE_BYTES,
            read_bufsize=READ_BYTES,
            access_log=None,  # type: ignore[arg-type]  # documented as the way to turn it off
            auto_decompress=False,
            logger=logger,
        )
        self._budget = budget
        self.memory: ConnectionMemory
        self._socket: asyncio.Transport
        self._first_request_timer: asyncio.TimerHandle
        self._body: StreamReader | None = None
        """The body of the request that is being served."""
        self._refused_body: StreamReader | None = None
        """The body that the last request left unread. aiohttp discards the rest as it arrives."""
        self._has_document = False
        self._waiting_bytes = 0
        """Bytes received for requests that are not being served yet."""
        self._head_bytes = 0
        self._is_transferring = False
        self._response_bytes = 0
        self._is_half_closed = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Charge the new connection."""
        self._socket = cast(asyncio.Transport, transport)
        self._socket.set_write_buffer_limits(READ_BYTES)
        self.memory = ConnectionMemory(self._budget, self._give_up_memory)
        self._first_request_timer = self._loop.call_later(FIRST_REQUEST_TIMEOUT_SECONDS, self._socket.abort)
        super().connection_made(transport)
        self._update_charge()

    def connection_lost(self, exc: BaseException | None) -> None:
        """Release the connection's memory. A request that is being served continues."""
        if self._body is None and self._task_handler is not None:
            self._task_handler.cancel()  # or it would keep its last request while it waits for the rest of the body
        self._first_request_timer.cancel()
        self._messages.clear()
        self._refused_body = None
        super().connection_lost(exc)
        self.memory.close()

    def data_received(self, data: bytes) -> None:
        """Parse the data, and charge what remains buffered."""
        body = self._body or self._refused_body
        earlier_body_bytes = 0 if body is None else body.total_bytes
        super().data_received(data)
        self._waiting_bytes += len(data)
        if body is not None:
            self._subtract_served_bytes(body, body.total_bytes - earlier_body_bytes)
        self._update_charge()

    def eof_received(self) -> bool:  # type: ignore[override]  # aiohttp always closes
        """Return whether to keep the connection open, because the client waits for responses to complete requests."""
        self._is_half_closed = True
        last_body = self._messages[-1][1] if self._messages else self._body
        return self._request_in_progress if last_body is None else last_body.is_eof()

    async def finish_response(
        self, request: BaseRequest, resp: StreamResponse, start_time: float | None
    ) -> tuple[StreamResponse, bool]:
        """Send the rest of a response, and close the connection if no further request can come."""
        result = await super().finish_response(request, resp, start_time)
        if self._is_half_closed and not self._messages:
            self.close()
        return result

    async def serve(
        self, application: Callable[[BaseRequest], Awaitable[StreamResponse]], http: BaseRequest
    ) -> StreamResponse:
        """Have the application serve a request, and charge the response."""
        self._first_request_timer.cancel()
        self._body, self._has_document = http.content, False
        self._head_bytes = len(f"{http.method} {http.raw_path} HTTP/1.1\r\n\r\n")
        self._head_bytes += sum(len(name) + len(value) + len(": \r\n") for name, value in http.raw_headers)
        self._subtract_served_bytes(http.content, self._head_bytes + http.content.total_bytes)
        self._update_charge()
        if self.transport is None:  # evicted
            return Response()
        self.memory.is_busy = True
        try:
            response = await application(http)
            # TLS keeps the buffer of its largest response. aiohttp keeps only the last response.
            if self.ssl_context is None and not self._socket.get_write_buffer_size():
                self._response_bytes = 0
            # Not Content-Length, which in the response to HEAD is the size of the object.
            if isinstance(response, Response) and isinstance(response.body, bytes):
                copies = TLS_COPIES_OF_RESPONSE if self.ssl_context else 2
                self._response_bytes = max(self._response_bytes, copies * len(response.body))
            return response
        finally:
            self._refused_body = None if self._socket.is_closing() or http.content.at_eof() else http.content
            self._body, self._is_transferring = None, False
            self.memory.finish_request()
            self._update_charge()

    async def receive_document(self, reading: Awaitable[bytes]) -> bytes:
        """Charge a body that is read into memory. The connection stays evictable, so stalling reserves nothing."""
        self._has_document = True
        self.memory.is_busy = False
        try:
            return await reading
        finally:
            self.memory.is_busy = True

    def charge_transfer(self) -> None:
        """Charge the buffers of an upload or download, until its response is complete."""
        self._is_transferring = True
        self._update_charge()

    def reserve_memory(self, size: int) -> None:
        """Charge an authenticated request until its response; raises ServiceError SlowDown."""
        if not self.memory.reserve(size):
            raise ServiceError("SlowDown", "Please reduce your request rate. The memory for requests is in use.")

    def _subtract_served_bytes(self, body: StreamReader, size: int) -> None:
        # No further request can have begun before the end of this one's body.
        self._waiting_bytes = max(0, self._waiting_bytes - size) if body.is_eof() else 0

    def _update_charge(self) -> None:
        size = (1 + len(self._messages)) * _HEAD_OVERHEAD_BYTES + self._response_bytes
        size += _COPIES_OF_WAITING_HEAD * self._waiting_bytes + _COPIES_OF_SERVED_HEAD * self._head_bytes
        if self._is_transferring:
            size += _TRANSFER_BYTES
        if self._body is not None and self._has_document:
            size += 2 * self._body.total_bytes  # a growing buffer leaves its former copies behind in the heap
        elif self._body is not None and not self._is_transferring:
            size += min(self._body.total_bytes, _MAX_STREAMED_BYTES)
        if self._refused_body is not None:
            size += min(self._refused_body.total_bytes, _MAX_STREAMED_BYTES)
        if self.ssl_context is not None:
            size += _TLS_CONNECTION_BYTES
        self.memory.resize(size)

    def _give_up_memory(self) -> None:
        self._socket.abort()
        self.connection_lost(None)  # at once, because the event loop may first read from thousands of other sockets


def get_connection(http: BaseRequest) -> StorageConnection:
    """Return the connection on which a request arrived."""
    return cast(StorageConnection, http.protocol)
