"""``keystead host grow``: gives a running single host a shared database and a link, so that other hosts can join it.

Before the switch (see ``switch``), a repeated command discards what the last one prepared. After it, a repeated command
only finishes. The security modules keep running, and their files are not read.
"""

import asyncio
import math
import shlex
import shutil
import socket
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.settings import continuous_units
from keystead.admin.common import systemd_units
from keystead.admin.database_options import build_pgpass_content
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.provision import existing_host
from keystead.admin.provision.changes import apply, service_files, service_restarts
from keystead.admin.provision.changes.drop_ins import NETWORK_DROP_IN
from keystead.admin.provision.database import database_setup
from keystead.admin.provision.database.switch import DatabaseSwitch
from keystead.admin.provision.setup import production_host
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.admin.provision.upgrade import host_upgrade
from keystead.backup.full.create import require_installation
from keystead.bootstrap.runtime.service_config import parse_tcp_address
from keystead.errors import ForbiddenError, OperatorError, RepositoryUnavailable, UnreachableError, UsageError
from keystead.host import builtin_database, service_names
from keystead.host.advice import format_command, format_remote_command
from keystead.host.config import applied, production
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.toml_io import read_fields
from keystead.host.data_directory import GROWTH_DIRECTORY
from keystead.host.system import fsync_directory
from keystead.host.terminal import print_message
from keystead.host.waiting import poll
from keystead.output.result import Remark, Result
from keystead.persistence.engines import engine
from keystead.persistence.engines.service_users import SERVICES_WITH_DATABASE_ACCESS
from keystead.primitives import presence

_ROOT: Final = Path("/")
_STATE: Final = production.STATE_DIRECTORY
_WORK_DIRECTORY: Final = _STATE / GROWTH_DIRECTORY
_GATE_DROP_IN_FILE: Final = "growing.conf"
_SERVICES_RESTARTED_LATER: Final = (service_names.HOST_LINK_SERVICE, service_names.METRICS_SERVICE)


class GrowthReport(msgspec.Struct, frozen=True):
    """The JSON output of ``keystead host grow``."""

    name: str
    address: str
    repository: str


def grow_host(name: str, address: str, database: str | None, password: Path | None) -> Result:
    """Move this host's keys to ``database``, by default the built-in cluster; raises OperatorError."""
    parse_tcp_address(address)
    existing_host.find_state_directory(_ROOT)
    host_upgrade.require_units_run_this_program()
    database = database or builtin_database.DATABASE_URL
    options = HostOptions(
        root=_ROOT, database=database, database_password=password, name=name, address=address, start=True
    )
    switch = DatabaseSwitch(_ROOT)
    with production_host.lock_host(options):
        changed = not _has_switched() or presence.exists(_WORK_DIRECTORY)
        if not _has_switched():
            try:
                _convert(options, switch)
            except RepositoryUnavailable as error:
                raise UnreachableError(
                    f"the keys could not be moved: {error}", "check the free disk space, and run the command again"
                ) from None
        if presence.exists(_WORK_DIRECTORY):
            _finish(options, switch)
        _require_grown_as_requested(options, database)
    via = f"root@{parse_tcp_address(address)[0]}"
    adding = format_remote_command("host", "add", "--via", via, "--key", "FILE", "root@HOST")
    verdict = f"{name} is {'' if changed else 'already '}ready for other hosts"
    return Result(
        report=GrowthReport(name, address, engine.format_display_name(database)),
        changed=changed,
        headlines=[Remark(verdict, [f"next, on your own Linux computer: {adding}"])],
    )


def _has_switched() -> bool:
    return require_installation(_STATE).repository is not None


