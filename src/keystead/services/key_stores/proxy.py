"""External key stores: the HTTPS client for XKS proxies.

Requests run in threads, whose overhead of a few hundred microseconds is small next to a proxy's milliseconds. The
client connects only to hosts that the operator lists, so customers cannot probe the network (SSRF), and it does not
follow redirects.
"""

import asyncio
import http.client
import select
import socket
import ssl
from collections import defaultdict
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from types import MappingProxyType
from typing import Final

from keystead.core.key_stores.store import KeyStore, KeyStoreError, KeyStoreFailure
from keystead.core.ports import Clock
from keystead.core.protocols import xks_proxy
from keystead.core.protocols.key_store_requests import KeyStoreRequest
from keystead.core.tokens.ciphertext_blob import CiphertextFromKeyStore
from keystead.errors import FormatError, ServiceError
from keystead.services.key_stores.ports import KeyStoreBackend
from keystead.transport.http.client import HttpClient

MAX_CONCURRENT_REQUESTS_PER_HOST: Final = 32
"""Further requests wait in a queue per host, and that time counts toward their timeout."""

_KEEPALIVE_OPTIONS: Final = MappingProxyType({socket.TCP_KEEPIDLE: 10, socket.TCP_KEEPINTVL: 5, socket.TCP_KEEPCNT: 3})
"""TCP keepalive, so that firewalls keep idle connections and dead ones are detected.

The first probe is sent after 10 idle seconds, then one every 5; three lost ones end the connection.
"""


class ProxyConnection(http.client.HTTPConnection):
    """An HTTPS connection to a host, at the address that the operator configured."""

    def __init__(self, host: str, address: tuple[str, int], tls: ssl.SSLContext, timeout: float) -> None:
        """The connection opens with the first request."""
        super().__init__(host, timeout=timeout)
        self._address = address
        self._tls = tls

    def connect(self) -> None:
        """Connect, and verify the host's certificate."""
        self.sock = socket.create_connection(self._address, self.timeout)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in _KEEPALIVE_OPTIONS.items():
            self.sock.setsockopt(socket.IPPROTO_TCP, option, value)
        self.sock = self._tls.wrap_socket(self.sock, server_hostname=self.host)

    @property
    def is_reusable(self) -> bool:
        """Whether the connection is still usable: unexpected data means that the proxy closed it."""
        poller = select.poll()
        poller.register(self.sock, select.POLLIN)
        return not poller.poll(0)


