"""``backup --keep`` deletes only what the same data directory wrote."""

import re
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from keystead.admin.backup.common import ways, writer
from keystead.admin.backup.files import retention
from keystead.backup.full import create, recovery_keys
from keystead.backup.state import copy_mark, origin
from keystead.core.journal import Checkpoint
from keystead.host import volumes
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.history.lost_changes import report_unknown_changes
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site = backup_host.site
WRITERS = ["region", "restored", "copied", "machine", "container"]


@pytest.fixture
def host(site):
    return site.create_host()


def back_up(host, *options, to=None):
    """Take an unencrypted backup, and return the files of the target."""
    host.site.run_command("backup", "--to", to or host.site.target, "--data", host.data, *options)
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
    assert first.name in host.site.messages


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


def test_a_copy_keeps_the_encrypted_backups_of_the_original(host):
    first = host.run_job("--keep", 1)["file"]
    second = host.copy("other").run_job("--keep", 1)["file"]
    assert set(map(str, host.site.target.iterdir())) == {first, second}


@pytest.mark.parametrize("kind", ["region", "restored", "container", "copied"])
def test_the_content_decides_about_a_name_of_version_0_8(host, kind, monkeypatch):
    foreign, own, damaged = (host.site.target / f"keystead-2025010{day}T000000Z.backup" for day in (1, 2, 3))
    (host.data / "authentication" / "operator_key.pub").write_text("first")
    copy_mark.record_first_place(host.data / "coordinator")
    back_up(host, to=foreign)
    other = become_other_writer(kind, host, monkeypatch)
    back_up(other, to=own)
    damaged.touch()
    files = back_up(other, "--keep", 1)
    assert {foreign, damaged} <= files
    assert (own in files) is (kind == "copied")


@pytest.mark.parametrize("is_joined", [False, True])
def test_an_encrypted_backup_of_version_0_8_expires_unless_another_host_may_have_written_it(host, is_joined):
    if is_joined:
        (host.data / "link").mkdir()
    host.run_job()
    (file,) = host.site.target.iterdir()
    old = file.rename(file.with_name(re.sub(r"-\w{8}\.age", ".age", file.name)))
    host.run_job("--keep", 1)
    assert old.exists() is is_joined


def test_the_last_backup_with_root_secrets_stays_until_another_one_has_them(host):
    (complete,) = back_up(host, "--with-root-slots")
    back_up(host, "--keep", 1)
    files = back_up(host, "--keep", 1)
    assert (complete in files, len(files)) == (True, 2)
    assert f"kept: {complete}" in host.site.messages
    (newest,) = back_up(host, "--with-root-slots", "--keep", 1)
    assert newest != complete


def test_a_jobs_backup_that_nothing_opens_replaces_no_other(host, monkeypatch):
    host.run_job("--keep", 1)
    monkeypatch.setattr(ways, "find_ways_back", lambda *_: [])
    host.run_job("--keep", 1)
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
    host.run_job("--keep", 1)
    monkeypatch.setattr(retention.shutil, "disk_usage", lambda _: SimpleNamespace(free=0))
    host.run_job("--keep", 1)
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
    earlier = back_up(host, "--with-root-slots")
    lose(host)
    host.run_job("--keep", 1, status=1)
    assert "failed its test" in host.site.messages
    assert earlier < back_up(host, "--with-root-slots", "--keep", 1)
    assert "--keep deletes nothing" in host.site.messages


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_a_job_names_a_target_that_is_lost_with_the_host_and_what_it_leaves_out(host, monkeypatch, is_encrypted):
    def run_job():
        host.run_job() if is_encrypted else back_up(host)
        return host.site.messages

    monkeypatch.setattr(volumes, "is_in_memory", lambda path, *_: False)
    assert "on the same file system" in run_job()
    monkeypatch.setattr(volumes, "is_in_memory", lambda path, *_: path == host.site.target)
    assert "a restart of this host erases all backups" in run_job()
    monkeypatch.setattr(volumes, "is_lost_with", lambda *_: False)
    (host.data / "object-store").mkdir()
    messages = run_job()
    assert "another disk" not in messages
    assert "does not contain stored objects" in messages


def test_the_root_secrets_of_removed_modules_do_not_displace_the_last_restorable_backup(host, monkeypatch):
    """The modules were replaced by some with root secrets in memory. A later one has a file again."""
    (complete,) = back_up(host, "--with-root-slots")
    state = host.domain.state
    removed = [replace(holder, until=state.version + 1) for holder in state.holders]
    added = replace(state.holders[0], module=bytes(16), since=state.version + 2)
    later = replace(state, version=state.version + 1, holders=(*removed, added))
    monkeypatch.setattr(create, "verify_domain", lambda *_: later)
    monkeypatch.setattr(retention, "read_domain", lambda _: SimpleNamespace(state=later))
    back_up(host, "--with-root-slots", "--keep", 1)
    assert complete in back_up(host, "--with-root-slots", "--keep", 1)
