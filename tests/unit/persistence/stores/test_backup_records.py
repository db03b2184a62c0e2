"""The rows about recovery keys and extra copies work on every engine."""

from functools import partial
from pathlib import Path

from keystead.core.backup.last_backups import BackupSecrets
from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.stores import drill_log, recovery_key_dates


def test_dates_are_kept_also_when_the_first_setup_has_none(repository):
    for dates in ({}, {"a": 1_800_000_000_000, "unknown": 0}, {"a": 5, "b": 7}):
        run_on_database(repository, partial(recovery_key_dates.write_dates, dates=dates))
    assert run_on_database(repository, recovery_key_dates.read_dates) == {"a": 1_800_000_000_000, "b": 7}


def test_extra_copies_are_read_with_their_directory(repository):
    copies = [BackupSecrets("copy.age", 1, has_way_back=True)]
    run_on_database(repository, lambda database: drill_log.write_job_backups(database, "ab", Path("/disk"), copies))
    assert run_on_database(repository, drill_log.read_backups_by_directory) == {"/disk": copies}
