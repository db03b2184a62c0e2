"""The PROXY protocol, versions 1 and 2, with which a TCP load balancer names the client of a connection.

The format is specified in ``doc/proxy-protocol.txt`` of HAProxy.
"""

import asyncio
import socket
from collections.abc import Callable, Iterable
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import Any, Final, cast

from keystead.errors import FormatError, OperatorError

HEADER_TIMEOUT_SECONDS: Final = 5.0
_V1_PREFIX: Final = b"PROXY "
_MAX_V1_HEADER_BYTES: Final = 107
_V1_FIELD_COUNT: Final = 6
_V2_SIGNATURE: Final = b"\r\n\r\n\0\r\nQUIT\n"
_V2_FIXED_BYTES: Final = 16
_V2_LOCAL_COMMAND: Final = 0x20
_V2_PROXY_COMMAND: Final = 0x21
_V2_ADDRESS_BYTES: Final = {0x11: 4, 0x21: 16}
"""The size of an address, for TCP over IPv4 and over IPv6."""
_V2_PORTS_BYTES: Final = 4


class TrustedProxies:
    """The load balancers that may name their clients."""

    def __init__(self, networks: Iterable[str], report: Callable[[str], None]) -> None:
        """``networks`` are IP addresses or CIDR ranges; raises OperatorError. ``report`` logs a refusal's reason."""
        self._report = report
        try:
            self._networks = [ip_network(network) for network in networks]
        except ValueError as error:
            raise OperatorError(
                f"trusted_proxies is invalid: {error}", "list addresses such as 192.0.2.1 or 192.0.2.0/28"
            ) from None
        if any(network.prefixlen == 0 for network in self._networks):
            raise OperatorError(
                "trusted_proxies includes every address, so any client could choose its aws:SourceIp",
                "list only the addresses of your load balancers",
            )

    async def identify_client(self, connection: socket.socket) -> str:
        """Return the client's address if a proxy names one, or else an empty string; raises FormatError or OSError."""
        if not self._networks:
            return ""
        sender = _unmap(ip_address(connection.getpeername()[0]))
        if not any(sender in network for network in self._networks):
            return ""
        try:
            return await _receive_client_address(connection)
        except (FormatError, TimeoutError) as error:  # a health check that just connects and closes is not reported
            self._report(
                f"closed a connection from {sender}: {str(error) or 'no PROXY header arrived in time'}. "
                "Have that proxy send the PROXY protocol, or remove it from trusted_proxies"
            )
            raise


async def _receive_client_address(connection: socket.socket) -> str:
    """Read exactly the header from a proxy's connection, and return ``parse_header`` of it.

    Raises FormatError or OSError. The header is required: if the proxy sent none, its clients could send their own.
    """
    connection.settimeout(0)
    async with asyncio.timeout(HEADER_TIMEOUT_SECONDS):
        header = await _receive(connection, len(_V1_PREFIX))
        if header == _V1_PREFIX:
            while not header.endswith(b"\n") and len(header) < _MAX_V1_HEADER_BYTES:
                header += await _receive(connection, 1)
        elif _V2_SIGNATURE.startswith(header):
            header += await _receive(connection, _V2_FIXED_BYTES - len(header))
            header += await _receive(connection, int.from_bytes(header[-2:], "big"))
    return parse_header(header)


async def _receive(connection: socket.socket, size: int) -> bytes:
    received = b""
    while len(received) < size:
        part = await asyncio.get_running_loop().sock_recv(connection, size - len(received))
        if not part:
            raise ConnectionError("the proxy closed the connection")
        received += part
    return received


def parse_header(header: bytes) -> str:
    """Return the client's IP address, or an empty string for the proxy's own health check; raises FormatError."""
    try:
        return _parse_version_1(header) if header.startswith(_V1_PREFIX) else _parse_version_2(header)
    except ValueError:
        raise FormatError("the PROXY header has an invalid address") from None


def _parse_version_1(header: bytes) -> str:
    fields = header.removesuffix(b"\r\n").decode("ascii").split(" ")
    if not header.endswith(b"\r\n"):
        raise FormatError("the PROXY header does not end")
    if fields[1] == "UNKNOWN":
        return ""
    if len(fields) != _V1_FIELD_COUNT or fields[1] not in {"TCP4", "TCP6"} or "%" in fields[2]:
        raise FormatError("the PROXY header names no TCP client")
    return str(_unmap(ip_address(fields[2])))


def _parse_version_2(header: bytes) -> str:
    if not header.startswith(_V2_SIGNATURE) or len(header) < _V2_FIXED_BYTES:
        raise FormatError("the connection does not begin with a PROXY header")
    command, family = header[len(_V2_SIGNATURE) : len(_V2_SIGNATURE) + 2]
    if command == _V2_LOCAL_COMMAND:
        return ""
    addresses = header[_V2_FIXED_BYTES:]
    size = _V2_ADDRESS_BYTES.get(family, 0)
    if command != _V2_PROXY_COMMAND or not size or len(addresses) < 2 * size + _V2_PORTS_BYTES:
        raise FormatError("the PROXY header names no TCP client")
    return str(_unmap(ip_address(addresses[:size])))


def _unmap(address: IPv4Address | IPv6Address) -> IPv4Address | IPv6Address:
    """Return an IPv4 address in its usual form. An IPv6 socket reports it as ``::ffff:192.0.2.1``."""
    if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
        return address.ipv4_mapped
    return address


class ProxiedProtocol(asyncio.Protocol):
    """Shows a connection's handler the client's address in place of the proxy's."""

    def __init__(self, handler: asyncio.Protocol, client_address: str) -> None:
        """Pass all events on to ``handler``."""
        self._handler = handler
        self._client_address = client_address

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Give the handler a transport whose peer is the client."""
        self._handler.connection_made(cast(asyncio.Transport, _ProxiedTransport(transport, self._client_address)))

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify the handler."""
        self._handler.connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        """Notify the handler."""
        self._handler.data_received(data)

    def eof_received(self) -> bool | None:
        """Notify the handler."""
        return self._handler.eof_received()

    def pause_writing(self) -> None:
        """Notify the handler."""
        self._handler.pause_writing()

    def resume_writing(self) -> None:
        """Notify the handler."""
        self._handler.resume_writing()


class _ProxiedTransport:
    def __init__(self, transport: asyncio.BaseTransport, client_address: str) -> None:
        self._transport = transport
        self._client_address = client_address

    def get_extra_info(self, name: str, default: object = None) -> object:
        return (self._client_address, 0) if name == "peername" else self._transport.get_extra_info(name, default)

    def __getattr__(self, name: str) -> Any:  # noqa: ANN401 - any attribute of a transport
        return getattr(self._transport, name)