def plan_configurations(current: Mapping[str, Any], grown: production.ProductionSettings) -> dict[str, Any]:
    """Return the configurations to write; raises ForbiddenError if a service does not use the host's SQLite file."""
    for service, configuration in current.items():
        for field, expected in (("repository", str(production.SQLITE_FILE)), ("register", "")):
            if read_fields(configuration).get(field, expected) != expected:
                raise ForbiddenError(
                    f"{field} of the {service} service names another database than {production.SQLITE_FILE}",
                    "only that file can be converted; move the data there, and remove the override",
                )
    return {name: new for name, new in production.build_configurations(grown).items() if new != current.get(name)}


def _select_values(settings: HostSettings) -> dict[str, Any]:
    return {name: getattr(settings, name) for name in ("database", "database_password", "name", "address")}


def _convert(options: HostOptions, switch: DatabaseSwitch) -> None:
    """Prepare the new database while the host serves, and then switch to it."""
    installation, current = require_installation(_STATE), existing_host.read_configurations(_ROOT)
    switch.require_old_database()  # before any other copy of the keys is discarded
    grown = replace(
        existing_host.read_settings(_ROOT),
        has_database_credentials=options.has_database_credentials,
        **_select_values(options),
    )
    changed = plan_configurations(current, grown)
    _check_host(options)
    if presence.exists(_WORK_DIRECTORY):
        _discard_preparations(switch)
    database_setup.require_no_server()
    _WORK_DIRECTORY.mkdir(mode=0o700)
    fsync_directory(_WORK_DIRECTORY.parent)
    url = changed[service_names.COORDINATOR_SERVICE].repository
    # As after ``keystead init``, the record has the credentials of the user as which some commands run.
    switched = replace(installation, repository=changed[service_names.AUTHENTICATION_SERVICE].register)
    try:
        print_message("preparing the new database; keys can be used meanwhile")
        _prepare_database(options, installation.domain, url, current.keys() & SERVICES_WITH_DATABASE_ACCESS)
        units = _install_gate(switch, grown, changed)
        print_message("requests fail while the keys are copied")
        with switch.close_gate():
            _send_to_gate(units)
            keys = switch.copy_and_switch(url, switched)
    finally:
        if not _has_switched():
            _discard_preparations(switch)
            print_message("the host goes on with its SQLite file")
    print_message(f"the host has switched to PostgreSQL; keys moved: {keys}")


def _check_host(options: HostOptions) -> None:
    """Raise OperatorError for what can be known to fail before anything is changed."""
    domain = read_domain(DomainDocumentLocation(data=_STATE)).state
    listed = existing_host.find_operator_name(_STATE, domain, service_names.HOST_LINK_SERVICE)
    if listed not in {"", options.name}:
        raise UsageError(f"the domain knows this host as {listed}", f"give --name {listed}")
    if not listed and any(operator.name == options.name for operator in domain.operators):
        raise UsageError(f"the domain already has a host or an operator named {options.name}", "choose another --name")
    host, _ = parse_tcp_address(options.address)
    try:
        socket.getaddrinfo(host, None)
    except OSError, UnicodeError:
        raise UsageError(f"the name {host} does not resolve", "create its DNS record, or correct --address") from None
    if not service_restarts.is_host_running():
        raise ForbiddenError("this host is not running", f"run systemctl start {systemd_units.TARGET_UNIT}")
    production_host.check_database(options)
    if options.has_own_database:
        database_setup.require_space_for_copy(production.SQLITE_FILE)


def _prepare_database(options: HostOptions, domain: str, url: str, clients: Collection[str]) -> None:
    """Give the services their credentials, and create the tables."""
    if options.database_password is not None:
        content = build_pgpass_content(options.database_password)
        for service in clients:
            service_files.write_private_file(_ROOT, service, production.PASSWORD_FILE, content)
    if options.has_own_database:
        database_setup.create_server(_STATE, _WORK_DIRECTORY, domain, options, clients, is_first=True)
        database_setup.configure_server(_STATE, clients, is_first=True)
    asyncio.run(engine.upgrade(url))
    if options.has_own_database:
        database_setup.wait_for_service_users(url)


