"""Gathers what ``keystead upgrade status`` needs to know of a host. Its data directory is the working directory."""

import asyncio
import shutil
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.admin.common import clone_checks
from keystead.admin.provision.upgrade import database_upgrade, host_upgrade, new_defaults, settings_migration
from keystead.admin.provision.upgrade.forecast import UpgradeFacts, UpgradeFinding, forecast_restart
from keystead.admin.provision.upgrade.memory_modules import list_memory_modules
from keystead.backup.full import recovery_keys
from keystead.backup.state import continuous_files, state_files
from keystead.errors import OperatorError, RepositoryError
from keystead.host.advice import get_layout
from keystead.host.data_directory import find_shared_services_directory, locate_repository
from keystead.host.layout import LayoutName
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.persistence.domain.backups import has_untested_backup
from keystead.persistence.engines import engine, sqlite
from keystead.persistence.history.journal_copy import JOURNAL_DIRECTORY
from keystead.primitives import presence

_OLDEST_LEVEL_WITH_KNOWN_JOBS: Final = 11
"""The records of older data are not examined, so such a host may have any backup job."""


def read_level() -> int | None:
    """Return the format level in the database; None without a schema. Raises OperatorError, RepositoryError."""
    return asyncio.run(engine.read_format_level(locate_repository(Path())))


def gather_facts(named: Path, level: int, running_level: int, *, has_old_services: bool) -> UpgradeFacts:
    """Return the facts. ``named`` is the data directory as the operator has named it."""
    return UpgradeFacts(
        level=level,
        running_level=running_level,
        has_old_services=has_old_services,
        old_program=host_upgrade.find_old_program() if get_layout().name is LayoutName.SYSTEMD else (),
        data=named,
        memory_modules=list_memory_modules(Path()),
        uses_postgresql=engine.is_postgresql_url(locate_repository(Path())),
        has_automatic_backups=continuous_files.read_policy(Path()) is not None,
        has_continuous_backup=presence.exists(Path(COORDINATOR_SERVICE, state_files.SETTINGS_FILE)),
        has_recovery_key=_has_recovery_key(Path()) or _has_recovery_key(find_shared_services_directory(Path.cwd())),
        may_have_unencrypted_job=level < _OLDEST_LEVEL_WITH_KNOWN_JOBS or _may_have_unencrypted_job(),
    )


def list_findings(data: Path, facts: UpgradeFacts) -> list[UpgradeFinding]:
    """Return all that the upgrade would refuse or end on this host."""
    findings = [*forecast_restart(facts)]
    if facts.has_old_services or facts.needs_migration:
        findings += _find_refusals(data)
    for loss in settings_migration.forecast_losses(data):
        what = f"the new settings file cannot take this over: {loss.what}"
        findings.append(UpgradeFinding("setting-not-migrated", what, loss.next_step))
    if facts.needs_migration:
        findings += _find_lack_of_space(data, facts)
    return [*findings, *new_defaults.forecast_new_defaults(data, facts)]


def _find_refusals(data: Path) -> Iterator[UpgradeFinding]:
    """Run the checks with which this version's commands and services would refuse."""
    checks: list[Callable[[], object]] = [sqlite.require_supported_version, read_level]
    if get_layout().name is LayoutName.SYSTEMD:
        checks.append(database_upgrade.require_upgradable_server)
    for check in checks:
        try:
            check()
        except OperatorError as error:
            yield UpgradeFinding("start-refused", f"this version would refuse: {error.problem}", error.next_step)
        except RepositoryError as error:
            step = "check that it runs, and compare its URL with docs/how-to/postgresql.md#url-parameters"
            yield UpgradeFinding("database-unusable", f"this version cannot read the database: {error}", step)
    if warning := clone_checks.find_machine_warning(data):
        yield UpgradeFinding(warning.code, warning.what, warning.next_step)


def _find_lack_of_space(data: Path, facts: UpgradeFacts) -> Iterator[UpgradeFinding]:
    own = data / COORDINATOR_SERVICE
    with suppress(OSError):  # the migration itself refuses without changing anything
        database = [] if facts.uses_postgresql else [Path(locate_repository(data))]
        needed = sum(file.stat().st_size for file in (*database, *presence.glob(own / JOURNAL_DIRECTORY, "*")))
        free = shutil.disk_usage(own).free
        if free < needed:
            what = f"the migration needs {needed >> 20} MiB in {own} for its copies, and {free >> 20} MiB are free"
            yield UpgradeFinding("start-refused", what, "free space on that disk, or enlarge it")


def _has_recovery_key(data: Path) -> bool:
    try:
        return bool(recovery_keys.read_writer_keys(data / recovery_keys.KEYS_FILE).recipients)
    except OperatorError, OSError:  # only automatic backups write this file
        return True


def _may_have_unencrypted_job() -> bool:
    try:
        return engine.run_on_database(locate_repository(Path()), has_untested_backup)
    except OperatorError, RepositoryError:  # another finding names that
        return True
