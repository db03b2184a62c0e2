"""A key writer for the storage service, which has read-only access to the key repository.

The security modules hold each change until a coordinator writes it, so this writer only waits.
"""

import asyncio
from typing import Final

from keystead.core.keys.record import KeyTransaction
from keystead.core.keys.repository import KeyReader, KeyWriter
from keystead.errors import DuplicateError, PeerUnavailable, RepositoryUnavailable

_POLL_INTERVAL_SECONDS: Final = 0.1
_MAX_POLLS_FOR_NEW_KEY: Final = 100


class KeyCreationWaiter(KeyWriter):
    """Waits until a coordinator has stored a new key. Owned by one event loop."""

    def __init__(self, reader: KeyReader) -> None:
        """Poll for new keys with ``reader``."""
        self._reader = reader

    async def apply(self, change: KeyTransaction, **_options: bool) -> None:
        """Wait until a coordinator has durably stored the new key.

        Raises DuplicateError if another key has the same alias, and PeerUnavailable on a timeout.

        An update of a key's last-used time is not worth waiting for. It raises RepositoryUnavailable immediately,
        because this service cannot write to the repository itself.
        """
        if all(key.replaces for key in change.keys):
            raise RepositoryUnavailable(
                "the storage service cannot update a key's last-used time; the coordinator will store it"
            )
        for _ in range(_MAX_POLLS_FOR_NEW_KEY):
            if await self._reader.get_durable_record(change.keys[0].key_id) is not None:
                return
            for alias in change.aliases:
                # The coordinator may have stored the new key since the read above. The next poll then finds it.
                target = await self._reader.resolve_alias(alias.account, alias.region, alias.name)
                if target not in {None, change.keys[0].key_id}:
                    raise DuplicateError("the alias already points to another key")
            await asyncio.sleep(_POLL_INTERVAL_SECONDS)
        raise PeerUnavailable("timed out waiting for a coordinator to store the new key")
