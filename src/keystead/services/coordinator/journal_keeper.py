"""Appends key changes to the change journal, maintains this host's copy of it, and detects a database rollback.

Every coordinator does this, leader or not, so that each host has its own evidence of a rollback (``spec/journal.md``).
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from typing import Final, Literal, Protocol

from keystead.core import metrics
from keystead.core.clock_gaps import AgeMeter, measure_clock_age
from keystead.core.common_metrics import Sample
from keystead.core.domain import change_request
from keystead.core.ports import Clock
from keystead.errors import InstallationDenied, KeysteadError
from keystead.persistence.database import Database
from keystead.persistence.history import rolled_back_keys
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.history.journal_copy import JournalCopy
from keystead.persistence.history.lost_changes import (
    DataLossSummary,
    JournalComparisonOutcome,
    compare_with_journal_copy,
    summarize_losses,
)

JOURNAL_POLL_INTERVAL_SECONDS: Final = 0.25
"""A change that the database loses sooner than this after its commit may go unnoticed."""
FINAL_COPY_TIMEOUT_SECONDS: Final = 1.5
"""With the continuous backup's last upload, this fits into the five seconds that a service has to stop."""
PRUNE_INTERVAL_SECONDS: Final = 2.0
FIRST_PRUNE_DELAY_SECONDS: Final = 60.0
"""Lets the continuous backup ship the entries that expired while the host was down."""
DOMAIN_CHANGES_ALLOWED_AFTER_DATA_LOSS: Final = (
    change_request.RemoveHost,
    change_request.RemoveMember,
    change_request.RemoveOperator,
    change_request.RecoverDomain,
    change_request.MarkSealingKeysDestroyed,
    change_request.ReinstateDomainKey,
)
"""Changes of the domain that take access away, or that a recovery may need."""
LOST_CHANGES_ADVICE: Final = (
    "run `keystead repository losses`, and see docs/how-to/disaster-recovery.md#recover-the-changes"
)


class ThrottledLog(Protocol):
    """Logs events that may repeat at every attempt."""

    def __call__(self, level: Literal["warning", "error"], event: str, /, **fields: object) -> None:
        """Log an event, or count it if the same one was logged recently."""


