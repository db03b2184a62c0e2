"""``backup --keep`` deletes only what the same data directory has written and recorded."""

import os
import re
import shutil
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from keystead.admin.backup.common import ways, writer
from keystead.admin.backup.files import retention
from keystead.backup.full import recovery_keys
from keystead.backup.state import origin
from keystead.core.journal import Checkpoint
from keystead.errors import RepositoryUnavailable
from keystead.host.exit_status import ExitStatus
from keystead.host.output_file import TEMPORARY_NAME
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.history.lost_changes import report_unknown_changes
from keystead.persistence.stores import drill_log
from tests.backup_files import write_unencrypted_file
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site = backup_host.site
WRITERS = ["region", "restored", "copied", "machine", "container"]


@pytest.fixture
def host(site):
    return site.create_host()


def back_up(host, *options, status=0):
    """Take a copy, and return the files of its directory."""
    host.run_job(*options, status=status)
    return set(host.site.target.iterdir())


def become_other_writer(kind, host, monkeypatch):
    """Return a writer that differs from the host in only this way."""
    if kind == "region":
        return host.site.create_host("other", region="eu-west-1")
    if kind == "copied":
        return host.copy("other")
    if kind == "restored":
        host.run(SqlJournal(host.database).start_epoch(host.clock.now()))
    elif kind == "machine":
        (host.site.folder / "machine-id").write_text("other")
        monkeypatch.setattr(origin, "MACHINE_ID_FILE", host.site.folder / "machine-id")
    else:
        (host.data / "authentication" / "operator_key.pub").write_text("other")
    return host


@pytest.mark.parametrize("kind", WRITERS)
def test_another_writer_deletes_only_its_own_backups(host, kind, monkeypatch):
    (first,) = back_up(host, "--keep", 1)
    other = become_other_writer(kind, host, monkeypatch)
    (second,) = back_up(other, "--keep", 1) - {first}
    files = back_up(other, "--keep", 1)
    assert (first in files, second in files, len(files)) == (True, False, 2)
    assert (first.name in host.site.messages) is (kind != "region")


def test_a_file_that_disappears_before_its_deletion_does_not_fail_the_job(host, monkeypatch):
    back_up(host)
    vanishing, expired = sorted(back_up(host))
    plan_retention = retention.plan_retention

    def plan_and_lose_file(*arguments, **options):
        plan = plan_retention(*arguments, **options)
        vanishing.unlink()
        return plan

    monkeypatch.setattr(retention, "plan_retention", plan_and_lose_file)
    (newest,) = back_up(host, "--keep", 1, "--with-root-slots")
    assert newest > expired
    assert re.findall(r"deleted: (.*)", host.site.messages) == [str(expired)]


def test_a_jobs_backup_that_nothing_opens_replaces_no_other(host, monkeypatch):
    host.run_job("--keep", 1)
    monkeypatch.setattr(ways, "find_ways_back", lambda *_: [])
    monkeypatch.setattr(writer, "includes_root_secrets", lambda *_: False)
    host.run_job("--keep", 1, status=ExitStatus.WAITING)
    assert len(list(host.site.target.iterdir())) == 2


def test_automatic_backups_that_need_a_copy_of_root_secret_files_do_not_displace_the_last_proved_one(host):
    (first,) = host.set_up().run_round()
    recovery_keys.write_writer_keys(host.data, replace(host.keys, root_secrets=False))
    host.back_up(keep=1, keep_days=0)
    host.back_up()
    assert [entry.id == first.id for entry in host.run_round()] == [True, False]


def test_a_jobs_backup_that_needs_a_copy_of_root_secret_files_replaces_no_other(host, monkeypatch):
    host.run_job("--keep", 1)
    monkeypatch.setattr(writer, "includes_root_secrets", lambda *_: False)
    host.run_job("--keep", 1, status=ExitStatus.WAITING)
    monkeypatch.setattr(retention.shutil, "disk_usage", lambda _: SimpleNamespace(free=0))
    host.run_job("--keep", 1, status=ExitStatus.WAITING)
    assert len(list(host.site.target.iterdir())) == 3


def lose_changes(host):
    newest = host.run(SqlJournal(host.database).read_newest())
    missing = Checkpoint(newest.epoch, newest.position + 1, bytes(32))
    assert host.run(report_unknown_changes(host.database, missing, "host", host.clock.now()))


def lose_key(host):
    host.execute("INSERT INTO rolled_back_keys (key_id) VALUES (?)", host.first_key)


@pytest.mark.parametrize("lose", [lose_changes, lose_key])
def test_backups_of_a_database_that_has_gone_back_in_time_replace_no_other(host, lose):
    host.run_job()
    earlier = back_up(host)
    lose(host)
    assert earlier < back_up(host, "--keep", 1, status=ExitStatus.FAILED)
    assert "failed its test" in host.site.messages


