"""``keystead health``: liveness and readiness probes for service managers."""

import asyncio
import os
from contextlib import AbstractContextManager, chdir, nullcontext
from pathlib import Path

import msgspec

from keystead.errors import PeerUnavailable, UsageError
from keystead.host.config.toml_io import read_monitoring_address
from keystead.host.exit_status import ExitStatus
from keystead.output.result import Result
from keystead.transport.monitoring import read_report
from keystead.transport.unix import UnixNetwork, is_listening, list_worker_addresses


class HealthReport(msgspec.Struct, frozen=True):
    """The JSON output of ``keystead health``."""

    live: bool
    ready: bool
    problem: str


def probe_service(config: Path, *, live: bool, newest_domain: bool) -> Result:
    """Return the health of the service that uses this configuration file.

    The exit status is 0 if the service is ready, ``WAITING`` if it is running but not ready, and ``UNREACHABLE`` if it
    does not respond. With ``live``, any response counts as success.

    With ``newest_domain``, the host's security modules must also have installed the latest domain change. ``config``
    must then be the file of the link service, which connects the host to the others.

    Raises OperatorError if the configuration has no monitoring socket.
    """
    health = query_health(config)
    if health.ready and newest_domain:
        from keystead.bootstrap.runtime.domain_versions import check_module_versions  # noqa: PLC0415 - other probes need no modules

        problem = asyncio.run(check_module_versions(config))
        health = HealthReport(live=True, ready=not problem, problem=problem)
    if health.problem:
        health = msgspec.structs.replace(health, problem=_complete_advice(health.problem, config))
    if not health.live:
        state, status = _describe_missing_response(config), ExitStatus.UNREACHABLE
    elif not health.ready:
        state, status = "not ready", ExitStatus.DONE if live else ExitStatus.WAITING
    else:
        state, status = "ready", ExitStatus.DONE
    return Result(report=health, lines=[f"{state}: {health.problem}" if health.problem else state], status=status)


def _complete_advice(problem: str, config: Path) -> str:
    """Name the data directory in advised commands, if the configuration is in one, as under ``keystead up``."""
    from keystead.host import advice, data_directory  # noqa: PLC0415 - the probe of a healthy service needs neither

    data = _find_data_directory(config)
    if data is None:
        return problem
    selection = advice.Selection(data=data, main_data=data_directory.find_main_data_directory(data))
    with advice.select_installation(selection):
        return advice.complete_commands(problem)


def _find_data_directory(config: Path) -> Path | None:
    from keystead.host.data_directory import INSTALLATION_FILE  # noqa: PLC0415 - a probe in production rarely needs it

    data = config.resolve().parent.parent
    return data if os.path.lexists(data / INSTALLATION_FILE) else None


def _enter_working_directory(config: Path, address: str) -> AbstractContextManager[None]:
    """Under ``keystead up``, addresses are relative to the data directory."""
    data = None if address.startswith("unix:/") else _find_data_directory(config)
    return chdir(data) if data else nullcontext()


def _describe_missing_response(config: Path) -> str:
    address = _require_monitoring_address(config)
    with _enter_working_directory(config, address):
        return "running, but does not answer in time" if is_listening(address) else "not running"


def query_health(config: Path) -> HealthReport:
    """Query the service that uses this configuration; raises OperatorError if it has no monitoring socket."""
    address = _require_monitoring_address(config)
    with _enter_working_directory(config, address):
        return asyncio.run(_query_all_processes(address))


def _require_monitoring_address(config: Path) -> str:
    address = read_monitoring_address(config)
    if address is None:
        raise UsageError(
            f"{config} does not configure a monitoring socket",
            'if it is the file of a service, add a line such as monitoring = "unix:PATH", and restart that service; '
            "the command status checks a whole installation",
        )
    return address


async def _query_all_processes(address: str) -> HealthReport:
    """Return the combined health of a service's workers. One ready worker is enough to serve clients."""
    addresses = list_worker_addresses(address)
    results = await asyncio.gather(*map(_query_process, addresses))
    if len(results) == 1:
        return results[0]
    problems = [
        f"process {number}: {health.problem}" for number, health in enumerate(results, start=1) if health.problem
    ]
    return HealthReport(
        any(health.live for health in results), any(health.ready for health in results), "; ".join(problems)
    )


async def _query_process(address: str) -> HealthReport:
    try:
        report = await read_report(UnixNetwork(), address)
    except PeerUnavailable as error:
        return HealthReport(live=False, ready=False, problem=str(error))
    return HealthReport(live=True, ready=not report.problem, problem=report.problem)
