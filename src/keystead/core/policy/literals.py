"""Parsers of condition values: numbers, dates, IP addresses, base64 and ARNs (``spec/policy.md``, Conditions).

Each parser returns None for invalid input. The same parsers read the values in policies and in requests.
"""

import re
from base64 import b64decode
from binascii import Error
from datetime import UTC, datetime
from decimal import Decimal
from functools import lru_cache
from ipaddress import IPv6Address, ip_address
from typing import Final

import msgspec

_NUMBER: Final = re.compile(r"[+-]?[0-9]{1,64}(?:\.[0-9]{1,64})?")
_EPOCH: Final = re.compile(r"[0-9]{1,3}|[0-9]{5,12}")
_DATE: Final = re.compile(
    r"(?P<year>[0-9]{4})(?:-(?P<month>[0-9]{2})(?:-(?P<day>[0-9]{2})(?:T(?P<minute>(?:[01][0-9]|2[0-3]):[0-9]{2})"
    r"(?::(?P<second>[0-9]{2})(?P<fraction>\.[0-9]{1,16})?)?(?P<offset>Z|[+-][0-9]{2}:[0-9]{2}))?)?)?"
)
_FIRST: Final = {"month": "01", "day": "01", "minute": "00:00", "second": "00", "fraction": "", "offset": "Z"}
_BEGIN: Final = datetime(1970, 1, 1, tzinfo=UTC)
_TRUTH: Final = {"true": True, "false": False}
_ARN_PARTS: Final = 6
_BITS: Final = {4: 32, 6: 128}
_LENGTH: Final = re.compile(r"0|[1-9][0-9]{0,2}")
_MAPPED: Final = 96
"""Prefix length of IPv4-mapped IPv6 addresses (RFC 4291, section 2.5.5.2)."""


def number(text: str) -> Decimal | None:
    """Parse a decimal number without an exponent."""
    return Decimal(text) if _NUMBER.fullmatch(text) else None


def timestamp(text: str) -> Decimal | None:
    """Parse an ISO 8601 date (W3C profile) or a Unix time into seconds since the epoch.

    Omitted parts take their earliest value, so a bare year means January 1, 00:00 UTC. Four digits are read as a year,
    not as a Unix time.
    """
    if _EPOCH.fullmatch(text):
        return Decimal(text)
    written = _DATE.fullmatch(text)
    if written is None:
        return None
    parts = _FIRST | {name: part for name, part in written.groupdict().items() if part is not None}
    try:
        read = datetime.fromisoformat("{year}-{month}-{day}T{minute}:{second}{offset}".format_map(parts))
    except ValueError:
        return None
    since = read - _BEGIN
    return Decimal(since.days * 86_400 + since.seconds) + Decimal(f"0{parts['fraction']}")


def truth_value(text: str) -> bool | None:
    """Parse ``true`` or ``false``, ignoring case."""
    return _TRUTH.get(text.lower())


def octets(text: str) -> bytes | None:
    """Parse base64 (RFC 4648, section 4)."""
    try:
        return b64decode(text, validate=True)
    except (Error, ValueError):
        return None


class IpRange(msgspec.Struct, frozen=True, gc=False):
    """An IP address range. A single address is a range with a full-length prefix."""

    family: int
    shift: int
    """Number of bits after the prefix."""
    prefix: int

    def holds(self, address: "IpRange") -> bool:
        """Whether the range contains the address."""
        return address.family == self.family and address.prefix >> self.shift == self.prefix


@lru_cache(maxsize=1024)
def address(text: str) -> IpRange | None:
    """Parse an IPv4 or IPv6 address. An IPv4-mapped IPv6 address is treated as the IPv4 address."""
    try:
        read = ip_address(text)
    except ValueError:
        return None
    if isinstance(read, IPv6Address):
        if read.scope_id is not None:
            return None
        read = read.ipv4_mapped or read
    return IpRange(read.version, 0, int(read))


def network(text: str) -> IpRange | None:
    """Parse an IP address or a CIDR range. Bits after the prefix are ignored."""
    written, slash, length = text.partition("/")
    base = address(written)
    if base is None or not slash:
        return base
    most = 128 if ":" in written else 32
    least = _MAPPED if most != _BITS[base.family] else 0
    if not _LENGTH.fullmatch(length) or not least <= int(length) <= most:
        return None
    shift = most - int(length)
    return IpRange(base.family, shift, base.prefix >> shift)


def arn_parts(text: str) -> list[str] | None:
    """Split an ARN or ARN pattern into its six parts. Only the last part may contain colons."""
    parts = text.split(":", _ARN_PARTS - 1)
    return parts if len(parts) == _ARN_PARTS else None
