"""``keystead upgrade host``: switches the systemd units to this version, or back, one service at a time.

Keys stay usable, because front ends use the security modules that are still running. The previous units are saved for a
rollback. The previous program stays installed too, because each version has its own directory.
"""

import asyncio
import re
import shutil
import sys
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec

import keystead
from keystead.admin.common import clone_checks, systemd_units
from keystead.admin.common.health import query_health
from keystead.admin.provision.changes import service_restarts
from keystead.admin.provision.database import database_users
from keystead.admin.provision.database.database_setup import DATABASE_SERVER_UNIT
from keystead.admin.provision.upgrade import database_upgrade, forecast, settings_migration
from keystead.admin.provision.upgrade.memory_modules import list_memory_modules
from keystead.backup.state import clones
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL, MIN_WRITTEN_FORMAT_LEVEL, VERSION_BY_LEVEL
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, UnreachableError
from keystead.host import service_names
from keystead.host.certificate_store import publish_trust
from keystead.host.config import production
from keystead.host.data_directory import INSTALLATION_FILE
from keystead.host.endpoint import fetch_component_health, read_endpoint_file
from keystead.host.system import HostClock, HostDisk
from keystead.host.terminal import print_message
from keystead.host.waiting import poll
from keystead.output.formatting import format_command
from keystead.output.result import Remark, Result
from keystead.persistence.domain.domain_directory import read_data_format_level
from keystead.primitives import presence

PREVIOUS_UNITS_DIRECTORY: Final = production.STATE_DIRECTORY / "former-units"
"""Holds copies of the units from before the upgrade."""
PROGRESS_FILE: Final = production.STATE_DIRECTORY / "upgrade.json"
"""Records the problems that each service had before its restart. Removed when the command completes."""
COMMAND_SYMLINK: Final = Path("/usr/local/bin/keystead")
"""The symbolic link through which operators run ``keystead``."""
RESTART_TIMEOUT_SECONDS: Final = 120.0
_KEYS_UNUSABLE_MESSAGE: Final = "leaves keys unusable"
_SERVICES_UPGRADED_FIRST: Final = (
    service_names.COORDINATOR_SERVICE,
    service_names.AUTHENTICATION_SERVICE,
    service_names.KEY_STORE_SERVICE,
)
_SERVICES_UPGRADED_LAST: Final = (
    service_names.FRONT_END_SERVICE,
    service_names.STORAGE_SERVICE,
    service_names.HSM_SERVICE_PREFIX,
    "module",
)
"""Modules come last, so that front ends already understand their new responses. Unlisted services precede these."""
_UNIT_NAME_PATTERN: Final = re.compile(r"keystead-[a-z]+(@[0-9]+)?\.service")
_EXEC_START_PATTERN: Final = re.compile(r"^ExecStart=(\S+)", re.MULTILINE)


class HostUpgradeReport(msgspec.Struct, frozen=True):
    """The JSON output of ``keystead upgrade host``."""

    program: str
    """Path of the program that the units now run."""
    restarted: list[str]


def sort_units_for_upgrade(names: Iterable[str]) -> list[str]:
    """Return the units of Keystead's services in the order in which they are upgraded."""

    def compute_rank(unit: str) -> tuple[int, int, int]:
        service, number = _parse_unit_name(unit)
        if service in _SERVICES_UPGRADED_FIRST:
            return 0, _SERVICES_UPGRADED_FIRST.index(service), 0
        if service not in _SERVICES_UPGRADED_LAST:
            return 1, 0, 0
        # Each module is restarted right after its device service.
        return (
            2,
            min(
                _SERVICES_UPGRADED_LAST.index(service), _SERVICES_UPGRADED_LAST.index(service_names.HSM_SERVICE_PREFIX)
            ),
            number * 2 + (service == "module"),
        )

    return sorted(
        (unit for unit in names if _UNIT_NAME_PATTERN.fullmatch(unit)), key=lambda unit: (compute_rank(unit), unit)
    )


def _parse_unit_name(unit: str) -> tuple[str, int]:
    """Return the service that a unit runs, and its instance number (0 if it has none)."""
    service, _, number = unit.removeprefix("keystead-").removesuffix(".service").partition("@")
    return service, int(number or 0)


