"""What a host does when its target differs from its records."""

import errno
import shutil

import pytest

from keystead.admin.backup.status.automatic_status import check_automatic_backups
from keystead.admin.backup.status.continuous_status import ContinuousBackupReport
from keystead.backup.state import continuous_files
from keystead.backup.target.targets import DirectoryTarget
from keystead.host.exit_status import ExitStatus
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host
SHIPPING = ContinuousBackupReport(0, failing=False, needs_full_backup=False, host_rolled_back=False)


def list_findings_after_an_hour(host):
    host.clock.offset += 3_600_000
    host.ship()
    host.run_round()
    _, problems, warnings = check_automatic_backups(host.data, None)
    return {finding.code for finding in problems + warnings} - {"backup-target-on-host"}


def fail_calls(monkeypatch, methods, applies=lambda _: True, *, after_work=False):
    def wrap(method):
        def call(self, *arguments):
            if not applies(self._directory.joinpath(*arguments[:1])):
                return method(self, *arguments)
            if after_work:
                method(self, *arguments)
            raise OSError(errno.EIO, "Input/output error")

        return call

    for name in methods.split():
        monkeypatch.setattr(DirectoryTarget, name, wrap(getattr(DirectoryTarget, name)))


def leave_unconfirmed_upload(host, monkeypatch):
    known = set(host.stream.iterdir())
    with monkeypatch.context() as patch:
        fail_calls(patch, "download", lambda file: file not in known)
        with pytest.raises(OSError, match="Input/output"):
            host.back_up()
    host.start_coordinator()
    host.ship()
    return max(host.stream.glob("*.age"))


def test_an_upload_whose_answer_is_lost_counts(host, monkeypatch):
    fail_calls(monkeypatch, "upload", after_work=True)
    assert [host.back_up(keep=1, keep_days=0)] == list(host.stream.glob("*.age"))


def test_an_unconfirmed_upload_is_named_and_then_expires(host, monkeypatch):
    file = leave_unconfirmed_upload(host, monkeypatch)
    assert file.name in str(continuous_files.read_other_backups(host.data))
    assert [host.back_up(keep=1, keep_days=0)] == list(host.stream.glob("*.age"))
    assert not continuous_files.read_other_backups(host.data)


def test_other_bytes_under_the_name_of_an_upload_are_named_and_never_deleted(host, monkeypatch):
    file = leave_unconfirmed_upload(host, monkeypatch)
    file.write_bytes(b"of a clone")
    host.back_up(keep=1, keep_days=0)
    assert list_findings_after_an_hour(host) == {"backups-unrecorded"}
    assert file.exists()


@pytest.mark.parametrize("method", ["download", "exists"])
def test_an_unreadable_backup_is_replaced_and_then_expires(host, monkeypatch, method):
    (file,) = host.stream.glob("*.age")
    fail_calls(monkeypatch, method, file.__eq__)
    assert not list_findings_after_an_hour(host)
    assert [entry.is_unreadable for entry in host.run_round(keep=2, keep_days=0)] == [True, False]
    host.back_up()
    assert not file.exists()


def test_nothing_is_deleted_or_promised_while_no_backup_can_be_read(host, monkeypatch):
    host.back_up()
    files = set(host.stream.iterdir())
    fail_calls(monkeypatch, "download")
    with pytest.raises(OSError, match="Input/output"):
        host.run_round(keep=1, keep_days=0)
    assert files <= set(host.stream.iterdir())
    assert not check_automatic_backups(host.data, None)[0].passed_test


def test_a_host_goes_on_after_all_its_files_were_archived(site, host, monkeypatch):
    fail_calls(monkeypatch, "read download", set(host.stream.iterdir()).__contains__)
    host.start_coordinator()
    with pytest.raises(OSError, match="Input/output"):
        host.ship()
    host.create_key()
    assert not list_findings_after_an_hour(host)
    assert site.drill("--data", host.data)["opened_keys"] == 2


def test_a_segment_that_stays_unreadable_is_a_gap(host, monkeypatch):
    fail_calls(monkeypatch, "read", host.idle().__eq__)
    with pytest.raises(OSError, match="Input/output"):
        host.run(host.shipper.check_for_gap())
    assert host.run(host.shipper.check_for_gap())


@pytest.mark.parametrize("reverted", ["progress", "database", "users"])
def test_an_unreadable_segment_that_may_show_a_rollback_is_never_passed_over(host, monkeypatch, reverted):
    progress = host.data / "coordinator/continuous-backup.progress"
    earlier = progress.read_bytes()
    host.create_key()
    host.ship()
    if reverted == "progress":
        progress.write_bytes(earlier)
    elif reverted == "database":
        host.execute("DELETE FROM journal WHERE position = (SELECT max(position) FROM journal)")
    else:
        host.undo_revocation()
    fail_calls(monkeypatch, "read", set(host.stream.iterdir()).__contains__)
    host.start_coordinator()
    for _ in range(3):
        with pytest.raises(OSError, match="Input/output"):
            host.ship()


