"""``keystead host cores``: sets the number of cores for a production host's front ends and authentication services."""

from pathlib import Path

import msgspec

from keystead.admin.provision import existing_host
from keystead.admin.provision.changes import service_files
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.errors import NotFoundError
from keystead.host import cores, service_names
from keystead.host.advice import format_command, get_layout
from keystead.host.config import production
from keystead.host.config.reconfigure import reconfigure
from keystead.host.layout import LayoutName, format_compose_command
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message


class CpuCoresReport(msgspec.Struct, frozen=True):
    """The JSON output of ``keystead host cores``."""

    cores: int
    """The configured number; 0 means all cores that the host allows."""
    front_ends: int
    authentication_services: int
    changed: list[str]
    """Paths of the configuration files that were changed."""


def set_cpu_core_count(root: Path, number: int, *, as_json: bool) -> int:
    """Set ``cores`` in the configuration files of the front end and the authentication service."""
    directory = prepend_root_directory(root, production.CONFIGURATION_DIRECTORY)
    current = existing_host.read_configurations(root)
    if service_names.FRONT_END_SERVICE not in current:
        raise NotFoundError(f"there is no configuration in {directory}", "set up a host with keystead init")
    overrides = {name: {"cores": number} for name in current if hasattr(current[name], "cores")}
    limit = max(current[name].cores for name in overrides)
    desired = reconfigure(current, overrides)
    service_files.write_configurations(root, current, desired)
    changed = [str(directory / f"{name}.toml") for name in desired]
    effective_cores = cores.resolve_core_count(number)
    report = CpuCoresReport(
        number,
        cores.compute_front_end_count(effective_cores),
        cores.compute_authentication_service_count(effective_cores),
        changed,
    )
    if as_json:
        print_json(report)
    else:
        print_lines(f"front ends: {report.front_ends}, authentication services: {report.authentication_services}")
    if limit and not number:
        print_message(
            f"removed the limit of {limit} cores; to restore it: {format_command('host', 'cores', limit, root=root)}"
        )
    if not changed:
        print_message("nothing was changed, because the configuration already has this number of cores")
    else:
        restart = "systemctl restart keystead-authentication keystead-cryptography"
        if get_layout().name is LayoutName.COMPOSE:
            restart = format_compose_command("restart", "authentication", "cryptography")
        print_message(f"next: restart both services, such as with {restart}")
    return ExitStatus.DONE
