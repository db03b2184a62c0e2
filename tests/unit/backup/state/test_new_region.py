"""A new region takes over the backup settings of the first, unless they may be outdated."""

import shutil

import pytest

from keystead.backup.state import continuous_files
from keystead.backup.state.new_region import inherit_backups
from keystead.backup.state.origin import identify_origin
from keystead.backup.state.state_files import SETTINGS_FILE, BackupSettings
from keystead.backup.target.locations import open_stream
from keystead.backup.target.notices import store_notice
from keystead.core.backup.catalog import BackupPolicy
from keystead.core.backup.notices import BackupChoices, Notice, SealedNotice, seal_notice


@pytest.fixture
def settings(tmp_path):
    data = tmp_path / "data"
    (data / "regions/west").mkdir(parents=True)
    first = BackupSettings(bytes(32), str(tmp_path / "target"), None, 0, origin=identify_origin(data))
    (tmp_path / "target" / first.place.stream_id).mkdir(parents=True)
    continuous_files.write_state_file(data, SETTINGS_FILE, first)
    continuous_files.write_policy(data, BackupPolicy("", ("key",), drilled=("key",), keep=3))
    return first


def add_region(data):
    inherit_backups(data, data / "regions/west")
    return continuous_files.read_state_file(data / "regions/west", SETTINGS_FILE, BackupSettings)


def test_the_region_gets_its_own_stream_in_the_same_target(tmp_path, settings):
    streams = {settings.place.stream_id, add_region(tmp_path / "data").place.stream_id}
    assert len(streams) == 2
    assert {path.name for path in tmp_path.glob("target/*")} == streams
    assert continuous_files.read_policy(tmp_path / "data/regions/west") == BackupPolicy("", ("key",), keep=3)


@pytest.mark.usefixtures("settings")
def test_the_region_of_a_copy_stays_out_of_the_target(tmp_path):
    assert add_region(shutil.copytree(tmp_path / "data", tmp_path / "copy")) is None


def test_a_reverted_host_does_not_pass_on_its_recipients(tmp_path, settings):
    place = settings.place
    sealed = seal_notice(place.notice_key, Notice(1, BackupChoices(settings.target, ("new",))), bytes(16))
    store_notice(open_stream(settings, place.stream_id), SealedNotice(place, 1, sealed))
    assert add_region(tmp_path / "data") is None


def test_nothing_is_written_to_an_empty_mount_point(tmp_path, settings):
    (tmp_path / "target" / settings.place.stream_id).rmdir()
    with pytest.raises(FileNotFoundError):
        add_region(tmp_path / "data")
    assert not list(tmp_path.glob("target/*"))
