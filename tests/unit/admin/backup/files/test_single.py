"""``backup --to`` writes only encrypted copies, and succeeds only if they restore the whole installation."""

import errno
import re
import shlex
import shutil
import subprocess
from pathlib import Path
from tempfile import gettempdir
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from keystead.admin.backup.files import destination
from keystead.backup.full import create, recovery_keys
from keystead.host import volumes
from keystead.host.data_directory import DataDirectory
from keystead.host.exit_status import ExitStatus
from keystead.output.printing import TerminalDialog
from keystead.persistence.domain.rotations import SqlRotationRepository
from keystead.primitives import age
from tests.forking.programs import get_keystead_command
from tests.simulators import backup_host
from tests.unit.host.ownership import give_to_another_user, run_with_closed_directory

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host


def copy(host, to, *options, status=0):
    return host.site.run_command("backup", "--to", to, *options, "--data", host.data, status=status)


def list_files(site):
    return {path for path in site.folder.rglob("*") if "repository.sqlite" not in path.name}


def permits_drop(host, since):
    return bool(host.run(SqlRotationRepository(host.database).list_domain_keys_needed_by_backups(since - 1)))


def test_a_file_is_encrypted_for_the_hosts_recovery_key_and_restores_every_key(site, host):
    host.create_key()
    report = copy(host, "copy.age")
    assert (report["proof"], report["recipients"]) == ("proved", list(host.keys.fingerprints))
    assert Path("copy.age").read_bytes().startswith(age.VERSION_LINE)
    assert site.restore("--from", "copy.age")["opened_keys"] == 2


def test_without_a_recovery_key_nothing_is_written_and_the_advice_works(site):
    host = site.create_host()
    copy(host, "copy.age", "--with-root-slots", status=ExitStatus.REFUSED)
    assert not Path("copy.age").exists()
    assert "keystead backup setup" in site.messages
    keygen, option = re.search(r"run keystead (.*), and then add (.*)", site.messages).groups()
    site.run_command(*shlex.split(keygen))
    copy(host, "copy.age", *option.split())
    assert site.restore("--from", "copy.age")["opened_keys"] == 1


@pytest.mark.parametrize("is_automatic", [False, True])
def test_a_copy_that_opens_no_key_is_written_but_neither_succeeds_nor_permits_a_drop(site, is_automatic):
    host = site.create_host()
    if is_automatic:
        host.set_up()
    recovery_keys.write_writer_keys(host.data, replace(site.create_writer_keys("recovery.key"), root_secrets=False))
    taken = copy(host, "useless.age", status=ExitStatus.WAITING)["taken"]
    assert (Path("useless.age").exists(), permits_drop(host, taken)) == (True, False)
    (option,) = re.findall(r"next: add (--[\w-]+)", site.messages)
    copy(host, "copy.age", option)
    assert permits_drop(host, taken)


def test_an_automatic_backup_that_opens_no_key_permits_no_drop_either(host):
    host.back_up()
    complete = host.run_round()[-1].taken
    recovery_keys.write_writer_keys(host.data, replace(host.keys, root_secrets=False))
    host.back_up()
    assert (permits_drop(host, complete), permits_drop(host, complete + 1)) == (True, False)


def test_a_file_that_fails_its_test_is_written_but_permits_no_drop(site, host):
    host.execute("DELETE FROM key_tokens")
    report = copy(host, "copy.age", status=ExitStatus.FAILED)
    assert (report["proof"], Path("copy.age").exists(), permits_drop(host, report["taken"])) == ("failed", True, False)


@pytest.fixture
def west(site, host):
    return site.create_host("original/regions/us-west-2", region="us-west-2")


def test_a_file_lacks_the_other_regions_and_the_advised_directory_has_them(site, host, west):
    copy(host, "copy.age", status=ExitStatus.WAITING)
    (command,) = re.findall(r"each region: keystead (.*)", site.messages)
    Path("DIRECTORY").mkdir()
    for _ in range(2):
        report = site.run_command(*shlex.split(command), "--keep", 1)
    (further,) = report["further_regions"]
    assert {str(file.absolute()) for file in Path("DIRECTORY").iterdir()} == {report["file"], further["file"]}
    assert "--keep never deletes" not in site.messages
    site.restore("--from", "DIRECTORY", "--data", "restored")
    assert Path("restored/regions", west.data.name, "repository.sqlite").exists()

    Path(further["file"]).unlink()
    (gap,) = site.restore("--from", "DIRECTORY", status=ExitStatus.REFUSED)["gaps"]
    assert "the region us-west-2" in gap


