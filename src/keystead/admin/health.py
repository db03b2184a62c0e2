"""``keystead health``: liveness and readiness probes for service managers."""

import asyncio
from pathlib import Path

import msgspec

from keystead.errors import PeerUnavailable, UsageError
from keystead.host.configuration import load
from keystead.host.terminal import Exit, show, show_json
from keystead.transport.monitoring import read_report
from keystead.transport.unix import UnixNetwork, all_numbered, is_listening


class _Monitored(msgspec.Struct, frozen=True):
    """The one field that the configuration files of all services share."""

    monitoring: str | None = None


class Health(msgspec.Struct, frozen=True):
    """The JSON output of ``keystead health``."""

    live: bool
    ready: bool
    problem: str


def show_health(config: Path, *, live: bool, newest_domain: bool, as_json: bool) -> int:
    """Print the health of the service that uses this configuration file, and return the exit status.

    The status is DONE if the service is ready, WAITING if it runs but is not ready, and UNREACHABLE if it does not
    respond. With ``live``, any response gives DONE. With ``newest_domain``, the modules that a link offers must also
    have the newest version of the domain. Raises OperatorError if the configuration has no monitoring socket.
    """
    health = health_of(config)
    if health.ready and newest_domain:
        from keystead.admin.domain_versions import problem_of_modules  # noqa: PLC0415 - other probes need no modules

        problem = asyncio.run(problem_of_modules(config))
        health = Health(live=True, ready=not problem, problem=problem)
    if as_json:
        show_json(health)
    else:
        state = "ready" if health.ready else "not ready" if health.live else _describe_silence(config)
        show(f"{state}: {health.problem}" if health.problem else state)
    if not health.live:
        return Exit.UNREACHABLE
    return Exit.DONE if health.ready or live else Exit.WAITING


def _describe_silence(config: Path) -> str:
    address = read_monitoring_address(config)
    return "running, but does not answer in time" if address and is_listening(address) else "not running"


def read_monitoring_address(config: Path) -> str | None:
    """Return the monitoring address in a service's configuration, if any; raises OperatorError."""
    return load(config, _Monitored).monitoring


def health_of(config: Path) -> Health:
    """Query the service that uses this configuration; raises OperatorError if it has no monitoring socket."""
    address = read_monitoring_address(config)
    if address is None:
        raise UsageError(
            f"{config} names no monitoring socket",
            'add a line such as monitoring = "unix:PATH", and restart the service',
        )
    return asyncio.run(_health(address))


async def _health(address: str) -> Health:
    """Return the combined health of a service. One ready process is enough, because clients reach it."""
    addresses = all_numbered(address)
    found = await asyncio.gather(*map(_health_of_process, addresses))
    if len(found) == 1:
        return found[0]
    problems = [f"process {number}: {one.problem}" for number, one in enumerate(found, start=1) if one.problem]
    return Health(any(one.live for one in found), any(one.ready for one in found), "; ".join(problems))


async def _health_of_process(address: str) -> Health:
    try:
        report = await read_report(UnixNetwork(), address)
    except PeerUnavailable as error:
        return Health(live=False, ready=False, problem=str(error))
    return Health(live=True, ready=not report.problem, problem=report.problem)
