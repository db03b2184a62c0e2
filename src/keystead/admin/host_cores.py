"""``keystead host cores``: sets the number of cores for a production host's front ends and authentication services."""

import re
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.placing import inside
from keystead.core.text import decode_text
from keystead.errors import NotFoundError
from keystead.host import cores, production, roles
from keystead.host.configuration import load
from keystead.host.configuring import SERVICES
from keystead.host.system import HostDisk
from keystead.host.terminal import Exit, print_message, show, show_json

_KINDS: Final = {name: SERVICES[name].schema for name in (roles.AUTHENTICATION, roles.CRYPTOGRAPHY)}
_FIELD: Final = re.compile(r"^cores[ \t]*=.*$", re.MULTILINE)
_FIRST_FIELD: Final = re.compile(r"^(?![#\s])", re.MULTILINE)
_FIRST_TABLE: Final = re.compile(r"^[ \t]*\[", re.MULTILINE)


class CoresReport(msgspec.Struct, frozen=True):
    """The JSON output of ``keystead host cores``."""

    cores: int
    """The configured number; 0 means all cores that the host allows."""
    front_ends: int
    authentication_services: int
    changed: list[str]
    """Paths of the configuration files that were changed."""


def use_cores(root: Path, number: int, *, as_json: bool) -> int:
    """Set ``cores`` in the configuration of both services, and leave all other lines unchanged."""
    directory = inside(root, production.CONFIGURATION)
    files = {directory / f"{role}.toml": kind for role, kind in _KINDS.items() if (directory / f"{role}.toml").exists()}
    if not files:
        raise NotFoundError(f"there is no configuration in {directory}", "set up a host with keystead init")
    for file, kind in files.items():
        load(file, kind)  # so that none is changed if one is damaged
    changed = [str(file) for file in files if _changes(file, number)]
    meant = cores.chosen(number)
    report = CoresReport(number, cores.front_ends(meant), cores.authentication_services(meant), changed)
    if as_json:
        show_json(report)
    else:
        show(f"front ends: {report.front_ends}, authentication services: {report.authentication_services}")
    if changed:
        print_message(
            "next: restart both services, such as with systemctl restart keystead-authentication keystead-cryptography"
        )
    return Exit.DONE


def _changes(file: Path, number: int) -> bool:
    """Set ``cores`` in one file, and return whether the file changed."""
    before = decode_text(file.read_bytes())
    after = with_cores(before, number)
    if after != before:
        HostDisk(file.parent, public=True).write(file.name, after.encode())
    return after != before


def with_cores(text: str, number: int) -> str:
    """Return the TOML text with ``cores`` set. Top-level fields must precede the first table."""
    table = _FIRST_TABLE.search(text)
    fields = text if table is None else text[: table.start()]
    line = f"cores = {number}"
    if _FIELD.search(fields):
        return _FIELD.sub(line, fields) + text[len(fields) :]
    first = _FIRST_FIELD.search(text)
    place = len(text) if first is None else first.start()
    return f"{text[:place]}{line}\n{text[place:]}"
