"""The canonical form of a query string."""

from typing import Final
from urllib.parse import quote_from_bytes, unquote_to_bytes

_UNRESERVED_CHARACTERS: Final = "-_.~"


def canonicalize_query(query: bytes) -> str:
    """Return a query string with sorted parameters, in which exactly the reserved characters are escaped."""
    if not query:
        return ""
    pairs = sorted(
        tuple(map(_normalize_percent_encoding, part.partition(b"=")[::2])) for part in query.split(b"&") if part
    )
    return "&".join([f"{name}={value}" for name, value in pairs])


def _normalize_percent_encoding(part: bytes) -> str:
    return quote_from_bytes(unquote_query_component(part), _UNRESERVED_CHARACTERS)


def unquote_query_component(encoded: bytes) -> bytes:
    """Decode a name or value of a query string, in which a plus sign means a space, as in Amazon S3.

    Signatures and requests both use this function, so that a request means what was signed.
    """
    return unquote_to_bytes(encoded.replace(b"+", b" "))
