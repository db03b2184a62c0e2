"""The data directory: its lock, its first start, and the remains of an interrupted one."""

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from keystead.bootstrap.supervisor.first_start import load_or_create_operator_key
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.errors import ForbiddenError, OperatorError
from keystead.host.data_directory import (
    DataDirectory,
    Installation,
    check_account_and_regions,
    find_main_data_directory,
    list_region_directories,
)
from keystead.host.service_names import KEY_STORE_SERVICE, STORAGE_SERVICE, locate_operator_key
from tests.simulators.simulated_host import SeededRandomness

INSTALLATION = Installation(account_id="123456789012", region="eu-central-1", domain="ab" * 32)


def make_data_directory(tmp_path: Path) -> DataDirectory:
    """Return a new data directory."""
    directory = DataDirectory(tmp_path / "data")
    directory.prepare()
    return directory


def test_an_undecodable_directory_name_is_rejected(tmp_path: Path) -> None:
    """Configuration files could not name it. Nothing is created."""
    path = Path(os.fsdecode(os.fsencode(tmp_path) + b"/caf\xe9"))
    with pytest.raises(OperatorError, match="is not UTF-8"):
        DataDirectory(path).prepare()
    assert not path.exists()


def test_a_new_data_directory_is_private(tmp_path: Path) -> None:
    """Other users cannot list or enter the directory."""
    assert make_data_directory(tmp_path).path.stat().st_mode & 0o777 == 0o700


def test_an_existing_directory_is_made_private(tmp_path: Path) -> None:
    """Users who could write to it before could have replaced the service's files."""
    (tmp_path / "data").mkdir()
    (tmp_path / "data").chmod(0o777)
    assert make_data_directory(tmp_path).path.stat().st_mode & 0o777 == 0o700


