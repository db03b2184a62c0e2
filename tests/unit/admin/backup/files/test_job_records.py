"""A job compares its records with its directory, and only an operator ends what it finds."""

import errno
import re
import shlex
import shutil
from functools import partial
from itertools import count
from pathlib import Path
from tempfile import gettempdir
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from keystead.admin.backup.files import retention
from keystead.backup.full import create
from keystead.errors import RepositoryUnavailable
from keystead.host import volumes
from keystead.host.exit_status import ExitStatus
from keystead.host.system import HostClock
from keystead.persistence.stores import drill_log
from tests.operators.mounts import unmount
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site = backup_host.site
UNRECORDED, MISSING = "job-files-unrecorded", "job-files-missing"


@pytest.fixture
def host(site, monkeypatch):
    """A host whose jobs name their files a minute apart, so that no two directories have files of one name."""
    minutes = count(HostClock().now(), 60_000)
    monkeypatch.setattr(retention, "HostClock", lambda: Mock(now=partial(next, minutes)))
    return site.create_host()


def run_job(host, keep=1):
    return Path(host.run_job("--keep", keep)["file"])


def list_codes(host):
    return [problem.code for problem in host.list_job_problems()]


def settle(host, *options):
    """Run the command that the first finding names."""
    command = re.search(r"keystead (backup settle[^;]*)", host.list_job_problems()[0].next_step)[1]
    return host.site.run_command(*shlex.split(command), *options)


def revert_past_key(host, keep=1):
    """Return the only file with a key that the host has lost."""
    revert = host.take_snapshot()
    host.create_key()
    file = run_job(host, keep)
    revert()
    return file


@pytest.mark.parametrize("has_earlier_job", [True, False])
def test_the_files_from_before_a_revert_stay_until_the_operator_sets_them_aside(site, host, has_earlier_job):
    if has_earlier_job:
        run_job(host)
    later = revert_past_key(host)
    for _ in range(3):
        newest = run_job(host)
        assert later.name in site.messages
        assert (set(site.target.iterdir()), list_codes(host)) == ({later, newest}, [UNRECORDED])
    site.drill("--data", host.data, status=ExitStatus.FAILED)
    assert settle(host)["given_up"] == [later.name]
    assert site.drill("--data", host.data)["gaps"] == []
    run_job(host)
    assert list_codes(host) == []
    assert site.restore("--from", site.target / "set-aside")["opened_keys"] == 2


def test_a_host_that_is_restored_from_the_later_file_has_its_key_and_no_finding(site, host):
    run_job(host)
    later = revert_past_key(host)
    run_job(host)
    restored = site.restore_host("restored", "--backup", later.name)
    run_job(restored)
    assert list_codes(restored) == []
    assert site.drill("--data", restored.data)["opened_keys"] == 2


def test_the_advised_restore_names_a_key_that_only_the_reverted_host_has(site, host):
    later = revert_past_key(host)
    run_job(host)
    key_id = host.create_key()
    assert "--against" in host.list_job_problems()[0].next_step
    report = site.restore("--from", site.target, "--backup", later.name, "--against", host.data)
    assert str(key_id) in str(report["left_out"])


def test_a_full_directory_does_not_cost_the_later_files(host, monkeypatch):
    run_job(host)
    later = revert_past_key(host)
    monkeypatch.setattr(retention.shutil, "disk_usage", lambda _: Mock(free=0))
    run_job(host)
    run_job(host)
    assert later.exists()


def test_later_files_are_found_although_the_first_job_after_the_revert_had_no_mount(site, host):
    run_job(host)
    later = revert_past_key(host, keep=2)
    mount = unmount(site.target)
    run_job(host)
    mount()
    run_job(host)
    assert (later.exists(), list_codes(host)) == (True, [UNRECORDED, MISSING])


def test_later_files_stay_when_their_directory_moves(site, host):
    run_job(host)
    later = revert_past_key(host)
    run_job(host)
    site.target = site.target.rename(site.folder / "moved")
    run_job(host)
    assert (site.target / later.name).exists()


def test_the_next_job_sets_aside_what_a_settlement_in_another_container_cannot_see(site, host):
    run_job(host)
    later = revert_past_key(host)
    run_job(host)
    mount = unmount(site.target)
    settle(host)
    assert "run the job now" in site.messages
    mount()
    run_job(host)
    assert (site.target / "set-aside" / later.name).exists()
    assert list_codes(host) == []