@pytest.mark.parametrize("is_mount_point_left", [False, True])
def test_a_copy_lacks_a_missing_region_until_that_is_given_up(site, host, west, is_mount_point_left):
    DataDirectory(host.data).remember_regions()
    shutil.rmtree(west.data)
    if is_mount_point_left:
        west.data.mkdir()
    Path("copies").mkdir()
    assert Path(copy(host, "copies", status=ExitStatus.WAITING)["file"]).exists()
    (marker,) = re.findall(r"give up its keys, .* run: rm (.*)", site.messages)
    (gap,) = site.restore("--from", "copies", "--data", "restored", status=ExitStatus.REFUSED)["gaps"]
    assert "the region us-west-2" in gap
    site.restore("--from", "copies", "--data", "restored", "--accept-gap")
    assert "the region us-west-2 is missing" in site.messages
    Path(marker).unlink()
    copy(host, "copies")


@pytest.mark.parametrize("name", ["module-1", "module-1/inner", "coordinator/inner"])
def test_no_copy_is_written_without_a_directory_that_cannot_be_read(host, name):
    (closed := host.data / name).mkdir(parents=True, exist_ok=True)
    result = run_with_closed_directory(closed, "backup", "--to", "copy.age", "--data", host.data)
    assert (result.returncode, Path("copy.age").exists()) == (ExitStatus.NOT_FOUND, False)
    assert closed.name in result.stderr


@pytest.mark.parametrize("name", ["lost+found", "module-1/lost+found", "module-1/audit"])
def test_a_copy_needs_no_access_to_what_it_leaves_out(host, name):
    (closed := host.data / name).mkdir(exist_ok=True)
    result = run_with_closed_directory(closed, "backup", "--to", "copy.age", "--data", host.data)
    assert result.returncode == ExitStatus.DONE, result.stderr


@pytest.mark.parametrize("damaged", ["first", "further"])
def test_a_region_that_fails_its_test_fails_the_command_and_the_other_is_copied(site, host, west, damaged):
    (host if damaged == "first" else west).execute("DELETE FROM key_tokens")
    Path("copies").mkdir()
    copy(host, "copies", status=ExitStatus.FAILED)
    assert sorted(file.name.partition("-")[0] for file in Path("copies").iterdir()) == ["failed", "keystead"]


@pytest.mark.parametrize(
    ("to", "status"),
    [
        ("", ExitStatus.USAGE),
        ("keeper@nas.invalid:keys.age", ExitStatus.USAGE),
        ("nas.invalid:/backups/keys.age", ExitStatus.USAGE),
        ("s3://keeper:hunter2@bucket/keys.age", ExitStatus.USAGE),
        ("original/copy.age", ExitStatus.USAGE),
        ("original/coordinator", ExitStatus.USAGE),
        ("absent", ExitStatus.NOT_FOUND),
        ("absent.d/", ExitStatus.NOT_FOUND),
        ("absent/copy.age", ExitStatus.NOT_FOUND),
        ("recovery.key", ExitStatus.REFUSED),
        (".", ExitStatus.USAGE),  # which has the recovery key
    ],
)
def test_a_wrong_destination_is_refused(site, host, to, status):
    before = list_files(site)
    copy(host, to, status=status)
    assert list_files(site) == before
    assert "hunter2" not in site.messages


def test_a_local_name_may_have_a_colon(host):
    assert Path(copy(host, "./local:copy.age")["file"]).name == "local:copy.age"


def test_a_file_takes_no_limit(host):
    copy(host, "copy.age", "--keep", 1, status=ExitStatus.USAGE)