def upgrade_host(*, back: bool) -> Result:
    """Replace the systemd units, and restart the services one at a time; raises OperatorError.

    Each service must be ready before the next is restarted.
    """
    _require_systemd_host()
    _reject_roll_from_below_floor(back=back)
    # A clone has the original's name in the database cluster, so it would make the original hand over.
    upgrades_server = not back and not clones.is_clone(production.STATE_DIRECTORY)
    if upgrades_server:
        database_upgrade.require_upgradable_server()
    if not back:  # before the new units, which would save an edit of the services' files aside
        settings_migration.migrate_host_settings(production.STATE_DIRECTORY.parents[2])
    wanted = _read_previous_units() if back else systemd_units.render_units()
    is_current = _do_services_run(wanted)
    installed = wanted if is_current else _restore_previous_units() if back else _install_new_units()
    if not back:
        database_users.issue_missing_certificates()
        publish_trust(Path("/"))
    progress = _read_progress()  # these units may have stopped since
    ordered = [] if is_current else sort_units_for_upgrade(_list_running_units() | progress.keys())
    new = systemd_units.render_units().keys() - installed.keys()
    # These modules and their device services come first, because the other modules may hold their root secrets.
    urgent = {int(name.rpartition("-")[2]) for name in service_restarts.list_endangered_modules()}
    for unit in sorted(reversed(ordered) if back else ordered, key=lambda one: _parse_unit_name(one)[1] not in urgent):
        if re.sub("@[0-9]+", "@", unit) in new:
            systemd_units.run_command("systemctl", "stop", unit)
        else:
            _restart_unit(unit, progress)
    if upgrades_server and database_upgrade.upgrade_server():  # after its agent, which writes its configuration
        ordered.append(DATABASE_SERVER_UNIT)
    program = _update_command_symlink(installed)  # last, because an older program could not repeat this command
    PROGRESS_FILE.unlink(missing_ok=True)
    changed = not is_current or bool(ordered)
    return Result(
        report=HostUpgradeReport(program, ordered),
        changed=changed,
        lines=[f"this host runs {program}{'' if changed else ' already'}"],
        remarks=list(_list_next_steps(back=back)),
    )


def _do_services_run(units: dict[str, str]) -> bool:
    """Whether these units are installed, and each service has started since they, the program and Python were."""
    present = _read_installed_units()
    is_installed = all(present.get(name) == units[name] for name in units.keys() - {DATABASE_SERVER_UNIT})
    if not units or not is_installed or presence.exists(PROGRESS_FILE):
        return False
    files = [
        Path(_find_program(units)),
        Path(sys.executable),
        *(systemd_units.UNIT_DIRECTORY / name for name in present),
    ]
    changed_at = max(file.stat().st_ctime for file in files if presence.exists(file))
    booted_at = HostClock().now() / 1000 - time.monotonic()
    asking = ("systemctl", "show", "--property=ExecMainStartTimestampMonotonic", "--value")
    starts = [
        systemd_units.run_command(*asking, unit).strip() for unit in sort_units_for_upgrade(_list_running_units())
    ]
    return all(start.isdecimal() and booted_at + int(start) / 1e6 > changed_at for start in starts)


def _list_next_steps(*, back: bool) -> Iterator[Remark]:
    if warning := clone_checks.find_machine_warning(production.STATE_DIRECTORY):
        yield Remark(f"warning: {warning.what}", [warning.next_step])
    yield Remark("next: the same on the other hosts, one after the other")
    if not back and read_data_format_level(HostDisk(production.DOMAIN_DIRECTORY)) < MAX_SUPPORTED_FORMAT_LEVEL:
        yield Remark(f"then, once you are sure that you will not roll back: {format_command('upgrade', 'finish')}")


def _require_systemd_host() -> None:
    """Raise NotFoundError unless systemd runs the services of this host."""
    if not presence.exists(production.STATE_DIRECTORY / INSTALLATION_FILE) or not systemd_units.are_units_installed():
        raise NotFoundError(
            "this host has no systemd units",
            "if you use 'keystead up' or containers, follow docs/how-to/upgrade.md instead",
        )


