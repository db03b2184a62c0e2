"""Only listed load balancers can name a connection's client, and they must."""

import asyncio
import socket
from contextlib import suppress

import pytest
import uvloop

from keystead.errors import OperatorError
from keystead.transport.acceptor import Acceptor
from keystead.transport.proxy_protocol import TrustedProxies

VERSION_1 = b"PROXY TCP4 192.0.2.1 192.0.2.2 4000 7600\r\n"
SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"


async def exchange(trusted: str, header: bytes, report=pytest.fail) -> bytes:
    """Return the peer's address and the first line that a server sees; nothing if it closes the connection."""

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(writer.get_extra_info("peername")[0].encode() + b" " + await reader.readline())
        writer.close()

    listener = socket.create_server(("127.0.0.1", 0))
    acceptor = Acceptor(
        listener,
        lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader(), respond),
        lambda: False,
        proxies=TrustedProxies([trusted], report),
    )
    reader, writer = await asyncio.open_connection(*listener.getsockname())
    writer.write(header + b"the request\n")
    response = b""
    with suppress(ConnectionError):
        response = await reader.readline()
    writer.close()
    await acceptor.close()
    return response


@pytest.mark.parametrize(
    ("header", "client"),
    [
        (VERSION_1, "192.0.2.1"),
        (b"PROXY TCP6 ::ffff:192.0.2.1 ::1 4000 7600\r\n", "192.0.2.1"),
        (b"PROXY UNKNOWN\r\n", "127.0.0.1"),
        (SIGNATURE + b"\x21\x11\0\x10\xc0\0\x02\x01" + bytes(8) + b"\x04\0\x01x", "192.0.2.1"),
        (SIGNATURE + b"\x21\x21\0\x24\x20\x01" + bytes(34), "2001::"),
        (SIGNATURE + b"\x20\0\0\0", "127.0.0.1"),
    ],
)
def test_a_listed_proxy_names_the_client(header: bytes, client: str) -> None:
    assert uvloop.run(exchange("127.0.0.0/8", header)) == f"{client} the request\n".encode()


@pytest.mark.parametrize(
    "header",
    [
        b"",
        b"PROXY TCP4 nobody 192.0.2.2 4000 7600\r\n",
        b"PROXY TCP4 192.0.2.1\r\n",
        b"PROXY UNKNOWN " + b"x" * 200,
        SIGNATURE + b"\x21\x11\0\x04" + bytes(4),
        b"\r\n\r\n\0\r\nquit\n\x20\0\0\0",
    ],
)
def test_a_listed_proxy_must_send_a_valid_header(header: bytes) -> None:
    reasons: list[str] = []
    assert uvloop.run(exchange("127.0.0.1", header, reasons.append)) == b""
    (reason,) = reasons
    assert reason.startswith("closed a connection from 127.0.0.1: the ")


def test_anyone_elses_header_is_ordinary_data() -> None:
    assert uvloop.run(exchange("192.0.2.10", VERSION_1)) == b"127.0.0.1 " + VERSION_1


@pytest.mark.parametrize("network", ["proxy.example", "0.0.0.0/0", "::/0"])
def test_a_list_that_is_invalid_or_trusts_everyone_is_rejected(network: str) -> None:
    with pytest.raises(OperatorError, match="trusted_proxies"):
        TrustedProxies([network], pytest.fail)
