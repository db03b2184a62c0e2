"""Reads and writes the coordinator's continuous backup state, and links each full backup to the continuous one."""

import sqlite3
from collections.abc import Iterator
from contextlib import AbstractContextManager, closing
from pathlib import Path
from typing import Final

import msgspec

from keystead.backup.state import full_files, state_files
from keystead.backup.state.host_files import OWNERS_OF_ENCRYPTED_FILES
from keystead.backup.state.origin import Origin, identify_origin
from keystead.backup.state.state_files import (
    BackupProgress,
    BackupSettings,
    FullBackupRecord,
    RestoreStartingPoint,
)
from keystead.core.backup.catalog import INCIDENTAL_ORDER_PREFIX, BackupPolicy
from keystead.core.backup.comparison import Verdict
from keystead.core.backup.drills import Drill, FailedDrill
from keystead.core.backup.notices import Notice, OwnNotices
from keystead.core.backup.segments import EMPTY_JOURNAL_CHECKPOINT, NULL_SEGMENT_REFERENCE, derive_stream_id
from keystead.core.domain.state import DomainState
from keystead.core.failures import Failure, parse_failure
from keystead.core.journal import Checkpoint
from keystead.errors import FormatError
from keystead.host import open_directories, service_names
from keystead.host.config import pods, production
from keystead.host.data_directory import SQLITE_FILE
from keystead.host.safe_paths import read_regular_file, write_new_file
from keystead.host.service_user import act_as_owner
from keystead.host.system import HostDisk
from keystead.persistence.engines import sqlite
from keystead.persistence.stores.sealed_file import format_sealed_file_name
from keystead.primitives import presence
from keystead.primitives.digest import sha256
from keystead.primitives.randomness import SystemRandomness

_JOURNAL_TABLE_EXISTS_SQL: Final = "SELECT 1 FROM sqlite_master WHERE type = 'table' AND name = 'journal'"
_DELETE_OLD_JOURNAL_ENTRIES_SQL: Final = "DELETE FROM journal WHERE position < (SELECT max(position) FROM journal)"
_SELECT_NEWEST_JOURNAL_ENTRY_SQL: Final = "SELECT epoch, position, hash FROM journal ORDER BY position DESC LIMIT 1"
_SELECT_FREE_PAGE_RATIO: Final = (
    "SELECT 1.0 * freelist_count / page_count FROM pragma_freelist_count, pragma_page_count"
)
_MAX_FREE_PAGE_RATIO: Final = 0.1
"""A database copy with more free pages than this is vacuumed, which takes about as long as copying it."""


def read_state_file[T](data: Path, name: str, kind: type[T]) -> T | None:
    """Decode a file in the coordinator's directory; return None if it is missing or corrupt. Raises OSError."""
    try:
        return state_files.decode_state_file(
            name, read_regular_file(data / service_names.COORDINATOR_SERVICE / name), kind
        )
    except FileNotFoundError, FormatError:
        return None


def write_state_file(data: Path, name: str, content: object) -> None:
    """Replace a file in the coordinator's directory, which may belong to another user; raises OSError."""
    with _open_state_directory(data) as directory_fd:
        open_directories.write_owner_only_file(directory_fd, name, msgspec.json.encode(content))


def _open_state_directory(data: Path) -> AbstractContextManager[int]:
    if data == pods.COMMAND_DATA_DIRECTORY:  # which has only a link to that directory
        data = production.STATE_DIRECTORY
    return open_directories.open_or_create_directory(data / service_names.COORDINATOR_SERVICE)


def read_drills(data: Path) -> list[Drill]:
    """Return the last successful drill of each way back that was tried on this host; raises OSError."""
    return read_state_file(data, state_files.DRILLS_FILE, list[Drill]) or []


def read_failed_drill(data: Path) -> FailedDrill | None:
    """Return the last drill that has failed on this host, unless one has succeeded since; raises OSError."""
    return read_state_file(data, state_files.FAILED_DRILL_FILE, FailedDrill)


