"""A restored host confirms its clock by itself only if nothing depends on that."""

from typing import get_args

import pytest
from msgspec.structs import replace

from keystead.admin.repository import restored_clock
from keystead.admin.repository.clock import ClockReport
from keystead.backup.state.continuous_files import write_state_file
from keystead.backup.state.earlier_backups import EARLIER_BACKUPS_FILE
from keystead.core.backup.catalog import DAY_MS, DEFAULT_KEPT_DAYS
from keystead.core.backup.earlier_backups import EarlierBackup
from keystead.core.backup.last_backups import BackupSecrets
from keystead.core.clock_gaps import Gap
from keystead.core.keys.endings import Ending, EndingKind, Endings

RESTORE = Gap(1000, 2000, is_restore=True)
HARMLESS = ClockReport("us-east-1", (RESTORE,), [], 0, is_complete=True)


def test_a_restore_alone_is_no_obstacle():
    assert restored_clock.list_endangered_keys(HARMLESS, Endings(), 2000) == []


@pytest.mark.parametrize("kind", get_args(EndingKind))
def test_each_key_that_is_about_to_end_is_named(kind):
    found = Endings()
    found.add(Ending("payroll", kind, 3000))
    (line,) = restored_clock.list_endangered_keys(HARMLESS, found, 2000)
    assert line.startswith("payroll ")


@pytest.mark.parametrize(
    "doubt",
    [
        {"is_complete": False},
        {"awaits_backup": True},
        {"held_keys": ["payroll"], "held_count": 1},
        {"gaps": (RESTORE, Gap(2000, 9 * DAY_MS))},
    ],
)
def test_any_other_doubt_is_left_to_the_operator(doubt):
    assert restored_clock.list_endangered_keys(replace(HARMLESS, **doubt), Endings(), 2000)


def test_an_expired_backup_is_named(tmp_path):
    (tmp_path / "old.age").touch()
    earlier = EarlierBackup(BackupSecrets("old.age", 0, has_way_back=True), str(tmp_path), 0, is_superseded=True)
    write_state_file(tmp_path, EARLIER_BACKUPS_FILE, [earlier])
    expiry = DEFAULT_KEPT_DAYS * DAY_MS
    assert not list(restored_clock.list_expired_backups(tmp_path, expiry - 1))
    (line,) = restored_clock.list_expired_backups(tmp_path, expiry)
    assert "old.age" in line