def require_units_run_this_program() -> None:
    """Raise OperatorError unless the host has units, and ``keystead upgrade host`` has given them this program."""
    _require_systemd_host()
    installed, own = _find_program(_read_installed_units()), _find_program(systemd_units.render_units())
    if presence.exists(PROGRESS_FILE) or (installed and Path(installed).resolve() != Path(own).resolve()):
        raise ForbiddenError(
            f"not all services of this host run {own} yet", f"first run {format_command('upgrade', 'host')}"
        )


def _list_running_units() -> set[str]:
    listing = systemd_units.run_command(
        "systemctl", "list-units", "--plain", "--no-legend", "--state=active", "keystead-*"
    )
    return {line.split()[0] for line in listing.splitlines()}


def find_old_program() -> tuple[str, ...]:
    """Return the command of the program that the units run, unless that is this program or is gone."""
    installed, own = _find_program(_read_installed_units()), _find_program(systemd_units.render_units())
    return (
        (installed,) if presence.is_file(Path(installed)) and Path(installed).resolve() != Path(own).resolve() else ()
    )


def _reject_roll_from_below_floor(*, back: bool) -> None:
    """Raise ForbiddenError if services run on data that has to be migrated first."""
    level = read_data_format_level(HostDisk(production.DOMAIN_DIRECTORY))
    if level >= MIN_WRITTEN_FORMAT_LEVEL or not sort_units_for_upgrade(_list_running_units()):
        return
    old_program = find_old_program()
    facts = forecast.UpgradeFacts(
        level=level,
        running_level=_query_newest_level(*old_program) if old_program else 0,
        old_program=old_program,
        memory_modules=list_memory_modules(production.STATE_DIRECTORY),
    )
    raise ForbiddenError(
        f"nothing was changed: only {forecast.FLOOR_VERSION} with a finished upgrade can run beside this version",
        forecast.advise_stop(format_command("upgrade", "host", "--back")) if back else forecast.advise_restart(facts),
    )


def _query_newest_level(program: str) -> int:
    """Return the newest format level that a program reads; 0 if it cannot run."""
    try:
        version = _parse_version(_query_version(program))
    except OperatorError:  # its Python may have been removed
        return 0
    return max((level for level, first in VERSION_BY_LEVEL.items() if _parse_version(first) <= version), default=0)


def _query_version(program: str) -> str:
    return systemd_units.run_command(program, "--version").split()[-1]


def _read_previous_units() -> dict[str, str]:
    return {path.name: path.read_text() for path in sorted(presence.glob(PREVIOUS_UNITS_DIRECTORY, "*"))}


def _read_progress() -> dict[str, set[str]]:
    """Return, for each unit that an interrupted upgrade restarted, the problems that it had beforehand."""
    return (
        msgspec.json.decode(PROGRESS_FILE.read_bytes(), type=dict[str, set[str]])
        if presence.exists(PROGRESS_FILE)
        else {}
    )


def _install_new_units() -> dict[str, str]:
    """Install the units of this version, and save the previous ones until the next upgrade."""
    previous, new = _read_installed_units(), systemd_units.render_units()
    if _find_program(previous) != _find_program(new):
        # Write under another name first, because a partial copy would not allow a rollback.
        unfinished = PREVIOUS_UNITS_DIRECTORY.with_name(f"{PREVIOUS_UNITS_DIRECTORY.name}.new")
        for directory in (unfinished, PREVIOUS_UNITS_DIRECTORY):
            shutil.rmtree(directory, ignore_errors=True)
        for name, text in previous.items():
            systemd_units.write_public_file(unfinished / name, text)
        if previous:
            unfinished.rename(PREVIOUS_UNITS_DIRECTORY)
    systemd_units.install_units()
    systemd_units.reload_systemd()
    return new


def _restore_previous_units() -> dict[str, str]:
    """Reinstall the previous version's systemd units, but keep the database server's current unit.

    The previous version's Patroni may be too old for a safe failover.
    """
    previous = _read_previous_units()
    if not previous:
        raise ForbiddenError(
            "this host has no systemd units from a previous version to roll back to",
            "install the older version, and use it to run 'keystead upgrade host'",
        )
    if not presence.exists(Path(_find_program(previous))):
        raise NotFoundError(
            f"{_find_program(previous)} no longer exists", "install that version again, in the same directory"
        )
    _check_rollback_possible(_find_program(previous))
    for name in systemd_units.render_units().keys() - previous.keys():
        (systemd_units.UNIT_DIRECTORY / name).unlink(missing_ok=True)
    for name in previous.keys() - {DATABASE_SERVER_UNIT}:
        systemd_units.write_public_file(systemd_units.UNIT_DIRECTORY / name, previous[name])
    systemd_units.reload_systemd()
    return previous


