"""A real service of a clone waits without touching what it shares, and starts after the take-over."""

import asyncio
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from keystead.backup.state import copy_mark, origin
from keystead.host.config import schema
from keystead.host.config.toml_io import dump
from keystead.transport.monitoring import read_reports_from_processes
from keystead.transport.unix import UnixNetwork
from tests.acceptance.probes import TIMEOUT_SECONDS, wait_until

pytestmark = pytest.mark.slow

SERVE_ON_OTHER_MACHINE = """
import pathlib, sys
from keystead.backup.state import origin
from keystead.bootstrap.runtime.launch import run_service
origin.MACHINE_ID_FILE = pathlib.Path("machine-id")
sys.exit(run_service("coordinator", pathlib.Path("coordinator.toml")))
"""


def read_problem(address: str) -> str:
    (report,) = asyncio.run(read_reports_from_processes(UnixNetwork(), {"service": address})).values()
    return "" if report is None else report.problem


@pytest.mark.parametrize("takes_over", [True, False])
def test_a_coordinator_connects_to_its_database_only_after_the_take_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, takes_over: bool
) -> None:
    monkeypatch.setattr(origin, "MACHINE_ID_FILE", tmp_path / "machine-id")
    for name in ("coordinator", "domain"):
        (tmp_path / name).mkdir()
    origin.MACHINE_ID_FILE.write_text("original")
    copy_mark.take_over(tmp_path)
    origin.MACHINE_ID_FILE.write_text("clone")
    with socket.create_server(("127.0.0.1", 0)) as database:
        monitoring = f"unix:{tmp_path}/monitoring"
        configuration = schema.CoordinatorConfiguration(
            listen="unix:socket",
            operator_key="coordinator/operator_key",
            domain_directory="domain",
            domain="ab" * 32,
            modules=[],
            repository=f"postgresql://keystead@127.0.0.1:{database.getsockname()[1]}/keystead",
            monitoring=monitoring,
        )
        (tmp_path / "coordinator.toml").write_text(dump(configuration))
        with subprocess.Popen([sys.executable, "-c", SERVE_ON_OTHER_MACHINE], cwd=tmp_path) as service:
            try:
                assert "keystead take-over" in wait_until(lambda: read_problem(monitoring))
                database.settimeout(0)
                with pytest.raises(BlockingIOError):
                    database.accept()
                if takes_over:
                    copy_mark.take_over(tmp_path)
                    database.settimeout(TIMEOUT_SECONDS)
                    database.accept()[0].close()
                else:
                    service.terminate()
                    assert service.wait(TIMEOUT_SECONDS) == 0
            finally:
                service.kill()
