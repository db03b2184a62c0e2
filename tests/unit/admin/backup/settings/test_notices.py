"""A host that is reverted across a change of its backup target, recipients or options."""

import dataclasses
import shutil
from contextlib import chdir

import pytest
from msgspec.structs import replace

from keystead.admin.backup.common import advice
from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.settings import notices, reverted_setup
from keystead.admin.backup.status.continuous_status import ContinuousBackupReport, find_continuous_backup_problems
from keystead.admin.repository.lost_changes import check_for_lost_changes
from keystead.backup.full import recovery_keys
from keystead.backup.shipping.full_backups import FullBackups
from keystead.backup.state import state_files
from keystead.backup.state.continuous_files import write_policy, write_state_file
from keystead.core.backup.catalog import BackupPolicy
from keystead.core.backup.notices import BackupChoices, Notice, open_notice, seal_notice
from keystead.core.journal import Checkpoint
from keystead.errors import ChangesStopped, ForbiddenError, FormatError, SealError
from keystead.persistence.history import lost_changes
from tests.unit.admin.backup import shipping_host

pytestmark = pytest.mark.slow
host = shipping_host.host


@pytest.fixture
def snapshot(host):
    """Return the choices of the host's snapshot."""
    choices = BackupChoices(str(host.target), ("old",))
    write_policy(host.data, BackupPolicy("", choices.recipients))
    notices.record_choices(host.data, None, host.settings, choices)
    host.take_snapshot()
    return choices


def move(host, former, recipient="new", **changes):
    """Record that the host has switched to another stream key or target."""
    settings = dataclasses.replace(former, **changes)
    (host.folder / settings.target / settings.place.stream_id).mkdir(parents=True)
    notices.record_choices(host.data, former, settings, BackupChoices(settings.target, (recipient,)))
    return settings


def replace_key(host):
    return move(host, host.settings, stream_key=bytes(32))


def revert_and_stop(host):
    host.return_to_snapshot()
    with pytest.raises(ChangesStopped):
        host.ship()


def read_advice(host):
    report = ContinuousBackupReport(0, failing=False, needs_full_backup=True, host_rolled_back=True)
    with chdir(host.data):
        problems = host.run(check_for_lost_changes(host.database, host.data))
    return [problem.next_step for problem in [*problems, *find_continuous_backup_problems(report, host.data, "")]]


@pytest.mark.usefixtures("snapshot")
def test_a_host_that_had_replaced_its_key_stops_until_the_loss_is_accepted(host):
    host.ship_each("b")
    replace_key(host)
    stored = host.list_segments()
    revert_and_stop(host)
    assert (host.list_segments(), host.shipper.was_rolled_back) == (stored, True)
    assert host.run(lost_changes.count_changes_by_key(host.database)) == {"b": 1}
    assert f"keystead restore --from {host.target} " in read_advice(host)[0]
    target = ReplayOptions(str(host.target))
    with pytest.raises(ForbiddenError, match="would hide the later changes"):
        reverted_setup.check_for_revert(host.data, target)

    host.run(lost_changes.accept_losses(host.database, host.clock.now()))
    with pytest.raises(ChangesStopped):
        host.ship()
    assert (host.list_segments(), host.count_lost()) == (stored, 0)
    assert "keystead backup setup" in read_advice(host)[0]
    assert reverted_setup.check_for_revert(host.data, target).choices.recipients == ("new",)

    host.settings = dataclasses.replace(host.settings, stream_key=b"3" * 32)
    (host.target / host.settings.place.stream_id).mkdir()
    host.stop()
    host.start()
    host.ship_each("c")
    assert host.shipper.is_behind, "no full backup may be taken before setup has finished"


@pytest.mark.usefixtures("snapshot")
def test_the_advice_names_the_latest_target_and_so_does_a_restore_from_the_first(host):
    second = move(host, host.settings, target=str(host.folder / "second"))
    third = move(host, second, target=str(host.folder / "third"))
    assert third.target in host.restore()[2].stopped_by
    revert_and_stop(host)
    assert f"--from {third.target} " in read_advice(host)[0]


@pytest.mark.usefixtures("snapshot")
def test_changes_go_on_if_the_database_was_not_reverted(host):
    replace_key(host)
    shutil.copy(host.folder / "snapshot/coordinator" / state_files.OWN_NOTICES_FILE, host.data / "coordinator")
    with pytest.raises(ChangesStopped):
        host.ship_each("b")
    assert host.count_lost() == 0


@pytest.mark.parametrize("change", [{"recipients": ("old", "new")}, {"root_secrets": False}, {"keep_days": 90}])
def test_forgotten_choices_stop_only_the_full_backups(host, snapshot, change):
    notices.record_choices(host.data, host.settings, host.settings, replace(snapshot, **change))
    host.return_to_snapshot()
    with pytest.raises(ForbiddenError, match="gone back in time"):
        notices.require_current_settings(host.data)
    host.ship_each("b")
    assert (host.restore()[0], host.shipper.was_rolled_back) == ("ab", True)
    host.run(FullBackups(None, None, host.context).run_round(host.shipper, BackupPolicy("", ("old",), order="now")))
    assert advice.suggest_proved_backup(host.data).startswith("keystead backup setup")

    notices.record_choices(host.data, host.settings, host.settings, snapshot)
    host.ship()
    assert not host.shipper.was_rolled_back


@pytest.mark.usefixtures("snapshot")
def test_the_coordinator_replaces_a_lost_notice_in_an_earlier_stream(host):
    first = host.settings
    host.settings = replace_key(host)
    write_state_file(host.data, state_files.SETTINGS_FILE, host.settings)
    for file in host.stream.iterdir():
        file.unlink()
    host.stop()
    host.start()
    host.ship()
    host.settings = first
    revert_and_stop(host)


def test_a_notice_under_another_key_is_ignored(host, snapshot):
    forged = seal_notice(bytes(32), Notice(9, snapshot, Checkpoint(0, 9, b"hash")), bytes(16))
    with pytest.raises(SealError):
        open_notice(host.settings.place.notice_key, forged)
    with pytest.raises(FormatError):
        open_notice(bytes(32), b"")
    (host.stream / f"settings-{9:016}-{0:016}").write_bytes(forged)
    host.ship_each("b")
    assert not host.shipper.was_rolled_back


def test_a_notice_that_cannot_be_stored_matters_only_if_there_are_old_settings(host):
    shutil.rmtree(host.target)
    assert not notices.record_choices(host.data, None, host.settings, BackupChoices(str(host.target)))
    choices = BackupChoices(str(host.target), ("new",))
    (warning,) = notices.record_choices(host.data, host.settings, host.settings, choices)
    message = " ".join([warning.text, *warning.details])
    assert "old settings" in message
    assert "delete" not in message


def test_setup_takes_nothing_from_a_notice_that_would_expose_or_delete_more():
    keys, policy = recovery_keys.WriterKeys(root_secrets=False), BackupPolicy("", ())
    ended = Notice(2, BackupChoices("target", ("new",), root_secrets=True, keep=1, keep_days=90), Checkpoint(0, 1, b""))
    keys, changed = reverted_setup.drop_outdated_choices(ended, keys, policy)
    assert (keys.recipients, keys.root_secrets, changed.keep, changed.keep_days) == ((), False, policy.keep, 90)
