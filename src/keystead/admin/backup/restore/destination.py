"""Turns unpacked backups into a data directory, which is either complete or not usable at all."""

import asyncio
import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.audit.restore_point import RESTORE_POINT_FILE, record_restore_point
from keystead.admin.backup.restore import record
from keystead.backup.full import old_copies
from keystead.backup.full.scratch import SCRATCH_PREFIX, Scratch, create_temporary_directory
from keystead.backup.settings.supervised import write_restored_file
from keystead.backup.state import copy_mark
from keystead.backup.state.restored_version import record_restored_version
from keystead.core.audit.breaks import RESTORE_TIME_FILE
from keystead.errors import ForbiddenError, OperatorError, RepositoryUnavailable
from keystead.host import compose, restore_marker, volumes
from keystead.host.config import production
from keystead.host.config.settings_file import SETTINGS_FILE
from keystead.host.data_directory import (
    DOMAIN_DIRECTORY,
    INSTALLATION_FILE,
    REGIONS_DIRECTORY,
    SQLITE_FILE,
    DataDirectory,
    find_shared_services_directory,
)
from keystead.host.directory_stamp import hide_from_git, write_stamp
from keystead.host.exit_status import ExitStatus
from keystead.host.safe_paths import write_new_file
from keystead.host.stop_signals import STOP_SIGNALS
from keystead.host.syncing import sync_with_parent
from keystead.host.system import HostClock
from keystead.output.result import Remark, Result
from keystead.persistence.engines import engine
from keystead.persistence.engines.sqlite import merge_wal
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.keys import held_keys
from keystead.primitives import presence

_PUBLIC_FILE_MODE: Final = 0o644
_MEMORY_DIRECTORY: Final = Path("/run")
_FILES_WITH_RESTORE_TIME: Final = frozenset({SQLITE_FILE.name, RESTORE_POINT_FILE, RESTORE_TIME_FILE})


@contextmanager
def create_data_directory(data: Path) -> Iterator[Path]:
    """Yield an empty directory to restore into, which becomes ``data`` if the block succeeds; raises OperatorError.

    If ``data`` has the same result already, and Keystead has never run on it, it stays as it is.
    """
    try:
        if not record.is_unused_result(data):
            _require_empty(data)
        _require_encrypted_place(data)
        data.parent.mkdir(parents=True, exist_ok=True)
        parent = restore_marker.find_work_directory(data)
        if parent == data:
            data.chmod(0o700)
        with create_temporary_directory(parent) as work:
            restored = work / "data"
            restored.mkdir(mode=0o700)
            yield restored
            _write_settings(restored, data)
            _require_named_region(restored, data)
            _mark_as_restored(restored)
            if record.has_same_result(data, restored) and _has_all_files(data, restored):
                return
            record.update_record(restored)
            for path in [*presence.walk(restored), restored]:
                sync_with_parent(path)
            _require_empty(data)  # again, because another restore may have finished first
            if parent == data:
                _move_entries(restored, work.parent)
            else:
                restored.rename(work.parent / data.name)
            sync_with_parent(work.parent)
        write_stamp(data)
        restore_marker.remove_restore_marker(data)
    except OSError as error:
        raise OperatorError(f"cannot create {data}: {error.strerror}", "choose another directory with --data") from None


def _has_all_files(data: Path, restored: Path) -> bool:
    """Return whether an earlier result has each file of a new one, such as the settings and the ended sessions."""
    for file in presence.walk(restored):
        if presence.is_file(file) and file.name not in _FILES_WITH_RESTORE_TIME:
            earlier = data / file.relative_to(restored)
            if not presence.is_file(earlier) or earlier.read_bytes() != file.read_bytes():
                return False
    return True


def _mark_as_restored(restored: Path) -> None:
    hide_from_git(restored)
    record_restore_point(restored)
    for region in [restored, *presence.glob(restored, f"{REGIONS_DIRECTORY}/*")]:
        record_restored_version(region)
        copy_mark.mark_as_restored(region)
        if presence.exists(region / SQLITE_FILE):  # an adopted database has lost nothing, and keeps its epoch
            old_copies.migrate_database(region)
            old_copies.record_migration(region)  # a replay has migrated only the database
            _start_journal_epoch(region / SQLITE_FILE)
        for path in (region / DOMAIN_DIRECTORY).iterdir():
            path.chmod(_PUBLIC_FILE_MODE)


