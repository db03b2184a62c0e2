"""Detects single keys that were rolled back, by comparing the database with an index (``spec/journal.md``, section 6).

Every coordinator does this, leader or not, so that each host has its own evidence.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from typing import Final

from keystead.core import journal, metrics
from keystead.core.common_metrics import Sample
from keystead.core.current_records import NO_RECORD, Fingerprint, to_fingerprint
from keystead.core.domain_key_rotation.repository import KeyToRewrap
from keystead.core.keys.record import KeyTransaction
from keystead.errors import KeyRolledBack, KeysteadError, RepositoryUnavailable
from keystead.identifiers import DomainKeyId, KeyId
from keystead.persistence.database import Database
from keystead.persistence.history import rolled_back_keys
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.history.key_index import IndexedKey, KeyIndex
from keystead.persistence.history.lost_changes import summarize_losses
from keystead.persistence.keys.key_writer import SqlKeyWriter
from keystead.persistence.keys.rewrapping import SqlKeysToRewrapReader
from keystead.primitives.digest import sha256
from keystead.services.coordinator.journal_keeper import LOST_CHANGES_ADVICE, ThrottledLog

POLL_INTERVAL_SECONDS: Final = 1.0
SWEEP_INTERVAL_SECONDS: Final = 30.0
"""Time between the end of a sweep and the start of the next."""
KEYS_PER_PAGE: Final = 500
PAUSE_AS_MULTIPLE_OF_WORK_TIME: Final = 9.0
"""Delay after each page, so that a sweep takes a tenth of the coordinator's time."""
_MAX_KEY_ID: Final = "~"
_AFTER_KEY_ID: Final = " "
"""Sorts before every character of a key ID, so appending it gives the lowest ID after a given one."""


class KeyRollbackMonitor:
    """Maintains this host's index, and blocks the keys whose stored records are not in it. Used on the event loop."""

    def __init__(
        self,
        database: Database,
        index: KeyIndex,
        maintain_journal: Callable[[], Awaitable[bool]],
        is_member: Callable[[], Awaitable[bool]],
        log: ThrottledLog,
    ) -> None:
        """``maintain_journal`` appends pending changes and looks for lost ones; it returns whether work remains."""
        self._database = database
        self._journal = SqlJournal(database)
        self._index = index
        self._maintain_journal = maintain_journal
        self._is_member = is_member
        self._report = log
        self._lock = asyncio.Lock()
        self._blocked_count = 0
        self._is_working = True
        self._is_sweep_due = True

    def collect_samples(self) -> Iterator[Sample]:
        """Yield the metrics of the index."""
        yield metrics.ROLLED_BACK_KEYS_METRIC.sample(self._blocked_count)
        yield metrics.KEY_INDEX_FAILING_METRIC.sample(not self._is_working)

    async def run(self) -> None:
        """Follow the journal and sweep the keys, until cancelled."""
        now = asyncio.get_running_loop().time
        next_sweep = now()
        while True:
            try:
                await self.update_index()
                if self._is_sweep_due or now() >= next_sweep:
                    await self.sweep()
                    next_sweep = now() + SWEEP_INTERVAL_SECONDS
                self._blocked_count = await rolled_back_keys.count_keys(self._database)
            except KeysteadError as error:
                self._is_working = False
                self._report("warning", "keys_not_compared", index=str(self._index.path), reason=str(error))
            else:
                self._is_working = True
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    async def update_index(self) -> None:
        """Add the journal's new entries to the index. Raises RepositoryError."""
        async with self._lock:
            await self._follow_journal()

    async def sweep(self) -> None:
        """Compare all keys with the index. Raises RepositoryError."""
        now = asyncio.get_running_loop().time
        self._is_sweep_due = False
        first = ""
        while True:
            began = now()
            last = await self._check_page(first, _MAX_KEY_ID)
            if last == _MAX_KEY_ID:
                return
            first = last + _AFTER_KEY_ID
            await asyncio.sleep(PAUSE_AS_MULTIPLE_OF_WORK_TIME * (now() - began))

    async def check_key(self, key_id: KeyId) -> None:
        """Block a key now if it was rolled back."""
        # A full disk on this host must not stop scheduled deletions. The next sweep reports the failure.
        with suppress(KeysteadError):
            await self._check_page(key_id, key_id)

    async def find_outdated_keys(self, head_hashes: Mapping[KeyId, bytes]) -> set[KeyId]:
        """Return the keys for which these records are not current, or that any host has blocked.

        This judges the records that the caller has, because the database can show others to a sweep. Keys that the
        index lacks count as current. Raises RepositoryError.
        """
        async with self._lock:
            while await self._maintain_journal():
                pass
            is_index_current = await self._follow_journal()
            indexed = await self._index.read_keys(list(head_hashes))
        outdated = {key_id for key_id in indexed if to_fingerprint(head_hashes[key_id]) not in indexed[key_id]}
        if outdated and not is_index_current:
            raise RepositoryUnavailable(f"keys cannot be compared with the change journal: {LOST_CHANGES_ADVICE}")
        blocked = head_hashes.keys() & await rolled_back_keys.list_keys(self._database)
        self._is_sweep_due |= bool(outdated - blocked)
        return outdated | blocked

    async def _check_page(self, first: str, last: str) -> str:
        """Check the first keys with IDs in a range, and return the ID up to which the range is done."""
        async with self._lock:
            if not await self._follow_journal():
                self._is_sweep_due = True
                return last
            stored = await rolled_back_keys.read_fingerprints(self._database, first, last, KEYS_PER_PAGE)
            end = max(stored) if len(stored) == KEYS_PER_PAGE else last
            indexed = await self._index.read_range(first, end, KEYS_PER_PAGE)
            if stored.keys() - indexed.keys() or _find_outdated(stored, indexed):
                # The changes that wrote these records may still be on their way into the journal.
                while await self._maintain_journal():
                    pass
                if not await self._follow_journal():
                    self._is_sweep_due = True
                    return last
                indexed = await self._index.read_range(first, end, KEYS_PER_PAGE)
            if len(indexed) == KEYS_PER_PAGE:
                end = max(indexed)
            await self._act_on_differences({key: stored[key] for key in stored if key <= end}, indexed)
            return end

    async def _act_on_differences(
        self, stored: Mapping[KeyId, Fingerprint], indexed: Mapping[KeyId, IndexedKey]
    ) -> None:
        if unknown := {key_id: stored[key_id] for key_id in stored.keys() - indexed.keys()}:
            await self._index.add_unknown_keys(unknown)
        outdated = _find_outdated(stored, indexed)
        if outdated:
            await self._block_keys(outdated)
        # Only a host that saw the rollback may release the key. A newer index would take the old record for current.
        if repaired := [key_id for key_id, key in indexed.items() if key.is_reported and key_id not in outdated]:
            await rolled_back_keys.release_keys(self._database, repaired)
            await self._index.set_reported(repaired, is_reported=False)

    async def _block_keys(self, outdated: Mapping[KeyId, Fingerprint]) -> None:
        evidence = await self._index.read_progress()
        if evidence is None or not await self._is_member():
            return
        blocked = await rolled_back_keys.block_keys(self._database, outdated, evidence)
        if blocked:
            await self._index.set_reported(blocked, is_reported=True)
            self._report("error", "keys_rolled_back", first_key=blocked[0], next_step=LOST_CHANGES_ADVICE)

    async def _follow_journal(self) -> bool:
        """Bring the index up to the journal's newest entry; return False if it cannot be compared with the keys."""
        if await summarize_losses(self._database):
            return False
        newest = await self._journal.read_newest()
        before = progress = await self._index.read_progress()
        if newest is None or progress == newest:
            return progress == newest
        entries = await self._journal.read_durable_entries(progress)
        if entries is None and progress is not None:
            if not await self._prepare_to_reread_journal(progress):
                return False
            entries = await self._journal.read_durable_entries(None)
        while entries:
            await self._index.add_entries(entries)
            if entries[-1].position >= newest.position:
                self._is_sweep_due |= before is None or before.epoch != entries[-1].epoch
                return True
            entries = await self._journal.read_durable_entries(entries[-1].checkpoint)
        return False

    async def _prepare_to_reread_journal(self, progress: journal.Checkpoint) -> bool:
        """Handle a journal that lacks the last entry of the index; return False if the database has lost changes."""
        while await self._maintain_journal():
            pass
        if await summarize_losses(self._database):
            return False
        newest = await self._journal.read_newest()
        has_missed_entries = progress.position < await self._journal.read_oldest_position()
        if has_missed_entries or newest is None or newest.epoch != progress.epoch:
            await self._index.clear()
        self._is_sweep_due = True
        return True


