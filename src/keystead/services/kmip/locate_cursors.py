"""Remembers where a page of Locate ended, so that the next page need not read all earlier objects again."""

from collections import defaultdict
from typing import Final, TypeAlias

from keystead.core.kmip import ttlv
from keystead.core.kmip.search import LocateQuery
from keystead.core.ports import Clock
from keystead.primitives.digest import sha256

_MAX_CURSORS_PER_CLIENT: Final = 64
_LIFETIME_SECONDS: Final = 60.0
"""Bounds how long an offset can ignore that earlier objects were changed through another host."""
_Position: TypeAlias = tuple[bytes, int]
"""The digest of a search's filters, and an offset."""


class LocateCursors:
    """Owned by one event loop."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._cursors: defaultdict[str, dict[_Position, tuple[str, float]]] = defaultdict(dict)

    def find(self, client: str, search: LocateQuery) -> str:
        """Return the key ID of the last match before the search's offset; empty if it is not known."""
        key_id, expires = self._cursors[client].get(_build_position(search, 0), ("", 0.0))
        return key_id if self._clock.monotonic() < expires else ""

    def remember(self, client: str, search: LocateQuery, count: int, last_key_id: str) -> None:
        """Record that a search has returned ``count`` objects."""
        cursors, position = self._cursors[client], _build_position(search, count)
        cursors.pop(position, None)
        if len(cursors) >= _MAX_CURSORS_PER_CLIENT:
            del cursors[next(iter(cursors))]
        cursors[position] = (last_key_id, self._clock.monotonic() + _LIFETIME_SECONDS)

    def forget(self, client: str) -> None:
        """Drop a client's cursors, because a change of one of its objects may have shifted all offsets."""
        self._cursors.pop(client, None)


def _build_position(search: LocateQuery, count: int) -> _Position:
    filters = b"".join([ttlv.encode(wanted.to_item()) for wanted in search.filters])
    return sha256(filters), search.offset + count
