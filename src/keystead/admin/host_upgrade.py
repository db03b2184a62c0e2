"""``keystead upgrade host``: switches the systemd units to this version, or back, one service at a time.

Keys stay usable, because front ends use the security modules that are still running. The previous units are saved for a
rollback. The previous program stays installed too, because each version has its own directory.
"""

import asyncio
import re
import shutil
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec

import keystead
from keystead.admin import database_upgrade, database_users, units
from keystead.admin.console import command
from keystead.admin.health import health_of
from keystead.admin.own_database import SERVER_UNIT
from keystead.core.format_level import VERSIONS
from keystead.errors import ForbiddenError, NotFoundError, UnreachableError
from keystead.host import production, roles
from keystead.host.data_directory import INSTALLATION
from keystead.host.endpoint import read_endpoint, working_parts
from keystead.host.system import HostDisk
from keystead.host.terminal import Exit, print_message, show_json
from keystead.persistence.domain_directory import format_level

FORMER: Final = production.STATE / "former-units"
"""Holds copies of the units from before the upgrade."""
BEGUN: Final = production.STATE / "upgrade.json"
"""Records the problems that each service had before its restart. Removed when the command completes."""
PROGRAM: Final = Path("/usr/local/bin/keystead")
"""The symbolic link through which operators run ``keystead``."""
PATIENCE: Final = 120.0
_PAUSE: Final = 0.2
_UNUSABLE: Final = "leaves keys unusable"
_FIRST: Final = (roles.COORDINATOR, roles.AUTHENTICATION, roles.KEY_STORES)
_LAST: Final = (roles.CRYPTOGRAPHY, roles.STORAGE, roles.DEVICE, "module")
"""Modules come last, so that front ends already understand their new responses. Other services come between."""
_UNIT: Final = re.compile(r"keystead-[a-z]+(@[0-9]+)?\.service")
_STARTED: Final = re.compile(r"^ExecStart=(\S+)", re.MULTILINE)


class HostUpgrade(msgspec.Struct, frozen=True):
    """The JSON output of ``keystead upgrade host``."""

    program: str
    """Path of the program that the units now run."""
    restarted: list[str]


def in_order(names: Iterable[str]) -> list[str]:
    """Return the units of Keystead's services in the order in which they are upgraded."""

    def place(unit: str) -> tuple[int, int, int]:
        role, number = _role(unit)
        if role in _FIRST:
            return 0, _FIRST.index(role), 0
        if role not in _LAST:
            return 1, 0, 0
        # Each module follows its device.
        return 2, min(_LAST.index(role), _LAST.index(roles.DEVICE)), number * 2 + (role == "module")

    return sorted((unit for unit in names if _UNIT.fullmatch(unit)), key=lambda unit: (place(unit), unit))


def _role(unit: str) -> tuple[str, int]:
    """Return the service that a unit runs, and its instance number (0 if it has none)."""
    role, _, number = unit.removeprefix("keystead-").removesuffix(".service").partition("@")
    return role, int(number or 0)


def upgrade_host(*, back: bool, as_json: bool) -> int:
    """Replace the units, and restart each service once the previous one is ready; raises OperatorError."""
    _require_host()
    if not back:
        database_upgrade.check_server()
    installed = _restore() if back else _renew()
    if not back:
        database_users.issue_missing_certificates()
    running = units.run(
        "systemctl", "list-units", "--plain", "--no-legend", "--state=active", "keystead-*"
    ).splitlines()
    begun = _begun()  # these units may have stopped since
    ordered = in_order({line.split()[0] for line in running} | begun.keys())
    new = units.shipped().keys() - installed.keys()
    for unit in reversed(ordered) if back else ordered:
        if re.sub("@[0-9]+", "@", unit) in new:
            units.run("systemctl", "stop", unit)
        else:
            _restart(unit, begun)
    if not back and database_upgrade.upgrade_server():  # after its agent, which writes its configuration
        ordered.append(SERVER_UNIT)
    program = _use(installed)  # last, because an older program could not repeat this command
    BEGUN.unlink(missing_ok=True)
    if as_json:
        show_json(HostUpgrade(program, ordered))
    print_message(f"this host runs {program}")
    print_message("next: the same on the other hosts, one after the other")
    if not back:
        print_message(f"then, once you are sure that you will not roll back: {command('upgrade', 'finish')}")
    return Exit.DONE


def _require_host() -> None:
    """Raise NotFoundError unless systemd runs the services of this host."""
    if not (production.STATE / INSTALLATION).exists() or not units.are_installed():
        raise NotFoundError(
            "this host has no systemd units", "see docs/how-to/upgrade.md for keystead up and containers"
        )


