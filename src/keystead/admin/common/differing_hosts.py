"""Compares the installation's settings on this host with those on the other hosts."""

from collections.abc import Iterator, Mapping
from pathlib import Path

from keystead.admin.common.finding import Finding, Severity
from keystead.core.protocols.links import SETTINGS_SERVICE_NAME
from keystead.errors import OperatorError
from keystead.host.advice import (
    SHARING_WITHOUT_SSH,
    format_command,
    format_remote_command,
)
from keystead.host.config import other_hosts, production, shared_fields
from keystead.host.data_directory import DOMAIN_DIRECTORY
from keystead.transport.monitoring import read_reports_from_processes
from keystead.transport.unix import UnixNetwork


async def compare_with_hosts(data: Path, connected: list[str] | None) -> dict[str, list[str]]:
    """Return the differences of each connected host that has any.

    If it is unknown which hosts are connected, all are asked.
    """
    directory = production.find_configuration_directory(data)
    if directory is None or connected == []:
        return {}
    try:
        others = other_hosts.read_other_hosts(directory / production.HOSTS_FILE.name, data / DOMAIN_DIRECTORY)
    except OperatorError:  # the services report that file
        return {}
    own = shared_fields.summarize_settings(directory)
    if others is None or own.problem:
        return {}
    addresses = others.map_addresses_by_host(SETTINGS_SERVICE_NAME)
    asked = {host: addresses[host] for host in connected or addresses if host in addresses}
    differing = {}
    for host, report in (await read_reports_from_processes(UnixNetwork(), asked)).items():
        if report is None:
            continue
        if report.problem:
            differing[host] = ["a configuration file there cannot be read"]
        elif differences := shared_fields.list_differences(own, report):
            differing[host] = differences
    return differing


def describe_differences(differing: Mapping[str, list[str]]) -> Iterator[Finding]:
    """Yield a warning for each host that differs."""
    copying = format_command("host", "add", "--via", "root@RIGHT-HOST", "--key", "FILE", "root@OTHER-HOST")
    sharing = format_remote_command("host", "trust", "share", "HOST...")
    for host, differences in differing.items():
        command = sharing if all(map(is_about_trust, differences)) else copying
        what = f"the settings of {host} differ from this host's: {', '.join(differences)}"
        step = f"on your computer ({SHARING_WITHOUT_SSH}): {command}"
        yield Finding("host-settings-differ", Severity.WARNING, what, step, separator="; next, ")


def is_about_trust(difference: str) -> bool:
    """Return whether a difference is in one of the trust files."""
    return difference.endswith((production.TRUST_FILE.name, production.KMIP_TRUST_FILE.name))
