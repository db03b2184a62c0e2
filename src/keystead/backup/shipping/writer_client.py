"""Has the backup writer turn a copy of the database into an encrypted full backup."""

import asyncio
import fcntl
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

import msgspec

from keystead.backup.shipping.shipper import run_in_thread
from keystead.backup.state import full_files, state_files
from keystead.core.ports import Clock, Disk
from keystead.errors import PeerUnavailable

START_TIMEOUT_SECONDS: Final = 60.0
MIN_WRITE_TIMEOUT_SECONDS: Final = 1800.0
_MIN_BYTES_PER_SECOND: Final = 100_000
"""The writer shows no progress, so its timeout grows with the database: by almost three hours for each gigabyte."""
_POLL_INTERVAL_SECONDS: Final = 0.2
_STATE_FILES: Final = (full_files.POLICY_FILE, full_files.CATALOG_FILE, full_files.TARGET_REPORT_FILE)


class WriterClient:
    """The coordinator's side of the directory that it shares with the writer. Methods raise KeysteadError, OSError."""

    def __init__(self, directory: Path, disk: Disk, copy_database: Callable[[Path], None], clock: Clock) -> None:
        """``disk`` is that directory. ``copy_database`` blocks until it has written a new SQLite file."""
        self.disk = disk
        self._directory = directory
        self._copy_database = copy_database
        self._clock = clock

    async def write_backup(self, backup_id: str, request: full_files.WriterRequest) -> full_files.WriterReport:
        """Copy the database, start the writer, and return its report."""
        database = self._directory / f"{backup_id}{full_files.DATABASE_SUFFIX}"
        await run_in_thread(self._copy_database, database)
        request_name = f"{backup_id}{full_files.REQUEST_SUFFIX}"
        await asyncio.to_thread(self.disk.write, request_name, msgspec.json.encode(request))
        deadline = self._clock.monotonic() + START_TIMEOUT_SECONDS
        while self.disk.read(request_name) is not None:
            if self._clock.monotonic() > deadline:
                raise PeerUnavailable(
                    "the backup writer did not start; start the unit keystead-backup.path, or the container backup"
                )
            await asyncio.sleep(_POLL_INTERVAL_SECONDS)
        deadline = self._clock.monotonic() + MIN_WRITE_TIMEOUT_SECONDS + database.stat().st_size / _MIN_BYTES_PER_SECOND
        while _is_locked(database):
            if self._clock.monotonic() > deadline:
                raise PeerUnavailable("the backup writer did not finish in time; read its log, and end its process")
            await asyncio.sleep(_POLL_INTERVAL_SECONDS)
        report_name = f"{backup_id}{full_files.REPORT_SUFFIX}"
        report = self.disk.read(report_name)
        if report is None:
            raise PeerUnavailable("the backup writer ended without a result; read its log")
        return state_files.decode_state_file(report_name, report, full_files.WriterReport)

    def locate_ciphertext(self, backup_id: str) -> Path:
        """Return the file in which the writer leaves a backup."""
        return self._directory / f"{backup_id}{full_files.CIPHERTEXT_SUFFIX}"

    def remove_leftovers(self, retained_ids: Collection[str]) -> None:
        """Delete the files of finished and interrupted attempts, except for what describes retained backups."""
        kept = {f"{backup_id}{full_files.CLOSED_KEYS_SUFFIX}" for backup_id in retained_ids}
        for path in self._directory.iterdir():
            is_state = any(name in path.name for name in _STATE_FILES)
            if not is_state and path.name not in kept:
                path.unlink(missing_ok=True)


def _is_locked(path: Path) -> bool:
    """Whether the writer is still running. It locks the copy of the database before it removes the request."""
    with path.open("rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False
