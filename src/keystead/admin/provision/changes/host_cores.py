"""``keystead host cores``: sets the number of cores for a production host's front ends and authentication services."""

import re
from pathlib import Path
from typing import Any, Final

import msgspec

from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.core.text import decode_text
from keystead.errors import NotFoundError
from keystead.host import cores, service_names
from keystead.host.advice import format_command
from keystead.host.config import production
from keystead.host.config.service_table import SERVICES
from keystead.host.config.toml_io import load
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message

_CONFIG_SCHEMA_BY_SERVICE: Final = {
    name: SERVICES[name].schema for name in (service_names.AUTHENTICATION_SERVICE, service_names.FRONT_END_SERVICE)
}
_CORES_SETTING_PATTERN: Final = re.compile(r"^cores[ \t]*=.*$", re.MULTILINE)
_FIRST_TOML_SETTING_PATTERN: Final = re.compile(r"^(?![#\s])", re.MULTILINE)
_TOML_TABLE_START_PATTERN: Final = re.compile(r"^[ \t]*\[", re.MULTILINE)


class CpuCoresReport(msgspec.Struct, frozen=True):
    """The JSON output of ``keystead host cores``."""

    cores: int
    """The configured number; 0 means all cores that the host allows."""
    front_ends: int
    authentication_services: int
    changed: list[str]
    """Paths of the configuration files that were changed."""


def set_cpu_core_count(root: Path, number: int, *, as_json: bool) -> int:
    """Set ``cores`` in the configuration files of the front end and the authentication service.

    All other lines stay unchanged.
    """
    directory = prepend_root_directory(root, production.CONFIGURATION_DIRECTORY)
    files = {
        directory / f"{service}.toml": schema_type
        for service, schema_type in _CONFIG_SCHEMA_BY_SERVICE.items()
        if (directory / f"{service}.toml").exists()
    }
    if not files:
        raise NotFoundError(f"there is no configuration in {directory}", "set up a host with keystead init")
    # Load all files first, so that none is changed if one is damaged.
    configurations: list[Any] = [load(file, schema_type) for file, schema_type in files.items()]
    limit = max(configuration.cores for configuration in configurations)
    changed = [str(file) for file in files if _set_cores_in_config_file(file, number)]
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
        print_message(
            "next: restart both services, such as with systemctl restart keystead-authentication keystead-cryptography"
        )
    return ExitStatus.DONE


def _set_cores_in_config_file(file: Path, number: int) -> bool:
    """Set ``cores`` in one file, and return whether the file changed."""
    before = decode_text(file.read_bytes())
    after = replace_cores_field(before, number)
    if after != before:
        HostDisk(file.parent, public=True).write(file.name, after.encode())
    return after != before


def replace_cores_field(text: str, number: int) -> str:
    """Return the TOML text with ``cores`` set. Top-level fields must precede the first table."""
    table = _TOML_TABLE_START_PATTERN.search(text)
    fields = text if table is None else text[: table.start()]
    line = f"cores = {number}"
    if _CORES_SETTING_PATTERN.search(fields):
        return _CORES_SETTING_PATTERN.sub(line, fields) + text[len(fields) :]
    first = _FIRST_TOML_SETTING_PATTERN.search(text)
    offset = len(text) if first is None else first.start()
    return f"{text[:offset]}{line}\n{text[offset:]}"