@pytest.mark.parametrize("winner", [0, 1])
def test_a_replaced_host_that_returns_fails_both_checks_until_one_directory_is_moved(site, host, winner):
    successor = site.restore_host("successor").set_up()
    assert not list_findings_after_an_hour(successor)
    hosts = [host, successor]
    for one in hosts:
        one.create_key()
        assert list_findings_after_an_hour(one) == {"backup-histories-diverged"}
        assert [sample.value for sample in one.backups.collect_samples()] == [1]
    remaining = hosts.pop(winner)
    (site.folder / "aside").mkdir()
    shutil.move(hosts[0].stream, site.folder / "aside")
    assert not list_findings_after_an_hour(remaining)
    assert site.drill("--data", remaining.data)["opened_keys"] == 2
    assert site.restore("--from", site.folder / "aside")["opened_keys"] == 2


def test_an_error_does_not_settle_two_histories(site, host, monkeypatch):
    successor = site.restore_host("successor").set_up()
    list_findings_after_an_hour(host)
    fail_calls(monkeypatch, "list_names", lambda path: path.is_relative_to(successor.stream))
    assert list_findings_after_an_hour(host) == {"backup-histories-diverged", "backup-target-unlisted"}


def test_a_host_from_before_the_setup_finds_its_other_history(site, host):
    reverted = host.copy("reverted")
    lacking = host.create_key()
    host.ship()
    assert list_findings_after_an_hour(reverted.set_up()) == {"backup-other-history"}
    assert f"key {lacking}" in site.restore("--backup", reverted.stream.name)["left_out"]
    site.drill("--data", reverted.data, status=6)
    assert "may have opened another host's backup" in site.messages
    site.drill("--data", reverted.data, "--backup", reverted.stream.name, status=6)
    assert list_findings_after_an_hour(reverted) == {"backup-other-history"}


def test_a_history_that_a_drill_passes_over_is_only_a_note_until_it_goes_on(site, host):
    reverted = host.copy("reverted").set_up()
    reverted.create_key()
    reverted.ship()
    site.drill("--data", reverted.data)
    assert list_findings_after_an_hour(reverted) == {"backup-history-obsolete"}
    host.idle()
    assert list_findings_after_an_hour(reverted) == {"backup-other-history"}


def test_a_directory_that_fails_a_drill_fails_the_check_until_an_operator_rules_it_out(site, host):
    (file,) = site.create_host("other").set_up("other.key").stream.glob("*.age")
    file.unlink()
    assert not list_findings_after_an_hour(host)
    site.drill("--data", host.data, status=1)
    assert list_findings_after_an_hour(host) == {"backup-directory-unknown", "drill-failed"}
    site.drill("--data", host.data, "--backup", host.stream.name)
    assert not list_findings_after_an_hour(host)


def test_an_operators_copies_of_a_backup_are_named(site, host):
    (file,) = host.stream.glob("*.age")
    for copy in (site.target, f"{file}.bak", host.stream / "copy.age"):
        shutil.copy(file, copy)
    list_findings_after_an_hour(host)
    assert len(continuous_files.read_other_backups(host.data)) == 3


def test_a_failed_drill_has_the_coordinator_compare_at_once(site, host):
    damaged = host.back_up()
    host.run_round()
    damaged.write_bytes(b"damaged")
    site.drill("--data", host.data, status=1)
    assert [entry.name for entry in host.run_round() if entry.is_damaged] == [damaged.name]


def test_a_damaged_older_backup_does_not_count_among_those_that_are_kept(host):
    oldest = host.back_up(keep=3, keep_days=0)
    host.back_up().write_bytes(b"damaged")
    newer = [host.back_up(), host.back_up()]
    assert all(file.exists() for file in (oldest, *newer))


def test_joined_hosts_and_other_installations_are_no_finding(site, host):
    site.create_host("other").set_up("other.key")
    joined = host.admit("joined")
    joined.run(joined.shipper.publish_report(()))
    for row in joined.execute("SELECT name, generation, content FROM registers WHERE name LIKE 'backup/%'"):
        host.execute("INSERT INTO registers (name, generation, content) VALUES (?, ?, ?)", *row)
    assert not list_findings_after_an_hour(host)


def test_a_target_that_cannot_be_listed_gets_backups_but_fails_the_check_like_a_drill(site, host, monkeypatch):
    fail_calls(monkeypatch, "list_children")
    assert [host.back_up(keep=1, keep_days=0)] == list(host.stream.glob("*.age"))
    assert list_findings_after_an_hour(host) == {"backup-target-unlisted"}
    assert not check_automatic_backups(host.data, SHIPPING)[0].restorable
    site.drill("--data", host.data, status=ExitStatus.UNREACHABLE)


def test_anything_that_is_named_like_a_stream_must_be_listed_too(site, host):
    (site.target / ("0" * 32)).touch()
    assert list_findings_after_an_hour(host) == {"backup-target-unlisted"}
    site.restore(status=ExitStatus.REFUSED)


def test_a_target_that_only_the_coordinator_may_not_list_is_a_note(host, monkeypatch):
    with monkeypatch.context() as patch:
        fail_calls(patch, "list_children")
        list_findings_after_an_hour(host)
    report, problems, warnings = check_automatic_backups(host.data, SHIPPING)
    assert (report.restorable, problems) == (True, [])
    assert "backup-target-not-compared" in {finding.code for finding in warnings}


def test_a_restore_names_the_good_backup_before_those_that_failed(site, host):
    good = host.back_up().relative_to(site.target)
    host.execute("UPDATE key_tokens SET token = zeroblob(length(token))")
    host.back_up()
    host.back_up()
    site.restore(status=3)
    assert f"passes: --backup {good}" in site.messages
    assert site.restore("--backup", good)["proof"] == "proved"
