"""A shipper, a full backup and a restore on real files, with a target that fails or lies."""

import asyncio
import os
import shutil
import sqlite3
import threading
from contextlib import closing

import pytest

from keystead.admin.backup.settings import continuous
from keystead.admin.backup.status import continuous_status
from keystead.backup.shipping import service, shipper
from keystead.backup.state import state_files
from keystead.backup.target.locations import open_segment_store
from keystead.backup.target.targets import SegmentStore, format_segment_name
from keystead.cli.app import run_cli as run_command
from keystead.core.backup.segments import derive_stream_id
from keystead.core.domain.change_request import AddDomainKey, DropDomainKey, RetireDomainKey
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import ChangesStopped, KeysteadError, OperatorError
from keystead.host.terminal import ExitStatus
from keystead.output.printing import TerminalDialog, print_result
from keystead.persistence.domain.domain_directory import DomainTokenFiles
from keystead.persistence.history import lost_changes
from keystead.persistence.history.journal import SqlJournal
from tests.unit.admin.backup.encrypting_host import host
from tests.unit.admin.backup.shipping_host import STREAM_KEY, open_users

__all__ = ["host"]

pytestmark = pytest.mark.slow


def test_a_restore_has_later_keys_users_and_domain_keys_but_no_target(host):
    host.ship_each("b")
    host.save_users(b"second")
    host.change_domain(AddDomainKey())
    host.ship_each("c")
    keys, users, report = host.restore()
    assert (keys, users) == ("abc", b"second")
    assert (report.key_changes, report.domain_version, report.stopped_by) == (2, 2, None)
    assert report.keys_until == report.users_until == host.shipper.complete_at
    assert not host.shipper.needs_full_backup
    assert not state_files.HOST_ONLY_FILES & host.restored.coordinator_files
    assert not [gap for gap in host.restored.report.gaps if "lacks" in gap]
    assert not any(b"head 1 of" in path.read_bytes() for path in host.list_segments())


def test_a_backup_between_two_segments_is_continued_without_repeating_anything(host):
    """It has an entry that is not shipped yet, and a change that is in no entry yet."""
    host.create("b")
    host.create_pending("c")
    host.save_users(b"second")
    host.back_up("between")
    host.ship_each("d")
    keys, users, report = host.restore("between")
    assert (keys, users, report.key_changes, report.stopped_by) == ("abcd", b"second", 1, None)


def test_a_restore_up_to_a_time_has_nothing_later(host):
    host.save_users(b"second")
    host.ship_each("b")
    host.create("c")
    until = host.clock.now()
    host.save_users(b"third")
    host.ship_each("d")
    keys, users, report = host.restore(until=until)
    assert (keys, users, report.keys_until, report.stopped_by) == ("abc", b"second", until, None)
    assert report.users_until < until
    with pytest.raises(OperatorError, match="from before --until"):
        host.restore(until=1)


@pytest.mark.parametrize("is_own_clock", [True, False])
def test_a_restore_passes_over_a_clock_that_was_ahead(host, is_own_clock):
    host.clock.offset = 7_200_000
    host.create("b")
    host.save_users(b"second")
    if is_own_clock:
        host.ship()
    host.clock.offset = 0
    host.ship_each("c")
    until = host.clock.now()
    host.ship_each("d")
    keys, users, report = host.restore(until=until)
    assert (keys, users, report.keys_until, report.stopped_by) == ("abc", b"second", until, None)
    _, _, report = host.restore()
    assert report.keys_until == report.users_until == host.shipper.complete_at


def test_a_restore_does_not_claim_a_time_at_which_the_clock_was_ahead(host):
    before = host.clock.now()
    host.clock.offset = 7_200_000
    host.ship_each("b")
    until = host.clock.now() - host.clock.offset
    host.clock.offset = 0
    host.ship_each("c")
    keys, _, report = host.restore(until=until)
    assert keys == "a"
    assert max(report.keys_until, report.users_until) <= before
    assert "the clock was set back" in report.stopped_by
    assert host.restore(until=until + 7_200_000)[0] == "abc"


