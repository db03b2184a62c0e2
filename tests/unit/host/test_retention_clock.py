"""A service remembers the gaps of its clock, and its retention does not count them."""

import pytest

from keystead.core.audit.archiving import RetentionPolicy
from keystead.core.ports import LogDiskUsage
from keystead.host.retention_clock import CLOCK_HISTORY_FILE, RetentionClock
from keystead.host.system import HostDisk
from keystead.services.database.former_data import OldDataDirectory, select_expired_data_directories
from tests.unit.persistence.history.journal_cluster import Clock

DAY_MS = 86_400_000
START = Clock.time


class Service:
    def __init__(self, directory):
        self.disk, self.clock = HostDisk(directory), Clock()
        self.retention = self.open_history()
        self.pass_days(0)

    def open_history(self):
        return RetentionClock(self.disk, self.clock, START)

    def pass_days(self, *steps):
        """Return the age of something from the start, in days."""
        for days in steps:
            self.clock.time += days * DAY_MS
            self.retention.observe()
        return self.retention.measure_age(START, self.clock.now()) / DAY_MS


@pytest.fixture
def service(tmp_path):
    return Service(tmp_path)


def test_gaps_and_running_time_survive_a_restart(service):
    service.pass_days(1, 365, 1)
    service.retention = service.open_history()
    assert service.pass_days(30) == 2


def test_a_running_service_follows_a_confirmation(service):
    service.pass_days(30)
    service.open_history().confirm()
    assert service.pass_days(1) == 31


@pytest.mark.parametrize("content", [b"", b'{"seen": -1}', b'{"\xff": 1}'])
def test_a_damaged_file_confirms_nothing(service, content):
    service.pass_days(365)
    service.disk.write(CLOCK_HISTORY_FILE, content)
    service.retention = service.open_history()
    assert service.pass_days(0) == 0


def test_running_time_counts_while_the_file_cannot_be_written(service, tmp_path):
    (tmp_path / f"{CLOCK_HISTORY_FILE}.new").mkdir()
    assert service.pass_days(1, 1, 365, 1) == 3


def test_a_jump_expires_audit_files_only_on_a_full_disk(service):
    policy = RetentionPolicy(30, 0.5, service.retention.measure_age)
    assert not policy.has_expired(LogDiskUsage(1, START, 10, 90, 100), START + 365 * DAY_MS)
    assert policy.has_expired(LogDiskUsage(1, START, 90, 10, 100), START + 365 * DAY_MS)


def test_a_jump_expires_no_former_data_directory(service, tmp_path):
    copies = [OldDataDirectory(path=tmp_path, set_aside_at_ms=START, size_bytes=1)]
    assert select_expired_data_directories(copies, START + 365 * DAY_MS, 100, service.retention.measure_age) == []
