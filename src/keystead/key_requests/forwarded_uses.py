"""Checks that the coordinator has stored the uses of a service that cannot write them (``spec/storage-service.md``).

The coordinator stores a use after the response, and skips it if the key has changed by then. Only a repetition of the
request makes a module record the use again.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from keystead.core.keys.record import KeyTransaction
from keystead.core.protocols.module_session.work import WorkItem
from keystead.errors import KeysteadError
from keystead.key_requests.admission import AdmittedRequest
from keystead.key_requests.last_uses import UnstoredUses, UseIdentity, list_key_versions
from keystead.key_requests.location import KeyRecordLoader
from keystead.primitives.digest import sha256

_POLL_DELAYS_SECONDS: Final = (1, 1, 2, 4, 8)
"""Their sum leaves time to repeat a request before the proof of its authentication expires."""
_MAX_WATCHED_USES: Final = 1_024
_MAX_HEADS_PER_USE: Final = 256
"""A module queues only the first of its equal uses, so later ones are hardly ever stored."""


class ForwardedUseWatcher:
    """Repeats a request in the background if its use was not stored. Owned by one event loop."""

    def __init__(
        self, records: KeyRecordLoader, repeat: Callable[[AdmittedRequest], Awaitable[object]], unstored: UnstoredUses
    ) -> None:
        """``repeat`` executes a request again, which also passes its new uses to ``watch``."""
        self._records = records
        self._repeat = repeat
        self._unstored = unstored
        self._expected: dict[UseIdentity, set[bytes]] = {}
        """For each watched use, the hashes of the metadata that would record it."""
        self._tasks: set[asyncio.Task[None]] = set()

    def watch(self, admitted: AdmittedRequest, change: KeyTransaction, item: WorkItem) -> None:
        """Begin to watch the uses of a request, unless equal ones are watched already."""
        for key in change.keys:
            use = (key.replaces, list_key_versions(item))
            if use not in self._expected and len(self._tasks) < _MAX_WATCHED_USES:
                self._expected[use] = set()
                task = asyncio.create_task(self._repeat_if_lost(admitted, use))
                self._tasks.add(task)
                task.add_done_callback(self._tasks.discard)
            if use in self._expected and len(self._expected[use]) < _MAX_HEADS_PER_USE:
                self._expected[use].add(sha256(key.head))

    async def _repeat_if_lost(self, admitted: AdmittedRequest, use: UseIdentity) -> None:
        try:
            if await self._is_lost(admitted, use):
                await self._repeat(admitted)
        except KeysteadError as error:  # the client already has its response
            self._unstored.add(type(error).__name__)
        finally:
            del self._expected[use]

    async def _is_lost(self, admitted: AdmittedRequest, use: UseIdentity) -> bool:
        replaced, _ = use
        for delay in _POLL_DELAYS_SECONDS:
            await asyncio.sleep(delay)
            located = await self._records.locate(admitted)
            stored = {sha256(key.head) for key in located.item.keys}
            if replaced not in stored:
                return stored.isdisjoint(self._expected[use])
        self._unstored.add("the coordinator has not stored the use in time")
        return False  # no coordinator runs, and the use stays in the module's queue