def run_restore(restore_into: Callable[[Path], Result], data: Path, *, dry_run: bool) -> Result:
    """Restore into a directory, and say in the result whether that has changed it; raises OperatorError."""
    was_present = os.path.lexists(data / INSTALLATION_FILE)
    result = restore_into(data)
    if was_present and not dry_run and result.status in {ExitStatus.DONE, ExitStatus.WAITING}:
        verdict = Remark(f"{data} has this restore already, and was left as it is")
        result = replace(result, headlines=[verdict, *result.headlines])
    return replace(result, changed=not was_present and os.path.lexists(data / INSTALLATION_FILE))


def move_scratch(scratch: Scratch, directory: Path) -> None:
    """Put an unpacked backup into a directory on the disk of its database; raises OSError."""
    directory.parent.mkdir(mode=0o700, exist_ok=True)
    (scratch.directory / SQLITE_FILE).unlink()
    for path in sorted([scratch.directory, *presence.walk(scratch.directory)]):
        copy = directory / path.relative_to(scratch.directory)
        if presence.is_dir(path):
            copy.mkdir(mode=0o700, exist_ok=True)
        else:
            write_new_file(copy, path.read_bytes())
    scratch.database.rename(directory / SQLITE_FILE)


def _require_empty(data: Path) -> None:
    if not presence.exists(data):
        return
    ignored = (SCRATCH_PREFIX, restore_marker.MARKER_FILE, presence.LOST_AND_FOUND_DIRECTORY)
    if not presence.is_dir(data) or not all(path.name.startswith(ignored) for path in data.iterdir()):
        problem = f"{data} is not empty"
        if record.is_unused_result(data):
            problem += ": it has an earlier restore with other keys, users, settings or options"
        elif presence.is_dir(data) and presence.exists(data / INSTALLATION_FILE):
            problem += ": it has an installation, whose later changes a restore would destroy"
        raise ForbiddenError(problem, "choose an empty directory with --data")


def _write_settings(restored: Path, data: Path) -> None:
    (restored / SETTINGS_FILE).unlink(missing_ok=True)  # 0.12 copies it into its backups, with the local settings
    if not restore_marker.is_staging_directory(data) and find_shared_services_directory(data) == data:
        write_restored_file(restored, data)


def _require_named_region(restored: Path, data: Path) -> None:
    """Refuse another region in the directory of an additional one, for which it would pass from then on."""
    installation = DataDirectory(restored).read_installation()
    if find_shared_services_directory(data) != data and installation and installation.region != data.name:
        raise ForbiddenError(
            f"nothing was restored, because the backup is of the region {installation.region}, and not of {data.name}",
            f"use a backup of {data.name}, or choose another directory with --data",
        )


def _require_encrypted_place(data: Path) -> None:
    """Keep a host from copying its secrets off its encrypted volume. Under Compose, no other place may be in reach."""
    state = production.STATE_DIRECTORY
    if volumes.is_outside_encryption(data, state) and not compose.has_shipped_file():
        raise ForbiddenError(
            f"{data} is not on an encrypted volume like {state}, so a copy of its disk would yield the secrets",
            f"to look at the result, give --data {_MEMORY_DIRECTORY / data.name}, which is in memory. "
            f"To set up this host with it, give --data {state / production.INSTALL_STAGING_DIRECTORY}",
        )


def _move_entries(source: Path, data: Path) -> None:
    """Fill a directory that cannot be replaced. The file that makes it an installation comes last."""
    previous = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, *STOP_SIGNALS})
    try:
        for path in sorted(source.iterdir()):
            if path.name != INSTALLATION_FILE.name:
                path.rename(data / path.name)
        sync_with_parent(data)
        (source / INSTALLATION_FILE).rename(data / INSTALLATION_FILE)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous)


def _start_journal_epoch(repository: Path) -> None:
    """Start a new epoch (numbered period) in the restored database's change journal; raises OperatorError.

    Hosts detect lost changes by comparing the database with their own copies of the journal, but only within one epoch.
    Without a new epoch, they would report all changes since the backup as lost. That time also becomes a clock gap.
    """

    async def start() -> None:
        async with engine.open_database_context(str(repository)) as database:
            await held_keys.record_restore(database, HostClock().now())
            await SqlJournal(database).start_epoch(HostClock().now())

    try:
        asyncio.run(start())
        merge_wal(repository)
    except RepositoryUnavailable as error:
        raise OperatorError(f"cannot write the restored database: {error}", "check the free space") from None
