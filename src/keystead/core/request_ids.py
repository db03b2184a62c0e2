"""Request ids: random UUIDs (RFC 9562, section 5.4), returned with every response.

For an authenticated request it is the id of its proof, which the audit trails contain.
"""

from binascii import hexlify
from struct import Struct
from typing import Final
from uuid import UUID, uuid5

from keystead.core.ports import Randomness

SIZE: Final = 16
_AT_ONCE: Final = 256
_FREE: Final = int("ffffffffffff0fff3fffffffffffffff" * _AT_ONCE, 16)
_FIXED: Final = int("00000000000040008000000000000000" * _AT_ONCE, 16)
_GROUPS: Final = Struct("8s4s4s4s12s")
"""Splits hexadecimal digits into the hyphen-separated groups of a UUID."""
_EVENT: Final = "event"


class RequestIds:
    """Generates request ids in batches."""

    def __init__(self, randomness: Randomness) -> None:
        """Take the source of randomness."""
        self._randomness = randomness
        self._made: list[bytes] = []

    def make(self) -> bytes:
        """Return a new id."""
        if not self._made:
            drawn = int.from_bytes(self._randomness.token(SIZE * _AT_ONCE), "big") & _FREE | _FIXED
            ids = drawn.to_bytes(SIZE * _AT_ONCE, "big")
            self._made = [ids[start : start + SIZE] for start in range(0, len(ids), SIZE)]
        return self._made.pop()


def format_request_id(request_id: bytes) -> bytes:
    """Return the id as a UUID in text form."""
    return b"-".join(_GROUPS.unpack(hexlify(request_id)))


def event_id(request_id: bytes) -> str:
    """Return the CloudTrail event id of a request, a name-based UUID (RFC 9562, section 5.5)."""
    return str(uuid5(UUID(bytes=request_id), _EVENT))