def test_a_restore_ends_before_a_segment_that_is_missing_damaged_or_forged(host):
    host.ship_each("b")
    reached = host.shipper.complete_at
    host.save_users(b"only in the third segment")
    host.ship()
    host.ship_each("c")
    _, second, third, fourth = host.list_segments()
    original = third.read_bytes()
    genuine = open_segment_store(str(host.target), None, STREAM_KEY).read(3).segment
    foreign = host.folder / derive_stream_id(bytes(32))
    foreign.mkdir()
    open_segment_store(str(host.folder), None, bytes(32)).write(3, genuine, bytes(16))
    for replace_third in (
        lambda: None,
        lambda: os.mkfifo(third),
        lambda: third.write_bytes(original[:-1]),
        lambda: third.write_bytes(original[:40] + bytes([original[40] ^ 1]) + original[41:]),
        lambda: shutil.copy(second, third),
        lambda: shutil.copy(fourth, third),
        lambda: shutil.copy(foreign / third.name, third),
    ):
        third.unlink(missing_ok=True)
        replace_third()
        keys, users, report = host.restore()
        assert (keys, users, report.keys_until) == ("ab", b"first", reached)
        assert report.stopped_by == f"{third.name} is missing, damaged or forged"
    fourth.unlink()
    assert third.name in host.restore()[2].stopped_by


def test_a_planted_segment_file_is_skipped_and_is_not_evidence_of_a_rollback(host):
    planted = host.stream / format_segment_name(2)
    planted.write_bytes(b"planted")
    (host.stream / format_segment_name(10**16 - 1)).write_bytes(b"planted")
    host.create("b")
    host.ship()
    assert (planted.read_bytes(), host.count_lost(), host.restore()[0]) == (b"planted", 0, "ab")


def test_a_target_that_was_unavailable_or_lost_segments_is_filled_again(host):
    host.ship_each("b")
    host.stream.rename(host.folder / "unmounted")
    host.create("c")
    with pytest.raises(FileNotFoundError):
        host.ship()
    assert not host.stream.exists()
    with pytest.raises(OperatorError, match="there is no encrypted backup"):
        host.restore()
    host.stream.mkdir()
    shutil.copy(*host.folder.glob("unmounted/*.age"), host.stream)
    host.ship()
    keys, _, report = host.restore()
    assert (keys, report.stopped_by, host.shipper.needs_full_backup) == ("abc", None, False)


def test_a_crash_before_the_progress_is_recorded_is_not_a_rollback(host):
    progress = host.data / "coordinator" / state_files.PROGRESS_FILE
    before = progress.read_bytes()
    host.save_users(b"second")
    host.ship_each("b")
    host.stop()
    progress.write_bytes(before)
    host.start()
    host.ship_each("c")
    assert (host.events, host.restore()[:2]) == ([], ("abc", b"second"))


def test_an_idle_host_writes_one_segment_a_minute(host):
    host.ship()
    assert len(host.list_segments()) == 1
    host.clock.offset += shipper.HEARTBEAT_INTERVAL_MS
    host.ship()
    assert len(host.list_segments()) == 2


def test_users_are_not_ahead_of_keys_while_the_target_catches_up(host, monkeypatch):
    monkeypatch.setattr(shipper, "TARGET_SEGMENT_BYTES", 1)
    monkeypatch.setattr("keystead.core.journal.MAX_BATCH_BYTES", 1)
    host.create("b")
    host.change_domain(AddDomainKey())
    host.create("c", "d")
    host.save_users(b"second")
    for _ in range(2):
        assert not host.run(host.shipper.upload_next_segment())
    keys, users, report = host.restore()
    assert (keys, users) == ("ab", b"first")
    assert "needs a domain version" in report.stopped_by
    host.ship()
    assert host.restore()[:2] == ("abcd", b"second")


def test_keys_are_shipped_while_the_users_cannot_be_read(host):
    (host.data / "authentication" / "credentials.sealed").unlink()
    complete_at = host.shipper.complete_at
    with pytest.raises(KeysteadError, match=r"credentials\.sealed"):
        host.ship_each("b")
    assert (host.restore()[0], host.shipper.complete_at) == ("ab", complete_at)


def test_keys_under_a_domain_key_that_is_still_being_installed_are_restored(host):
    token = host.domain.propose(AddDomainKey())
    DomainTokenFiles(host.documents).write_pending_domain_token(token)
    host.domain.install(token)
    host.ship_each("b")
    assert host.restore()[0] == "ab"
    assert host.restored.pending_token == token


