"""Names the extra copies in a directory, and applies ``--keep`` to those that one data directory has recorded.

Other regions, hosts, installations and restored copies may write to the same directory. None of their backups is
replaced by a backup of this one. Neither is a file that the database has forgotten, as after a revert to a snapshot,
because it may have the only copy of a key.
"""

import hashlib
import os
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.status.drill_status import explain_release
from keystead.backup.full import create
from keystead.backup.full.encrypted_file import DOMAIN_PREFIX_CHARACTERS
from keystead.backup.state.copy_mark import advise_taking_over, is_known_copy
from keystead.backup.state.drill_facts import DrillFacts
from keystead.backup.state.earlier_backups import read_backups_that_may_expire
from keystead.backup.state.full_files import CIPHERTEXT_SUFFIX
from keystead.backup.state.origin import identify_origin
from keystead.core.backup import job_names
from keystead.core.backup.drills import Drill
from keystead.core.backup.last_backups import BackupSecrets, KeptBackup, select_last_backups
from keystead.core.domain.state import DomainState
from keystead.errors import OperatorError, RepositoryError, UnreachableError
from keystead.host import service_names
from keystead.host.data_directory import find_shared_services_directory, locate_repository
from keystead.host.exit_status import ExitStatus
from keystead.host.output_file import TEMPORARY_NAME
from keystead.host.safe_paths import read_regular_file
from keystead.host.system import HostClock
from keystead.output.result import Remark, Result
from keystead.persistence.database import Database
from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.history import journal
from keystead.persistence.stores import drill_log
from keystead.primitives import presence
from keystead.primitives.digest import sha256

_HOST_KEY_FILE: Final = f"{service_names.locate_operator_key(service_names.AUTHENTICATION_SERVICE)}.pub"
"""Tells hosts apart that have no machine ID, as in containers."""
_PLACE_CHARACTERS: Final = 8
_MAX_RECENT_RECORDS: Final = 100
_ABANDONED_AFTER_MS: Final = 12 * 60 * 60 * 1000
"""A younger partial file may be that of another host, which is still writing it."""


class BackupFiles(msgspec.Struct, frozen=True, kw_only=True):
    """The extra copies of one data directory, in a directory that others may share."""

    data: Path
    domain: str
    directory: Path
    own_ending: str
    keep: int | None
    """None to delete nothing."""
    records: Mapping[str, BackupSecrets]
    """By file name, and of every directory, because this one may have had another path."""
    drills: Sequence[Drill]
    superseded: Mapping[str, BackupSecrets] = {}
    """By file name, the backups from before a restore that this data directory has replaced."""

    @property
    def job_id(self) -> str:
        """The name under which the database has the records of this directory."""
        return sha256(self.own_ending.encode(), bytes(self.directory.resolve())).hex()

    def list_names(self) -> list[str]:
        """Return the backups of every writer, oldest first."""
        return sorted(
            file.name for file in presence.glob(self.directory, job_names.NAME_GLOB) if _has_own_content(file)
        )


class RetentionPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The decision of ``--keep`` about the backups in a directory."""

    delete: Sequence[str] = ()
    kept: Sequence[KeptBackup] = ()
    """Those that stay although they are beyond the limit."""
    forgotten: Sequence[str] = ()
    """Those of this data directory that its database has no record of."""
    foreign: Sequence[str] = ()
    """Those of the same domain that another data directory wrote."""


def read_backup_files(data: Path, directory: Path, keep: int | None) -> BackupFiles:
    """Gather what the retention must know before a backup is taken; raises OperatorError."""
    domain = create.require_installation(data).domain
    prefix = domain[:DOMAIN_PREFIX_CHARACTERS]
    place = sha256(msgspec.json.encode(identify_origin(data)) + _read_host_key(data)).hex()[:_PLACE_CHARACTERS]

    async def read(database: Database) -> BackupFiles:
        # Each restore starts an epoch, so a restored copy has another, even at the same place.
        newest = await journal.read_newest(database)
        log, _ = await drill_log.read_drill_log(database)
        return BackupFiles(
            data=data,
            domain=domain,
            directory=directory,
            own_ending=job_names.format_ending(prefix, 0 if newest is None else newest.epoch, place, CIPHERTEXT_SUFFIX),
            keep=keep,
            records={backup.file: backup for backup in await drill_log.read_backups_of_all_jobs(database)},
            drills=log.drills,
            superseded={backup.path: backup.secrets for backup in read_backups_that_may_expire(data)},
        )

    try:
        return run_on_database(locate_repository(data), read)
    except RepositoryError as error:
        step = "check that it is reachable, and try again"
        raise UnreachableError(f"cannot read the database: {error}", step) from None


def compare_with_records(files: BackupFiles, present: Sequence[str]) -> dict[str, bool]:
    """Read back the files that ``keep`` may count, and return whether each has the digest in its record."""
    own = [name for name in present if files.keep and name.endswith(files.own_ending) and name in files.records]
    digests = {name: files.records[name].sha256 for name in own}
    return {name: _hash_file(files.directory / name) == digest for name, digest in digests.items() if digest}


def _hash_file(path: Path) -> str:
    with suppress(OSError), path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
    return ""


def plan_retention(files: BackupFiles, present: Sequence[str], matches: Mapping[str, bool]) -> RetentionPlan:
    """Decide about the ``present`` backups, which are sorted by age. Only those count for which ``matches`` is true."""
    if not files.keep:
        return RetentionPlan()
    own = [name for name in present if name.endswith(files.own_ending)]
    others = [name for name in present if name not in own and not job_names.is_of_other_domain(name, files.domain)]
    recorded = {name: files.superseded[name] for name in others if name in files.superseded}
    recorded |= {name: files.records[name] for name in own if name in files.records}
    counted = [name for name in recorded if matches.get(name)]
    beyond_limit = list(recorded)[: list(recorded).index(counted[-files.keep])] if len(counted) >= files.keep else []
    # A file that cannot be compared, or cannot be read just now, may still be the last that an old secret opens.
    last_backups = select_last_backups([recorded[name] for name in counted], files.drills)
    last_backups = list(dict.fromkeys([*last_backups, *select_last_backups(list(recorded.values()), files.drills)]))
    staying = {backup.file for backup in last_backups}
    return RetentionPlan(
        delete=[name for name in beyond_limit if name not in staying],
        kept=[backup for backup in last_backups if backup.file in beyond_limit],
        forgotten=[name for name in own if name not in files.records],
        foreign=[name for name in others if name not in recorded],
    )


def choose_new_name(files: BackupFiles) -> str:
    """Return a name with the current time, which sorts after all backups in the directory and all recorded ones.

    After the clock was set back, ``--keep`` would otherwise delete the new backup as the oldest.
    """
    recorded = [name for name in files.records if name.endswith(files.own_ending)]
    present = [file.name for file in presence.glob(files.directory, job_names.NAME_GLOB)]
    earlier = filter(None, map(job_names.parse_name, (*recorded, *present)))
    time = max([HostClock().now(), *(name.time + 1000 for name in earlier)])
    return job_names.format_name(time, files.own_ending)


def make_room(files: BackupFiles, size: int, builder: ResultBuilder) -> None:
    """Apply ``keep`` ahead of a backup of this size if it may not fit, so that a lower value frees a full directory."""
    if shutil.disk_usage(files.directory).free < 2 * size:
        present = files.list_names()
        # Files without a digest count here, because otherwise no file that has one might ever fit.
        matches = dict.fromkeys(present, True) | compare_with_records(files, present)
        _delete_files(files, plan_retention(files, present, matches), builder)


def record_file(files: BackupFiles, new: BackupSecrets) -> BackupFiles:
    """Record what opens a stored file, and return ``files`` with that record; raises RepositoryError."""
    files = replace(files, records={**files.records, new.file: new})
    run_on_database(locate_repository(files.data), partial(_write_records, files, new))
    return files


async def _write_records(files: BackupFiles, new: BackupSecrets, database: Database) -> None:
    present = {name for name in files.list_names() if name.endswith(files.own_ending)}
    by_name = {name: backup for name, backup in files.records.items() if name in present}
    by_name |= {backup.file: backup for backup in await drill_log.read_job_backups(database, files.job_id)}
    recorded = [*(by_name[name] for name in sorted(by_name) if name != new.file), new]
    # Files that are absent now may only be on another disk.
    needed = present.union(backup.file for backup in select_last_backups(recorded, files.drills))
    needed.update(backup.file for backup in recorded[-_MAX_RECENT_RECORDS:])
    needed.update(_select_single_files(recorded, files.directory))
    kept = [backup for backup in recorded if backup.file in needed]
    await drill_log.write_job_backups(database, files.job_id, files.directory.resolve(), kept)


def _select_single_files(recorded: Sequence[BackupSecrets], directory: Path) -> list[str]:
    """Return the present and recent files that an operator has named, or that have failed. They never expire."""
    by_age = sorted(recorded, key=lambda backup: backup.taken)
    names = [backup.file for backup in by_age if job_names.parse_name(backup.file) is None]
    return [*names[-_MAX_RECENT_RECORDS:], *(name for name in names if os.path.lexists(directory / name))]


def apply_retention(files: BackupFiles, new: BackupSecrets, state: DomainState, builder: ResultBuilder) -> None:
    """Delete all but the ``keep`` newest backups, and say which others stay."""
    present = files.list_names()
    matches = compare_with_records(files, present)
    plan = plan_retention(files, present, matches)
    _delete_files(files, plan, builder)
    _delete_partial_files(files)
    for name in (name for name, is_intact in matches.items() if not is_intact):
        what = f"warning: {files.directory / name} is damaged or unreadable, so --keep has not counted it"
        status = ExitStatus.FAILED if name == new.file else ExitStatus.DONE
        builder.add(Result(headlines=[Remark(what, ["check the disk"])], status=status))
    for kept in plan.kept:
        condition, step = explain_release(kept, DrillFacts(recipients=new.recipients), state, files.data)
        builder.add_remarks([Remark(f"kept: {files.directory / kept.file}, until {condition}: {step}")])
    if plan.forgotten:
        what = (
            f"warning: {files.directory} has backups that the database has no record of, as after a revert to a "
            f"snapshot (files: {len(plan.forgotten)}, up to {plan.forgotten[-1]})"
        )
        step = (
            "--keep never deletes them, because they may have the only copy of a key: "
            "see docs/reference/backups.md#backups-that-only-you-can-delete"
        )
        builder.add_remarks([Remark(what, [step])])
    if plan.foreign:
        what = (
            f"{files.directory} also has backups of another host, or from before a restore, "
            f"move or upgrade, such as {plan.foreign[-1]}"
        )
        step = "--keep never deletes them. Delete them when they are obsolete, and give a test copy another directory"
        if is_known_copy(files.data):
            step = f"--keep deletes none of them in a copy; {advise_taking_over()}"
        builder.add_remarks([Remark(what, [step])])


def _delete_files(files: BackupFiles, plan: RetentionPlan, builder: ResultBuilder) -> None:
    for name in plan.delete:
        with suppress(FileNotFoundError):  # an operator or another job was faster
            (files.directory / name).unlink()
            builder.add_remarks([Remark(f"deleted: {files.directory / name}")])


def _delete_partial_files(files: BackupFiles) -> None:
    """Delete what a command left when it was killed while it stored an earlier copy."""
    for file in presence.glob(files.directory, TEMPORARY_NAME.format("*")):
        with suppress(FileNotFoundError):  # another host has just finished it
            if files.keep and HostClock().now() - 1000 * file.lstat().st_mtime > _ABANDONED_AFTER_MS:
                file.unlink()


def _has_own_content(entry: Path) -> bool:
    """Whether an entry may count as a backup. Otherwise ``--keep`` could spare it, and delete a real one instead."""
    try:
        if not presence.is_file(entry) or entry.stat().st_size == 0:
            return False
    except OSError:  # such as a link into a directory that this user may not read
        return False
    return not presence.is_symlink(entry) or entry.resolve().parent != entry.parent.resolve()


def _read_host_key(data: Path) -> bytes:
    with suppress(OperatorError, OSError):
        return read_regular_file(find_shared_services_directory(data) / _HOST_KEY_FILE)
    return b""