def _check_rollback_possible(program: str) -> None:
    """Raise ForbiddenError if the older ``program`` cannot read the data."""
    needed = VERSION_BY_LEVEL.get(read_data_format_level(HostDisk(production.DOMAIN_DIRECTORY)), keystead.__version__)
    version = _query_version(program)
    if _parse_version(version) < _parse_version(needed):
        is_migrated = _parse_version(version) < _parse_version(forecast.FLOOR_VERSION)
        reason = "the data was migrated" if is_migrated else "the upgrade was finished"
        raise ForbiddenError(
            f"{reason}, so some data may be in formats that version {version} cannot read",
            f"follow {forecast.MIGRATION_GUIDE}#go-back-after-a-migration"
            if is_migrated
            else f"follow {forecast.GUIDE}#after-you-have-finished",
        )


def _parse_version(version: str) -> list[int]:
    return [int(number) for number in re.findall("[0-9]+", version)[:3]]


def _read_installed_units() -> dict[str, str]:
    return {
        path.name: path.read_text()
        for path in sorted(presence.glob(systemd_units.UNIT_DIRECTORY, "keystead*"))
        if presence.is_file(path)
    }


def _find_program(installed: dict[str, str]) -> str:
    """Return the path of the program that these units run."""
    return next((found[1] for text in installed.values() if (found := _EXEC_START_PATTERN.search(text))), "")


def _update_command_symlink(installed: dict[str, str]) -> str:
    """Point the ``keystead`` symlink at the executable that the systemd units run, and return the executable's path."""
    program = _find_program(installed)
    if presence.is_symlink(COMMAND_SYMLINK):
        new = COMMAND_SYMLINK.with_name(f".{COMMAND_SYMLINK.name}.new")
        new.unlink(missing_ok=True)
        new.symlink_to(program)
        new.rename(COMMAND_SYMLINK)
    return program


def _restart_unit(unit: str, progress: dict[str, set[str]]) -> None:
    """Restart a systemd unit, and wait until it reports no new problems.

    "New" is relative to the problems before the first upgrade attempt, which ``progress`` records. Otherwise a repeated
    command would accept a service that the first attempt broke, and go on to break the remaining ones.
    """
    service, number = _parse_unit_name(unit)
    name = f"{service}-{number}" if number else service
    service_restarts.require_safe_restart(name)
    configuration = production.CONFIGURATION_DIRECTORY / f"{name}.toml"
    now = _find_problems(configuration)
    before = progress.setdefault(unit, now) | (now & {_KEYS_UNUSABLE_MESSAGE})
    HostDisk(PROGRESS_FILE.parent, public=True).write(PROGRESS_FILE.name, msgspec.json.encode(progress))
    systemd_units.run_command("systemctl", "restart", unit)
    new: set[str] = set()
    for _ in poll(RESTART_TIMEOUT_SECONDS):
        if not (new := _find_problems(configuration) - before):
            print_message(f"{unit} is ready")
            return
    raise UnreachableError(
        f"{unit} did not recover after its restart: it {' and '.join(sorted(new))}",
        f"read journalctl -u {unit} and try again, or roll back: {format_command('upgrade', 'host', '--back')}",
    )


def _find_problems(configuration: Path) -> set[str]:
    """Return the current health problems of one service. Unusable KMS keys on this host count as a problem too."""
    health, endpoints = query_health(configuration), read_endpoint_file(production.STATE_DIRECTORY)
    url = urlsplit(endpoints.url)
    parts = asyncio.run(
        fetch_component_health(endpoints.host or url.hostname or "", url.port or 0, tls=url.scheme == "https")
    )
    problems = set() if health.live else {"does not answer"}
    problems |= set() if health.ready else {"is not ready"}
    return problems | (set() if parts and all(parts.values()) else {_KEYS_UNUSABLE_MESSAGE})
