"""Names the backups in a directory, and applies ``--keep`` to those that one data directory wrote.

Other regions, hosts, installations and restored copies may write to the same directory. None of their backups is
replaced by a backup of this one.
"""

import asyncio
import shutil
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.backup.common import ways
from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.status.drill_status import explain_release
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.backup.full import archive, create
from keystead.backup.full.encrypted_file import DOMAIN_PREFIX_CHARACTERS, read_salts
from keystead.backup.full.recovery_keys import Recipient
from keystead.backup.full.scratch import create_temporary_directory
from keystead.backup.state.continuous_files import read_journal_checkpoint
from keystead.backup.state.copy_mark import is_known_copy
from keystead.backup.state.drill_facts import DrillFacts
from keystead.backup.state.origin import identify_origin
from keystead.core.backup import job_names
from keystead.core.backup.last_backups import BackupSecrets, KeptBackup, select_last_backups
from keystead.core.backup.ways_back import WayBack, has_dependable_way
from keystead.errors import OperatorError, RepositoryError
from keystead.host import service_names
from keystead.host.data_directory import find_shared_services_directory, locate_repository
from keystead.host.safe_paths import read_regular_file
from keystead.host.system import HostClock
from keystead.output.result import Remark, Result
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.history import journal, lost_changes, rolled_back_keys
from keystead.persistence.history.journal_pending import has_journal
from keystead.persistence.stores import drill_log
from keystead.primitives.digest import sha256

UNENCRYPTED_SUFFIX: Final = ".backup"
_HOST_KEY_FILE: Final = f"{service_names.locate_operator_key(service_names.AUTHENTICATION_SERVICE)}.pub"
"""Tells hosts apart that have no machine ID, as in containers."""
_PLACE_CHARACTERS: Final = 8
_MAX_RECENT_RECORDS: Final = 100
_UNKNOWN_RECIPIENT: Final = "of that file"
"""Stands in messages for the fingerprint of a removed recovery key, which no header shows."""


class BackupFiles(msgspec.Struct, frozen=True, kw_only=True):
    """The backups of one data directory that have one suffix, in a directory that others may share."""

    data: Path
    directory: Path
    suffix: str
    own_ending: str
    adopted: Collection[Path]
    """Its backups whose names lack that ending."""
    keep: int | None
    """None to delete nothing."""
    has_known_losses: bool
    has_modules: bool
    recipients: Sequence[Recipient] = ()
    """Those of the next backup."""
    withheld: Collection[str] = ()
    """The names of the backups that the database had forgotten. They neither count nor expire."""

    @property
    def job_id(self) -> str:
        """The name under which the database has the records of these files."""
        return sha256(self.own_ending.encode(), bytes(self.directory.resolve())).hex()

    def list_all(self) -> list[Path]:
        """Return the backups of every writer, oldest first."""
        return [file for file in _list_backups(self.directory, self.suffix) if file.name not in self.withheld]

    def is_own(self, file: Path) -> bool:
        """Whether the data directory has written a backup."""
        return file.name.endswith(self.own_ending) or file in self.adopted

    def list_own(self) -> list[Path]:
        """Return the backups of the data directory, oldest first."""
        return list(filter(self.is_own, self.list_all()))

    def can_replace_earlier(self, ways_back: Sequence[WayBack]) -> bool:
        """Whether an encrypted backup is as good as earlier ones. Those of the chart's job never have root secrets."""
        return has_dependable_way(ways_back) or (bool(ways_back) and not self.has_modules)


class RetentionPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The decision of ``--keep`` about the backups in a directory."""

    delete: Sequence[Path] = ()
    kept: Sequence[KeptBackup] = ()
    """Those that stay although they are beyond the limit."""
    foreign: Sequence[Path] = ()
    obstacle: str = ""
    """Why nothing is deleted."""


def read_backup_files(
    data: Path, directory: Path, suffix: str, keep: int | None, recipients: Sequence[Recipient] = ()
) -> BackupFiles:
    """Gather what the retention must know before a backup is taken; raises OperatorError."""
    has_known_losses = bool(keep) and asyncio.run(_has_known_losses(locate_repository(data)))
    domain = create.require_installation(data).domain
    # Each restore starts an epoch, so a restored copy has another, even at the same place.
    epoch = asyncio.run(_read_epoch(locate_repository(data)))
    prefix = domain[:DOMAIN_PREFIX_CHARACTERS]
    place = sha256(msgspec.json.encode(identify_origin(data)) + _read_host_key(data)).hex()[:_PLACE_CHARACTERS]
    # Names of Keystead 0.8 lack the place. In a copy, such files are the original's.
    adopted = []
    if keep and not has_known_losses and not is_known_copy(data):
        files = _list_backups(directory, suffix)
        if suffix == UNENCRYPTED_SUFFIX:
            adopted = [file for file in files if _is_own_unencrypted_file(file, data, domain, epoch)]
        # Joined hosts chose the same names, and only a recovery key shows which one wrote a file.
        elif not (data / service_names.HOST_LINK_SERVICE).exists():
            former_ending = job_names.format_ending(prefix, epoch, None, suffix)
            adopted = [file for file in files if file.name.endswith(former_ending)]
    return BackupFiles(
        data=data,
        directory=directory,
        suffix=suffix,
        own_ending=job_names.format_ending(prefix, epoch, place, suffix),
        adopted=frozenset(adopted),
        keep=keep,
        has_known_losses=has_known_losses,
        has_modules=any(data.glob("module-*")),
        recipients=recipients,
    )


def plan_retention(
    files: BackupFiles, present: Sequence[Path], last_backups: Sequence[KeptBackup], *, can_replace_earlier: bool
) -> RetentionPlan:
    """Decide about the ``present`` backups, which are sorted by age. The ``last_backups`` of a way back stay."""
    if not files.keep:
        return RetentionPlan()
    if files.has_known_losses:
        return RetentionPlan(obstacle="earlier backups may have what the database has lost")
    foreign = [file for file in present if not files.is_own(file)]
    if not can_replace_earlier:
        return RetentionPlan(foreign=foreign, obstacle="the earlier backups may be the last that can be restored")
    own = list(filter(files.is_own, present))
    beyond_limit = {file.name: file for file in own[: -files.keep]}
    staying = {backup.file for backup in last_backups}
    return RetentionPlan(
        delete=[file for name, file in beyond_limit.items() if name not in staying],
        kept=[backup for backup in last_backups if backup.file in beyond_limit],
        foreign=foreign,
    )


def choose_new_file(files: BackupFiles) -> Path:
    """Return a file that is named after the current time, but sorts after all backups in the directory.

    After the clock was set back, ``--keep`` would otherwise delete the new backup as the oldest.
    """
    time = HostClock().now()
    for earlier in files.directory.glob(job_names.NAME_GLOB):
        if parsed := job_names.parse_name(earlier.name):
            time = max(time, parsed.time + 1000)
    return files.directory / job_names.format_name(time, files.own_ending)


def make_room(files: BackupFiles, builder: ResultBuilder) -> None:
    """Apply ``keep`` ahead of the next backup if that may not fit, so that a lower value frees a full directory."""
    own = files.list_own()
    if own and shutil.disk_usage(files.directory).free < 2 * own[-1].stat().st_size:
        last_backups = _find_last_backups(files, None, ())
        _delete_files(plan_retention(files, own, last_backups, can_replace_earlier=True), builder)


def apply_retention(
    files: BackupFiles, ways_back: Sequence[WayBack], secrets: BackupSecrets | None, builder: ResultBuilder
) -> None:
    """Delete all but the ``keep`` newest backups, and say which others stay.

    ``ways_back`` are those of the newest one, which has ``secrets`` if it is encrypted.
    """
    last_backups = _find_last_backups(files, secrets, ways_back)
    can_replace_earlier = secrets is None or files.can_replace_earlier(ways_back)
    plan = plan_retention(files, files.list_all(), last_backups, can_replace_earlier=can_replace_earlier)
    _delete_files(plan, builder)
    builder.add(_describe_remaining_files(files, plan, secrets))


def _delete_files(plan: RetentionPlan, builder: ResultBuilder) -> None:
    for file in plan.delete:
        with suppress(FileNotFoundError):  # an operator or another job was faster
            file.unlink()
            builder.add_remarks([Remark(f"deleted: {file}")])


def _describe_remaining_files(files: BackupFiles, plan: RetentionPlan, newest: BackupSecrets | None) -> Result:
    remarks = [
        Remark(f"kept: {files.directory / kept.file}, {_explain(files.data, kept, newest)}") for kept in plan.kept
    ]
    if plan.foreign:
        what = (
            f"{files.directory} also has backups of another installation, region or host, or from before a "
            f"restore or move, such as {plan.foreign[-1].name}"
        )
        step = "--keep never deletes them. Delete them when they are obsolete, and give a test copy another directory"
        remarks.append(Remark(what, [step]))
    problems = [Remark(f"--keep deletes nothing, because {plan.obstacle}")] if plan.obstacle else []
    return Result(headlines=problems, remarks=remarks)


def _explain(data: Path, kept: KeptBackup, newest: BackupSecrets | None) -> str:
    if newest is None:
        return "because the later backups lack its root secrets"
    state = read_domain(DomainDocumentLocation(data=data)).state
    condition, step = explain_release(kept, DrillFacts(recipients=newest.recipients), state, data)
    return f"until {condition}: {step}"


def _find_last_backups(
    files: BackupFiles, new: BackupSecrets | None, newest_ways: Sequence[WayBack]
) -> list[KeptBackup]:
    if files.suffix != UNENCRYPTED_SUFFIX:
        try:
            return asyncio.run(_update_records(files, new))
        except RepositoryError as error:
            problem = f"no backup is deleted, because the database cannot be used: {error}"
            raise OperatorError(problem, "check that it is reachable, and try again") from None
    if not files.keep or files.has_known_losses or has_dependable_way(newest_ways):
        return []
    state = read_domain(DomainDocumentLocation(data=files.data)).state
    backups = []
    for file in files.list_own():
        manifest = archive.read_manifest(file)
        ways_back = [] if manifest is None else ways.find_ways_of_manifest(state, manifest)
        backups.append(BackupSecrets(file.name, 0, has_dependable_way(ways_back)))
    return select_last_backups(backups, ())


async def _update_records(files: BackupFiles, new: BackupSecrets | None) -> list[KeptBackup]:
    """Record what opens a new encrypted file, which its header shows only in part, and return the files that stay."""
    job = files.job_id
    present = {file.name for file in files.list_own()}
    # Another job may have given the name of the new file to one in another directory.
    older = present - {new.file} if new else present
    async with open_database_context(locate_repository(files.data)) as database:
        log, _ = await drill_log.read_drill_log(database)
        # A directory that has moved has its records under its former path.
        known = [backup for backup in await drill_log.read_backups_of_all_jobs(database) if backup.file in older]
        by_name = {backup.file: backup for backup in (*known, *await drill_log.read_job_backups(database, job))}
        unrecorded = older - by_name.keys()
        by_name |= {name: _infer_secrets(files.directory / name, files.recipients) for name in unrecorded}
        earlier = [by_name[name] for name in sorted(by_name)]
        recorded = earlier if new is None else [*earlier, new]
        kept = select_last_backups([backup for backup in recorded if backup.file in present], log.drills)
        # Files that are absent now may only be on a disk that is not mounted.
        needed = {backup.file for backup in (*kept, *select_last_backups(recorded, log.drills))}
        needed.update(backup.file for backup in recorded[-_MAX_RECENT_RECORDS:])
        if new is not None:
            await drill_log.write_job_backups(database, job, [backup for backup in recorded if backup.file in needed])
    return kept


def _infer_secrets(file: Path, recipients: Sequence[Recipient]) -> BackupSecrets:
    """Read the recovery keys from the header of a file that no job has recorded, such as one of version 0.9."""
    fingerprints = {recipient.salt: recipient.fingerprint for recipient in recipients}
    names = tuple(fingerprints.get(salt, _UNKNOWN_RECIPIENT) for salt in read_salts(file))
    return BackupSecrets(file.name, int(file.stat().st_mtime * 1000), has_way_back=False, recipients=names)


def _list_backups(directory: Path, suffix: str) -> list[Path]:
    return sorted(filter(_has_own_content, directory.glob(job_names.NAME_GLOB + suffix)))


def _has_own_content(entry: Path) -> bool:
    """Whether an entry may count as a backup. Otherwise ``--keep`` could spare it, and delete a real one instead."""
    try:
        if not entry.is_file() or entry.stat().st_size == 0:
            return False
    except OSError:  # such as a link into a directory that this user may not read
        return False
    return not entry.is_symlink() or entry.resolve().parent != entry.parent.resolve()


def _is_own_unencrypted_file(file: Path, data: Path, domain: str, epoch: int) -> bool:
    """Return whether a file has a name of Keystead 0.8, and its content seems to be from this data directory."""
    if not job_names.has_ending(file.name, UNENCRYPTED_SUFFIX):
        return False
    staging = create.choose_staging_location(file.parent)
    with suppress(OperatorError, OSError, RepositoryError), create_temporary_directory(staging) as copy:
        manifest = archive.unpack_archive(file, copy)
        is_same_host = not (copy / _HOST_KEY_FILE).exists() or _read_host_key(copy) == _read_host_key(data)
        return is_same_host and manifest.domain == domain and read_journal_checkpoint(copy).epoch == epoch
    return False


def _read_host_key(data: Path) -> bytes:
    with suppress(OperatorError, OSError):
        return read_regular_file(find_shared_services_directory(data) / _HOST_KEY_FILE)
    return b""


async def _has_known_losses(repository: str) -> bool:
    with suppress(RepositoryError):  # an older schema lacks the tables, and the backup reports any other error
        async with open_database_context(repository) as database:
            return bool(await lost_changes.summarize_losses(database) or await rolled_back_keys.count_keys(database))
    return False


async def _read_epoch(repository: str) -> int:
    try:
        async with open_database_context(repository) as database:
            newest = await journal.read_newest(database) if await has_journal(database) else None
    except RepositoryError as error:
        raise OperatorError(f"cannot read the database: {error}", "check that it is reachable, and try again") from None
    return 0 if newest is None else newest.epoch
