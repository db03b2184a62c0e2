"""``keystead status`` tells an archive that lags from one that is just receiving a file."""

import asyncio
from itertools import chain, repeat
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from keystead.admin.common.monitoring import find_monitoring_address
from keystead.admin.status import facts, service_states
from keystead.bootstrap import event_reader
from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.supervisor import children
from keystead.core.common_metrics import PROCESS_START_TIME_METRIC
from keystead.core.metrics import UNARCHIVED_AUDIT_FILES_METRIC
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import OperatorError
from keystead.host import run_record
from keystead.host.config import production
from keystead.host.endpoint import SEPARATE_USERS_ISOLATION, SHARED_USER_ISOLATION, Endpoint, write_endpoint_file
from keystead.host.layout import ComposeLayout
from keystead.host.plan import ProcessSpec
from keystead.host.service_names import (
    AUDIT_ARCHIVER_SERVICE,
    COORDINATOR_SERVICE,
    EVENT_READER_SERVICE,
    format_monitoring_address,
    format_socket_address,
)
from keystead.host.system import HostClock
from keystead.primitives.randomness import SystemRandomness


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


def test_each_service_of_a_production_host_is_asked_where_it_listens(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("run").mkdir()
    link = Path(format_socket_address(COORDINATOR_SERVICE).removeprefix("unix:"))
    link.symlink_to(production.RUNTIME_DIRECTORY / COORDINATOR_SERVICE / "socket")
    for service in facts._QUERIED_SERVICES:  # noqa: SLF001
        assert find_monitoring_address(service) == production.format_monitoring_address(service)


@pytest.mark.parametrize(
    ("isolation", "is_serving"), [(SHARED_USER_ISOLATION, False), (SEPARATE_USERS_ISOLATION, True)]
)
def test_a_healthy_port_is_not_enough_under_keystead_up(tmp_path, monkeypatch, isolation, is_serving):
    monkeypatch.setattr(facts, "fetch_component_health", AsyncMock(return_value={"modules": True}))
    write_endpoint_file(tmp_path, Endpoint("http://127.0.0.1:0", "eu-central-1", isolation=isolation))
    assert asyncio.run(facts.collect_facts(tmp_path)).services.is_serving == is_serving


def test_an_optional_service_that_keeps_exiting_is_missed(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(children, "KEYSTEAD_COMMAND", ("false",))
    Path("run").mkdir()
    write_endpoint_file(tmp_path, Endpoint("http://127.0.0.1:0", "eu-central-1", isolation=SEPARATE_USERS_ISOLATION))

    async def crash():
        exits = asyncio.Queue()
        supervisor = children.Supervisor(exits.put_nowait, SystemRandomness())
        supervisor.add(
            ProcessSpec(name=AUDIT_ARCHIVER_SERVICE, arguments=(), log=Path(f"{AUDIT_ARCHIVER_SERVICE}.log"))
        )
        await exits.get()
        found = await facts.collect_facts(tmp_path)
        await supervisor.stop()
        return found

    assert asyncio.run(crash()).services.silent == [AUDIT_ARCHIVER_SERVICE]
    assert asyncio.run(facts.collect_facts(tmp_path)).services.silent == []


def test_an_event_reader_that_docker_keeps_restarting_is_missed(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(production, "RUNTIME_DIRECTORY", tmp_path)
    monkeypatch.setattr(service_states, "get_layout", ComposeLayout)
    monkeypatch.setattr(event_reader, "harden_process", Mock())
    Path(EVENT_READER_SERVICE).mkdir()
    write_endpoint_file(tmp_path, Endpoint("http://127.0.0.1:0", "eu-central-1", isolation=SEPARATE_USERS_ISOLATION))
    assert asyncio.run(facts.collect_facts(tmp_path)).services.silent == []
    with pytest.raises(OperatorError):
        event_reader.serve(Path("missing.toml"))
    assert asyncio.run(facts.collect_facts(tmp_path)).services.silent == [EVENT_READER_SERVICE]


@pytest.mark.parametrize(("seconds_since_stop", "is_missing"), [(100, False), (-100, True)])
def test_a_profile_that_ended_before_all_other_services_began_is_not_missing(
    tmp_path, monkeypatch, seconds_since_stop, is_missing
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(service_states, "get_layout", ComposeLayout)
    Path("run").mkdir()
    record = run_record.locate_run_record(format_monitoring_address(EVENT_READER_SERVICE))
    run_record.record_stop(record)
    started = PROCESS_START_TIME_METRIC.sample(record.stat().st_mtime + seconds_since_stop)
    processes = {"coordinator": {"coordinator": MonitoringReport("", (started,))}, "events": {"events": None}}
    assert any(state.is_missing for state in service_states.collect_states(processes, 0)) == is_missing
