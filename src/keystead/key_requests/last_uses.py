"""Writes the last-use times of concurrent requests in one transaction, before their responses are sent.

A shredding rule, EndKeyMaterial and ``kms:TrailingDaysWithoutKeyUsage`` rely on these times. If they were written after
the response, a key that a client has just used could be destroyed as unused.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from keystead.core.keys.record import KeyTransaction
from keystead.core.keys.repository import KeyWriter
from keystead.errors import RepositoryError
from keystead.key_requests.batching import Batcher
from keystead.key_requests.records_cache import RecordsCache
from keystead.transport.replies import PendingReply

LAST_USE_WRITE_TIMEOUT_SECONDS: Final = 1.0
"""How long a request waits for the key's last-use time to be written, if the database has standbys.

The write can hang because the primary is down, or is waiting for a standby that is down.
"""


class LastUseWriter:
    """Writes last-use times. Owned by one event loop."""

    def __init__(self, writer: KeyWriter, cache: RecordsCache, announce: Callable[[Sequence[bytes]], None]) -> None:
        """``announce`` receives the sealed metadata that has been committed."""
        self._writer = writer
        self._cache = cache
        self._announce = announce
        self._batcher: Batcher[KeyTransaction, None] = Batcher(self._write_batch, max_running_batches=1)
        self._is_overdue = False
        """Whether a request has stopped waiting for the running write. Further uses are skipped, or they would pile up.
        """

    async def apply(self, change: KeyTransaction) -> None:
        """Write a change that only records uses. A failure is ignored, because a key's next use updates the time."""
        standbys = self._cache.standbys
        if standbys is None:
            await self._batcher.submit(change)
        elif not standbys.are_in_use() and not self._is_overdue:
            await self._batcher.submit(change, LAST_USE_WRITE_TIMEOUT_SECONDS, self._stop_waiting)

    def _stop_waiting(self, written: PendingReply[None]) -> None:
        """Let a request continue. Its write is not cancelled."""
        self._is_overdue = True
        written.resolve(None)

    async def _write_batch(self, changes: list[KeyTransaction]) -> list[None]:
        uses = KeyTransaction(tuple([key for change in changes for key in change.keys]))
        try:
            with suppress(RepositoryError):
                if written := await self._writer.record_uses(uses.keys):
                    self._announce([key.head for key in written])
        finally:
            self._is_overdue = False
            self._cache.invalidate(uses)
        return [None] * len(changes)
