"""``keystead health``, against a monitoring socket."""

import asyncio
import json
import sys
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

from keystead.__main__ import main
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host.data_directory import INSTALLATION_FILE
from keystead.host.terminal import ExitStatus
from keystead.transport.monitoring import ReportSender
from keystead.transport.unix import UnixNetwork


@pytest.fixture
def health(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Callable[..., Any]:
    """Return a function that runs the command beside a role with this problem, and returns status and output."""

    def checked(problem: str | None, *options: str) -> tuple[int, str]:
        address, config = f"unix:{tmp_path}/monitoring", tmp_path / "role.toml"
        config.write_text(f'listen = "unix:a"\nmonitoring = "{address}"\n')
        monkeypatch.setattr(sys, "argv", ["keystead", "health", "--config", str(config), *options])

        async def read() -> MonitoringReport:
            return MonitoringReport(problem or "", ())

        async def script() -> int:
            async with AsyncExitStack() as stack:
                if problem is not None:
                    listener = await UnixNetwork().listen(address, lambda: ReportSender(read))
                    stack.push_async_callback(listener.close)
                return await asyncio.to_thread(main)

        return asyncio.run(script()), capsys.readouterr().out

    return checked


@pytest.mark.parametrize(
    ("problem", "options", "status", "output"),
    [
        ("", (), ExitStatus.DONE, "ready\n"),
        ("no domain", (), ExitStatus.WAITING, "not ready: no domain\n"),
        ("no domain", ("--live",), ExitStatus.DONE, "not ready: no domain\n"),
        ("\x1b[2J\nready", (), ExitStatus.WAITING, "not ready: \\u001b[2J\\u000aready\n"),
        (None, ("--live",), ExitStatus.UNREACHABLE, "not running: nobody can be reached at "),
    ],
)
def test_the_exit_status_reports_the_health_of_a_service(
    health: Callable[..., Any], problem: str | None, options: tuple[str, ...], status: int, output: str
) -> None:
    """One that cannot do its job at present is not to be killed for that, so ``--live`` is content with it."""
    found, printed = health(problem, *options)
    assert found == status
    assert printed.startswith(output)


def test_the_json_output_reports_the_same_health(health: Callable[..., Any]) -> None:
    """The whole command line answers as the short way does."""
    status, printed = health("no domain", "--json")
    assert status == ExitStatus.WAITING
    assert json.loads(printed) == {"live": True, "ready": False, "problem": "no domain"}


def test_a_configuration_without_a_socket_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """By the command line, with the next step."""
    (tmp_path / "role.toml").write_text('listen = "unix:a"\n')
    monkeypatch.setattr(sys, "argv", ["keystead", "health", "--config", str(tmp_path / "role.toml")])
    assert main() == ExitStatus.USAGE
    assert "does not configure a monitoring socket" in capsys.readouterr().err


def test_a_service_of_a_data_directory_is_found_from_any_working_directory(tmp_path, monkeypatch):
    data = tmp_path / "data"
    (data / "run").mkdir(parents=True)
    (data / INSTALLATION_FILE).touch()
    (data / "run/role.toml").write_text('monitoring = "unix:socket"\n')
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "argv", ["keystead", "health", "--config", "data/run/role.toml"])

    async def read():
        return MonitoringReport("", ())

    async def check_beside_service():
        listener = await UnixNetwork().listen(f"unix:{data}/socket", lambda: ReportSender(read))
        try:
            return await asyncio.to_thread(main)
        finally:
            await listener.close()

    assert asyncio.run(check_beside_service()) == ExitStatus.DONE


def test_a_directory_is_not_blamed_on_permissions(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["keystead", "health", "--config", str(tmp_path)])
    assert main() == ExitStatus.FAILED
    assert "name a TOML file" in capsys.readouterr().err
