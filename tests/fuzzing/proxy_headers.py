"""Headers of the PROXY protocol."""

from contextlib import suppress
from ipaddress import ip_address

from keystead.errors import FormatError
from keystead.transport.proxy_protocol import parse_header

SEEDS = (
    b"PROXY TCP4 192.0.2.1 192.0.2.2 4000 7600\r\n",
    b"PROXY TCP6 2001:db8::1 2001:db8::2 4000 7600\r\n",
    b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x01\xc0\0\x02\x02\x0f\xa0\x1d\xb0",
)


def check(header: bytes) -> None:
    """A header is rejected, or names no client, or names an address in its canonical form."""
    with suppress(FormatError):
        address = parse_header(header)
        assert not address or str(ip_address(address)) == address