def forget_failed_drill(data: Path) -> None:
    """Record that a drill has succeeded since; raises OSError."""
    if read_failed_drill(data) is not None:
        with _open_state_directory(data) as directory_fd:
            open_directories.remove_files(directory_fd, [state_files.FAILED_DRILL_FILE])


def read_foreign_origin(data: Path) -> Origin | None:
    """Return the data directory from which the settings were copied; None if they were not. Raises OSError."""
    settings = read_state_file(data, state_files.SETTINGS_FILE, BackupSettings)
    if settings is None:
        return None
    progress = read_state_file(data, state_files.PROGRESS_FILE, BackupProgress)
    return state_files.find_foreign_origin(settings, progress, identify_origin(data))


def read_own_notices(data: Path) -> OwnNotices:
    """Return the record of the notices that this host wrote; raises OSError."""
    return read_state_file(data, state_files.OWN_NOTICES_FILE, OwnNotices) or OwnNotices()


def read_newer_notice(data: Path) -> Notice | None:
    """Return the notice with which the coordinator found this host to be behind, if it still is; raises OSError."""
    newer = read_state_file(data, state_files.NEWER_NOTICE_FILE, state_files.NewerNotice)
    return newer.notice if newer is not None and read_own_notices(data).is_behind(newer.notice) else None


def read_failure_reason(data: Path) -> Failure | None:
    """Return why the coordinator cannot use the current settings; None if it reports no failure. Raises OSError."""
    failure = read_state_file(data, state_files.FAILURE_FILE, state_files.BackupFailure)
    if failure is None:
        return None
    settings = read_regular_file(data / service_names.COORDINATOR_SERVICE / state_files.SETTINGS_FILE)
    return parse_failure(failure.reason, failure.code) if failure.settings_digest == sha256(settings) else None


def read_replay_starting_point(data: Path) -> RestoreStartingPoint | None:
    """Return the current position of the continuous backup, or None if continuous backup is off.

    Call this before taking a full backup, and store the position in that backup. A restore replays the continuous
    backup from this position.
    """
    settings = read_state_file(data, state_files.SETTINGS_FILE, BackupSettings)
    if settings is None:
        return None
    progress = read_state_file(data, state_files.PROGRESS_FILE, BackupProgress)
    if progress is None or progress.stream_id != derive_stream_id(settings.stream_key):
        return RestoreStartingPoint(settings.stream_key, NULL_SEGMENT_REFERENCE)
    return RestoreStartingPoint(settings.stream_key, progress.segment)


def store_replay_starting_point(copy: Path, start: RestoreStartingPoint | None) -> None:
    """Record in a backup's copy of the data directory where the replay of the continuous backup must start.

    This replaces any such record that an earlier restore left in the directory.
    """
    path = copy / service_names.COORDINATOR_SERVICE / state_files.REPLAY_START_POSITION_FILE
    path.unlink(missing_ok=True)
    if start is not None:
        path.parent.mkdir(exist_ok=True)
        write_new_file(path, msgspec.json.encode(start))


def trim_journal(repository: Path) -> None:
    """Delete all journal entries but the newest from the copy of a database; raises sqlite3.Error.

    The entries are large, and contain old records of keys that have since been shredded or suspended.
    """
    with closing(sqlite3.connect(repository, isolation_level=None)) as connection:
        # A backup that is taken before the first start after an upgrade may have no journal.
        if connection.execute(_JOURNAL_TABLE_EXISTS_SQL).fetchone() is None:
            return
        connection.execute("PRAGMA secure_delete = ON")
        connection.execute(_DELETE_OLD_JOURNAL_ENTRIES_SQL)
        if connection.execute(_SELECT_FREE_PAGE_RATIO).fetchone()[0] > _MAX_FREE_PAGE_RATIO:
            connection.execute("VACUUM")


