"""A restore tells ``keystead init`` where backups went, and never to whom."""

import pytest

from keystead.backup.full.recovery_keys import KEYS_FILE
from keystead.backup.settings.value import InstallationSettings, read_settings_file, write_settings_file
from keystead.backup.state.plan import BackupPlan
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site = backup_host.site


def restore_plan(site):
    incoming = site.folder / "new/var/lib/keystead/incoming"
    site.restore("--data", incoming)
    assert not (incoming / KEYS_FILE).exists()
    return read_settings_file(incoming).backups


def test_a_backup_without_settings_continues_in_the_target_that_it_came_from(site):
    site.create_host().set_up()
    assert restore_plan(site) == BackupPlan(str(site.target))


def test_a_copy_of_the_target_does_not_replace_the_target(site):
    host, plan = site.create_host(), BackupPlan("/mnt/backup", keep=3)
    write_settings_file(host.data, InstallationSettings(backups=plan))
    host.set_up()
    assert restore_plan(site) == plan