def test_a_recovery_key_that_keygen_has_created_deeper_in_the_directory_is_refused(site):
    host = site.create_host()
    Path("copies/keys").mkdir(parents=True)
    site.run_command("backup", "keygen", "--recovery-key", "copies/keys/safe.key", "--output", "copy.keys")
    copy(host, "copies", "--encrypt-with", "copy.keys", status=ExitStatus.USAGE)
    Path("copies/keys/safe.key").rename("safe.key")
    copy(host, "copies", "--encrypt-with", "copy.keys")


def test_a_single_file_is_not_written_beside_its_recovery_key_on_another_disk(site, host, monkeypatch):
    monkeypatch.setattr(volumes, "is_lost_with", lambda *_: False)
    copy(host, "copy.age")
    Path("disk").mkdir()
    Path("recovery.key").rename("disk/recovery.key")
    copy(host, "disk/copy.age", status=ExitStatus.USAGE)
    assert "move it to your safe place" in site.messages
    Path("disk/recovery.key").rename("safe.key")
    copy(host, "disk/copy.age")


@pytest.mark.parametrize("name", ["", "copy.age", "nightly"])
def test_nothing_is_written_below_a_mount_point_without_its_volume(site, host, monkeypatch, name):
    share = site.folder / "share"
    share.mkdir()
    monkeypatch.setattr(volumes, "find_missing_volume", lambda path, *_: share if path.is_relative_to(share) else None)
    copy(host, share / name, status=ExitStatus.NOT_FOUND)
    assert f"mount {share}" in site.messages
    assert not any(share.iterdir())


def test_no_copy_follows_a_link_in_another_users_directory(site, host, monkeypatch):
    """It could lead to where root's files have an effect."""
    theirs, effective = site.folder / "theirs", site.folder / "effective"
    theirs.mkdir()
    effective.mkdir()
    (theirs / "backups").symlink_to(effective)
    (theirs / "copy.age").symlink_to(effective / "new")
    give_to_another_user(theirs, monkeypatch)
    for to in ("backups", "backups/copy.age", "copy.age"):
        copy(host, theirs / to, status=ExitStatus.REFUSED)
    assert not any(effective.iterdir())


def test_a_copy_names_a_place_that_is_lost_with_the_host_and_what_it_leaves_out(site, host, monkeypatch):
    monkeypatch.setattr(volumes, "is_in_memory", lambda path, *_: False)
    host.run_job()
    assert "on the same file system" in site.messages
    monkeypatch.setattr(volumes, "is_in_memory", lambda path, *_: path == site.target)
    host.run_job()
    assert "a restart of this host erases all backups" in site.messages
    monkeypatch.setattr(volumes, "is_lost_with", lambda *_: False)
    (host.data / "object-store").mkdir()
    host.run_job()
    assert "another disk" not in site.messages
    assert "does not contain stored objects" in site.messages


def test_a_full_temporary_directory_is_named(site, host, monkeypatch):
    monkeypatch.setattr(create, "copy_repository", Mock(side_effect=OSError(errno.ENOSPC, "No space left on device")))
    copy(host, "copy.age", status=ExitStatus.FAILED)
    assert f"free some space in {gettempdir()}, or set TMPDIR" in site.messages


def test_a_copy_waits_for_another_in_the_same_directory_and_both_are_kept(site, host):
    directory = site.folder / "copies"
    directory.mkdir()
    words = [*get_keystead_command(), "backup", "--to", directory, "--keep", "2", "--data", host.data]
    with destination.wait_for_turn(directory, TerminalDialog()):
        commands = [subprocess.Popen(words, stderr=subprocess.PIPE, text=True) for _ in range(2)]
        first_lines = [command.stderr.readline() for command in commands]
    messages = [command.communicate()[1] for command in commands]
    assert all("waiting for another command" in line for line in first_lines)
    assert [command.returncode for command in commands] == [0, 0], messages
    assert len(list(directory.iterdir())) == 2

    copy(host, directory, "--keep", 1)  # which deletes only recorded files
    assert len(list(directory.iterdir())) == 1


def test_a_command_that_hangs_does_not_end_later_copies(site, host, monkeypatch):
    monkeypatch.setattr(destination, "_MAX_WAIT_SECONDS", 1)
    with destination.wait_for_turn(site.target, TerminalDialog()):
        assert copy(host, site.target)["proof"] == "proved"