def test_a_directory_of_another_user_is_not_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Root would follow links placed there, and leave files that the owner cannot read."""
    directory = make_data_directory(tmp_path)
    directory.path.chmod(0o755)
    monkeypatch.setattr("os.geteuid", lambda: 12345)
    with pytest.raises(OperatorError, match="belongs to another user"):
        directory.prepare()
    assert directory.path.stat().st_mode & 0o777 == 0o755


def test_preparing_leaves_an_unrelated_directory_unchanged(tmp_path: Path) -> None:
    """Naming a folder such as ``/tmp`` by mistake does not lock out its other users."""
    (tmp_path / "thesis.tex").write_text("")
    tmp_path.chmod(0o1777)
    with pytest.raises(ForbiddenError, match=r"thesis\.tex"):
        DataDirectory(tmp_path).prepare()
    assert tmp_path.stat().st_mode & 0o7777 == 0o1777


def test_only_one_process_at_a_time_locks_the_data_directory(tmp_path: Path) -> None:
    """A second process is refused until the first releases the lock."""
    directory = make_data_directory(tmp_path)
    held = directory.lock()
    with pytest.raises(OperatorError, match="in use by another keystead") as refused:
        directory.lock()
    assert "DATA=" in refused.value.next_step
    os.close(held)
    os.close(directory.lock())


def test_a_path_that_cannot_be_a_directory_is_reported(tmp_path: Path) -> None:
    """The error names the file that is in the way."""
    (tmp_path / "data").write_text("")
    with pytest.raises(OperatorError, match="choose another directory"):
        DataDirectory(tmp_path / "data").prepare()


@pytest.mark.parametrize("number", [errno.EROFS, errno.EIO, errno.EPERM])
def test_no_advice_leads_away_from_a_directory_with_keys(tmp_path: Path, monkeypatch, number: int) -> None:
    (tmp_path / "installation.toml").touch()
    monkeypatch.setattr(Path, "chmod", Mock(side_effect=OSError(number, os.strerror(number))))
    with pytest.raises(OperatorError, match=os.strerror(number)) as refused:
        DataDirectory(tmp_path).prepare()
    assert "--data" not in refused.value.next_step
    assert ("mount it for writing" in refused.value.next_step) == (number != errno.EPERM)


def test_the_first_start_is_complete_once_recorded(tmp_path: Path) -> None:
    """The choices can be read after the first start, and not before."""
    directory = make_data_directory(tmp_path)
    assert directory.read_installation() is None
    directory.complete_initialization(INSTALLATION)
    assert directory.read_installation() == INSTALLATION


def test_leftovers_of_an_interrupted_first_start_are_removed(tmp_path: Path) -> None:
    """The remains of any number of interrupted first starts are removed; the lock stays."""
    directory = make_data_directory(tmp_path)
    os.close(directory.lock())
    for _ in range(2):
        directory.begin_initialization()
        assert sorted(entry.name for entry in directory.path.iterdir()) == ["installation.toml.new", "lock"]
        for module in ("module-1", "module-12"):
            (directory.path / module).mkdir()
            (directory.path / module / "identity").write_text("")
        (directory.path / "repository.sqlite").write_text("")
    directory.complete_initialization(INSTALLATION)
    assert not (directory.path / "installation.toml.new").exists()


def test_everything_that_a_first_start_may_make_is_removed(tmp_path: Path) -> None:
    """This includes a key store service in each region, the storage service, and further regions."""
    directory = make_data_directory(tmp_path)
    first, further = list_region_directories(("eu-central-1", "us-east-1"))
    for _ in range(2):
        for place in (first, further):
            region = DataDirectory(directory.path / place.directory)
            region.prepare()
            region.begin_initialization()
            for role in (KEY_STORE_SERVICE, STORAGE_SERVICE):
                load_or_create_operator_key(region.path / locate_operator_key(role), role, SeededRandomness(0, "key"))


def test_a_region_with_keys_is_not_treated_as_a_leftover_of_a_first_start(tmp_path: Path) -> None:
    """A region that was restored after an interrupted first start is kept."""
    directory = make_data_directory(tmp_path)
    directory.begin_initialization()
    restored = DataDirectory(directory.path / list_region_directories(("eu-central-1", "us-east-1"))[1].directory)
    restored.prepare()
    restored.complete_initialization(INSTALLATION)
    with pytest.raises(OperatorError, match="regions"):
        directory.begin_initialization()
    assert restored.read_installation() == INSTALLATION


@pytest.mark.parametrize("stranger", ["thesis.tex", "run"])
def test_cleanup_leaves_an_unrelated_directory_unchanged(tmp_path: Path, stranger: str) -> None:
    """Nothing is removed if the directory contains a file that no first start creates."""
    directory = make_data_directory(tmp_path)
    (directory.path / stranger).mkdir()
    for _ in range(2):
        with pytest.raises(OperatorError, match=stranger):
            directory.begin_initialization()
    assert (directory.path / stranger).is_dir()


def test_an_unknown_file_beside_an_interrupted_first_start_is_left_alone(tmp_path: Path) -> None:
    """Neither the foreign file nor anything else is removed."""
    directory = make_data_directory(tmp_path)
    directory.begin_initialization()
    (directory.path / "module-1").mkdir()
    (directory.path / "thesis.tex").write_text("")
    with pytest.raises(OperatorError, match=r"thesis\.tex"):
        directory.begin_initialization()
    assert (directory.path / "module-1").is_dir()


def test_keys_without_the_record_of_their_first_start_are_left_alone(tmp_path: Path) -> None:
    """If only the record of the first start is lost, the keys stay, and the error says what to restore."""
    directory = make_data_directory(tmp_path)
    directory.begin_initialization()
    (directory.path / "repository.sqlite").write_text("keys")
    directory.complete_initialization(INSTALLATION)
    (directory.path / "installation.toml").unlink()
    with pytest.raises(OperatorError, match=r"restore installation\.toml"):
        directory.begin_initialization()
    assert (directory.path / "repository.sqlite").read_text() == "keys"


@pytest.mark.parametrize(
    ("account", "region"), [("12345678901", "us-east-1"), ("123456789012", "mars"), ("123456789012", "../escape")]
)
def test_malformed_accounts_and_regions_are_rejected(account: str, region: str) -> None:
    """Malformed accounts and regions are refused at the start."""
    with pytest.raises(OperatorError):
        check_account_and_regions(account, ("us-east-1", region))
    check_account_and_regions("123456789012", ("us-east-1", "on-our-premises-1"))


@pytest.mark.parametrize(
    "region", ["cn-north-1", "us-gov-west-1", "us-isob-east-1", "eu-isoe-west-1", "eusc-de-east-1"]
)
def test_a_region_of_another_partition_is_refused(region: str) -> None:
    """ARNs in other partitions start differently."""
    with pytest.raises(OperatorError, match=f"'{region}' is not a region of the partition aws"):
        check_account_and_regions("123456789012", (region,))


def test_only_fully_initialized_additional_regions_are_listed(tmp_path: Path) -> None:
    """A region with an interrupted first start is not listed."""
    directory = make_data_directory(tmp_path)
    first, *others = list_region_directories(("eu-central-1", "us-east-1", "ap-south-1", "eu-west-1"))
    assert (first.directory, first.is_initial_region) == (Path(), True)
    for place in others:
        region = DataDirectory(directory.path / place.directory)
        region.prepare()
        region.begin_initialization()
        if place.region != "ap-south-1":
            region.complete_initialization(INSTALLATION)
    assert directory.list_additional_regions() == ("eu-west-1", "us-east-1")


def test_regions_that_cannot_be_listed_do_not_pass_for_none(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A backup would leave them out."""
    directory = make_data_directory(tmp_path)
    (directory.path / "regions").mkdir(parents=True)
    monkeypatch.setattr(Path, "iterdir", Mock(side_effect=PermissionError))  # permissions would not stop root
    with pytest.raises(PermissionError):
        directory.list_additional_regions()


def test_a_region_is_served_from_the_directory_that_it_is_in(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Any other directory is served itself."""
    region = tmp_path / list_region_directories(("eu-central-1", "us-east-1"))[1].directory
    region.mkdir(parents=True)
    monkeypatch.chdir(region.parent)
    assert find_main_data_directory(Path("us-east-1")) == find_main_data_directory(region) == tmp_path
    assert find_main_data_directory(tmp_path) == tmp_path


def test_the_data_of_a_newer_version_is_refused(tmp_path: Path) -> None:
    """Its coordinator would not start, and the other roles would go on without it."""
    DataDirectory(tmp_path).complete_initialization(replace(INSTALLATION, format_level=MAX_SUPPORTED_FORMAT_LEVEL + 1))
    with pytest.raises(ForbiddenError, match="a newer version"):
        DataDirectory(tmp_path).read_installation()
