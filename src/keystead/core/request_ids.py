"""Request ids: random UUIDs (RFC 9562, section 5.4), returned with every response.

For an authenticated request, the id is the one that the authentication service gave to its proof of the request. The
audit trails record the same id.
"""

from binascii import hexlify
from struct import Struct
from typing import Final
from uuid import UUID, uuid5

from keystead.core.ports import Randomness

REQUEST_ID_BYTES: Final = 16
_IDS_PER_BATCH: Final = 256
_RANDOM_BITS_MASK: Final = int("ffffffffffff0fff3fffffffffffffff" * _IDS_PER_BATCH, 16)
_VERSION_AND_VARIANT_BITS: Final = int("00000000000040008000000000000000" * _IDS_PER_BATCH, 16)
_UUID_HEX_SPLITTER: Final = Struct("8s4s4s4s12s")
"""Splits hexadecimal digits into the hyphen-separated groups of a UUID."""


class RequestIdGenerator:
    """Generates request ids in batches."""

    def __init__(self, randomness: Randomness) -> None:
        """Take the source of randomness."""
        self._randomness = randomness
        self._unused_ids: list[bytes] = []

    def generate(self) -> bytes:
        """Return a new id."""
        if not self._unused_ids:
            drawn = (
                int.from_bytes(self._randomness.generate_bytes(REQUEST_ID_BYTES * _IDS_PER_BATCH), "big")
                & _RANDOM_BITS_MASK
                | _VERSION_AND_VARIANT_BITS
            )
            ids = drawn.to_bytes(REQUEST_ID_BYTES * _IDS_PER_BATCH, "big")
            self._unused_ids = [ids[start : start + REQUEST_ID_BYTES] for start in range(0, len(ids), REQUEST_ID_BYTES)]
        return self._unused_ids.pop()


def format_request_id(request_id: bytes) -> bytes:
    """Return the id as a UUID in text form."""
    return b"-".join(_UUID_HEX_SPLITTER.unpack(hexlify(request_id)))


def derive_event_id(request_id: bytes) -> str:
    """Return the CloudTrail event id of a request, a name-based UUID (RFC 9562, section 5.5)."""
    return str(uuid5(UUID(bytes=request_id), "event"))
