"""How a role lets others watch it."""

import asyncio
import re
import socket
from pathlib import Path
from urllib.request import urlopen

import pytest

from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.core import metrics
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import OperatorError
from keystead.transport.monitoring import read_report
from keystead.transport.unix import UnixNetwork
from tests.acceptance.service_processes import find_free_port
from tests.simulators.simulated_host import SettableClock


async def _make_report() -> MonitoringReport:
    return MonitoringReport("", (metrics.HTTP_CONNECTIONS_METRIC.sample(3),))


def test_metrics_are_served_on_socket_and_port_until_the_service_stops(tmp_path: Path) -> None:
    """With those that every process has."""
    address, port = f"unix:{tmp_path}/monitoring", find_free_port()

    async def script() -> tuple[MonitoringReport, str]:
        async with serve_monitoring(_make_report, SettableClock(5_000), address, port):
            read = await asyncio.to_thread(lambda: urlopen(f"http://127.0.0.1:{port}/metrics").read().decode())
            return await read_report(UnixNetwork(), address), read

    report, page = asyncio.run(script())
    values = {sample.metric: sample.value for sample in report.samples}
    assert (values["keystead_http_connections"], values["process_start_time_seconds"]) == (3, 5)
    assert min(values[f"process_{name}"] for name in ("cpu_seconds_total", "resident_memory_bytes", "open_fds")) > 0
    assert {re.split("[ {]", line)[0] for line in page.splitlines() if line[0] != "#"} == {*values, "keystead_ready"}
    with pytest.raises(OSError, match="refused"):
        urlopen(f"http://127.0.0.1:{port}/metrics")


def test_a_port_in_use_is_reported(tmp_path: Path) -> None:
    """And the socket is closed."""
    address = f"unix:{tmp_path}/monitoring"

    async def script(port: int) -> None:
        async with serve_monitoring(_make_report, SettableClock(), address, port):
            raise AssertionError

    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        with pytest.raises(OperatorError, match="cannot serve metrics"):
            asyncio.run(script(taken.getsockname()[1]))
    assert not (tmp_path / "monitoring").exists()


def test_a_service_whose_disk_fails_says_so_instead_of_seeming_to_hang(tmp_path: Path) -> None:
    async def read_disk() -> MonitoringReport:
        raise OSError(5, "Input/output error")

    async def script() -> MonitoringReport:
        async with serve_monitoring(read_disk, SettableClock(), f"unix:{tmp_path}/monitoring"):
            return await read_report(UnixNetwork(), f"unix:{tmp_path}/monitoring")

    assert asyncio.run(script()).problem == "the service cannot examine its files: Input/output error"
