"""What becomes of changes in the key repository, which the storage service reads and cannot write.

The security modules remember them, and a coordinator writes them.
"""

import asyncio
from typing import Final

from keystead.core.keys.record import Change
from keystead.core.keys.repository import KeyReader, KeyWriter
from keystead.errors import DuplicateError, PeerUnavailable, RepositoryUnavailable

_PAUSE: Final = 0.1
"""Seconds between two looks."""
_LOOKS: Final = 100


class WrittenByOthers(KeyWriter):
    """Waits until a new key is stored. Owned by one event loop."""

    def __init__(self, reader: KeyReader) -> None:
        """Look for keys with ``reader``."""
        self._reader = reader

    async def apply(self, change: Change, *, revokes_access: bool = False) -> None:  # noqa: ARG002 - it only creates
        """Return once a new key is stored.

        Raises DuplicateError if another key has its alias, PeerUnavailable if no coordinator stores it in time, and
        RepositoryUnavailable at once for the last use of a key, which nobody has to wait for.
        """
        if all(key.replaces for key in change.keys):
            raise RepositoryUnavailable("the coordinator writes when a key was last used")
        for _ in range(_LOOKS):
            if await self._reader.record(change.keys[0].key_id) is not None:
                return
            for alias in change.aliases:
                if await self._reader.alias(alias.account, alias.region, alias.name) is not None:
                    raise DuplicateError("another key has the alias")
            await asyncio.sleep(_PAUSE)
        raise PeerUnavailable("no coordinator has stored the new key")
