"""The output of ``keystead status``."""

import asyncio
from collections.abc import Mapping
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from keystead.admin.common.monitoring import find_monitoring_address
from keystead.admin.status import facts, judging, service_warnings
from keystead.admin.status.report import DomainReport, ModuleReport, StatusReport
from keystead.core import metrics
from keystead.core.protocols import monitoring
from keystead.host import service_names
from keystead.host.endpoint import (
    SEPARATE_USERS_ISOLATION,
    Endpoint,
    fetch_component_health,
    write_endpoint_file,
)
from keystead.services.frontend.health import FrontEndHealth
from tests.unit.admin.status.examples import COMPOSE, judge_report, print_status, select_layout


def format_lines(findings) -> list[str]:
    return [finding.format_line() for finding in findings]


def make_report(module: ModuleReport, *, healthy: bool = False) -> StatusReport:
    return StatusReport(
        healthy=healthy,
        endpoint="http://127.0.0.1:8080",
        region="eu-central-1",
        further_regions=[],
        isolation="",
        keys=None,
        domain=DomainReport("00" * 32, 1, None, ""),
        modules=[module],
        problems=[],
        warnings=[],
    )


@pytest.mark.parametrize("healthy", [True, False])
def test_modules_that_serve_clients_are_not_counted_as_dead(capsys, *, healthy: bool) -> None:
    module = ModuleReport("module-1", "00" * 16, "unreachable", None, "timed out")
    print_status(make_report(module, healthy=healthy), Path())
    assert ("0 of them live" in capsys.readouterr().out) != healthy


def test_an_error_message_is_shown_verbatim(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Brackets in a message are not interpreted as markup."""
    monkeypatch.setenv("COLUMNS", "200")
    module = ModuleReport("module-1", "00" * 16, "unreachable", None, "[/red] no such [bold]file")
    print_status(make_report(module), Path())
    assert module.trouble in capsys.readouterr().out


def test_the_service_is_queried_at_its_listening_address(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The URL for clients may not lead to this host from within."""
    asked: list[tuple[str, int]] = []

    async def working_parts(host: str, port: int, *, tls: bool) -> dict[str, bool]:
        asked.append((host, port))
        return {"modules": tls}

    monkeypatch.setattr(facts, "fetch_component_health", working_parts)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "run").mkdir()
    write_endpoint_file(
        tmp_path, Endpoint("https://keys.example.com:7600", "eu-central-1", "127.0.0.1", SEPARATE_USERS_ISOLATION)
    )
    assert judging.build_report(asyncio.run(facts.collect_facts(tmp_path))).healthy
    assert asked == [("127.0.0.1", 7600)]


@pytest.mark.parametrize("has_modules", [True, False])
def test_a_container_without_a_network_asks_over_the_socket(tmp_path: Path, monkeypatch, *, has_modules: bool) -> None:
    health = FrontEndHealth(modules=has_modules, authentication=True, repository=True)
    monkeypatch.setattr(facts, "fetch_component_health", AsyncMock(return_value={}))
    monkeypatch.setattr(
        facts, "query_first_process", AsyncMock(return_value=monitoring.build_report(health.problem, health.failures))
    )
    data = tmp_path / "var" / "lib" / "keystead"
    for directory in (data / "run", tmp_path / "etc" / "keystead"):
        directory.mkdir(parents=True)
    monkeypatch.chdir(data)
    write_endpoint_file(data, Endpoint("https://localhost:7600", "eu-central-1", "127.0.0.1", SEPARATE_USERS_ISOLATION))
    with select_layout(COMPOSE):
        report = judging.build_report(asyncio.run(facts.collect_facts(data)))
    assert report.healthy == has_modules
    assert any(problem.what == "no security module answers" for problem in report.problems) != has_modules


def test_clock_skew_that_breaks_authentication_causes_a_warning() -> None:
    """From five seconds on."""
    others = [
        metrics.HOST_CLOCK_OFFSET_METRIC.sample(ahead, name) for name, ahead in (("host-b", 4.9), ("host-c", -5.0))
    ]
    told = monitoring.MonitoringReport("", (*others, metrics.DATABASE_CLOCK_OFFSET_METRIC.sample(600.0)))
    (warning,) = format_lines(service_warnings.find_clock_warnings(told))
    assert "that of host-c is 5 s behind, that of the database is 600 s ahead" in warning
    assert format_lines(service_warnings.find_clock_warnings(monitoring.MonitoringReport("", tuple(others[:1])))) == []


