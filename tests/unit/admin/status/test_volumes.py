"""When a filling disk fails the check, through the real monitor on a simulated file system."""

from types import SimpleNamespace

import pytest

from keystead.admin.status.volumes import describe_space, find_space_problems, list_volumes
from keystead.core.disk_growth import READING_INTERVAL_MS
from keystead.host import volume_monitor

GB = 10**9
INODES = 100_000
READINGS_PER_DAY = 96


class Disk:
    """20 GB with a system of 3 GB, on which a module and a coordinator run."""

    def __init__(self, directory):
        self.size, self.other, self.trail, self.inodes, self.time = 20 * GB, 3 * GB, 1, INODES, 0
        self.has_archive = False
        self.directory = directory
        self.monitors = {"coordinator": volume_monitor.VolumeMonitor(directory, self)}
        self.start_module()

    def start_module(self):
        self.monitors["module"] = volume_monitor.VolumeMonitor(
            self.directory, self, lambda: self.trail * self.has_archive
        )

    def now(self):
        return self.time

    @property
    def free(self):
        return self.size - self.other - self.trail

    def statvfs(self, _path):
        return SimpleNamespace(f_blocks=self.size, f_bavail=self.free, f_frsize=1, f_files=INODES, f_favail=self.inodes)

    def advance(self, trail_per_day=0, other_per_day=0):
        """Let a quarter of an hour pass, and return the problems."""
        self.time += READING_INTERVAL_MS
        self.other += other_per_day // READINGS_PER_DAY
        self.trail += trail_per_day // READINGS_PER_DAY
        if self.has_archive:
            self.trail = min(self.trail, (self.size - self.other) // 2)
        (self.volume,) = list_volumes({name: monitor.collect_samples() for name, monitor in self.monitors.items()})
        return [problem.what for problem in find_space_problems([self.volume])]


@pytest.fixture
def disk(tmp_path, monkeypatch):
    disk = Disk(tmp_path)
    monkeypatch.setattr(volume_monitor, "os", disk)
    return disk


@pytest.mark.parametrize("busy_readings", [READINGS_PER_DAY, 4], ids=["all day", "a nightly job"])
def test_without_an_archive_the_check_fails_throughout_the_last_week(disk, busy_readings):
    disk.time = -READINGS_PER_DAY // 2 * READING_INTERVAL_MS
    verdicts = []
    while disk.free > 0:
        is_busy = disk.time // READING_INTERVAL_MS % READINGS_PER_DAY < busy_readings
        verdicts.append(disk.advance(is_busy * GB * READINGS_PER_DAY // busy_readings))
    assert all(verdicts[-7 * READINGS_PER_DAY :])
    assert not verdicts[3 * READINGS_PER_DAY]
    assert "will be full in about" in verdicts[-7 * READINGS_PER_DAY][0]
    assert "is full" in verdicts[-1][0]


def test_a_trail_that_retention_limits_never_fails_the_check(disk):
    disk.has_archive = True
    disk.other = 15 * GB
    for reading in range(5 * READINGS_PER_DAY):
        if reading == 9:
            disk.start_module()
        assert not disk.advance(10 * GB)
    assert describe_space(disk.volume) == "2.3 GiB of 18.6 GiB free, not filling"


def test_retention_does_not_hide_other_growth(disk):
    disk.has_archive = True
    verdicts = []
    while disk.free > 1:
        verdicts.append(disk.advance(GB, GB // 2))
    assert all(verdicts[-7 * READINGS_PER_DAY :])


def test_a_zfs_pool_that_other_datasets_fill_is_forecast(disk):
    verdicts = []
    while disk.free > 0:
        disk.size -= GB // READINGS_PER_DAY
        verdicts.append(disk.advance())
    assert all(verdicts[-7 * READINGS_PER_DAY :])


@pytest.mark.parametrize(("start", "length"), [(1, 2), (30, 2), (30, 8), (300, 8)])
def test_a_download_that_spans_readings_is_no_trend(disk, start, length):
    for reading in range(start + 3 * READINGS_PER_DAY):
        disk.other += 8 * GB // length * (start <= reading < start + length)
        assert not disk.advance()


def test_one_large_copy_is_no_trend(disk):
    for reading in range(READINGS_PER_DAY):
        disk.other += 5 * GB * (reading == 2)
        assert not disk.advance()


@pytest.mark.parametrize("jump_days", [-365, 365])
def test_growth_is_measured_anew_after_a_jump_of_the_clock(disk, jump_days):
    for _ in range(2):
        assert [bool(disk.advance(5 * GB)) for _ in range(4)] == [False, False, False, True]
        disk.time += jump_days * 86_400_000


def test_low_space_and_a_lack_of_inodes_need_no_history(disk):
    disk.other = 19 * GB
    assert "low on space" in disk.advance()[0]
    disk.other, disk.inodes = 0, 30
    assert "running out of inodes (30 of 100,000 free)" in disk.advance()[0]
    disk.inodes = 0
    assert "is full" in disk.advance()[-1]


def test_inodes_are_forecast_a_week_ahead(disk):
    verdicts = []
    while disk.inodes:
        disk.inodes -= 100
        verdicts.append(disk.advance())
    assert all(verdicts[-7 * READINGS_PER_DAY :])
    assert not any(verdicts[: 2 * READINGS_PER_DAY])