def _install_gate(
    switch: DatabaseSwitch, grown: production.ProductionSettings, changed: Mapping[str, Any]
) -> list[str]:
    """Stage the new configuration, and return the units that now start through the gate."""
    files = {f"{name}.toml": applied.format_generated_file(new) for name, new in changed.items()}
    switch.stage(files | {applied.RECORD_FILE: applied.encode_record(grown)})
    units = [systemd_units.format_unit_name(name) for name in changed if name not in _SERVICES_RESTARTED_LATER]
    # With the plus sign, the command runs as root outside of the sandbox.
    drop_in = f"{NETWORK_DROP_IN}ExecStartPre=+{shlex.join(switch.gate_command)}\n"
    for unit in units:
        systemd_units.write_public_file(
            systemd_units.UNIT_DIRECTORY / f"{unit}.service.d" / _GATE_DROP_IN_FILE, drop_in
        )
    systemd_units.reload_systemd()
    _sync_file_systems()
    return units


def _sync_file_systems() -> None:
    """Make new directories durable, and the files of Patroni, which does not sync them."""
    systemd_units.run_command("sync", "--file-system", str(_STATE), str(systemd_units.UNIT_DIRECTORY))


def _send_to_gate(units: Collection[str]) -> None:
    """Return when the units have stopped. They are restarted, so that they come back if this process is killed."""
    systemd_units.run_command("systemctl", "restart", "--no-block", *units)
    for _ in poll(math.inf, interval_seconds=0.1):  # systemd kills a service that takes too long to stop
        shown = systemd_units.run_command("systemctl", "show", "--property=MainPID,ActiveState", "--value", *units)
        if set(shown.split()) <= {"0", "inactive", "activating", "failed"}:
            return


def _remove_gate(switch: DatabaseSwitch) -> None:
    for path in presence.glob(systemd_units.UNIT_DIRECTORY, f"keystead-*.service.d/{_GATE_DROP_IN_FILE}"):
        path.unlink()
        fsync_directory(path.parent)
    systemd_units.reload_systemd()
    switch.remove_gate()


def _discard_preparations(switch: DatabaseSwitch) -> None:
    """Undo an attempt that did not reach the switch. Its server may be half created, and its copy is out of date."""
    _remove_gate(switch)
    database_setup.discard_server()
    _sync_file_systems()
    shutil.rmtree(_WORK_DIRECTORY)


def _finish(options: HostOptions, switch: DatabaseSwitch) -> None:
    """Start the link, and remove what only the old database needed."""
    switch.install_staged_files()
    production_host.start_services(options, wait=True)
    apply.record_values(_ROOT, **_select_values(existing_host.read_settings(_ROOT)))
    _sync_file_systems()
    _remove_gate(switch)
    switch.remove_old_database()
    continuous_units.remove_units_that_copy_stores()
    service_files.ensure_operator_key(_ROOT, service_names.HOST_LINK_SERVICE)
    service_restarts.restart_and_wait(service_names.HOST_LINK_SERVICE, must_be_ready=True)
    systemd_units.run_command("systemctl", "try-restart", systemd_units.format_unit_name(service_names.METRICS_SERVICE))
    _sync_file_systems()
    shutil.rmtree(_WORK_DIRECTORY)


def _require_grown_as_requested(options: HostOptions, database: str) -> None:
    """Raise OperatorError if an earlier command gave the host another database, name or address."""
    configurations = existing_host.read_configurations(_ROOT)
    coordinator = configurations[service_names.COORDINATOR_SERVICE]
    address = getattr(configurations.get(service_names.HOST_LINK_SERVICE), "address", "")
    used = engine.format_display_name(coordinator.repository)
    if (used, coordinator.name, address) != (engine.format_display_name(database), options.name, options.address):
        raise OperatorError(
            f"this host already uses {used}, with the name {coordinator.name!r} and the address {address!r}",
            f"only a host with a SQLite file can be converted; see {format_command('status')}",
        )