class JournalManager:
    """Maintains the change journal and this host's copy of it. Used on the event loop."""

    def __init__(
        self,
        database: Database,
        copy: JournalCopy,
        host: str,
        is_member: Callable[[], Awaitable[bool]],
        clock: Clock,
        log: ThrottledLog,
        measure_age: AgeMeter = measure_clock_age,
    ) -> None:
        """``is_member`` returns whether the domain still lists this coordinator, whose host is named ``host``."""
        self._database = database
        self._journal = SqlJournal(database)
        self._copy = copy
        self._host = host
        self._is_member = is_member
        self._clock = clock
        self._report = log
        self._measure_age = measure_age
        self._lock = asyncio.Lock()
        self._losses: DataLossSummary | None = None
        self._has_reported = False
        self._is_working = True
        self._next_prune = clock.monotonic() + FIRST_PRUNE_DELAY_SECONDS

    def collect_samples(self) -> Iterator[Sample]:
        """Yield the metrics of the journal."""
        yield metrics.LOST_DATABASE_WRITES_METRIC.sample(0 if self._losses is None else self._losses.changes)
        yield metrics.JOURNAL_COPY_FAILING_METRIC.sample(not self._is_working)

    async def run(self) -> None:
        """Maintain the change journal and this host's copy of it, until cancelled."""
        while True:
            try:
                has_more = await self.run_maintenance()
            except KeysteadError as error:
                self._is_working, has_more = False, False
                self._report("warning", "journal_not_copied", copy=str(self._copy.path), reason=str(error))
            else:
                self._is_working = True
            await asyncio.sleep(0 if has_more else JOURNAL_POLL_INTERVAL_SECONDS)

    async def copy_remaining_changes(self) -> None:
        """Bring the copy up to date before the coordinator exits, or log why that failed."""
        try:
            async with asyncio.timeout(FINAL_COPY_TIMEOUT_SECONDS):
                while await self.run_maintenance():
                    pass
        except (KeysteadError, TimeoutError) as error:
            reason = str(error) or "the coordinator had to stop first"
            self._report("warning", "journal_not_copied", copy=str(self._copy.path), reason=reason)

    async def run_maintenance(self) -> bool:
        """Run one round of journal maintenance; return whether more work remains. Raises RepositoryError."""
        async with self._lock:
            # Append pending changes before writing the local copy, so that a host with a full disk still appends them
            # for the other hosts.
            has_pending = await self._append_pending_changes()
            await self._report_lost_changes()
            try:
                is_behind = await self._copy_new_entries()
            finally:  # a copy that has run out of space can only go on after pruning
                has_expired = await self._prune()
            return has_expired or has_pending or is_behind

    async def reject_change_if_data_was_lost(self, change: change_request.DomainChange) -> None:
        """Reject a domain change that is not allowed while the database has lost changes.

        Raises InstallationDenied or RepositoryError.
        """
        if isinstance(change, DOMAIN_CHANGES_ALLOWED_AFTER_DATA_LOSS):
            return
        if isinstance(change, change_request.DropDomainKey):
            await self.run_maintenance()  # destroying a domain key is irreversible, so check for lost changes again
        if await summarize_losses(self._database) is not None:
            raise InstallationDenied(
                "committed changes are missing from the database. Until that is resolved, the domain accepts only "
                f"requests that revoke access or help with recovery: {LOST_CHANGES_ADVICE}"
            )
        # A rotation never sees a key whose rows were deleted, so its copies in backups still need the old domain key.
        if isinstance(change, change_request.DropDomainKey) and await rolled_back_keys.count_keys(self._database):
            raise InstallationDenied(f"the rows of some keys were rolled back or deleted: {LOST_CHANGES_ADVICE}")

    async def _append_pending_changes(self) -> bool:
        if not await self._journal.has_pending_changes():
            return False
        return await self._journal.sequence_pending_changes(self._clock.now())

    async def _copy_new_entries(self) -> bool:
        """Copy a batch of new entries; return whether there are more."""
        copy = await self._copy.open()
        copied, newest = await copy.read_newest(), await self._journal.read_newest()
        if copied == newest:
            return False
        if self._has_reported and self._losses is not None:
            return False  # the copy stays as it is until an operator has decided
        entries = await self._journal.read_durable_entries(copied)
        if entries is None:
            return await self._diagnose_divergence(copy)
        if entries:
            await copy.append(entries)
        return bool(entries) and newest is not None and entries[-1].position < newest.position

    async def _diagnose_divergence(self, copy: SqlJournal) -> bool:
        """Find out why the database diverges from the journal copy; return whether copying can resume."""
        if not await self._is_member():
            self._report("warning", "journal_copy_ignored", reason="the domain does not list this coordinator")
            return False
        verdict, common_position = await compare_with_journal_copy(self._database, copy, self._host)
        self._has_reported = verdict is JournalComparisonOutcome.ROLLED_BACK
        if verdict is JournalComparisonOutcome.ROLLED_BACK:
            await self._report_lost_changes()
            return False
        if verdict is JournalComparisonOutcome.SUPERSEDED:
            self._report("warning", "journal_copy_superseded", kept_as=str(await self._copy.set_aside()))
        else:
            await copy.truncate(common_position)
        return True

    async def _report_lost_changes(self) -> None:
        losses = self._losses = await summarize_losses(self._database)
        if losses is None:
            self._has_reported = False
            return
        self._report(
            "error",
            "changes_lost",
            changes=losses.changes,
            first_time=losses.first_time,
            last_time=losses.last_time,
            reported_by=losses.reporters,
            next_step=LOST_CHANGES_ADVICE,
        )

    async def _prune(self) -> bool:
        if self._losses is not None or self._clock.monotonic() < self._next_prune:
            return False
        now = self._clock.now()
        has_more = await self._journal.prune(now, measure_age=self._measure_age)
        copy = await self._copy.open()
        has_more |= await copy.prune(now, self._copy.max_bytes, self._measure_age)
        if not has_more:
            self._next_prune = self._clock.monotonic() + PRUNE_INTERVAL_SECONDS
        return has_more
