"""A self-test shows in the metrics, and never in a service's readiness."""

import asyncio
import os
from unittest.mock import AsyncMock, Mock

from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.self_tests import SelfTest, create_disk_tests
from keystead.core.common_metrics import FAILED_SELF_TEST_METRIC
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import ServiceError
from keystead.transport.monitoring import read_report
from keystead.transport.unix import UnixNetwork
from tests.simulators.simulated_host import SettableClock


def read_failures(tests: list[SelfTest]) -> list[tuple[str, ...]]:
    async def query() -> MonitoringReport:
        read = AsyncMock(return_value=MonitoringReport("", ()))
        async with serve_monitoring(read, SettableClock(), "unix:monitoring", self_tests=tests):
            return await read_report(UnixNetwork(), "unix:monitoring", 60)

    report = asyncio.run(query())
    assert not report.problem
    return [sample.labels for sample in report.samples if sample.metric == FAILED_SELF_TEST_METRIC.name]


def test_a_directory_must_exist_unless_it_is_created_on_demand_and_gets_no_file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("keystead.bootstrap.runtime.self_tests._DISK_WAIT_SECONDS", 60)
    (tmp_path / "state").mkdir()
    tests = create_disk_tests("state", "lost", created_on_demand=tmp_path / "later")
    assert read_failures(tests) == [("lost", "No such file or directory")]
    assert not any((tmp_path / "state").iterdir())


def test_a_test_that_hangs_does_not_hold_up_the_report_and_fails_after_its_timeout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    tests = [SelfTest("slow", asyncio.Event().wait, 0, 3600), SelfTest("hanging", asyncio.Event().wait, 0, 0)]
    assert read_failures(tests) == [("hanging", "it does not answer in time")]


def test_the_message_of_an_error_stays_out_of_the_metrics(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    test = SelfTest("store", AsyncMock(side_effect=ServiceError("AccessDenied", "a secret")), 60, 60)
    assert read_failures([test]) == [("store", "AccessDenied")]


def test_a_disk_test_does_not_count_the_processors_which_a_confined_module_cannot(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("keystead.bootstrap.runtime.self_tests._DISK_WAIT_SECONDS", 60)
    for name in ("cpu_count", "process_cpu_count"):
        monkeypatch.setattr(os, name, Mock(side_effect=PermissionError(1, "Operation not permitted")), raising=False)
    assert read_failures(create_disk_tests(tmp_path)) == []
