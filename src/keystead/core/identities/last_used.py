"""When access keys and roles were last used (``spec/last-used.md``)."""

from collections.abc import Container, Mapping
from typing import Annotated, Final, Literal, TypeAlias

import msgspec

from keystead.core.encoding import StrictCodec
from keystead.core.identities.session import StsSession

LAST_USED_RESOLUTION_MS: Final = 3_600_000
"""A new use is recorded only if the previous one is at least this old."""
_Name: TypeAlias = Annotated[str, msgspec.Meta(pattern=r"\A[!-~]{1,128}\Z")]


class LastUse(msgspec.Struct, frozen=True, array_like=True, gc=False, order=True):
    """Time, service and region of an authenticated request. Later requests compare as greater."""

    time: Annotated[int, msgspec.Meta(ge=0, lt=2**47)]
    """Milliseconds since the Unix epoch, limited to the years that a response can represent."""
    service: _Name
    """The AWS service name, such as ``kms``."""
    region: _Name


LastUses: TypeAlias = Mapping[str, LastUse]
"""Last uses by access key id, or by the unique id of a role."""
_StoredLastUses: TypeAlias = tuple[Literal[1], dict[_Name, LastUse]]
_CODEC: Final[StrictCodec[_StoredLastUses]] = StrictCodec(_StoredLastUses, "last uses of access keys")


def encode_last_used_times(uses: LastUses) -> bytes:
    """Encode the last-used times of access keys and roles for storage."""
    return _CODEC.encode((1, dict(sorted(uses.items()))))


def decode_last_used_times(content: bytes) -> LastUses:
    """Decode the stored last-used times of access keys and roles; raises FormatError."""
    return _CODEC.decode(content)[1]


def choose_later_use(first: LastUse, second: LastUse, now: int) -> LastUse:
    """Return the later use, unless only that one is in the future, and so comes from a clock that was ahead."""
    return max(first, second, key=lambda use: (use.time - now < LAST_USED_RESOLUTION_MS, use))


def merge_last_used_times(first: LastUses, second: LastUses, existing: Container[str], now: int) -> dict[str, LastUse]:
    """Merge two sets of last-used times, keeping the later one for each access key and role that still exists."""
    merged = {name: use for name, use in first.items() if name in existing}
    for name, use in second.items():
        if name in existing:
            merged[name] = choose_later_use(merged.get(name, use), use, now)
    return merged


class LastUseTracker:
    """The last uses known to one process. One thread records them; others may change single entries of ``uses``."""

    def __init__(self) -> None:
        """Start with no recorded uses."""
        self.uses: dict[str, LastUse] = {}

    def record(self, access_key_id: str, session: StsSession | None, service: str, region: str, now: int) -> None:
        """Record that an access key, or the role of a session, has signed a request at ``now`` milliseconds."""
        name = access_key_id if session is None else session.unique_id
        known = self.uses.get(name)
        if known is None or abs(now - known.time) >= LAST_USED_RESOLUTION_MS:
            self.uses[name] = LastUse(now, service, region)
