"""``keystead upgrade host``: has the units of this host run this program, one role after the other, or the former one.

Keys stay usable, because front ends go on with the modules that run. The former units are kept, and so is the program
that they run, since each version has a directory of its own.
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
"""The units before the upgrade."""
BEGUN: Final = production.STATE / "upgrade.json"
"""What was wrong with each role before its restart, until the command has come to its end."""
PROGRAM: Final = Path("/usr/local/bin/keystead")
"""The command of this host, a link."""
PATIENCE: Final = 120.0
"""Seconds for a role to become ready again."""
_PAUSE: Final = 0.2
_UNUSABLE: Final = "leaves keys unusable"
_FIRST: Final = (roles.COORDINATOR, roles.AUTHENTICATION, roles.KEY_STORES)
_LAST: Final = (roles.CRYPTOGRAPHY, roles.STORAGE, roles.DEVICE, "module")
"""Modules are last, so that front ends know what new modules may answer. Other roles come between."""
_UNIT: Final = re.compile(r"keystead-[a-z]+(@[0-9]+)?\.service")
_STARTED: Final = re.compile(r"^ExecStart=(\S+)", re.MULTILINE)


class HostUpgrade(msgspec.Struct, frozen=True):
    """``keystead upgrade host --json``."""

    program: str
    """What the units run now."""
    restarted: list[str]


def in_order(names: Iterable[str]) -> list[str]:
    """Return the units of roles in the order in which they are upgraded."""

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
    """Return the role of a unit, and the number that it has among those of its kind."""
    role, _, number = unit.removeprefix("keystead-").removesuffix(".service").partition("@")
    return role, int(number or 0)


def upgrade_host(*, back: bool, as_json: bool) -> int:
    """Replace the units, and restart each role once the one before is ready; raises OperatorError."""
    _require_host()
    if not back:
        database_upgrade.check_server()
    installed = _restore() if back else _renew()
    if not back:
        database_users.issue_missing_certificates()
    running = units.run(
        "systemctl", "list-units", "--plain", "--no-legend", "--state=active", "keystead-*"
    ).splitlines()
    begun = _begun()  # may have ended since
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
        print_message(f"then, once you are sure that you will not go back: {command('upgrade', 'finish')}")
    return Exit.DONE


def _require_host() -> None:
    """Raise NotFoundError unless systemd runs the roles of this host."""
    if not (production.STATE / INSTALLATION).exists() or not units.are_installed():
        raise NotFoundError("this host has no units", "see docs/how-to/upgrade.md for keystead up and containers")


def _begun() -> dict[str, set[str]]:
    """Return what was wrong with the roles that an interrupted command has restarted, before it did."""
    return msgspec.json.decode(BEGUN.read_bytes(), type=dict[str, set[str]]) if BEGUN.exists() else {}


def _renew() -> dict[str, str]:
    """Install the units of this program, and keep the former ones until the next upgrade."""
    former, new = _installed(), units.shipped()
    if _program(former) != _program(new):
        unfinished = FORMER.with_name(f"{FORMER.name}.new")  # some of them would be no way back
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
    """Install the former units, except that of the database server: its former Patroni may be unsafe."""
    former = {path.name: path.read_text() for path in sorted(FORMER.glob("*"))}
    if not former:
        raise ForbiddenError("this host has no former units", "install the older version, and have it upgrade the host")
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
    """Raise ForbiddenError if the upgrade was finished, so that the former program cannot read all data."""
    needed = VERSIONS.get(format_level(HostDisk(production.DOMAIN)), keystead.__version__)
    version = units.run(program, "--version").split()[-1]
    if _numbers(version) < _numbers(needed):
        raise ForbiddenError(
            f"the upgrade was finished, and version {version} cannot read all data any more",
            "only a backup leads back: see docs/how-to/upgrade.md",
        )


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall("[0-9]+", version)[:3]]


def _installed() -> dict[str, str]:
    return {path.name: path.read_text() for path in sorted(units.FOLDER.glob("keystead*")) if path.is_file()}


def _program(installed: dict[str, str]) -> str:
    """Return the program that units run."""
    return next((found[1] for text in installed.values() if (found := _STARTED.search(text))), "")


def _use(installed: dict[str, str]) -> str:
    """Let the command of this host lead to the program of the units, and return that."""
    program = _program(installed)
    if PROGRAM.is_symlink():
        new = PROGRAM.with_name(f".{PROGRAM.name}.new")
        new.unlink(missing_ok=True)
        new.symlink_to(program)
        new.rename(PROGRAM)
    return program


def _restart(unit: str, begun: dict[str, set[str]]) -> None:
    """Restart a role, and wait until it is ready again and keys can be used, if that was so before.

    What an interrupted command has broken was not so before. Otherwise its repetition would go on to break the rest.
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
                f"read journalctl -u {unit} and repeat the command, or go back: {command('upgrade', 'host', '--back')}",
            )
        time.sleep(_PAUSE)
    print_message(f"{unit} is ready")


def _problems(configuration: Path) -> set[str]:
    """Return what is wrong with a role, and with the service of this host."""
    health, reached = health_of(configuration), read_endpoint(production.STATE)
    url = urlsplit(reached.url)
    parts = asyncio.run(working_parts(reached.host or url.hostname or "", url.port or 0, tls=url.scheme == "https"))
    found = set() if health.live else {"does not answer"}
    found |= set() if health.ready else {"is not ready"}
    return found | (set() if parts and all(parts.values()) else {_UNUSABLE})
