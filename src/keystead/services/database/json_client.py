"""A client for etcd and Patroni, which speak JSON over HTTPS and require a client certificate."""

import asyncio
import select
import ssl
from contextlib import ExitStack, suppress
from http import HTTPStatus
from http.client import HTTPConnection
from typing import Final

import msgspec

from keystead.errors import PeerUnavailable
from keystead.transport.http.client import REQUEST_ERRORS, HttpClient

LOOPBACK: Final = "127.0.0.1"
_SOCKET_TIMEOUT_SECONDS: Final = 3.0
"""Applies to each connect, send and receive."""
_MAX_RESPONSE_BYTES: Final = 1 << 20
_MAX_LOGGED_ERROR_BYTES: Final = 200


class JsonClient:
    """The client of one server, which is authenticated by a single trusted certificate."""

    def __init__(self, host: str, port: int, trusted: bytes, certificate: str, key: str) -> None:
        """``certificate`` and ``key`` are the paths of this host's client certificate and private key."""
        self._host, self._port = host, port
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(cadata=trusted.decode())
        tls.load_cert_chain(certificate, key)
        self._http = HttpClient(_SOCKET_TIMEOUT_SECONDS, _MAX_RESPONSE_BYTES, tls)
        self._idle_connections: list[HTTPConnection] = []

    async def request_json[T](self, method: str, path: str, kind: type[T], body: object = None) -> T:
        """Return the response, decoded as ``kind``; raises PeerUnavailable."""
        try:
            return msgspec.json.decode(await self.send(method, path, body), type=kind, strict=False)
        except msgspec.DecodeError:
            raise PeerUnavailable(f"{self._host}:{self._port} has given a strange answer to {path}") from None

    async def send(self, method: str, path: str, body: object = None) -> bytes:
        """Return the raw response body; raises PeerUnavailable."""
        try:
            return await asyncio.to_thread(
                self._send_blocking, method, path, None if body is None else msgspec.json.encode(body)
            )
        except (*REQUEST_ERRORS, UnicodeError) as error:  # a host name can be invalid
            raise PeerUnavailable(f"{self._host}:{self._port} does not answer ({type(error).__name__})") from None

    def _send_blocking(self, method: str, path: str, body: bytes | None) -> bytes:
        connection = self._take_connection()
        with ExitStack() as cleanup:
            cleanup.callback(connection.close)
            response = self._http.send(connection, method, path, body, {})
            content = response.read()
            # Another host gets a new connection each time, because a failover depends on whether it accepts one.
            if self._host == LOOPBACK and connection.sock is not None:
                cleanup.pop_all()
                self._idle_connections.append(connection)
        if response.status >= HTTPStatus.MULTIPLE_CHOICES:
            raise PeerUnavailable(f"{path} was refused: {content[:_MAX_LOGGED_ERROR_BYTES].decode(errors='replace')}")
        return content

    def _take_connection(self) -> HTTPConnection:
        with suppress(IndexError):
            connection = self._idle_connections.pop()
            closed_by_server, _, _ = select.select([connection.sock], [], [], 0)
            if not closed_by_server:
                return connection
            connection.close()
        return self._http.create_connection("https", self._host, self._port)
