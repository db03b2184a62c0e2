"""No command uses a ``keystead-data`` that the user has neither named nor started Keystead in."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from keystead.cli.app import run_cli
from keystead.errors import ForbiddenError
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY as DATA
from keystead.host.data_directory import DataDirectory
from keystead.host.directory_stamp import require_stamp, write_stamp
from keystead.host.endpoint import Endpoint, require_started_by_this_user, write_endpoint_file
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until
from tests.unit.interfaces.commands import COMMANDS_BY_PATH

REFUSAL = "has not run in"
OPTIONS_WITH_DEFAULT = {
    path: option
    for path, command in COMMANDS_BY_PATH.items()
    for option in command.params
    if option.name == "data" and option.default == DATA
}
CLONE = (
    "git init -q source && cp -r original source/keystead-data && git -C source add --force . "
    "&& git -C source checkout-index --all --prefix=$PWD/"
)


@pytest.fixture(autouse=True)
def original(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a directory without a stamp."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("KEYSTEAD_DATA", raising=False)
    directory = DataDirectory(tmp_path / "original")
    directory.prepare()
    os.close(directory.lock())
    HostDisk(directory.path / "domain", public=True).write("genesis", b"genesis")
    (directory.path / "installation.toml").touch()
    return directory.path


def wait_for_later_file_times(path: Path, delay_ns: int = 0) -> None:
    """The clock of file times advances only every few milliseconds."""
    probe = Path("probe")
    wait_until(lambda: probe.touch() or probe.stat().st_ctime_ns > path.stat().st_ctime_ns + delay_ns)


def remove_access_of_others() -> None:
    wait_for_later_file_times(DATA / "lock")
    subprocess.run(["chmod", "-R", "go-rwx", DATA], check=True)


def test_every_default_is_checked_except_by_commands_with_their_own_check() -> None:
    unchecked = {path for path, option in OPTIONS_WITH_DEFAULT.items() if option.callback is None}
    assert unchecked == {
        ("backup",),
        ("host", "apply"),
        ("host", "show"),
        ("operator", "sign"),
        ("restore",),
        ("shred", "verify"),
    }


@pytest.mark.parametrize(
    "command",
    [
        "up",
        "status",
        "env",
        "principal list",
        "backup --to file",
        "backup now",
        "shred verify .",
        "host apply",
        "host show",
    ],
)
def test_commands_refuse_a_cloned_directory(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    subprocess.run(["sh", "-c", CLONE], check=True)
    assert run_cli(command.split()) == ExitStatus.REFUSED
    assert REFUSAL in capsys.readouterr().err


@pytest.mark.parametrize("command", ["principal list", "backup --to file", "backup now"])
def test_a_named_directory_is_used(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    subprocess.run(["sh", "-c", CLONE], check=True)
    run_cli([*command.split(), "--data", str(DATA)])
    assert REFUSAL not in capsys.readouterr().err


@pytest.mark.parametrize("has_stamp", [False, True])
@pytest.mark.parametrize(
    "copy", [CLONE, f"umask 077; {CLONE}", "mkdir keystead-data; tar -cC original . | tar -xpC keystead-data"]
)
def test_a_copy_is_refused_until_it_is_stamped(original: Path, copy: str, *, has_stamp: bool) -> None:
    if has_stamp:
        write_stamp(original)
    subprocess.run(["sh", "-c", copy], check=True)
    with pytest.raises(ForbiddenError, match=REFUSAL):
        require_stamp(DATA)
    remove_access_of_others()
    with pytest.raises(ForbiddenError, match=REFUSAL):
        require_stamp(DATA)
    write_stamp(DATA)
    require_stamp(DATA)


def test_the_original_is_accepted_also_after_a_move(original: Path) -> None:
    write_stamp(original)
    original.rename(DATA)
    require_stamp(DATA)


def test_a_directory_without_a_stamp_has_to_be_named_once(original: Path) -> None:
    original.rename(DATA)
    with pytest.raises(ForbiddenError, match=REFUSAL) as refusal:
        require_stamp(DATA)
    assert "keystead up --data keystead-data" in refusal.value.next_step


def test_the_stamps_survive_chmod_but_not_an_edit(original: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("keystead.host.directory_stamp._MAX_WRITE_DELAY_SECONDS", 0)
    original.rename(DATA)
    write_stamp(DATA)
    write_endpoint_file(DATA, Endpoint("http://127.0.0.1:1", "us-east-1"))
    wait_for_later_file_times(DATA / "lock", delay_ns=10**9)
    remove_access_of_others()
    require_stamp(DATA)
    require_started_by_this_user(DATA)
    (DATA / "run/endpoint.json").write_text("{}")
    with pytest.raises(ForbiddenError, match=REFUSAL):
        require_started_by_this_user(DATA)


def test_a_link_to_the_stamp_of_another_directory_does_not_count(original: Path) -> None:
    write_stamp(original)
    DATA.mkdir()
    (DATA / "lock").symlink_to(original / "lock")
    with pytest.raises(ForbiddenError, match=REFUSAL):
        require_stamp(DATA)


def test_a_directory_without_contents_is_accepted(original: Path) -> None:
    require_stamp(DATA)
    shutil.rmtree(original / "domain")
    (original / "installation.toml").unlink()
    require_stamp(original)
