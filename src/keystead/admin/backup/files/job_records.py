"""Keeps the record of what a job has found in its directory, and lets operators settle its findings."""

import os
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.files.retention import BackupFiles
from keystead.admin.backup.status.job_status import find_job_problems
from keystead.backup.full.create import require_installation
from keystead.core.backup import job_directories, job_names
from keystead.core.backup.job_directories import SET_ASIDE_DIRECTORY, JobDirectory, JobRecords
from keystead.errors import NotFoundError, OperatorError, RepositoryError, UnreachableError
from keystead.host.data_directory import locate_repository
from keystead.host.open_directories import open_directory, open_or_create_directory
from keystead.output.result import Remark, Result
from keystead.persistence.database import Database
from keystead.persistence.domain.backups import list_times_of_encrypted_backups
from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.stores import drill_log

T = TypeVar("T")


class SettlementReport(msgspec.Struct, frozen=True):
    """The output of ``keystead backup settle --json``."""

    directory: str
    given_up: list[str]
    """The names of the files whose changes this command has given up."""
    is_rotated: bool


def compare_with_records(files: BackupFiles, builder: ResultBuilder, *new_names: str) -> BackupFiles:
    """Record and report the findings, and return ``files`` without the later ones; raises UnreachableError.

    ``new_names`` are those of the files that the job stores next.
    """
    directories = _use_database(files.data, partial(_record_comparison, files, new_names))
    problems = find_job_problems(directories, files.data)
    builder.add(Result(headlines=[Remark(f"warning: {problem.format_line()}") for problem in problems]))
    settled = {name for directory in directories for name in directory.settled_files}
    builder.add_remarks(_set_files_aside(files.directory, settled))
    return replace(files, withheld=_collect_withheld_names(directories))


async def _record_comparison(files: BackupFiles, new_names: Sequence[str], database: Database) -> list[JobDirectory]:
    # The listing comes first, so that the records have every file in it that a simultaneous job has stored.
    listed = [file.name for file in files.list_own() if job_names.has_ending(file.name, files.own_ending)]
    directories = await drill_log.read_job_directories(database)
    backups = await drill_log.read_backups_of_all_jobs(database)
    other_times = set(await list_times_of_encrypted_backups(database)) - {backup.taken for backup in backups}
    records = JobRecords(
        recorded={backup.file for backup in backups if backup.file.endswith(files.own_ending)},
        announced={name for directory in directories for name in directory.announced_files},
        other_times=list(other_times),
        has_used_directory=bool(await drill_log.read_job_backups(database, files.job_id)),
    )
    # A directory that has moved has its later files under its former path.
    withheld = _collect_withheld_names(directories)
    present = [name for name in listed if name not in withheld]
    compare = partial(job_directories.compare_with_directory, present=present, records=records, new_names=new_names)
    await drill_log.update_job_directory(database, str(files.directory.resolve()), compare)
    return await drill_log.read_job_directories(database)


def _collect_withheld_names(directories: list[JobDirectory]) -> set[str]:
    return {name for directory in directories for name in (*directory.later_files, *directory.settled_files)}


def settle_directory(data: Path, directory: Path, *, is_rotated: bool | None) -> Result:
    """End the findings about a job's directory, which need not be reachable; raises OperatorError."""
    require_installation(data)
    path = str(directory.resolve())
    known = {record.path: record for record in _use_database(data, drill_log.read_job_directories)}
    if path not in known:
        step = f"choose among {', '.join(known)}" if known else "run the job once, with --encrypt-with"
        raise NotFoundError(f"nothing was settled, because no job has used {path}", step)
    settle = partial(job_directories.settle_findings, is_rotated=is_rotated)
    record = _use_database(data, lambda database: drill_log.update_job_directory(database, path, settle))
    given_up = sorted(set(record.settled_files) - set(known[path].settled_files))
    remarks = []
    if elsewhere := [name for name in given_up if not os.path.lexists(directory / name)]:
        step = "unless you have moved them, run the job now, which sets them aside. Until then, a drill reports a gap"
        remarks.append(Remark(f"this command does not see these files in {path}: {', '.join(elsewhere)}", [step]))
    remarks += _set_files_aside(Path(path), record.settled_files)
    remarks += [Remark(f"warning: {problem.format_line()}") for problem in find_job_problems([record], data)]
    verdict = f"settled: {path}"
    if record.is_rotated:
        verdict += ", in which jobs do not expect their earlier backups, and so do not notice a missing mount"
    return Result(report=SettlementReport(path, given_up, record.is_rotated), lines=[verdict], remarks=remarks)


def _set_files_aside(directory: Path, names: Collection[str]) -> Iterator[Remark]:
    """Move these files out of the sight of a restore, which would otherwise report their keys as a gap."""
    destination = directory / SET_ASIDE_DIRECTORY
    for name in sorted(filter(job_names.parse_name, names)):
        # The names come from the database, which must not choose a file in another directory.
        if "/" in name or not os.path.lexists(directory / name):
            continue
        try:
            with open_directory(directory) as parent, open_or_create_directory(SET_ASIDE_DIRECTORY, parent) as child:
                os.rename(name, name, src_dir_fd=parent, dst_dir_fd=child)
        except (OSError, OperatorError) as error:
            step = "move it out of that directory yourself. Until then, a drill reports a gap"
            yield Remark(f"warning: cannot move {directory / name} to {destination}: {error}", [step])
        else:
            yield Remark(f"set aside, until you delete it: {destination / name}")


def _use_database(data: Path, action: Callable[[Database], Awaitable[T]]) -> T:
    try:
        return run_on_database(locate_repository(data), action)
    except RepositoryError as error:
        step = "check that it is reachable, and try again"
        raise UnreachableError(f"cannot use the database: {error}", step) from None
