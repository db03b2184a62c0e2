"""Takes a full backup whenever one is due, reads the stored ones back, and deletes those that have expired.

This process never sees the content of a backup: the backup writer encrypts it (``spec/encrypted-backups.md``).
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.backup.shipping import target_check
from keystead.backup.shipping.gaps import PASS_INTERVAL_SECONDS
from keystead.backup.shipping.shipper import (
    JournalShipper,
    JournalShipperDependencies,
    run_in_thread,
)
from keystead.backup.shipping.writer_client import WriterClient
from keystead.backup.state import full_files, state_files
from keystead.backup.state.drill_facts import select_own_drills
from keystead.backup.state.full_files import Catalog
from keystead.backup.state.state_files import BackupSettings
from keystead.backup.target.earlier_streams import delete_earlier_backup
from keystead.backup.target.full_store import VERSIONING_REASON, FullBackupStore
from keystead.backup.target.targets import describe_failure, is_lack_of_space
from keystead.core import metrics
from keystead.core.backoff import Backoff
from keystead.core.backup import catalog as backup_catalog
from keystead.core.backup.catalog import BackupEntry, BackupPolicy, Proof
from keystead.core.backup.comparison import Verdict
from keystead.core.backup.drills import Drill
from keystead.core.backup.earlier_backups import EarlierBackup, select_expired_earlier_backups
from keystead.core.backup.segments import SegmentChain, derive_stream_id
from keystead.core.clock_gaps import AgeMeter, measure_clock_age
from keystead.core.common_metrics import Sample
from keystead.core.failures import FailureCode, classify_backup_error
from keystead.errors import ChangesMissing, ChangesStopped, FormatError, KeysteadError, PeerUnavailable
from keystead.persistence.domain import backups
from keystead.persistence.history.lost_changes import summarize_losses
from keystead.persistence.stores.drill_log import read_drill_log

POLL_INTERVAL_SECONDS: Final = 0.5
EXISTENCE_CHECK_INTERVAL_SECONDS: Final = 10.0
_FIRST_RETRY_SECONDS: Final = 5.0
_MAX_RETRY_SECONDS: Final = 3600.0
_BACKUP_ID_BYTES: Final = 16


class FullBackups:
    """The automatic full backups of one host, which are off until ``keystead backup setup`` writes a policy."""

    def __init__(
        self,
        writer: WriterClient,
        open_store: Callable[[BackupSettings], FullBackupStore],
        context: JournalShipperDependencies,
        measure_age: AgeMeter = measure_clock_age,
    ) -> None:
        self._measure_age = measure_age
        self._writer = writer
        self._open_store = open_store
        self._context = context
        self._catalog: Catalog | None = None
        self._checked_chain: SegmentChain | None = None
        self._is_newest_present = False
        self._reverted_at = 0
        self._has_diverged = False
        self._tried_ids: set[str] = set()
        """The backups that had expired at the last attempt to delete any. The hourly check tries them again."""
        self._reset_schedule()

    def _reset_schedule(self) -> None:
        self._next_check = self._next_existence_check = self._next_attempt = self._context.clock.monotonic()
        self._retries = Backoff(_FIRST_RETRY_SECONDS, _MAX_RETRY_SECONDS)

    def collect_samples(self) -> Iterator[Sample]:
        """Yield the metrics; there are none while automatic backups are off."""
        if self._catalog is not None:
            is_unusable = any(not entry.is_usable for entry in self._catalog.entries[-1:])
            yield metrics.FULL_BACKUP_FAILING_METRIC.sample(
                is_unusable or self._has_diverged or bool(self._catalog.failure)
            )

    @property
    def entries(self) -> tuple[BackupEntry, ...]:
        """The backups in the catalog, oldest first."""
        return () if self._catalog is None else self._catalog.entries

    @property
    def is_last_backup_proved(self) -> bool:
        """Whether the last backup has opened its keys with its own root secrets."""
        return self._catalog is not None and any(entry.proof is Proof.PROVED for entry in self._catalog.entries[-1:])

    def list_working_recipients(self, shipper: JournalShipper) -> tuple[str, ...]:
        """Return the recovery keys that open the last backup; none if that is unusable, or the next one has failed."""
        if self._read(full_files.POLICY_FILE, BackupPolicy) is None:
            return ()
        catalog = self._get_catalog(shipper)
        if catalog.failure or not catalog.entries or not catalog.entries[-1].is_usable:
            return ()
        return catalog.entries[-1].recipients

    async def run(self, get_shipper: Callable[[], JournalShipper | None], is_up_to_date: Callable[[], bool]) -> None:
        """Run until cancelled. ``get_shipper`` returns the continuous backup while the target shows no lost changes."""
        self._catalog = previous_policy = None
        while True:
            policy = self._read(full_files.POLICY_FILE, BackupPolicy)
            if policy != previous_policy:
                self._reset_schedule()
                previous_policy = policy
            shipper = get_shipper()
            if policy is not None and shipper is not None and self._context.clock.monotonic() >= self._next_attempt:
                try:
                    await self.run_round(shipper, policy, is_up_to_date=is_up_to_date())
                except Exception as error:  # noqa: BLE001 - whatever a target provokes, the next round must still run
                    # If the next round makes room, an operator who waits for this backup still gets it.
                    can_make_room = is_lack_of_space(error) and self._is_expiry_due(shipper, policy)
                    if shipper.was_rolled_back or not can_make_room:
                        await self._report_failure(shipper, policy, error)
            elif policy is not None and shipper is not None:
                await self._watch_newest_backup(shipper)
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    async def run_round(self, shipper: JournalShipper, policy: BackupPolicy, *, is_up_to_date: bool = True) -> None:
        """Do whatever is due; raises KeysteadError or OSError.

        Backups expire even while the target is not up to date, because it may be too full to accept a segment.
        """
        if shipper.is_behind:
            return  # the recipients, the choice of root secrets or the retention may be outdated
        # A new chain can mean that the target has lost segments, and then it may have lost full backups too.
        chain = shipper.chain
        is_check_due = chain != self._checked_chain or self._context.clock.monotonic() >= self._next_check
        is_expiry_due = self._is_expiry_due(shipper, policy)
        if (await self._is_catalog_in_doubt(shipper) or is_check_due or is_expiry_due) and not shipper.was_rolled_back:
            # A damaged backup must not count among those that retention keeps.
            await self._compare_with_target(shipper, reads_all=is_expiry_due)
            self._checked_chain = chain
            await self._delete_expired(shipper, policy)
            self._next_check = self._context.clock.monotonic() + PASS_INTERVAL_SECONDS
        if not is_up_to_date:
            return
        reason = await self._explain_why_due(shipper, policy)
        if not reason:
            await self._save(replace(self._get_catalog(shipper), failure="", failed_order=""))
            return
        try:
            is_taken = await self._take_backup(shipper, policy)
        finally:
            self._remove_leftovers(shipper)
        if not is_taken:
            return
        catalog = self._get_catalog(shipper)
        # Missing backups may have come back with the target, and must not expire as lost.
        has_doubts = catalog.uploads or shipper.was_rolled_back or any(entry.is_damaged for entry in catalog.entries)
        if (is_expiry_due := self._is_expiry_due(shipper, policy)) or has_doubts:
            await self._compare_with_target(shipper, reads_all=is_expiry_due)
        await self._delete_expired(shipper, policy)
        await shipper.check_if_full_backup_is_needed()
        is_resolved = await self._explain_why_due(shipper, policy) != reason
        if is_resolved and self._get_catalog(shipper).entries[-1].is_usable:
            self._retries.reset()
        else:  # without a pause, a lasting fault would fill the target
            self._pause()

    async def _watch_newest_backup(self, shipper: JournalShipper) -> None:
        """Keep the catalog true while the next backup is delayed, because ``keystead status`` relies on it."""
        with suppress(Exception):  # the next round reports a fault of the target
            if not shipper.was_rolled_back and await self._is_catalog_in_doubt(shipper):
                await self._compare_with_target(shipper)

    async def _is_catalog_in_doubt(self, shipper: JournalShipper) -> bool:
        return await self._has_newest_backup_come_or_gone(shipper) or self._read_request() is not None

    def _read_request(self) -> bytes | None:
        """Return the request with which a command asks for a comparison with the target, if there is one."""
        with suppress(OSError):  # the hourly comparison works without it
            return self._context.disk.read(state_files.READ_BACK_REQUEST_FILE)
        return None

    async def _has_newest_backup_come_or_gone(self, shipper: JournalShipper) -> bool:
        """Look for the file much more often than it is read back. Without it, no segment can be restored."""
        entries = self._get_catalog(shipper).entries
        now = self._context.clock.monotonic()
        if not entries or now < self._next_existence_check:
            return False
        self._next_existence_check = now + EXISTENCE_CHECK_INTERVAL_SECONDS
        with suppress(KeysteadError, OSError):  # an unreachable target does not mean that a backup is lost
            was_present = self._is_newest_present
            self._is_newest_present = await run_in_thread(self._open_store(shipper.settings).exists, entries[-1])
            if entries[-1].is_damaged:
                return self._is_newest_present and not was_present
            return not self._is_newest_present
        return False

    async def _explain_why_due(self, shipper: JournalShipper, policy: BackupPolicy) -> str:
        last = next(reversed(self._get_catalog(shipper).entries), None)
        if policy.order and (last is None or last.order != policy.order):
            return "an operator has asked for one"
        # A backup of a host that has gone back in time would hide the newer data from a restore.
        if shipper.was_rolled_back:
            return ""
        if shipper.needs_full_backup:
            await shipper.check_if_full_backup_is_needed()  # the flag may be older than the last backup
        if shipper.needs_full_backup:
            return "the continuous backup needs one"
        if last is not None and last.stream_id != derive_stream_id(shipper.settings.stream_key):
            last = None
        version = shipper.files.read_domain_state().version
        return backup_catalog.explain_why_due(last, policy, version, self._context.clock.now())

    async def _take_backup(self, shipper: JournalShipper, policy: BackupPolicy) -> bool:
        """Take and store a backup; return False if a change of the domain has interrupted it."""
        if await summarize_losses(self._context.database) is not None:
            raise ChangesMissing("committed changes are missing from the database: run `keystead repository losses`")
        is_incidental = policy.order.startswith(backup_catalog.INCIDENTAL_ORDER_PREFIX)
        if shipper.was_rolled_back and is_incidental:
            raise ChangesStopped(
                "this host has gone back in time, and would hide the newer data: see `keystead status`"
            )
        catalog = self._get_catalog(shipper)
        self._remove_leftovers(shipper)
        store = self._open_store(shipper.settings)
        # Read this first, so that the copy contains everything that was shipped before this point.
        start = shipper.starting_point
        stream_id = derive_stream_id(start.stream_key)
        name = await run_in_thread(
            store.choose_name, stream_id, start.segment.number, catalog.entries + catalog.uploads
        )
        backup_id = self._context.randomness.generate_bytes(_BACKUP_ID_BYTES).hex()
        request = full_files.WriterRequest(name, self._context.clock.now(), shipper.files.hash_domain_files(), start)
        writing = asyncio.create_task(self._writer.write_backup(backup_id, request))
        try:
            while not writing.done():
                await self._watch_newest_backup(shipper)
                await asyncio.wait([writing], timeout=POLL_INTERVAL_SECONDS)
        finally:
            writing.cancel()
        report, catalog = writing.result(), self._get_catalog(shipper)
        if report.failure:
            raise PeerUnavailable(report.failure)
        if report.entry is None:
            return False
        is_on_host = await run_in_thread(shipper.files.is_lost_with_host, shipper.settings.target)
        entry = replace(report.entry, order=policy.order, is_on_host=is_on_host)
        await self._save(replace(catalog, uploads=(*catalog.uploads, entry)))
        await shipper.run_upload(store.upload, entry, self._writer.locate_ciphertext(backup_id))
        last = next(reversed(catalog.entries), None)
        is_ordered = not is_incidental and policy.order != ("" if last is None else last.order)
        await self._record(entry, report.record, permits_drop=entry.has_way_back and (is_ordered or not is_on_host))
        await self._save(replace(catalog, entries=(*catalog.entries, entry), failure="", failed_order=""))
        return True

    async def _record(
        self, entry: BackupEntry, record: state_files.FullBackupRecord | None, *, permits_drop: bool
    ) -> None:
        if entry.proof is Proof.FAILED:
            self._context.report("full_backup_failed", reason=entry.problem)
        else:
            await backups.record_encrypted_backup(self._context.database, entry, permits_drop=permits_drop)
        content = msgspec.json.encode(record)
        await asyncio.to_thread(self._context.disk.write, state_files.LAST_FULL_BACKUP_FILE, content)

    async def _compare_with_target(self, shipper: JournalShipper, *, reads_all: bool = False) -> None:
        request = self._read_request()
        try:
            await self._record_comparison(shipper, reads_all=reads_all)
        finally:
            # A later request stays, because the target may have changed after it was read.
            if request is not None and request == self._read_request():
                self._context.disk.remove(state_files.READ_BACK_REQUEST_FILE)

    async def _record_comparison(self, shipper: JournalShipper, *, reads_all: bool) -> None:
        catalog = self._get_catalog(shipper)
        earlier = self._read(full_files.TARGET_REPORT_FILE, full_files.TargetReport)
        store = self._open_store(shipper.settings)
        report = await target_check.examine_target(catalog, earlier, store, shipper, self._context, reads_all=reads_all)
        for entry in catalog.entries:
            if not entry.is_damaged and report.comparison.files[entry.path] is not Verdict.AS_RECORDED:
                self._context.report("full_backup_lost", file=entry.path)
        if report.comparison.has_diverged and not self._has_diverged:
            self._context.report(
                "full_backup_failed", reason="the target has a competing history: see `keystead status`"
            )
        self._has_diverged = report.comparison.has_diverged
        _, self._reverted_at = await read_drill_log(self._context.database)
        await self._save(target_check.apply_verdicts(catalog, report.comparison.files, report.time))
        try:
            await asyncio.to_thread(self._writer.disk.write, full_files.TARGET_REPORT_FILE, msgspec.json.encode(report))
        except OSError as error:
            if not is_lack_of_space(error):  # if the target is on the same disk, only expiry makes room
                raise

    def _remove_leftovers(self, shipper: JournalShipper) -> None:
        catalog = self._get_catalog(shipper)
        self._writer.remove_leftovers([entry.id for entry in (*catalog.entries, *catalog.uploads)])

    def _is_expiry_due(self, shipper: JournalShipper, policy: BackupPolicy) -> bool:
        expired = {entry.id for entry in self._select_expired(shipper, policy)}
        expired.update(backup.path for backup in self._select_expired_earlier(shipper, policy))
        return not expired <= self._tried_ids

    def _read_drills(self, shipper: JournalShipper, policy: BackupPolicy) -> Sequence[Drill]:
        drills: list[Drill] = []
        with suppress(OSError):  # without them, more backups stay
            drills = shipper.read_state_file(state_files.DRILLS_FILE, list[Drill]) or []
        return select_own_drills(drills, policy, self._reverted_at)

    def _select_expired_earlier(self, shipper: JournalShipper, policy: BackupPolicy) -> list[EarlierBackup]:
        """Return the expired backups from before a restore, unless the original may have gone on."""
        earlier = shipper.files.read_backups_that_may_expire()
        report = self._read(full_files.TARGET_REPORT_FILE, full_files.TargetReport) if earlier else None
        if report is None or report.comparison.has_diverged or shipper.was_rolled_back:
            return []
        present = [backup for backup in earlier if backup.path in report.comparison.files]
        entries, drills = self._get_catalog(shipper).entries, self._read_drills(shipper, policy)
        now = self._context.clock.now()
        return select_expired_earlier_backups(present, entries, policy, drills, now, self._measure_age)

    def _select_expired(self, shipper: JournalShipper, policy: BackupPolicy) -> list[BackupEntry]:
        entries = self._get_catalog(shipper).entries
        # The target may only be unmounted, and nobody would ever delete a backup that the catalog has forgotten.
        if all(entry.is_damaged for entry in entries):
            return []
        now = self._context.clock.now()
        kept = backup_catalog.select_kept(entries, self._read_drills(shipper, policy))
        expired = backup_catalog.select_expired(entries, policy, now, kept, self._measure_age)
        if shipper.needs_space and not expired:
            # Backups must go on even before the clock is confirmed. It may be wrong, so give up one at a time.
            return backup_catalog.select_expired(entries, policy, now, kept)[:1]
        return expired

    async def _delete_expired(self, shipper: JournalShipper, policy: BackupPolicy) -> None:
        catalog = replace(self._get_catalog(shipper), retention_failure="")
        store = self._open_store(shipper.settings)
        with suppress(KeysteadError, OSError):  # the backup may be lost, and must then still be replaced
            for newest in catalog.entries[-1:]:
                if await run_in_thread(store.keeps_deleted_versions, newest):
                    code = FailureCode.BUCKET_VERSIONED
                    catalog = replace(catalog, retention_failure=VERSIONING_REASON, retention_failure_code=code)
        expired_entries = self._select_expired(shipper, policy)
        for expired in expired_entries:
            retained = tuple(entry for entry in catalog.entries if entry != expired)
            try:
                with suppress(FileNotFoundError):  # the directory of an earlier stream is gone
                    await run_in_thread(store.delete, expired, retained)
            except (KeysteadError, OSError) as error:
                code = classify_backup_error(error)
                catalog = replace(catalog, retention_failure=describe_failure(error), retention_failure_code=code)
                if await run_in_thread(store.has_leftovers, expired, retained):
                    continue
            catalog = replace(catalog, entries=retained)
        shipper.needs_space = False
        self._tried_ids = {entry.id for entry in expired_entries}
        await self._save(catalog)
        await self._delete_expired_earlier(shipper, policy)

    async def _delete_expired_earlier(self, shipper: JournalShipper, policy: BackupPolicy) -> None:
        expired = self._select_expired_earlier(shipper, policy)
        self._tried_ids.update(backup.path for backup in expired)
        for backup in expired:
            directory = self._context.open_stream(shipper.settings, backup.path.partition("/")[0])
            try:
                await run_in_thread(delete_earlier_backup, directory, backup)
            except (KeysteadError, OSError) as error:
                reason, code = describe_failure(error), classify_backup_error(error)
                catalog = self._get_catalog(shipper)
                await self._save(replace(catalog, retention_failure=reason, retention_failure_code=code))
        if expired:  # commands name these backups as long as the comparison does
            await self._compare_with_target(shipper)

    async def _report_failure(self, shipper: JournalShipper, policy: BackupPolicy, error: Exception) -> None:
        reason, code = describe_failure(error), classify_backup_error(error)
        self._context.report("full_backup_failed", reason=reason)
        self._pause()
        with suppress(OSError):  # the log and the metrics report the failure too
            catalog = self._get_catalog(shipper)
            await self._save(replace(catalog, failure=reason, failure_code=code, failed_order=policy.order))

    def _pause(self) -> None:
        self._next_attempt = self._context.clock.monotonic() + self._retries.next_delay()

    def _get_catalog(self, shipper: JournalShipper) -> Catalog:
        if self._catalog is None:
            stored = self._read(full_files.CATALOG_FILE, Catalog)
            if stored is None or not stored.belongs_to(self._context.origin, shipper.settings.target_id):
                stored = Catalog(self._context.origin, shipper.settings.target_id)
            self._catalog = stored
        return self._catalog

    async def _save(self, catalog: Catalog) -> None:
        if catalog != self._catalog:
            self._catalog = catalog
            await asyncio.to_thread(self._writer.disk.write, full_files.CATALOG_FILE, msgspec.json.encode(catalog))

    def _read[T](self, name: str, kind: type[T]) -> T | None:
        """Return a file's content; None if it is missing or damaged, which ``keystead status`` reports."""
        with suppress(FormatError, OSError):
            return state_files.decode_state_file(name, self._writer.disk.read(name) or b"", kind)
        return None