def test_the_front_end_is_queried_wherever_it_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Under ``keystead up`` in the data directory; under a service manager where the coordinator is, too."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "run").mkdir()
    address = find_monitoring_address
    assert address(service_names.FRONT_END_SERVICE) == "unix:run/cryptography.monitoring.sock"
    (tmp_path / "run" / "coordinator.sock").symlink_to("/run/keystead/coordinator/socket")
    assert address(service_names.FRONT_END_SERVICE) == "unix:/run/keystead/cryptography/monitoring"


def test_a_certificate_that_expires_soon_causes_a_warning() -> None:
    """From two weeks on, like the alert."""
    day = 86_400
    told = [
        monitoring.MonitoringReport("", (metrics.CERTIFICATE_EXPIRY_METRIC.sample(days * day),))
        for days in (15, 14, -1)
    ]
    warnings = [" ".join(format_lines(service_warnings.find_certificate_warnings(one, 0))) for one in told]
    assert warnings[0] == ""
    assert "ends in 14 days" in warnings[1]
    assert "has ended" in warnings[2]


def test_other_hosts_that_need_attention_are_named() -> None:
    """Nobody has to look at each host to know that all is well."""
    told = monitoring.MonitoringReport(
        "",
        (
            *(
                metrics.HOST_READY_METRIC.sample(is_ready, host)
                for host, is_ready in (("host-b", True), ("host-c", False))
            ),
            metrics.HOST_CERTIFICATE_EXPIRY_METRIC.sample(3 * 86_400, "host-b"),
        ),
    )
    (idle,), (ending,) = (
        format_lines(service_warnings.find_host_warnings(told)),
        format_lines(service_warnings.find_certificate_warnings(told, 0)),
    )
    assert idle.startswith("host-c serves no clients")
    assert ending.startswith("the certificate of host-b ends in 3 days")


def test_an_outdated_identity_store_in_the_database_is_reported() -> None:
    """So is a register with the one key of version 0.2."""
    own, went_back = metrics.IDENTITY_STORE_UPGRADED_METRIC, metrics.IDENTITY_STORE_ROLLBACKS_METRIC
    told = [(own.sample(1), went_back.sample(0)), (own.sample(1), went_back.sample(2)), (own.sample(0),)]
    without_key = monitoring.MonitoringReport("", (metrics.IDENTITY_STORE_KEY_MISSING_METRIC.sample(1),))
    warnings = [
        format_lines(service_warnings.find_identity_store_warnings(monitoring.MonitoringReport("", samples)))
        for samples in told
    ]
    assert warnings[0] == []
    assert "older users" in " ".join(warnings[1])
    assert "replace-keys" in " ".join(warnings[2])
    missing_key = " ".join(format_lines(judge_report("authentication", *without_key.samples)))
    assert "no host gives" in missing_key
    assert "repair the link" in missing_key


def test_front_ends_of_the_first_version_are_understood() -> None:
    """They know one path alone. During an upgrade, the status tells when to restart the next process."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = await reader.readuntil(b"\r\n\r\n")
        is_known = request.startswith(b"GET /healthz ")
        writer.write(b'HTTP/1.1 200 OK\r\n\r\n{"modules":true}' if is_known else b"HTTP/1.1 404 Not Found\r\n\r\n")
        writer.close()

    async def parts() -> Mapping[str, bool]:
        async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
            return await fetch_component_health("127.0.0.1", server.sockets[0].getsockname()[1], tls=False)

    assert asyncio.run(parts()) == {"modules": True}


def test_one_failing_process_of_several_causes_a_warning() -> None:
    """The others do its work. If there is only one, the problems tell."""
    ready, waiting = monitoring.MonitoringReport("", ()), monitoring.MonitoringReport("not working: modules", ())
    assert format_lines(service_warnings.find_process_warnings("cryptography", {"cryptography": waiting})) == []
    assert (
        format_lines(
            service_warnings.find_process_warnings("cryptography", {"cryptography": ready, "cryptography-2": ready})
        )
        == []
    )
    assert format_lines(
        service_warnings.find_process_warnings(
            "cryptography", {"cryptography": None, "cryptography-2": waiting, "cryptography-3": ready}
        )
    ) == [
        "cryptography leaves its work to others: does not answer; read keystead-data/logs/cryptography.log",
        "cryptography-2 leaves its work to others: not working: modules; read keystead-data/logs/cryptography.log",
    ]


def test_adding_modules_is_advised_on_a_host_with_more_cores_than_modules() -> None:
    """Front ends follow the machine; only people add modules."""
    assert (
        format_lines(service_warnings.find_module_count_warnings(1, 1))
        == format_lines(service_warnings.find_module_count_warnings(4, 4))
        == []
    )
    assert "4 security modules and has 2" in format_lines(service_warnings.find_module_count_warnings(4, 2))[0]
