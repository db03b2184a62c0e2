"""Backups of one kind, or of one installation, do not pass for those of another."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from keystead.admin.backup.files import retention
from keystead.host.exit_status import ExitStatus
from keystead.persistence.domain import backups, rotations
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host


def take_extra_copy(host):
    host.site.run_command("backup", "--to", "copy.age", "--data", host.data)


def test_an_extra_copy_does_not_end_the_alarm_of_a_revert(site, host):
    host.undo_revocation()
    take_extra_copy(host)
    host.ship()
    assert host.shipper.was_rolled_back
    site.restore(status=ExitStatus.REFUSED)


def test_a_file_beside_automatic_backups_only_permits_a_drop(host):
    def read_records():
        readers = (rotations.read_last_backup, backups.read_last_backup_content, backups.read_last_test)
        return [host.run(read(host.database)) for read in readers]

    before, began = read_records(), host.clock.now()
    take_extra_copy(host)
    assert read_records() == before
    assert host.run(rotations.SqlRotationRepository(host.database).list_domain_keys_needed_by_backups(began - 1))


def test_two_installations_restore_from_one_directory(site):
    first, second = site.create_host("first"), site.create_host("second")
    first.run_job()
    second.run_job(recovery_key="second.key")
    assert site.drill("--data", first.data)["damaged"] == []
    assert site.restore()["gaps"] == site.restore(recovery_key="second.key")["gaps"] == []


def test_a_later_file_of_a_job_that_does_not_open_is_a_gap_of_the_automatic_backups(site, host, monkeypatch):
    later = host.clock.now() + 60_000
    monkeypatch.setattr(retention, "HostClock", lambda: Mock(now=lambda: later))
    file = Path(host.run_job(recovery_key="other.key")["file"])
    (gap,) = site.restore(status=ExitStatus.REFUSED)["gaps"]
    assert gap.startswith(f"{file.name} may have later changes")
