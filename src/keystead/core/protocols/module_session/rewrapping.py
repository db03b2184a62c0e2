"""The content of the coordinator's frames: rewrap records, and read usage counters (``spec/module-session.md``).

Responses contain no secrets. Outcomes are in the order of the records.
"""

from typing import Annotated, Final

import msgspec

from keystead.core.encoding import Bytes16, StrictCodec
from keystead.core.keys.record import KeyChange
from keystead.core.ports import Buffer
from keystead.core.protocols.module_session.work import after_kind
from keystead.errors import REFUSALS, FormatError, Refusal

RESEAL: Final = 2
"""The first byte of the content of a RewrapRequest or RewrapResponse."""
USAGE: Final = 3
"""The first byte of a UsageResponse, and the only byte of the request for it."""
MAX_RECORDS: Final = 256

Count = Annotated[int, msgspec.Meta(ge=0, lt=2**53)]


class RestingKey(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The parts of a key that are sealed under domain keys."""

    head: bytes
    tokens: dict[int, bytes]


class Rewrap(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Requests the same records, sealed under the newest domain key."""

    records: Annotated[tuple[RestingKey, ...], msgspec.Meta(max_length=MAX_RECORDS)]


class RewrappedKey(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The outcome for one record."""

    change: KeyChange | None = None
    """The change to store; None if nothing changed or the record was rejected."""
    left_behind: bool = False
    """Whether tokens stay under the old domain key because the key is marked for shredding."""
    refused: int = 0
    """The number of the Refusal; 0 if there is none."""

    def error(self) -> Refusal:
        """Return the module's refusal."""
        return REFUSALS.get(self.refused, Refusal)("the module did not rewrap this record")


class Rewrapped(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One outcome per record, in order."""

    outcomes: tuple[RewrappedKey, ...]
    meanwhile: Count
    """The number of customers' requests since the previous rewrap frame."""


class KeyUsage(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A module's use of one domain key since its start."""

    domain_key: Bytes16
    operations: Count
    """Number of seals and opens."""
    refusals: Count
    """Number of refusals because the domain key is retired."""


class Usages(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The counters of every domain key that the module has used since it started."""

    usages: tuple[KeyUsage, ...]


_rewrap: Final[StrictCodec[Rewrap]] = StrictCodec(Rewrap, "records to rewrap")
_rewrapped: Final[StrictCodec[Rewrapped]] = StrictCodec(Rewrapped, "rewrapped records")
_usages: Final[StrictCodec[Usages]] = StrictCodec(Usages, "usages")


def encode_rewrap(records: tuple[RestingKey, ...]) -> bytes:
    """Return the content of a request frame."""
    return bytes((RESEAL,)) + _rewrap.encode(Rewrap(records))


def decode_rewrap(content: Buffer) -> Rewrap:
    """Return the records in a request frame; raises FormatError, also above MAX_RECORDS."""
    return _rewrap.decode(after_kind(RESEAL, content))


def encode_rewrapped(outcomes: tuple[RewrappedKey, ...], meanwhile: int) -> bytes:
    """Return the content of a response frame."""
    return bytes((RESEAL,)) + _rewrapped.encode(Rewrapped(outcomes, meanwhile))


def decode_rewrapped(content: Buffer) -> Rewrapped:
    """Return the outcomes in a response frame; raises FormatError."""
    return _rewrapped.decode(after_kind(RESEAL, content))


def encode_usage_request() -> bytes:
    """Return the content of a request for usage counters."""
    return bytes((USAGE,))


def decode_usage_request(content: Buffer) -> None:
    """Raise FormatError unless this is a request for usage counters."""
    if len(after_kind(USAGE, content)) > 0:
        raise FormatError("not a request for usage counters")


def encode_usages(usages: tuple[KeyUsage, ...]) -> bytes:
    """Return the content of a response frame."""
    return bytes((USAGE,)) + _usages.encode(Usages(usages))


def decode_usages(content: Buffer) -> Usages:
    """Return the usage counters in a response frame; raises FormatError."""
    return _usages.decode(after_kind(USAGE, content))