def revert_past_key(host):
    """Return the only file with a key that the host has lost."""
    revert = host.take_snapshot()
    host.create_key()
    file = Path(host.run_job("--keep", 1)["file"])
    revert()
    return file


@pytest.mark.parametrize("has_earlier_file", [True, False])
def test_a_file_from_before_a_revert_stays_and_is_a_gap_until_it_is_moved(site, host, has_earlier_file):
    if has_earlier_file:
        host.run_job()
    later = revert_past_key(host)
    for _ in range(2):
        newest = Path(host.run_job("--keep", 1)["file"])
        assert later.name in site.messages
        assert set(site.target.iterdir()) == {later, newest}
    site.restore(status=ExitStatus.REFUSED)
    key_id = host.create_key()
    report = site.restore("--backup", later.name, "--against", host.data)
    assert (report["opened_keys"], key_id in str(report["left_out"])) == (2, True)
    later.rename(site.folder / later.name)
    assert site.restore()["gaps"] == []


def test_a_full_directory_does_not_cost_a_file_from_before_a_revert(host, monkeypatch):
    later = revert_past_key(host)
    monkeypatch.setattr(retention.shutil, "disk_usage", lambda _: SimpleNamespace(free=0))
    back_up(host, "--keep", 1)
    assert later in back_up(host, "--keep", 1)


def test_only_the_recorded_files_of_a_directory_that_has_moved_expire(site, host):
    later = revert_past_key(host)
    host.run_job()
    site.target = site.target.rename(site.folder / "moved")
    newest = host.run_job("--keep", 1)["file"]
    assert set(site.target.iterdir()) == {site.target / later.name, Path(newest)}


def test_the_files_of_earlier_versions_stay_and_are_named(site, host):
    (unrecorded,) = back_up(host)
    host.execute("DELETE FROM registers WHERE name LIKE 'job%'")
    without_place = shutil.copy(unrecorded, re.sub(r"-[0-9a-f]{8}[.]age", ".age", str(unrecorded)))
    unencrypted = unrecorded.with_suffix(".backup")
    write_unencrypted_file(host.data, unencrypted)
    back_up(host, "--keep", 1)
    assert {unrecorded, Path(without_place), unencrypted} < back_up(host, "--keep", 1)
    assert site.messages.count("--keep never deletes them") == 2


def test_the_partial_file_of_a_killed_command_is_deleted(host):
    (first,) = back_up(host)
    partial = first.rename(first.with_name(TEMPORARY_NAME.format("0")))
    assert partial in back_up(host, "--keep", 2)  # another host may be writing it
    os.utime(partial, (0, 0))
    assert partial not in back_up(host, "--keep", 2)


def test_a_limit_above_the_number_of_remembered_files_holds(host, monkeypatch):
    monkeypatch.setattr(retention, "_MAX_RECENT_RECORDS", 1)
    (first,) = back_up(host)
    back_up(host)
    back_up(host)
    assert first not in back_up(host, "--keep", 3)


def test_the_newest_copy_stays_after_the_clock_was_set_back(site, host, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(retention, "HostClock", lambda: Mock(now=lambda: 2 * host.clock.now()))
        (ahead,) = back_up(host)
    (newest,) = back_up(host, "--keep", 1)
    assert newest.name > ahead.name


def test_a_copy_that_cannot_be_recorded_is_stored_and_replaces_none(site, host, monkeypatch):
    earlier = back_up(host)
    monkeypatch.setattr(drill_log, "write_job_backups", Mock(side_effect=RepositoryUnavailable("the disk is full")))
    assert earlier < back_up(host, "--keep", 1, status=ExitStatus.FAILED)
    assert "is written, but not recorded" in site.messages


@pytest.mark.parametrize("is_full", [False, True])
def test_a_file_that_differs_from_its_record_does_not_count(site, host, monkeypatch, is_full):
    back_up(host)
    intact, damaged = sorted(back_up(host))
    content = damaged.read_bytes()
    damaged.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
    if is_full:
        monkeypatch.setattr(retention.shutil, "disk_usage", lambda _: SimpleNamespace(free=0))
    assert intact in back_up(host, "--keep", 2)
    assert f"{damaged} is damaged" in site.messages
    assert back_up(host, "--keep", 2).isdisjoint({intact, damaged})


def test_files_that_were_recorded_without_a_digest_do_not_count_but_expire(host):
    back_up(host)
    earlier = back_up(host)
    for name, content in host.execute("SELECT name, content FROM registers WHERE name LIKE 'job/%'"):
        host.execute("UPDATE registers SET content = ? WHERE name = ?", re.sub(rb',"sha256":"\w+"', b"", content), name)
    assert earlier < back_up(host, "--keep", 2)
    assert back_up(host, "--keep", 2).isdisjoint(earlier)
