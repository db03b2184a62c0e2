"""Finds the backups that never expire, and so can bring back an erased key until an operator deletes them."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.backup.common.time_limit import call_in_time
from keystead.admin.backup.status.earlier_status import is_lasting, list_remaining_backups
from keystead.admin.common.finding import Finding, Severity
from keystead.backup.full.archive import find_unencrypted_files
from keystead.backup.full.create import require_installation
from keystead.backup.state import copy_mark
from keystead.backup.state.continuous_files import read_policy, read_state_file
from keystead.backup.state.earlier_backups import read_earlier_backups
from keystead.backup.state.full_files import CIPHERTEXT_SUFFIX
from keystead.backup.state.state_files import SETTINGS_FILE, BackupSettings
from keystead.core.backup import job_names
from keystead.errors import OperatorError, PeerUnavailable, RepositoryError
from keystead.host.advice import format_command
from keystead.host.data_directory import locate_repository
from keystead.persistence.database import Queries
from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.history import journal
from keystead.persistence.stores.drill_log import read_job_directories

_MAX_NAMED_FILES: Final = 3
_SET_ASIDE_DIRECTORY: Final = "set-aside"
"""Where the jobs of version 0.11 moved some files."""


class Jobs(msgspec.Struct, frozen=True):
    """What the database knows about the places of extra copies."""

    directories: Sequence[str] = ()
    epoch: int = 0
    """``--keep`` does not take a file from an earlier epoch of the journal for its own."""


class LastingCopy(msgspec.Struct, frozen=True):
    """A backup of this domain that nothing deletes by itself."""

    place: str
    """A target, or a directory of extra copies."""
    path: str
    is_encrypted: bool = True
    needs_old_key: bool = False

    @property
    def location(self) -> str:
        """Its whole path or URL."""
        return f"{self.place.rstrip('/')}/{self.path}"


async def read_jobs(database: Queries) -> Jobs:
    """Return the directories of extra copies; raises RepositoryError."""
    newest = await journal.read_newest(database)
    return Jobs(await read_job_directories(database), 0 if newest is None else newest.epoch)


def read_lasting_copies(data: Path) -> list[LastingCopy]:
    """Like ``list_lasting_copies``, for a command that has not opened the database."""
    jobs = Jobs()
    with suppress(RepositoryError):  # the list of the extra copies reports that
        jobs = run_on_database(locate_repository(data), read_jobs)
    return list_lasting_copies(data, jobs)


def list_lasting_copies(data: Path, jobs: Jobs) -> list[LastingCopy]:
    """Return those from before a restore, and the unencrypted files beside other backups; raises OSError."""
    copies = [
        LastingCopy(found.place, found.backup.path, needs_old_key=not found.backup.secrets.recipients)
        for found in list_remaining_backups(data)
        if is_lasting(found, data)
    ]
    earlier = read_earlier_backups(data)
    settings = read_state_file(data, SETTINGS_FILE, BackupSettings)
    places = {*jobs.directories, *(backup.target for backup in earlier), *([settings.target] if settings else [])}
    known = {copy.location for copy in copies}
    superseded = {backup.path for backup in earlier if backup.is_superseded}
    for place in sorted(place for place in places if "://" not in place):
        with suppress(OSError, ValueError, PeerUnavailable):  # it is offline
            found = call_in_time(_search_directory, Path(place), require_installation(data).domain, jobs.epoch)
            copies += [copy for copy in found if copy.location not in known and copy.path not in superseded]
    return copies


def _search_directory(directory: Path, domain: str, epoch: int) -> list[LastingCopy]:
    unencrypted = find_unencrypted_files(directory)
    with suppress(OSError):
        unencrypted |= find_unencrypted_files(directory / _SET_ASIDE_DIRECTORY)
    copies = [
        LastingCopy(str(file.parent), file.name, is_encrypted=False)
        for file, manifest in unencrypted.items()
        if manifest.domain == domain
    ]
    for file in sorted(directory.iterdir()):
        name = job_names.parse_name(file.name) if file.suffix == CIPHERTEXT_SUFFIX else None
        if name is not None and name.epoch < epoch and domain.startswith(name.domain_prefix):
            copies.append(LastingCopy(str(directory), file.name))
    return copies


def find_lasting_copies(data: Path, jobs: Jobs) -> Iterator[Finding]:
    """Yield one note for all such copies."""
    with suppress(OSError, OperatorError):  # another finding says that this user cannot check the backups
        if copies := list_lasting_copies(data, jobs):
            yield _report_copies(copies, data)


def summarize_lasting_copies(data: Path) -> list[str]:
    """Return the line that names all such copies, if there are any; raises OSError."""
    copies = read_lasting_copies(data)
    return [_report_copies(copies, data).format_line()] if copies else []


def _report_copies(copies: Sequence[LastingCopy], data: Path) -> Finding:
    names = ", ".join(copy.location for copy in copies)
    if len(copies) > _MAX_NAMED_FILES:
        directories = ", ".join(sorted({copy.location.rpartition("/")[0] for copy in copies}))
        names = f"{len(copies)} files in {directories}, which {format_command('backup', 'list', data=data)} names"
    if unencrypted := sum(not copy.is_encrypted for copy in copies):
        names += f" (unencrypted: {unencrypted})"
    what = f"these backups never expire, and can bring back erased keys: {names}"
    return Finding("backups-never-expire", Severity.NOTE, what, suggest_deletion(copies, data), separator="; ")


def suggest_deletion(copies: Sequence[LastingCopy], data: Path) -> str:
    """Return the step that deletes those of the copies that nobody needs."""
    old_key = ("--old-recovery-key", "OLD_FILE") * any(copy.needs_old_key for copy in copies)
    command = format_command("backup", "drill", "--recovery-key", "FILE", "--delete-old-copies", *old_key, data=data)
    conditions = ["this host has taken over"] * copy_mark.is_known_copy(data)
    conditions += ["automatic backups are set up"] * (read_policy(data) is None)
    when = f"once {' and '.join(conditions)}, " * bool(conditions)
    return f"{when}delete those whose keys the current backups have with {command}"