def build_full_backup_record(
    copy: Path, start: RestoreStartingPoint, taken: int, state: DomainState
) -> FullBackupRecord:
    """Describe a full backup: its position in the change journal, and the IDs of the keys needed to restore it.

    Raises RepositoryUnavailable or FormatError.
    """
    return FullBackupRecord(
        stream_id=derive_stream_id(start.stream_key),
        taken=taken,
        checkpoint=read_journal_checkpoint(copy),
        domain_parts=state_files.list_ids_in_domain_state(state),
        register_keys=state_files.get_key_ids_of_encrypted_files(dict(read_encrypted_store_files(copy))),
        segment_number=start.segment.number,
        domain_version=state.version,
    )


def read_journal_checkpoint(copy: Path) -> Checkpoint:
    """Return the last journal entry in a copy of a data directory; raises RepositoryUnavailable."""
    with sqlite.open_read_only(copy / SQLITE_FILE) as connection:
        newest = connection.execute(_SELECT_NEWEST_JOURNAL_ENTRY_SQL).fetchone()
    return EMPTY_JOURNAL_CHECKPOINT if newest is None else Checkpoint(*newest)


def read_policy(data: Path) -> BackupPolicy | None:
    """Return the policy of the automatic backups; None if they are off. Raises OSError."""
    return read_state_file(data, f"{full_files.DIRECTORY}/{full_files.POLICY_FILE}", BackupPolicy)


def write_policy(data: Path, policy: BackupPolicy | None) -> None:
    """Replace the policy of the automatic backups, or switch them off; raises OSError."""
    coordinator = data / service_names.COORDINATOR_SERVICE
    with act_as_owner(coordinator):
        disk = HostDisk(coordinator / full_files.DIRECTORY)
        if policy is not None:
            disk.write(full_files.POLICY_FILE, msgspec.json.encode(policy))
        elif disk.read(full_files.POLICY_FILE) is not None:
            disk.remove(full_files.POLICY_FILE)


def request_full_backup(data: Path) -> None:
    """Have the coordinator take a full backup soon, if it takes any. Only full backups contain a host's settings."""
    if (policy := read_policy(data)) is not None:
        order = INCIDENTAL_ORDER_PREFIX + SystemRandomness().generate_bytes(16).hex()
        write_policy(data, msgspec.structs.replace(policy, order=order))


def read_catalog(data: Path) -> full_files.Catalog | None:
    """Return the backups that this data directory has stored in its current target; raises OSError."""
    catalog = read_state_file(data, f"{full_files.DIRECTORY}/{full_files.CATALOG_FILE}", full_files.Catalog)
    settings = read_state_file(data, state_files.SETTINGS_FILE, BackupSettings)
    if catalog is None or settings is None:
        return None
    is_current = catalog.belongs_to(settings.origin or catalog.origin, settings.target_id)
    return msgspec.structs.replace(catalog, target=settings.target) if is_current else None


def read_target_report(data: Path) -> full_files.TargetReport | None:
    """Return the coordinator's last comparison with its current target, if there is one; raises OSError."""
    report = read_state_file(data, f"{full_files.DIRECTORY}/{full_files.TARGET_REPORT_FILE}", full_files.TargetReport)
    settings = read_state_file(data, state_files.SETTINGS_FILE, BackupSettings)
    if report is None or settings is None or report.target != settings.target_id:
        return None
    return msgspec.structs.replace(report, target=settings.target)


def read_other_backups(data: Path) -> dict[str, Verdict]:
    """Return the domain's backups that are or may be in the target, but not in the catalog, by path; raises OSError."""
    report, catalog = read_target_report(data), read_catalog(data)
    others = {}
    if report is not None:
        paths = report.comparison.list_files(Verdict.UNRECORDED, Verdict.OTHER_HISTORY, Verdict.UNKNOWN)
        others = {path: report.comparison.files[path] for path in paths}
    if catalog is not None:
        for upload in catalog.uploads:
            others.setdefault(upload.path, Verdict.UNKNOWN)
        for entry in catalog.entries:
            others.pop(entry.path, None)
    return others


def read_encrypted_store_files(data: Path) -> Iterator[tuple[str, bytes]]:
    """Yield the name and content of each sealed store in a data directory."""
    for name, service in OWNERS_OF_ENCRYPTED_FILES.items():
        if presence.exists(path := data / service / format_sealed_file_name(name)):
            yield name, path.read_bytes()
