"""Runs the continuous backup while the coordinator's directory has settings for it, and reports its status."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Final

import msgspec

from keystead.backup.shipping.full_backups import FullBackups
from keystead.backup.shipping.shipper import JournalShipper, read_upload_requests
from keystead.backup.state import state_files
from keystead.backup.state.state_files import BackupFailure, BackupProgress, BackupSettings
from keystead.backup.target.targets import describe_failure
from keystead.core import metrics
from keystead.core.backup.health import BackupFault, list_backup_faults
from keystead.core.common_metrics import Sample
from keystead.core.failures import classify_backup_error, parse_code
from keystead.core.ports import Clock, Disk
from keystead.errors import FormatError, KeysteadError
from keystead.host.newer_users import FirstRoundSignal
from keystead.primitives.digest import sha256
from keystead.services.coordinator.installation.coordinator import EventLogger

SHIP_INTERVAL_SECONDS: Final = 5.0
POLL_INTERVAL_SECONDS: Final = 0.5
"""How often to reread the settings that ``keystead`` commands write, so that changes apply without a restart."""
FINAL_UPLOAD_TIMEOUT_SECONDS: Final = 3.0
"""Shorter than the time after which ``keystead up`` kills a service that it is stopping."""


class ContinuousBackup:
    """The continuous backup of one host, which may be switched on, off or to another target at any time."""

    def __init__(
        self,
        disk: Disk,
        build_shipper: Callable[[BackupSettings], Awaitable[JournalShipper]],
        clock: Clock,
        report: EventLogger,
        full_backups: FullBackups | None = None,
        *,
        is_database_shared: bool = False,
        first_round: FirstRoundSignal | None = None,
    ) -> None:
        """``disk`` is the coordinator's directory."""
        self._first_round = first_round
        self._disk = disk
        self._build_shipper = build_shipper
        self._clock = clock
        self._report = report
        self._full_backups = full_backups
        self._is_database_shared = is_database_shared
        self._is_up_to_date = False
        self._compared_shipper: JournalShipper | None = None
        """The shipper, if its last round has compared this host with the target and found no lost changes."""
        self.has_compared = False
        """Whether any round since the start has done so, or there was no target to compare with."""
        self._settings: bytes | None = None
        self._complete_at_start = 0
        self._failure: BackupFailure | None = None
        """That of the last round."""
        self._has_ended_round = False
        self._shipper: JournalShipper | None = None
        self._upload_lock = asyncio.Lock()

    def collect_samples(self) -> Iterator[Sample]:
        """Yield the metrics; there are none while continuous backup is off."""
        if self._settings is None:
            return
        shipper = self._shipper
        complete_at = self._complete_at_start if shipper is None else shipper.complete_at
        yield metrics.CONTINUOUS_BACKUP_LAG_METRIC.sample(max(self._clock.now() - complete_at, 0) / 1000)
        yield metrics.CONTINUOUS_BACKUP_FAILING_METRIC.sample(self._failure is not None)
        yield metrics.FULL_BACKUP_NEEDED_METRIC.sample(shipper is not None and shipper.needs_full_backup)
        yield metrics.HOST_ROLLBACK_DETECTED_METRIC.sample(shipper is not None and shipper.was_rolled_back)
        if self._full_backups is not None:
            yield from self._full_backups.collect_samples()

    def list_faults(self) -> list[BackupFault] | None:
        """Return what is wrong with the backups; None while they are off, or the target has not been tried."""
        code = None if self._failure is None else parse_code(self._failure.code)
        faults = list_backup_faults(self.collect_samples(), code)
        if not faults and not self._has_ended_round:
            return None
        return faults if self._read(state_files.FAILED_DRILL_FILE) is None else [*faults, BackupFault.DRILL_FAILED]

    async def run(self) -> None:
        """Run the continuous backup according to its current settings, until cancelled."""
        while True:
            settings = self._read(state_files.SETTINGS_FILE)
            self._settings = settings
            self.has_compared |= settings is None
            if settings is None and self._first_round is not None:
                await self._first_round.switch_off()
            self._complete_at_start = self._read_last_up_to_date_time()
            self._shipper, self._failure, self._has_ended_round = None, None, False
            self._is_up_to_date = False
            self._compared_shipper = None
            # Upload in separate tasks, so that new settings can cancel an upload even if the target hangs.
            tasks = [] if settings is None else [asyncio.create_task(self._ship_forever(settings))]
            if tasks and self._full_backups is not None:
                rounds = self._full_backups.run(lambda: self._compared_shipper, lambda: self._is_up_to_date)
                tasks.append(asyncio.create_task(rounds))
            try:
                # A cancellation that leaks out of a library ends a task without an error. Both then start again.
                while self._read(state_files.SETTINGS_FILE) == settings and not any(task.done() for task in tasks):  # noqa: ASYNC110 - another process writes it
                    await asyncio.sleep(POLL_INTERVAL_SECONDS)
            finally:
                for task in tasks:
                    task.cancel()

    async def ship_remaining_changes(self) -> None:
        """Bring the target up to date before the coordinator exits, or log why that failed."""
        if self._settings is None:
            return
        settings = self._settings
        try:
            async with asyncio.timeout(FINAL_UPLOAD_TIMEOUT_SECONDS):
                while not await self._upload_next_segment(settings, is_final=True):
                    pass
                await self._publish_report()
        except Exception as error:  # noqa: BLE001 - whatever a target provokes, the coordinator must still stop
            self._report("continuous_backup_incomplete", reason=describe_failure(error))

    async def _ship_forever(self, settings: bytes) -> None:
        while True:
            requests = read_upload_requests(self._disk)
            has_backlog = False
            failure = None
            try:
                has_backlog = not await self._upload_next_segment(settings) or await self._check_for_gap()
            except Exception as error:  # noqa: BLE001 - whatever a target provokes, the next round must still run
                failure = BackupFailure(sha256(settings), describe_failure(error), classify_backup_error(error))
                self._report("continuous_backup_failed", reason=failure.reason)
            if self._first_round is not None:
                await self._first_round.announce()
            self._failure, self._has_ended_round = failure, True
            self._is_up_to_date = failure is None and not has_backlog
            await self._publish_failure(failure)
            await self._publish_report()
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_INTERVAL_SECONDS if has_backlog else SHIP_INTERVAL_SECONDS):
                    await self._wait_for_request(requests)

    async def _upload_next_segment(self, settings: bytes, *, is_final: bool = False) -> bool:
        async with self._upload_lock:
            if self._shipper is None:
                decoded = state_files.decode_state_file(state_files.SETTINGS_FILE, settings, BackupSettings)
                self._shipper = await self._build_shipper(decoded)
            shipper = self._shipper
            try:
                return await shipper.upload_next_segment(is_final=is_final)
            finally:
                self._compared_shipper = None
                await shipper.check_if_full_backup_is_needed()
                # New settings cancel a round, which then ends after its shipper was replaced.
                if shipper.continues_target and shipper is self._shipper:
                    self._compared_shipper = shipper
                    self.has_compared = True

    async def _check_for_gap(self) -> bool:
        return self._shipper is not None and await self._shipper.check_for_gap()

    async def _publish_report(self) -> None:
        shipper = self._shipper
        if self._is_database_shared and shipper is not None and self._full_backups is not None:
            with suppress(KeysteadError):  # the other hosts notice an old report
                recipients = self._full_backups.list_working_recipients(shipper)
                await shipper.publish_report(
                    recipients, is_proved=self._full_backups.is_last_backup_proved, backups=self._full_backups.entries
                )

    async def _publish_failure(self, failure: BackupFailure | None) -> None:
        """Store the outcome of a round where commands can read it."""
        content = None if failure is None else msgspec.json.encode(failure)
        if content == self._read(state_files.FAILURE_FILE):
            return
        with suppress(OSError):  # the log and the metrics report the failure too
            if content is None:
                await asyncio.to_thread(self._disk.remove, state_files.FAILURE_FILE)
            else:
                await asyncio.to_thread(self._disk.write, state_files.FAILURE_FILE, content)

    async def _wait_for_request(self, earlier: dict[str, bytes | None]) -> None:
        while read_upload_requests(self._disk) == earlier:  # noqa: ASYNC110 - another process writes it
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    def _read_last_up_to_date_time(self) -> int:
        """Return when the target was last up to date, so that a restart does not hide the backup's lag."""
        content = self._read(state_files.PROGRESS_FILE) or b""
        try:
            return state_files.decode_state_file(state_files.PROGRESS_FILE, content, BackupProgress).complete_at
        except FormatError:
            return self._clock.now()

    def _read(self, name: str) -> bytes | None:
        """Return a state file's content.

        An unreadable file is treated as damaged, not missing, so that it is reported.
        """
        try:
            return self._disk.read(name)
        except OSError:
            return b""
