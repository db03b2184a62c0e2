"""Has the coordinator read the newest backup back. Unlike a command, it always has access to the target."""

from pathlib import Path
from typing import Final

from keystead.admin.backup.status.continuous_status import ContinuousBackupReport
from keystead.backup.state import continuous_files
from keystead.backup.state.state_files import READ_BACK_REQUEST_FILE
from keystead.errors import OperatorError
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.host.system import HostClock
from keystead.host.waiting import poll_async
from keystead.primitives import presence
from keystead.primitives.randomness import SystemRandomness

TIMEOUT_SECONDS: Final = 20
_BYTES_PER_MINUTE: Final = 10_000_000
"""Monitoring may run the check every minute, and a bucket's provider may charge for each download."""
_MAX_READING_MINUTES: Final = 120
"""The coordinator reads the backup every hour by itself, so an older reading shows that it has stopped."""
_REQUEST_BYTES: Final = 16


def request_read_back(data: Path) -> None:
    """Ask the coordinator to compare its records with the target; raises OSError."""
    request = SystemRandomness().generate_bytes(_REQUEST_BYTES).hex()
    continuous_files.write_state_file(data, READ_BACK_REQUEST_FILE, request)


def is_reading_recent(age_ms: int, backup_bytes: int) -> bool:
    """Whether the last reading of a backup still counts. A small backup is read each time."""
    return 0 <= age_ms < min(backup_bytes // _BYTES_PER_MINUTE, _MAX_READING_MINUTES) * 60_000


async def refresh_comparison(data: Path, continuous: ContinuousBackupReport | None) -> bool:
    """Return whether the coordinator's files say what the target has now, or had at a reading that still counts."""
    # In each of these states, the coordinator would not answer, and a finding says why.
    if continuous is None or continuous.failing or continuous.host_rolled_back:
        return False
    try:
        is_automatic = continuous_files.read_policy(data) and not continuous_files.read_newer_notice(data)
        catalog = continuous_files.read_catalog(data)
        if not (is_automatic and catalog and catalog.entries):
            return False
        return await _read_again(data, catalog.entries[-1].size)
    except OSError, OperatorError:  # the disk is full or read-only, or the files are another user's
        return False


async def _read_again(data: Path, backup_bytes: int) -> bool:
    earlier = continuous_files.read_target_report(data)
    if earlier is not None and is_reading_recent(HostClock().now() - earlier.time, backup_bytes):
        return True
    request_read_back(data)
    async for _ in poll_async(TIMEOUT_SECONDS, interval_seconds=0.05):
        if not presence.exists(data / COORDINATOR_SERVICE / READ_BACK_REQUEST_FILE):
            return continuous_files.read_target_report(data) != earlier
    return False