@pytest.mark.parametrize("event", ["replace-keys", "dropped"])
def test_new_keys_that_are_never_shipped_need_a_new_full_backup(host, event):
    old = host.domain.state.newest_key_id
    host.change_domain(AddDomainKey())
    with closing(sqlite3.connect(host.data / "repository.sqlite")) as database, database:
        host.create("b")
        database.execute("UPDATE keys SET head_domain_key = ?", (host.domain.state.newest_key_id,))
    host.ship()
    if event == "dropped":
        host.change_domain(RetireDomainKey(old))
        host.domain.clock.time += host.domain.state.parameters.retirement_ms
        host.change_domain(DropDomainKey(old, host.domain.collect_offers(old), ()))
    else:
        open_users(host.data).save_under_new_key(b"under a new key")
    host.ship()
    host.ship_each("c")
    keys, users, report = host.restore()
    assert (keys, users, report.domain_version, host.shipper.needs_full_backup) == ("ab", b"first", 2, True)
    assert event in report.stopped_by
    host.back_up("newer")
    host.ship_each("d")
    assert (host.restore("newer")[0], host.shipper.needs_full_backup) == ("abcd", False)


def test_an_outage_longer_than_the_journal_needs_a_new_full_backup(host):
    host.ship_each("b")
    host.create("c", "d")
    host.run(SqlJournal(host.database).prune(0, max_bytes=0))
    host.ship()
    keys, _, report = host.restore()
    assert (keys, host.count_lost(), host.shipper.needs_full_backup) == ("ab", 0, True)
    assert "newer full backup" in report.stopped_by
    host.back_up("newer")
    host.ship_each("e")
    assert (host.restore("newer")[0], host.shipper.needs_full_backup) == ("abcde", False)


def test_the_target_reveals_a_rollback_to_a_snapshot_and_restores_the_lost_changes(host):
    host.take_snapshot()
    host.ship_each("b", "c")
    history = {path: path.read_bytes() for path in host.list_segments()}
    host.return_to_snapshot()
    host.create("d")
    for _ in range(2):
        with pytest.raises(ChangesStopped):
            host.ship()
    assert (host.count_lost(), host.list_segments()) == (2, list(history))
    assert host.run(lost_changes.recover_changes(host.database)) == 2
    host.ship_each("e")
    assert all(path.read_bytes() == content for path, content in history.items())
    assert (host.restore()[0], host.shipper.needs_full_backup) == ("abcde", False)


def test_a_backup_from_before_a_recovery_restores_without_the_loss(host):
    host.take_snapshot()
    host.ship_each("b")
    host.return_to_snapshot()
    with pytest.raises(ChangesStopped):
        host.ship()
    host.back_up("careful")
    host.run(lost_changes.recover_changes(host.database))
    host.ship()
    assert host.restore("careful")[0] == "ab"
    assert host.restored.lost_changes == [(1,)]


def test_after_an_accepted_loss_both_histories_can_be_restored(host):
    host.take_snapshot()
    host.ship_each("b")
    host.back_up("abandoned")
    before_rollback = host.clock.now()
    host.return_to_snapshot()
    with pytest.raises(ChangesStopped):
        host.ship()
    host.run(lost_changes.accept_losses(host.database, host.clock.now()))
    host.ship_each("c")
    assert (host.count_lost(), host.restore()[0], host.restore(until=before_rollback)[0]) == (0, "ac", "ab")
    keys, _, report = host.restore("abandoned")
    assert keys == "ab"
    assert "do not continue this full backup" in report.stopped_by


def test_the_target_of_a_removed_host_is_not_evidence_of_a_rollback(host):
    host.take_snapshot()
    host.ship_each("b")
    host.return_to_snapshot()
    host.is_member = False
    host.ship()
    assert host.count_lost() == 0


