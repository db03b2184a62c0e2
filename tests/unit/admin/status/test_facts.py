"""``keystead status`` tells an archive that lags from one that is just receiving a file."""

import asyncio
from itertools import chain, repeat
from pathlib import Path

import pytest

from keystead.admin.status import facts
from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.core.metrics import UNARCHIVED_AUDIT_FILES_METRIC
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host.endpoint import Endpoint, write_endpoint_file
from keystead.host.service_names import AUDIT_ARCHIVER_SERVICE, format_monitoring_address
from keystead.host.system import HostClock


def test_only_an_archive_that_does_not_catch_up_lags(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(facts, "_ARCHIVER_POLL_SECONDS", 0)
    Path("run").mkdir()
    write_endpoint_file(tmp_path, Endpoint("http://127.0.0.1:0", "eu-central-1"))
    busy = chain([1, 1, 0], repeat(1))

    async def report() -> MonitoringReport:
        sample = UNARCHIVED_AUDIT_FILES_METRIC.sample
        return MonitoringReport("", (sample(next(busy), "busy"), sample(1, "stuck"), sample(0, "idle")))

    async def collect() -> facts.HostFacts:
        address = format_monitoring_address(AUDIT_ARCHIVER_SERVICE)
        async with serve_monitoring(report, HostClock(), address, None, group_may_connect=False):
            return await facts.collect_facts(tmp_path)

    assert asyncio.run(collect()).services.unarchived_files == {"stuck": 1}