def _begun() -> dict[str, set[str]]:
    """Return, for each unit that an interrupted upgrade restarted, the problems that it had beforehand."""
    return msgspec.json.decode(BEGUN.read_bytes(), type=dict[str, set[str]]) if BEGUN.exists() else {}


def _renew() -> dict[str, str]:
    """Install the units of this version, and save the previous ones until the next upgrade."""
    former, new = _installed(), units.shipped()
    if _program(former) != _program(new):
        unfinished = FORMER.with_name(f"{FORMER.name}.new")  # a partial copy would not allow a rollback
        for folder in (unfinished, FORMER):
            shutil.rmtree(folder, ignore_errors=True)
        for name, text in former.items():
            units.write(unfinished / name, text)
        if former:
            unfinished.rename(FORMER)
    units.install()
    units.reload()
    return new


def _restore() -> dict[str, str]:
    """Reinstall the previous units, except the database server's, whose older Patroni may be unsafe."""
    former = {path.name: path.read_text() for path in sorted(FORMER.glob("*"))}
    if not former:
        raise ForbiddenError(
            "this host has no previous units to roll back to",
            "install the older version, and run its keystead upgrade host",
        )
    if not Path(_program(former)).exists():
        raise NotFoundError(f"{_program(former)} is gone", "install that version again, in the same directory")
    _require_way_back(_program(former))
    for name in units.shipped().keys() - former.keys():
        (units.FOLDER / name).unlink(missing_ok=True)
    for name in former.keys() - {SERVER_UNIT}:
        units.write(units.FOLDER / name, former[name])
    units.reload()
    return former


def _require_way_back(program: str) -> None:
    """Raise ForbiddenError if the upgrade was finished, so that the previous version cannot read all data."""
    needed = VERSIONS.get(format_level(HostDisk(production.DOMAIN)), keystead.__version__)
    version = units.run(program, "--version").split()[-1]
    if _numbers(version) < _numbers(needed):
        raise ForbiddenError(
            f"the upgrade was finished, and version {version} cannot read all data any more",
            "to roll back, restore a backup: see docs/how-to/upgrade.md",
        )


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall("[0-9]+", version)[:3]]


def _installed() -> dict[str, str]:
    return {path.name: path.read_text() for path in sorted(units.FOLDER.glob("keystead*")) if path.is_file()}


def _program(installed: dict[str, str]) -> str:
    """Return the path of the program that these units run."""
    return next((found[1] for text in installed.values() if (found := _STARTED.search(text))), "")


def _use(installed: dict[str, str]) -> str:
    """Point the ``keystead`` command at the program that these units run, and return that program."""
    program = _program(installed)
    if PROGRAM.is_symlink():
        new = PROGRAM.with_name(f".{PROGRAM.name}.new")
        new.unlink(missing_ok=True)
        new.symlink_to(program)
        new.rename(PROGRAM)
    return program


def _restart(unit: str, begun: dict[str, set[str]]) -> None:
    """Restart a unit, and wait until it has no problem that it did not have before.

    Problems caused by an interrupted upgrade do not count as pre-existing. Otherwise, repeating the command would go on
    to break the remaining services.
    """
    role, number = _role(unit)
    configuration = production.CONFIGURATION / f"{role}{f'-{number}' if number else ''}.toml"
    now = _problems(configuration)
    before = begun.setdefault(unit, now) | (now & {_UNUSABLE})
    HostDisk(BEGUN.parent, public=True).write(BEGUN.name, msgspec.json.encode(begun))
    units.run("systemctl", "restart", unit)
    limit = time.monotonic() + PATIENCE
    while new := _problems(configuration) - before:
        if time.monotonic() > limit:
            raise UnreachableError(
                f"after its restart, {unit} {' and '.join(sorted(new))}",
                f"read journalctl -u {unit} and try again, or roll back: {command('upgrade', 'host', '--back')}",
            )
        time.sleep(_PAUSE)
    print_message(f"{unit} is ready")


def _problems(configuration: Path) -> set[str]:
    """Return the current problems of one service, including whether the host's keys are unusable."""
    health, reached = health_of(configuration), read_endpoint(production.STATE)
    url = urlsplit(reached.url)
    parts = asyncio.run(working_parts(reached.host or url.hostname or "", url.port or 0, tls=url.scheme == "https"))
    found = set() if health.live else {"does not answer"}
    found |= set() if health.ready else {"is not ready"}
    return found | (set() if parts and all(parts.values()) else {_UNUSABLE})
