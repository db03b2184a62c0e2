"""The database rows about drills, extra copies and replaced recovery keys. They are not authenticated."""

import os
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.backup.drills import NO_MEMBER, DrillLog
from keystead.core.backup.last_backups import BackupSecrets
from keystead.persistence.database import Database, Queries, Transaction
from keystead.persistence.keys.held_keys import read_clock_record

_LOG_ROW: Final = "drills"
_REPLACED_KEYS_ROW: Final = "replaced-recovery-keys"
_DIRECTORY_ROWS: Final = "copy-directory"
_EARLIER_DIRECTORY_ROWS: Final = "job-directory"
_SELECT_NAMES: Final = "SELECT name FROM registers WHERE name LIKE ?"
_SELECT_ROWS: Final = "SELECT CAST(content AS BLOB) FROM registers WHERE name LIKE ?"
_LOCK_ROW: Final = "UPDATE registers SET generation = 0 WHERE name = ?"
_REPLACE_ROW: Final = """
INSERT INTO registers (name, generation, content) VALUES (?, 0, ?)
ON CONFLICT (name) DO UPDATE SET content = excluded.content
"""


class _EarlierDirectory(msgspec.Struct, frozen=True):
    """The record of a job's directory that version 0.11 wrote."""

    path: str


async def read_drill_log(database: Queries) -> tuple[DrillLog, int]:
    """Return the drills that still count, and the time before which none does; raises RepositoryError."""
    log = await _read_whole_log(database)
    clock = await read_clock_record(database)
    reverted_at = max(log.domain_reverted_at, 0 if clock is None else clock.lost_until)
    if any(drill.member != NO_MEMBER and drill.time >= log.domain_reverted_at for drill in log.drills):
        log = replace(log, domain_reverted_at=0)  # settled, even if that drill no longer counts
    return replace(log, drills=tuple(drill for drill in log.drills if drill.time >= reverted_at)), reverted_at


async def update_drill_log(database: Database, change: Callable[[DrillLog], DrillLog]) -> None:
    """Change the log; raises RepositoryError."""

    async def write(transaction: Transaction) -> None:
        await transaction.execute(_LOCK_ROW, (_LOG_ROW,))
        log = change(await _read_whole_log(transaction))
        await transaction.execute(_REPLACE_ROW, (_LOG_ROW, msgspec.json.encode(log)))

    await database.write(write)  # no failpoint: without this record, status asks for another drill


async def read_job_backups(database: Queries, job: str = "%") -> list[BackupSecrets]:
    """Return the files of a job, by default of the one that ran last, oldest first; raises RepositoryError."""
    jobs = await _read_rows(database, f"job/{job}", list[BackupSecrets])
    return max(filter(None, jobs), key=lambda backups: backups[-1].taken, default=[])


async def read_newest_backup_of_each_job(database: Queries) -> list[BackupSecrets]:
    """Return one file for each job that has ever run, oldest first; raises RepositoryError."""
    jobs = await _read_rows(database, "job/%", list[BackupSecrets])
    return sorted((backups[-1] for backups in jobs if backups), key=lambda backup: backup.taken)


async def read_backups_of_all_jobs(database: Queries) -> list[BackupSecrets]:
    """Return every recorded file; raises RepositoryError."""
    jobs = await _read_rows(database, "job/%", list[BackupSecrets])
    return [backup for backups in jobs for backup in backups]


async def read_backups_by_directory(database: Queries) -> dict[str, list[BackupSecrets]]:
    """Return every recorded file by its directory, which is empty if that is not recorded; raises RepositoryError."""
    found: dict[str, list[BackupSecrets]] = {}
    for (row,) in await database.fetch(_SELECT_NAMES, ("job/%",)):
        job = row.removeprefix("job/")
        paths = await _read_rows(database, f"{_DIRECTORY_ROWS}/{job}", bytes)
        found.setdefault(os.fsdecode(b"".join(paths)), []).extend(await read_job_backups(database, job))
    return found


async def read_job_directories(database: Queries) -> list[str]:
    """Return each directory that an extra copy was written to; raises RepositoryError."""
    paths = [os.fsdecode(path) for path in await _read_rows(database, f"{_DIRECTORY_ROWS}/%", bytes)]
    paths += [row.path for row in await _read_rows(database, f"{_EARLIER_DIRECTORY_ROWS}/%", _EarlierDirectory)]
    return sorted(set(paths))


async def write_job_backups(database: Database, job: str, directory: Path, backups: Sequence[BackupSecrets]) -> None:
    """Replace the record of a job's files; raises RepositoryError."""

    async def write(transaction: Transaction) -> None:
        await transaction.execute(_REPLACE_ROW, (f"job/{job}", msgspec.json.encode(backups)))
        await transaction.execute(_REPLACE_ROW, (f"{_DIRECTORY_ROWS}/{job}", msgspec.json.encode(bytes(directory))))

    await database.write(write)  # no failpoint: a job deletes nothing until this has succeeded


async def read_replaced_keys(database: Queries | Transaction) -> set[str]:
    """Return the fingerprints of the recovery keys that were removed; raises RepositoryError."""
    return set().union(*await _read_rows(database, _REPLACED_KEYS_ROW, list[str]))


async def update_replaced_keys(database: Database, removed: Collection[str], trusted: Collection[str]) -> None:
    """Add the ``removed`` fingerprints, and take out the ``trusted`` ones; raises RepositoryError."""

    async def write(transaction: Transaction) -> None:
        await transaction.execute(_LOCK_ROW, (_REPLACED_KEYS_ROW,))
        replaced = (await read_replaced_keys(transaction)).union(removed).difference(trusted)
        await transaction.execute(_REPLACE_ROW, (_REPLACED_KEYS_ROW, msgspec.json.encode(sorted(replaced))))

    await database.write(write)  # no failpoint: the change of recipients counts as unfinished until this has succeeded


async def _read_whole_log(database: Queries | Transaction) -> DrillLog:
    return next(iter(await _read_rows(database, _LOG_ROW, DrillLog)), DrillLog())


async def _read_rows[T](database: Queries | Transaction, pattern: str, kind: type[T]) -> list[T]:
    values = []
    for (content,) in await database.fetch(_SELECT_ROWS, (pattern,)):
        with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            values.append(msgspec.json.decode(content, type=kind))
    return values