class RollbackCheckingReader(SqlKeysToRewrapReader):
    """Marks the outdated records among the keys of a rotation."""

    def __init__(self, database: Database, monitor: KeyRollbackMonitor) -> None:
        super().__init__(database)
        self._monitor = monitor

    async def list_keys_under_domain_key(self, domain_key: DomainKeyId, after: KeyId, limit: int) -> list[KeyToRewrap]:
        """Return a page of the keys that need rewrapping."""
        return await self._mark_outdated(await super().list_keys_under_domain_key(domain_key, after, limit))

    async def list_keys_left_behind(self, domain_key: DomainKeyId, after: KeyId, limit: int) -> list[KeyToRewrap]:
        """Return a page of the keys that the database lists as shredded."""
        return await self._mark_outdated(await super().list_keys_left_behind(domain_key, after, limit))

    async def _mark_outdated(self, page: list[KeyToRewrap]) -> list[KeyToRewrap]:
        # A damaged column can have any type. Modules refuse such a record.
        heads: dict[KeyId, object] = {key.key_id: key.resting.head for key in page}
        hashes = {key_id: sha256(head) for key_id, head in heads.items() if isinstance(head, bytes)}
        outdated = await self._monitor.find_outdated_keys(hashes) if hashes else set()
        return [KeyToRewrap(key.key_id, key.resting, key.key_id in outdated) for key in page]


class RollbackCheckingWriter(SqlKeyWriter):
    """Stores newly sealed key material only if it replaces a current record."""

    def __init__(self, database: Database, monitor: KeyRollbackMonitor) -> None:
        super().__init__(database)
        self._monitor = monitor

    async def apply(self, change: KeyTransaction, *, revokes_access: bool = False, records_use: bool = False) -> None:
        """Apply a change atomically; raises KeyRolledBack before the database has seen any of it."""
        replaced = {key.key_id: key.replaces for key in change.keys if key.tokens and key.replaces}
        if replaced and (outdated := await self._monitor.find_outdated_keys(replaced)):
            raise KeyRolledBack(f"the record of key {min(outdated)} is not current: {LOST_CHANGES_ADVICE}")
        await super().apply(change, revokes_access=revokes_access, records_use=records_use)


def _find_outdated(
    stored: Mapping[KeyId, Fingerprint], indexed: Mapping[KeyId, IndexedKey]
) -> dict[KeyId, Fingerprint]:
    records = {key_id: stored.get(key_id, NO_RECORD) for key_id in indexed}
    return {key_id: record for key_id, record in records.items() if record not in indexed[key_id].current}