class XksBackend(KeyStoreBackend):
    """The backend for all external key stores. Event loop only; worker threads borrow the connections."""

    def __init__(
        self, addresses: Mapping[str, tuple[str, int]], tls: ssl.SSLContext, timeout: float, clock: Clock
    ) -> None:
        """``addresses`` maps each allowed host to the address to connect to; ``timeout`` is in seconds."""
        self._hosts = {
            host.lower(): (address, ThreadPoolExecutor(MAX_CONCURRENT_REQUESTS_PER_HOST, host))
            for host, address in addresses.items()
        }
        self._tls = tls
        self._timeout = timeout
        self._clock = clock
        self._http = HttpClient(timeout, deadline_clock=clock.monotonic)
        self._idle: defaultdict[str, list[ProxyConnection]] = defaultdict(list)

    async def connect(self, store: KeyStore, request: KeyStoreRequest) -> None:
        """Check the health of the proxy."""
        await self.disconnect(store)
        await self._require_health(store, request.region, xks_proxy.build_request_metadata(request))

    async def check_health(self, store: KeyStore, region: str, request_id: bytes) -> None:
        """Check the health of the proxy, as AWS KMS does periodically."""
        await self._require_health(store, region, xks_proxy.build_health_check_metadata(request_id))

    async def _require_health(self, store: KeyStore, region: str, metadata: xks_proxy.RequestMetadata) -> None:
        payload = xks_proxy.XksRequest(request_metadata=metadata)
        xks_proxy.check_health(await self._call(store, region, "health", payload, xks_proxy.XksHealthResponse))

    async def disconnect(self, store: KeyStore) -> None:
        """Close the idle connections. Other key stores with the same endpoint will reconnect."""
        self._close_idle_connections(store.endpoint)

    async def provision_key(self, store: KeyStore, request: KeyStoreRequest) -> str:
        """Return the id of the external key, if it exists and is suitable."""
        payload = xks_proxy.XksRequest(request_metadata=xks_proxy.build_request_metadata(request))
        xks_proxy.check_key(
            await self._call(store, request.region, f"keys/{request.key}/metadata", payload, xks_proxy.XksKeyResponse)
        )
        return request.key

    async def encrypt(self, store: KeyStore, request: KeyStoreRequest) -> bytes:
        """Have the XKS proxy encrypt the request's content. The KMS key's ARN is the additional authenticated data."""
        payload = xks_proxy.XksEncryptRequest(
            request_metadata=xks_proxy.build_request_metadata(request),
            plaintext=request.content,
            additional_authenticated_data=request.resource.encode(),
        )
        return xks_proxy.extract_outer_ciphertext(
            payload,
            await self._call(
                store, request.region, f"keys/{request.key}/encrypt", payload, xks_proxy.XksEncryptResponse
            ),
        ).encode()

    async def decrypt(self, store: KeyStore, request: KeyStoreRequest) -> bytes:
        """Have the external key store decrypt a ciphertext; raises InvalidCiphertextException if it is malformed."""
        try:
            parts = CiphertextFromKeyStore.decode(request.content)
        except FormatError:
            raise ServiceError("InvalidCiphertextException") from None
        payload = xks_proxy.XksDecryptRequest(
            request_metadata=xks_proxy.build_request_metadata(request),
            ciphertext=parts.ciphertext,
            ciphertext_metadata=parts.metadata or None,
            initialization_vector=parts.vector,
            authentication_tag=parts.tag,
            additional_authenticated_data=request.resource.encode(),
        )
        return (
            await self._call(
                store, request.region, f"keys/{request.key}/decrypt", payload, xks_proxy.XksDecryptResponse
            )
        ).plaintext

    async def destroy(self, _store: KeyStore, _key: str) -> None:
        """Always raise KeyStoreError, because the XKS proxy API cannot destroy an external key."""
        raise KeyStoreError(KeyStoreFailure.UNSUPPORTED)

    async def generate_random(self, _store: KeyStore, _size: int) -> bytes:
        """Always raise KeyStoreError, because the XKS proxy API cannot generate random bytes."""
        raise KeyStoreError(KeyStoreFailure.UNSUPPORTED)

    async def _call[T](
        self, store: KeyStore, region: str, action: str, payload: xks_proxy.XksRequest, expected: type[T]
    ) -> T:
        proxy_request = xks_proxy.build_proxy_request(store, region, action, payload, self._clock.now())
        if proxy_request.host.lower() not in self._hosts:
            raise KeyStoreError(KeyStoreFailure.UNREACHABLE)
        address, threads = self._hosts[proxy_request.host.lower()]
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(self._timeout):
                status, body = await loop.run_in_executor(threads, self._post, store.endpoint, address, proxy_request)
        except TimeoutError:
            raise KeyStoreError(KeyStoreFailure.LATE) from None
        except ssl.SSLError:
            raise KeyStoreError(KeyStoreFailure.NO_TLS) from None
        except OSError:
            raise KeyStoreError(KeyStoreFailure.UNREACHABLE) from None
        except http.client.HTTPException, ValueError:  # ValueError comes from a negative chunk length
            raise KeyStoreError(KeyStoreFailure.UNREADABLE) from None
        return xks_proxy.parse_response(status, body, expected)

    def _post(
        self, endpoint: str, address: tuple[str, int], proxy_request: xks_proxy.ProxyRequest
    ) -> tuple[int, bytes]:
        """Send a request, over an idle connection if possible, and return the response's status and body.

        The proxy may close an idle connection just as it is reused, so the request is then retried on a new one. That
        is safe because no XKS operation changes anything, and proxies accept repeated requests.

        If an idle connection times out, its host may have vanished without closing any connection. All idle connections
        are then closed, because each would otherwise fail another request.
        """
        if (idle := self._take_idle_connection(endpoint)) is not None:
            try:
                return self._exchange(endpoint, idle, proxy_request)
            except TimeoutError:
                self._close_idle_connections(endpoint)
                raise
            except ConnectionError, ssl.SSLError:
                pass
        return self._exchange(
            endpoint, ProxyConnection(proxy_request.host, address, self._tls, self._timeout), proxy_request
        )

    def _close_idle_connections(self, endpoint: str) -> None:
        for connection in self._idle.pop(endpoint, []):
            connection.close()

    def _take_idle_connection(self, endpoint: str) -> ProxyConnection | None:
        """Return an open idle connection, or None; discard closed ones."""
        with suppress(IndexError):
            while True:
                connection = self._idle[endpoint].pop()
                if connection.is_reusable:
                    return connection
                connection.close()
        return None

    def _exchange(
        self, endpoint: str, connection: ProxyConnection, proxy_request: xks_proxy.ProxyRequest
    ) -> tuple[int, bytes]:
        try:
            response = self._http.send(
                connection, "POST", proxy_request.path, proxy_request.body, proxy_request.headers
            )
            status, body = response.status, response.read()
        except BaseException:
            connection.close()
            raise
        if connection.sock is not None:  # kept alive by the proxy
            self._idle[endpoint].append(connection)
        return status, body
