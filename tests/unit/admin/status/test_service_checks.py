"""``keystead status`` finds each configured role, and tells a stopped one from a slow one."""

import asyncio
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from keystead.admin.common import health
from keystead.admin.status import facts, judging, service_checks
from keystead.host import endpoint
from keystead.transport import monitoring
from keystead.transport.clients import coordinator_client
from tests.unit.admin.status.examples import SYSTEMD, select_layout


@pytest.fixture(autouse=True)
def short_timeouts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing here ever answers."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(monitoring, "REPORT_TIMEOUT_SECONDS", 0.01)
    monkeypatch.setattr(coordinator_client, "RESPONSE_TIMEOUT_SECONDS", 0.01)
    monkeypatch.setattr(endpoint, "RESPONSE_TIMEOUT_SECONDS", 0.01)
    Path("run").mkdir()


@contextmanager
def listen_silently(path: str) -> Iterator[None]:
    """Listen like a process that gets no time on a core."""
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
        listener.listen(0)
        yield


def configure(*roles: str) -> None:
    for role in roles:
        Path(f"{role}.toml").write_text(f'monitoring = "unix:{role}.sock"\n')


def test_manually_added_services_are_checked() -> None:
    configure("identity", "events", "storage", "cryptography")
    Path("fetcher.toml").write_text("no TOML")
    with listen_silently("storage.sock"), select_layout(SYSTEMD):
        damaged, *problems = asyncio.run(service_checks.check_configured_services(Path()))
    assert "fetcher.toml is not TOML" in damaged.what
    assert [problem.what for problem in problems] == [
        "keystead-events does not answer",
        "keystead-storage runs, but does not answer in time",
        "keystead-identity does not answer",
    ]
    assert "systemctl start keystead-events" in problems[0].next_step


@pytest.mark.parametrize("listening", ["cryptography.monitoring", "coordinator", "nothing"])
def test_a_slow_service_is_not_reported_as_stopped(tmp_path: Path, listening: str) -> None:
    with socket.socket() as front_end, listen_silently(f"run/{listening}.sock"):
        front_end.bind(("127.0.0.1", 0))
        if listening != "coordinator":  # without a socket of this installation, the port is another program's
            front_end.listen()
        endpoint.write_endpoint_file(tmp_path, endpoint.Endpoint(f"http://127.0.0.1:{front_end.getsockname()[1]}", "r"))
        report = judging.build_report(asyncio.run(facts.collect_facts(tmp_path)))
    expected = "the service does not run" if listening == "nothing" else "the service runs, but does not answer in time"
    assert (report.healthy, report.problems[0].what) == (False, expected)


def test_health_does_not_report_a_slow_service_as_stopped() -> None:
    configure("events")
    with listen_silently("events.sock"):
        result = health.probe_service(Path("events.toml"), live=True, newest_domain=False)
    assert result.lines[0].startswith("running, but does not answer in time")


def test_only_modules_of_this_host_count_as_running() -> None:
    members = ["host-a-module-1", "host-a-module-2", "host-b-module-1", "module-11"]
    with listen_silently("run/module-1.sock"):
        assert service_checks.find_running_modules(members, ["host-b"]) == {"host-a-module-1"}
        assert service_checks.find_running_modules(["module-1", "module-11"], []) == {"module-1"}
        assert not service_checks.find_running_modules(members, []), "host-b has burned, and no link names it"
