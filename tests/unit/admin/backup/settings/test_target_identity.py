"""The records follow the place that settings reach, whatever its name."""

import shutil
from pathlib import Path

import pytest

from keystead.backup.state.continuous_files import read_catalog, read_other_backups
from keystead.errors import ChangesStopped
from keystead.host import volumes
from keystead.host.exit_status import ExitStatus
from tests.simulators import backup_host
from tests.simulators.bucket import running_bucket, write_settings
from tests.unit.admin.backup import commanded_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, commanded_host.host
URL = "s3://bucket/backups"


@pytest.fixture
def old(host):
    """The server to which the host backs up."""
    with running_bucket() as server:
        write_settings(Path("old.toml"), server)
        set_up(host, "old.toml")
        yield server


@pytest.fixture
def new(site):
    with running_bucket() as server:
        write_settings(site.folder / "new.toml", server)
        yield server


def set_up(host, settings, url=URL, status=0):
    host.site.run_command("backup", "setup", "--to", url, "--s3-settings", settings, "--data", host.data, status=status)
    return host.site.messages


def restore(site, settings, status=0):
    return site.restore("--from", URL, "--s3-settings", settings, status=status)


def list_recorded(host):
    return {entry.id for entry in read_catalog(host.data).entries}


@pytest.mark.parametrize("is_copied", [False, True])
def test_another_server_with_the_same_bucket_is_another_target(site, host, old, new, is_copied):
    if is_copied:
        new.objects.update(old.objects)
    earlier, revert = list_recorded(host), host.take_snapshot()
    assert f"{old.server_port} gets no more backups" in set_up(host, "new.toml")
    host.create_key()
    host.ship()
    assert earlier.isdisjoint(list_recorded(host))
    assert "may be on another server" in restore(site, "old.toml", ExitStatus.REFUSED)["gaps"][0]
    assert restore(site, "new.toml")["opened_keys"] == 2
    assert not [key for key in (*old.objects, *new.objects) if "probe" in key]
    revert()
    with pytest.raises(ChangesStopped):
        host.start_backups()


@pytest.mark.usefixtures("old", "new")
def test_backups_can_move_back(site, host):
    set_up(host, "new.toml")
    moved = list_recorded(host)
    set_up(host, "new.toml")
    assert moved < list_recorded(host)
    set_up(host, "old.toml")
    restore(site, "old.toml")
    restore(site, "new.toml", ExitStatus.REFUSED)


@pytest.mark.usefixtures("old", "new")
def test_a_moved_target_is_known_after_backups_were_off(site, host):
    set_up(host, "new.toml")
    stream = host.settings.place.stream_id
    site.run_command("backup", "continuous", "--off", "--data", host.data)
    set_up(host, "new.toml")
    assert "went on" in str(site.restore("--from", URL, "--s3-settings", "new.toml", "--backup", stream, status=3))


@pytest.mark.parametrize("url", [URL, f"{URL}/"])
def test_another_name_of_the_same_bucket_continues_the_records(site, host, old, new, url):
    new.objects = old.objects
    earlier = list_recorded(host)
    assert "previous target" not in set_up(host, "new.toml", url)
    assert earlier < list_recorded(host)
    assert restore(site, "old.toml")["gaps"] == []
    assert not read_other_backups(host.data)


@pytest.mark.parametrize("url", [URL, f"{URL}/"])
def test_an_old_address_that_does_not_answer_never_ends_the_live_history(site, host, old, new, url):
    new.objects, old.is_closed = old.objects, True
    assert "cannot tell whether the previous target" in set_up(host, "new.toml", url)
    old.is_closed = False
    set_up(host, "new.toml", url)
    assert restore(site, "new.toml")["gaps"] == []


def test_the_end_of_an_old_directory_does_not_end_the_one_that_it_is_copied_into(site, host):
    former, site.target = site.target, site.folder / "new"
    site.target.mkdir()
    site.run_command("backup", "setup", "--to", site.target, "--data", host.data)
    for notice in former.glob("*/settings-*"):
        # The order of a listing must not matter.
        for digit in "0f":
            shutil.copy(notice, host.stream / f"{notice.name[:-16]}{digit * 16}")
    assert site.restore()["gaps"] == []


def test_a_setup_refuses_a_mount_point_in_fstab_without_its_share(site, host, monkeypatch):
    share = site.folder / "share"
    share.mkdir()
    monkeypatch.setattr(volumes, "find_missing_volume", lambda path, *_: share if path == share else None)
    site.run_command("backup", "setup", "--to", share, "--data", host.data, status=ExitStatus.NOT_FOUND)
    assert list(share.iterdir()) == []


def test_the_list_names_the_backups_in_a_previous_target_until_they_are_deleted(site, host):
    previous = host.stream
    Path("second").mkdir()
    site.run_command("backup", "setup", "--to", "second", "--data", host.data)
    site.run_command("backup", "list", "--data", host.data)
    assert str(previous) in site.messages

    shutil.rmtree(previous)
    site.run_command("backup", "list", "--data", host.data)
    assert "previous target" not in site.messages