def test_a_file_that_cannot_be_set_aside_stays(site, host):
    run_job(host)
    later = revert_past_key(host)
    run_job(host)
    (site.target / "set-aside").symlink_to(site.folder)
    settle(host)
    run_job(host)
    assert "cannot move" in site.messages
    assert later.exists()


def test_the_database_moves_no_file_of_another_directory(site, host):
    file = run_job(host)
    outside = site.folder / "other"
    outside.touch()
    (site.target / "keystead-20200101T000000Z.x").mkdir()
    names = ("../other", "keystead-20200101T000000Z.x/../../other")
    host.run(
        drill_log.update_job_directory(host.database, str(file.parent), lambda one: replace(one, settled_files=names))
    )
    run_job(host)
    assert not (site.target / "set-aside").exists()


def test_a_missing_mount_fails_the_check_until_it_is_settled_each_time(site, host):
    run_job(host)
    share, mount_point = site.folder / "share", site.folder / "mount-point"
    mount_point.mkdir()
    for _ in range(2):
        site.target.rename(share)
        mount_point.rename(site.target)
        assert run_job(host).exists()
        site.target.rename(mount_point)
        share.rename(site.target)
        run_job(host)
        assert list_codes(host) == [MISSING]
        settle(host)
        run_job(host)
        assert list_codes(host) == []


def test_a_job_writes_nothing_below_a_mount_point_in_fstab(site, host, monkeypatch):
    run_job(host)
    unmount(site.target)
    monkeypatch.setattr(volumes, "find_missing_volume", lambda path, *_: site.target if path == site.target else None)
    host.run_job(status=ExitStatus.NOT_FOUND)
    assert f"mount {site.target}" in site.messages
    assert (list(site.target.iterdir()), list_codes(host)) == ([], [MISSING])


def test_a_job_that_cannot_write_to_the_database_stores_its_file_and_deletes_none(site, host, monkeypatch):
    run_job(host)
    run_job(host, keep=2)
    monkeypatch.setattr(drill_log, "update_job_directory", Mock(side_effect=RepositoryUnavailable("the disk is full")))
    monkeypatch.setattr(retention.shutil, "disk_usage", lambda _: Mock(free=0))
    host.run_job("--keep", 1, status=ExitStatus.FAILED)
    assert "is written, but not recorded" in site.messages
    assert len(list(site.target.iterdir())) == 3


@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize("step", ["store_backup", "record_backup"])
def test_a_killed_job_causes_no_finding_and_its_file_expires(site, host, monkeypatch, step, is_first):
    if not is_first:
        run_job(host)
    with monkeypatch.context() as patch:
        patch.setattr(create, step, Mock(side_effect=KeyboardInterrupt))
        host.run_job(status=130)
        host.run_job(status=130)
    newest = run_job(host)
    assert (list(site.target.iterdir()), list_codes(host)) == ([newest], [])


def test_the_files_of_version_0_9_expire(site, host):
    host.run_job()
    host.run_job()
    host.execute("DELETE FROM registers WHERE name LIKE 'job%'")
    newest = run_job(host)
    assert (list(site.target.iterdir()), list_codes(host)) == ([newest], [])


def test_a_team_says_once_that_it_moves_its_files_away(site, host):
    def move_away_and_run_job():
        shutil.rmtree(site.target)
        site.target.mkdir()
        run_job(host)
        return list_codes(host)

    run_job(host)
    assert move_away_and_run_job() == [MISSING]
    assert settle(host, "--rotated")["is_rotated"]
    assert move_away_and_run_job() == []
    later = revert_past_key(host)
    run_job(host)
    settle(host, "--not-rotated")
    assert (later.exists(), list_codes(host)) == (True, [UNRECORDED])
    assert move_away_and_run_job() == [UNRECORDED, MISSING]


def test_a_mistyped_directory_settles_nothing(site, host):
    run_job(host)
    site.run_command("backup", "settle", "typo", "--data", host.data, status=ExitStatus.NOT_FOUND)
    assert f"choose among {site.target}" in site.messages


def test_a_job_names_its_full_temporary_directory(site, host, monkeypatch):
    earlier = run_job(host)
    monkeypatch.setattr(create, "copy_repository", Mock(side_effect=OSError(errno.ENOSPC, "No space left on device")))
    host.run_job("--keep", 1, status=ExitStatus.FAILED)
    assert f"free some space in {gettempdir()}, or set TMPDIR" in site.messages
    assert list(site.target.iterdir()) == [earlier]
