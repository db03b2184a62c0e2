"""Runs the continuous backup while the coordinator's directory has settings for it, and reports its status."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Final

from keystead.core import metrics
from keystead.core.ports import Clock, Disk
from keystead.errors import FormatError, KeysteadError
from keystead.services.coordinator.continuous_backup import state_files
from keystead.services.coordinator.continuous_backup.shipper import JournalShipper
from keystead.services.coordinator.continuous_backup.state_files import BackupProgress, BackupSettings
from keystead.services.coordinator.installation.coordinator import EventLogger

SHIP_INTERVAL_SECONDS: Final = 5.0
POLL_INTERVAL_SECONDS: Final = 0.5
"""How often to reread the settings that ``keystead`` commands write, so that changes apply without a restart."""


class ContinuousBackup:
    """The continuous backup of one host, which may be switched on, off or to another target at any time."""

    def __init__(
        self,
        disk: Disk,
        build_shipper: Callable[[BackupSettings], Awaitable[JournalShipper]],
        clock: Clock,
        report: EventLogger,
    ) -> None:
        """``disk`` is the coordinator's directory."""
        self._disk = disk
        self._build_shipper = build_shipper
        self._clock = clock
        self._report = report
        self._is_enabled = False
        self._complete_at_start = 0
        self._is_failing = False
        self._shipper: JournalShipper | None = None

    def collect_samples(self) -> Iterator[metrics.Sample]:
        """Yield the metrics; there are none while continuous backup is off."""
        if not self._is_enabled:
            return
        shipper = self._shipper
        complete_at = self._complete_at_start if shipper is None else shipper.complete_at
        yield metrics.CONTINUOUS_BACKUP_LAG_METRIC.sample(max(self._clock.now() - complete_at, 0) / 1000)
        yield metrics.CONTINUOUS_BACKUP_FAILING_METRIC.sample(self._is_failing)
        yield metrics.FULL_BACKUP_NEEDED_METRIC.sample(shipper is not None and shipper.needs_full_backup)
        yield metrics.HOST_ROLLBACK_DETECTED_METRIC.sample(shipper is not None and shipper.was_rolled_back)

    async def run(self) -> None:
        """Run the continuous backup according to its current settings, until cancelled."""
        while True:
            settings = self._read(state_files.SETTINGS_FILE)
            self._is_enabled, self._complete_at_start = settings is not None, self._read_last_up_to_date_time()
            self._shipper, self._is_failing = None, False
            # Upload in a separate task, so that new settings can cancel the upload even if the target hangs.
            shipping = None if settings is None else asyncio.create_task(self._ship_forever(settings))
            try:
                await self._wait_for_change(state_files.SETTINGS_FILE, settings)
            finally:
                if shipping is not None:
                    shipping.cancel()

    async def _ship_forever(self, settings: bytes) -> None:
        while True:
            last_full_backup = self._read(state_files.LAST_FULL_BACKUP_FILE)
            try:
                has_backlog = not await self._upload_next_segment(settings)
            except Exception as error:  # noqa: BLE001 - whatever a target provokes, the next round must still run
                is_expected = isinstance(error, KeysteadError | OSError)
                self._report("continuous_backup_failed", reason=str(error) if is_expected else type(error).__name__)
                self._is_failing, has_backlog = True, False
            else:
                self._is_failing = False
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_INTERVAL_SECONDS if has_backlog else SHIP_INTERVAL_SECONDS):
                    await self._wait_for_change(state_files.LAST_FULL_BACKUP_FILE, last_full_backup)

    async def _upload_next_segment(self, settings: bytes) -> bool:
        if self._shipper is None:
            decoded = state_files.decode_state_file(state_files.SETTINGS_FILE, settings, BackupSettings)
            self._shipper = await self._build_shipper(decoded)
        try:
            return await self._shipper.upload_next_segment()
        finally:
            await self._shipper.check_if_full_backup_is_needed()

    async def _wait_for_change(self, name: str, content: bytes | None) -> None:
        while self._read(name) == content:  # noqa: ASYNC110 - another process writes it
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
