"""A front end believes only what a coordinator has confirmed lately."""

import os

from keystead.core.backup.health import BackupFault
from keystead.host.backup_health import BACKUP_HEALTH_FILE, publish_backup_faults, read_backup_faults
from keystead.host.system import HostClock


def read(directory):
    return read_backup_faults(directory, HostClock().now())


def test_the_faults_count_only_while_they_are_confirmed(tmp_path):
    assert read(tmp_path) is None
    for faults in ([], [BackupFault.FULL_NEEDED, BackupFault.FULL_FAILING]):
        publish_backup_faults(tmp_path, faults)
        os.utime(tmp_path / BACKUP_HEALTH_FILE, (0, 0))
        assert read(tmp_path) is None
        publish_backup_faults(tmp_path, faults)
        assert read(tmp_path) == faults
    publish_backup_faults(tmp_path, None)
    assert list(tmp_path.iterdir()) == []


def test_an_unknown_code_is_not_taken_for_health(tmp_path):
    (tmp_path / BACKUP_HEALTH_FILE).write_text("a-later-fault")
    assert read(tmp_path) is None