@pytest.mark.parametrize("is_changed_again", [False, True])
def test_a_rollback_of_users_is_reported_until_the_next_full_backup(host, is_changed_again):
    host.take_snapshot()
    host.save_users(b"revoked")
    host.ship()
    if is_changed_again:
        host.save_users(b"revoked too")
        host.ship()
    host.return_to_snapshot()
    for _ in range(3 if is_changed_again else 0):
        host.save_users(b"a higher generation")
    host.ship()
    assert "host_rolled_back" in host.events
    host.stop()
    host.start()
    host.ship()
    assert host.shipper.was_rolled_back
    host.back_up("accepted")
    host.ship()
    assert not host.shipper.was_rolled_back


def test_a_target_that_hangs_shows_in_the_status_and_can_be_switched_off(host, monkeypatch):
    released, entered = threading.Event(), threading.Event()
    monkeypatch.setattr(SegmentStore, "exists", lambda *_: entered.set() or released.wait())
    monkeypatch.setattr(service, "POLL_INTERVAL_SECONDS", 0.001)

    async def build_shipper(_settings):
        return host.shipper

    async def script():
        backup = service.ContinuousBackup(host.context.disk, build_shipper, host.clock, host.context.report)
        running = asyncio.create_task(backup.run())
        await asyncio.to_thread(entered.wait)
        host.clock.offset += 61_000
        report = continuous_status.summarize_continuous_backup(MonitoringReport("", tuple(backup.collect_samples())))
        *_, problem = continuous_status.find_continuous_backup_problems(report, host.data, "keystead backup")
        assert "lacks the changes of the last 1 min" in problem.what
        print_result(continuous.disable_continuous_backup(host.data, TerminalDialog()))
        while list(backup.collect_samples()):  # noqa: ASYNC110 - the service polls a file
            await asyncio.sleep(0)
        running.cancel()

    try:
        host.run(script())
    finally:
        released.set()


def test_a_restart_does_not_hide_how_far_behind_the_target_is(host):
    async def script():
        started = asyncio.Event()

        async def build_shipper(_settings):
            started.set()
            raise OperatorError("a backup target in S3 needs boto3", "install it")

        backup = service.ContinuousBackup(host.context.disk, build_shipper, host.clock, host.context.report)
        running = asyncio.create_task(backup.run())
        await started.wait()
        running.cancel()
        return continuous_status.summarize_continuous_backup(MonitoringReport("", tuple(backup.collect_samples())))

    host.clock.offset += 3_600_000
    assert host.run(script()).lag_seconds >= 3_600
    assert host.events == ["continuous_backup_failed"]


def test_a_wrong_command_changes_nothing_and_prints_no_secret(host, capsys):
    settings = host.data / "coordinator" / state_files.SETTINGS_FILE
    before, s3 = settings.read_bytes(), host.folder / "s3.toml"
    s3.write_text('access_key_id = "a"\nsecret_access_key = "hunter2"\nendpoint = "ftp://127.0.0.1"\n')
    for options in ([], ["--to", str(host.target)], ["--off", "--to", str(host.target)]):
        assert run_command(["backup", "continuous", "--data", str(host.data), *options]) == ExitStatus.USAGE
    for options, status in (
        (["--to", str(host.folder / "missing")], ExitStatus.NOT_FOUND),
        (["--to", str(host.data / "coordinator")], ExitStatus.USAGE),
        (["--to", "s3://bucket"], ExitStatus.USAGE),
        (["--to", "s3://a:hunter2@bucket"], ExitStatus.USAGE),
        (["--to", "s3://bucket", "--s3-settings", str(s3)], ExitStatus.USAGE),
    ):
        assert run_command(["backup", "setup", "--data", str(host.data), *options]) == status, options
    restoring = ["restore", str(host.folder / "base"), "--data", str(host.folder / "restored")]
    for options in (["--until", "2030-01-01T00:00Z"], ["--changes-from", str(host.target), "--until", "2030-01-01"]):
        assert run_command([*restoring, *options]) == ExitStatus.USAGE
    assert "hunter2" not in capsys.readouterr().err
    assert settings.read_bytes() == before
    assert not (host.folder / "restored").exists()


def test_turning_off_says_if_the_backup_was_not_on(host, capsys):
    print_result(continuous.disable_continuous_backup(host.data, TerminalDialog()))
    assert "already off" not in capsys.readouterr().out
    print_result(continuous.disable_continuous_backup(host.data, TerminalDialog()))
    assert "already off" in capsys.readouterr().out
