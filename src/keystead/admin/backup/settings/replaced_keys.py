"""Remembers the recovery keys that operators have removed, so that no new backup is encrypted for one of them.

The record is only a reason to refuse. No recipient is ever taken from it.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping
from pathlib import Path

from keystead.admin.backup.settings import notices
from keystead.backup.full import recovery_keys
from keystead.backup.state import continuous_files
from keystead.backup.state.state_files import SETTINGS_FILE, BackupSettings
from keystead.errors import RepositoryError, UnreachableError
from keystead.host.data_directory import locate_repository
from keystead.persistence.database import Database
from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.stores import drill_log, recovery_key_dates


def record_change(data: Path, *, removed: Collection[str], trusted: Collection[str]) -> None:
    """Record the fingerprints that an operator has just removed, or given as recipients; raises UnreachableError."""
    if removed or not read_recorded_keys(data).isdisjoint(trusted):
        _use_database(data, lambda database: drill_log.update_replaced_keys(database, removed, trusted))


def record_dates(data: Path, dates: Mapping[str, int]) -> None:
    """Keep the creation times of recipients, so that their later removal does not look like a theft."""
    _use_database(data, lambda database: recovery_key_dates.write_dates(database, dates))


def read_recorded_keys(data: Path) -> set[str]:
    """Return the fingerprints that were removed on any host, also before a restore; raises UnreachableError."""
    return _use_database(data, drill_log.read_replaced_keys)


def list_replaced_keys(data: Path) -> set[str]:
    """Return the recorded fingerprints, and those whose removal a revert or version 0.11 has left unrecorded."""
    own = recovery_keys.read_writer_keys(data / recovery_keys.KEYS_FILE).fingerprints
    settings = continuous_files.read_state_file(data, SETTINGS_FILE, BackupSettings)
    is_copy = continuous_files.read_foreign_origin(data) is not None  # which must not read the original's target
    newer = None if is_copy else notices.find_newer_notice(data, settings)
    current = own if newer is None or not newer.choices.recipients else newer.choices.recipients
    return list_predecessors_of(data, current).union(set(own).difference(current))


def list_predecessors_of(data: Path, current: Collection[str]) -> set[str]:
    """Return the recorded fingerprints, and those of the kept backups that are not among the ``current`` ones."""
    catalog = continuous_files.read_catalog(data)
    used = {key for entry in catalog.entries for key in entry.recipients} if catalog and current else set()
    return read_recorded_keys(data).union(used.difference(current))


def _use_database[T](data: Path, action: Callable[[Database], Awaitable[T]]) -> T:
    try:
        return run_on_database(locate_repository(data), action)
    except RepositoryError as error:
        raise UnreachableError(
            f"cannot use the database: {error}", "check that it is reachable, and try again"
        ) from None
