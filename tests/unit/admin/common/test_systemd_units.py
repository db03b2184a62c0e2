"""``keystead init`` installs the units of the program that runs it."""

import sys
from pathlib import Path

import pytest

from keystead.admin.common import systemd_units
from keystead.errors import ForbiddenError, OperatorError


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, ...]]:
    """Have everything installed into a folder, and return the commands that are run."""
    commands: list[tuple[str, ...]] = []
    monkeypatch.setattr(sys, "prefix", "/opt/keystead-next")  # wherever the tests run
    monkeypatch.setattr(systemd_units.os, "geteuid", lambda: 0)
    monkeypatch.setattr(systemd_units, "UNIT_DIRECTORY", tmp_path / "units")
    monkeypatch.setattr(
        systemd_units,
        "_SYSUSERS_AND_TMPFILES_PATHS",
        {name: tmp_path / name for name in systemd_units._SYSUSERS_AND_TMPFILES_PATHS},  # noqa: SLF001
    )
    monkeypatch.setattr(systemd_units, "run_command", lambda *command: commands.append(command))
    return commands


def test_units_run_the_program_that_installs_them(host: list[tuple[str, ...]], tmp_path: Path) -> None:
    """And get their users and folders."""
    systemd_units.install_units()
    for path in set((tmp_path / "units").glob("*.service")) - {tmp_path / "units" / "keystead-database-server.service"}:
        assert f"\nExecStart={sys.prefix}/bin/keystead " in path.read_text()
    assert (tmp_path / "units" / "keystead.target").exists()
    assert host == [
        ("systemd-sysusers", str(tmp_path / "keystead.sysusers.conf")),
        ("systemd-tmpfiles", "--create", str(tmp_path / "keystead.tmpfiles.conf")),
    ]


@pytest.mark.usefixtures("host")
def test_units_see_no_program_in_a_home_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """They would fail at each start."""
    monkeypatch.setattr(sys, "prefix", str(systemd_units._SANDBOX_HIDDEN_DIRECTORIES[1] / "keystead"))  # noqa: SLF001
    with pytest.raises(ForbiddenError, match="systemd units cannot access"):
        systemd_units.install_units()
    assert not (tmp_path / "units").exists()


def test_a_failed_command_reports_the_reason() -> None:
    with pytest.raises(OperatorError, match="failed: no such unit"):
        systemd_units.run_command("python3", "-c", "raise SystemExit('no such unit')")


def test_modules_that_the_target_does_not_know_are_started_too() -> None:
    """With their devices."""
    modules = ["module-1", "module-2", "module-3"]
    assert systemd_units.list_host_units(modules, devices=False) == ["keystead.target", "keystead-module@3"]
    assert systemd_units.list_host_units(modules, devices=True)[2:] == ["keystead-device@3"]
