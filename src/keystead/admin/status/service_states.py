"""Finds out for each service that should run on a host whether it is there, and how often it has crashed."""

from collections.abc import Iterable, Mapping

import msgspec

from keystead.admin.common.monitoring import find_monitoring_address
from keystead.admin.status.service_checks import is_systemd_host
from keystead.core.common_metrics import FAILED_SELF_TEST_METRIC, PROCESS_START_TIME_METRIC
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import OperatorError
from keystead.host import compose, service_names
from keystead.host.advice import get_layout
from keystead.host.config import production
from keystead.host.config.toml_io import read_monitoring_address
from keystead.host.data_directory import OBJECT_STORE_DIRECTORY
from keystead.host.layout import LayoutName
from keystead.host.run_record import RunRecord, locate_run_record, read_run_record
from keystead.transport.unix import find_listening_process, is_listening, make_worker_address


class ServiceState(msgspec.Struct, frozen=True):
    """A service that runs, or should."""

    service: str
    pod: str = ""
    is_missing: bool = False
    """Whether none of its processes listens."""
    hanging: Mapping[str, int | None] = {}
    """The processes that listen but do not answer, with their IDs if those are known."""
    crashes: int | None = 0
    """Within the last minutes; None if they are not counted."""
    failed_tests: Mapping[str, str] = {}
    """The reason by the target of each self-test that fails."""


def collect_states(processes: Mapping[str, Mapping[str, MonitoringReport | None]], now: int) -> list[ServiceState]:
    """Return the state of those services that should run, given the reports by service and process."""
    reports = [report for by_process in processes.values() for report in by_process.values() if report]
    oldest_start = min((report.get_timestamp(PROCESS_START_TIME_METRIC) or 0 for report in reports), default=0)
    states = []
    for service, by_process in processes.items():
        address = find_monitoring_address(service)
        record = read_run_record(locate_run_record(address))
        hanging = _find_hanging_processes(address, by_process)
        is_there = bool(hanging) or any(by_process.values())
        if is_there or _should_run(service, record, oldest_start):
            crashes = None if record is None else record.count_recent_crashes(now)
            failed_tests = list_failed_tests(by_process.values())
            states.append(ServiceState(service, "", not is_there, hanging, crashes, failed_tests))
    # The embedded object store has no monitoring socket. The storage service tests whether it works.
    record = read_run_record(locate_run_record(service_names.format_monitoring_address(OBJECT_STORE_DIRECTORY.name)))
    if record is not None and record.should_run:
        states.append(ServiceState(OBJECT_STORE_DIRECTORY.name, crashes=record.count_recent_crashes(now)))
    return states


def list_failed_tests(reports: Iterable[MonitoringReport | None]) -> dict[str, str]:
    """Return the reason by the target of each self-test that fails in one of these processes."""
    samples = [sample for report in reports if report for sample in report.samples]
    failed = [sample.labels for sample in samples if sample.metric == FAILED_SELF_TEST_METRIC.name]
    return {labels[0]: labels[-1] for labels in failed if labels}


def _find_hanging_processes(address: str, reports: Mapping[str, MonitoringReport | None]) -> dict[str, int | None]:
    addresses = {name: make_worker_address(address, number) for number, name in enumerate(reports, start=1)}
    silent = [name for name, report in reports.items() if report is None and is_listening(addresses[name])]
    return {name: find_listening_process(addresses[name]) for name in silent}


def _should_run(service: str, record: RunRecord | None, oldest_start: float) -> bool:
    if record is not None and record.should_run:
        return True
    # A stopped unit has no record. ``service_checks`` and the coordinator miss all but the device services.
    if is_systemd_host() and service.startswith(service_names.HSM_SERVICE_PREFIX):
        return _is_monitored_unit(service)
    address = find_monitoring_address(service)
    return get_layout().name is LayoutName.COMPOSE and compose.should_run(service, address, oldest_start)


def _is_monitored_unit(service: str) -> bool:
    try:
        address = read_monitoring_address(production.locate_configuration(production.CONFIGURATION_DIRECTORY, service))
    except OperatorError:  # as for a module without an HSM
        return False
    return address == find_monitoring_address(service)
