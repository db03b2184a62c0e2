"""Which files a database knows, although it has no record of their names."""

import pytest

from keystead.core.backup.job_directories import JobDirectory, JobRecords, compare_with_directory
from keystead.core.backup.job_names import format_name

DAY_MS = 86_400_000


def name(day, seconds=5):
    return format_name(day * DAY_MS + seconds * 1000, ".0123abcd-0-89abcdef.age")


def find_later_files(present, recorded=(), days=()):
    records = JobRecords(recorded=set(recorded), other_times=[day * DAY_MS for day in days])
    return list(compare_with_directory(JobDirectory("/backups"), present, records).later_files)


@pytest.mark.parametrize(
    ("present", "recorded", "days", "later"),
    [
        pytest.param([name(1), name(2)], [], [1, 2], [], id="files of 0.9"),
        pytest.param([name(1), name(2), name(3)], [], [1, 3], [], id="a killed job of 0.9"),
        pytest.param([name(1), name(2)], [], [1], [name(2)], id="a snapshot of 0.9"),
        pytest.param([name(1), name(1, 60)], [], [1], [name(1, 60)], id="a job just after that snapshot"),
        pytest.param([name(2)], [], [1], [name(2)], id="that snapshot's file has expired"),
        pytest.param([name(1)], [], [], [name(1)], id="a snapshot from before the first job"),
        pytest.param([name(2)], [name(1), name(3)], [2], [], id="another disk with files of 0.9"),
        pytest.param([name(2)], [name(1), name(3)], [], [name(2)], id="another disk after a revert"),
        pytest.param([name(1), name(2)], [name(1)], [2], [name(2)], id="an automatic backup at the same time"),
        pytest.param([name(1)], [name(2)], [], [], id="older than all records"),
    ],
)
def test_only_files_that_the_database_has_forgotten_are_later(present, recorded, days, later):
    assert find_later_files(present, recorded, days) == later
