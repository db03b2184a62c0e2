"""Parsers of condition values: numbers, dates, IP addresses, base64 and ARNs (``spec/policy.md``, Conditions).

Each parser returns None for invalid input. The same parsers read the values in policies and in requests.
"""

import re
from base64 import b64decode
from binascii import Error
from datetime import UTC, datetime
from decimal import Decimal
from ipaddress import IPv6Address, ip_address
from sys import getsizeof
from typing import Final

import msgspec

from keystead.primitives.cache import cache_results

_NUMBER_PATTERN: Final = re.compile(r"[+-]?[0-9]{1,64}(?:\.[0-9]{1,64})?")
_UNIX_TIME_PATTERN: Final = re.compile(r"[0-9]{1,3}|[0-9]{5,12}")
_DATE_PATTERN: Final = re.compile(
    r"(?P<year>[0-9]{4})(?:-(?P<month>[0-9]{2})(?:-(?P<day>[0-9]{2})(?:T(?P<minute>(?:[01][0-9]|2[0-3]):[0-9]{2})"
    r"(?::(?P<second>[0-9]{2})(?P<fraction>\.[0-9]{1,16})?)?(?P<offset>Z|[+-][0-9]{2}:[0-9]{2}))?)?)?"
)
_DATE_DEFAULTS: Final = {"month": "01", "day": "01", "minute": "00:00", "second": "00", "fraction": "", "offset": "Z"}
_UNIX_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_BOOLEANS: Final = {"true": True, "false": False}
_ARN_PART_COUNT: Final = 6
_ADDRESS_BITS_BY_IP_VERSION: Final = {4: 32, 6: 128}
_PREFIX_LENGTH_PATTERN: Final = re.compile(r"0|[1-9][0-9]{0,2}")
_IPV4_MAPPED_PREFIX_BITS: Final = 96
"""Prefix length of IPv4-mapped IPv6 addresses (RFC 4291, section 2.5.5.2)."""


def parse_number(text: str) -> Decimal | None:
    """Parse a decimal number without an exponent."""
    return Decimal(text) if _NUMBER_PATTERN.fullmatch(text) else None


def parse_timestamp(text: str) -> Decimal | None:
    """Parse an ISO 8601 date (W3C profile) or a Unix time into seconds since the epoch.

    Omitted parts take their earliest value, so a bare year means January 1, 00:00 UTC. Four digits are read as a year,
    not as a Unix time.
    """
    if _UNIX_TIME_PATTERN.fullmatch(text):
        return Decimal(text)
    date_match = _DATE_PATTERN.fullmatch(text)
    if date_match is None:
        return None
    parts = _DATE_DEFAULTS | {name: part for name, part in date_match.groupdict().items() if part is not None}
    try:
        parsed = datetime.fromisoformat("{year}-{month}-{day}T{minute}:{second}{offset}".format_map(parts))
    except ValueError:
        return None
    since = parsed - _UNIX_EPOCH
    return Decimal(since.days * 86_400 + since.seconds) + Decimal(f"0{parts['fraction']}")


def parse_boolean(text: str) -> bool | None:
    """Parse ``true`` or ``false``, ignoring case."""
    return _BOOLEANS.get(text.lower())


def parse_base64(text: str) -> bytes | None:
    """Parse base64 (RFC 4648, section 4). Stored policies may have padding after a complete group."""
    unpadded = text.rstrip("=")
    try:
        return b64decode(unpadded if unpadded and len(unpadded) % 4 == 0 else text, validate=True)
    except Error, ValueError:
        return None


class IpRange(msgspec.Struct, frozen=True, gc=False):
    """An IP address range. A single address is a range with a full-length prefix."""

    family: int
    shift: int
    """Number of bits after the prefix."""
    prefix: int

    def contains_address(self, address: IpRange) -> bool:
        """Whether the range contains the address."""
        return address.family == self.family and address.prefix >> self.shift == self.prefix


@cache_results("ip_addresses", lambda _address, text: 200 + getsizeof(text))
def parse_ip_address(text: str) -> IpRange | None:
    """Parse an IPv4 or IPv6 address. An IPv4-mapped IPv6 address is treated as the IPv4 address."""
    try:
        parsed = ip_address(text)
    except ValueError:
        return None
    if isinstance(parsed, IPv6Address):
        if parsed.scope_id is not None:
            return None
        parsed = parsed.ipv4_mapped or parsed
    return IpRange(parsed.version, 0, int(parsed))


def parse_ip_range(text: str) -> IpRange | None:
    """Parse an IP address or a CIDR range. Bits after the prefix are ignored."""
    address_text, slash, length = text.partition("/")
    base = parse_ip_address(address_text)
    if base is None or not slash:
        return base
    max_length = 128 if ":" in address_text else 32
    min_length = _IPV4_MAPPED_PREFIX_BITS if max_length != _ADDRESS_BITS_BY_IP_VERSION[base.family] else 0
    if not _PREFIX_LENGTH_PATTERN.fullmatch(length) or not min_length <= int(length) <= max_length:
        return None
    shift = max_length - int(length)
    return IpRange(base.family, shift, base.prefix >> shift)


def split_arn(text: str) -> list[str] | None:
    """Split an ARN or ARN pattern into its six parts. Only the last part may contain colons."""
    parts = text.split(":", _ARN_PART_COUNT - 1)
    return parts if len(parts) == _ARN_PART_COUNT else None
