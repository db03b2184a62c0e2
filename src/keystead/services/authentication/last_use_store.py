"""Stores when access keys and roles were last used, and shares that with other processes and hosts.

Copies are merged by taking the later time for each access key or role (``spec/last-used.md``). No request therefore has
to wait for a write, and the next merge repairs a lost write or a database that was rolled back.
"""

import asyncio
from collections.abc import Callable, Collection
from contextlib import AsyncExitStack
from typing import Final

from keystead.core.identities.last_used import (
    LastUses,
    LastUseTracker,
    choose_later_use,
    decode_last_used_times,
    encode_last_used_times,
    merge_last_used_times,
)
from keystead.core.identities.principals import Identities
from keystead.core.ports import Clock, LockableDirectory
from keystead.errors import FormatError, OperatorError, RepositoryError
from keystead.persistence.database import Database
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.stores.shared_last_uses import read_credential_usage_times, replace_credential_usage_times

DIRECTORY_NAME: Final = "last-used"
"""A separate directory, so that its lock is independent of the identity store's."""
FILE_NAME: Final = "uses"
SYNC_INTERVAL_SECONDS: Final = 10.0


class LastUsedTimeSynchronizer:
    """Synchronizes one process's last-used times with the host's file and the database. Needs its own event loop."""

    def __init__(
        self,
        tracker: LastUseTracker,
        identities: Callable[[], Identities],
        open_disk: Callable[[], LockableDirectory],
        report: Callable[[str], None],
        clock: Clock,
    ) -> None:
        """``identities`` returns the current identities. ``report`` is called with each problem."""
        self._tracker = tracker
        self._identities = identities
        self._open_disk = open_disk
        self._report = report
        self._clock = clock

    async def run(self, database_url: str) -> None:
        """Synchronize until cancelled; ``database_url`` is empty if this host shares no database."""
        async with AsyncExitStack() as stack:
            database = await stack.enter_async_context(open_database_context(database_url)) if database_url else None
            while True:
                await self.synchronize_file()
                if database is not None:
                    await self.synchronize_database(database)
                await asyncio.sleep(SYNC_INTERVAL_SECONDS)

    async def synchronize_file(self) -> None:
        """Merge the last-used times in memory with those in the host's file.

        The file is rewritten only if its content changes.
        """
        try:
            own = dict(self._tracker.uses)
            merged = await asyncio.to_thread(self._merge_times_into_file, own, self._list_tracked_ids())
            self._merge_into_tracker(merged)
        except (OSError, OperatorError) as error:
            self._report(f"cannot store the last uses of access keys: {error}")

    async def synchronize_database(self, database: Database) -> None:
        """Merge the last-used times in memory with those in the database.

        If another host writes at the same moment, this host's write is skipped, and the next call of this method
        repeats it.
        """
        try:
            generation, content = await read_credential_usage_times(database)
            shared = self._decode(content, "the database")
            self._merge_into_tracker(shared)
            # Write only if this host has something that the database lacks. Entries that only the database has are no
            # reason to write: this host may not know a new access key yet.
            own = dict(self._tracker.uses)
            if not own.items() <= shared.items():
                await replace_credential_usage_times(database, generation, encode_last_used_times(own))
        except (RepositoryError, OSError) as error:
            self._report(f"cannot share the last uses of access keys: {error}")

    def _merge_times_into_file(self, own: LastUses, existing: Collection[str]) -> LastUses:
        disk = self._open_disk()  # a new handle, because the thread of a cancelled round may still hold the lock
        disk.lock(wait=True)
        try:
            stored = self._decode(disk.read(FILE_NAME), "the file")
            merged = merge_last_used_times(stored, own, existing, self._clock.now())
            if merged != stored:
                disk.write(FILE_NAME, encode_last_used_times(merged))
        finally:
            disk.unlock()
        return merged

    def _decode(self, content: bytes | None, source: str) -> LastUses:
        try:
            return {} if content is None else decode_last_used_times(content)
        except FormatError:
            self._report(f"the last uses of access keys in {source} are damaged, and will be replaced")
            return {}

    def _merge_into_tracker(self, uses: LastUses) -> None:
        # Update the dictionary in place, because the thread that authenticates requests writes to it meanwhile.
        known = dict(self._tracker.uses)
        now = self._clock.now()
        merged = merge_last_used_times(known, uses, self._list_tracked_ids(), now)
        for name in known.keys() - merged.keys():
            self._tracker.uses.pop(name, None)
        for name, use in merged.items():
            if use is not known.get(name):
                self._tracker.uses[name] = choose_later_use(use, self._tracker.uses.get(name, use), now)

    def _list_tracked_ids(self) -> set[str]:
        """Return the unique ids of all roles, and the ids of all access keys."""
        identities = self._identities()
        roles = {identity.unique_id for identity in identities if identity.kind == "role"}
        return roles | {key.id for identity in identities for key in identity.keys}
