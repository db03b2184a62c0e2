"""The rows about extra copies work on every engine."""

from pathlib import Path

from keystead.core.backup.last_backups import BackupSecrets
from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.stores import drill_log


def test_extra_copies_are_read_with_their_directory(repository):
    copies = [BackupSecrets("copy.age", 1, has_way_back=True)]
    run_on_database(repository, lambda database: drill_log.write_job_backups(database, "ab", Path("/disk"), copies))
    assert run_on_database(repository, drill_log.read_backups_by_directory) == {"/disk": copies}
