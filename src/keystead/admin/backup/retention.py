"""Names the backups in a directory, and applies ``--keep`` to those that one data directory wrote.

Other regions, hosts, installations and restored copies may write to the same directory. None of their backups is
replaced by a backup of this one.
"""

import asyncio
import shutil
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.backup.status.drill_status import explain_release
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.backup.full import archive, create
from keystead.backup.full.encrypted_file import DOMAIN_PREFIX_CHARACTERS
from keystead.backup.full.scratch import create_temporary_directory
from keystead.backup.state.continuous_files import read_journal_checkpoint
from keystead.backup.state.copy_mark import is_known_copy
from keystead.backup.state.drill_facts import DrillFacts
from keystead.backup.state.origin import identify_origin
from keystead.core.backup.last_backups import BackupSecrets, KeptBackup, select_last_backups
from keystead.core.backup.ways_back import WayBack, has_dependable_way
from keystead.errors import OperatorError, RepositoryError
from keystead.host import service_names
from keystead.host.data_directory import find_shared_services_directory, locate_repository
from keystead.host.safe_paths import read_regular_file
from keystead.host.system import HostClock
from keystead.host.terminal import print_message
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.history import journal, lost_changes, rolled_back_keys
from keystead.persistence.history.journal_pending import has_journal
from keystead.persistence.stores.drill_log import read_drill_log, read_job_backups, write_job_backups
from keystead.primitives.digest import sha256

BACKUP_NAME_FORMAT: Final = "keystead-%Y%m%dT%H%M%SZ"
"""``strftime`` format for the start of the name of a backup that is written to a directory."""
UNENCRYPTED_SUFFIX: Final = ".backup"
_BACKUP_NAME_GLOB: Final = "keystead-[0-9]*T[0-9]*Z"
_HOST_KEY_FILE: Final = f"{service_names.locate_operator_key(service_names.AUTHENTICATION_SERVICE)}.pub"
"""Tells hosts apart that have no machine ID, as in containers."""
_PLACE_CHARACTERS: Final = 8
_MAX_RECENT_RECORDS: Final = 100


class BackupFiles:
    """The backups of one data directory that have one suffix."""

    def __init__(self, data: Path, directory: Path, suffix: str, keep: int | None) -> None:
        """``keep`` is None to delete nothing. Raises OperatorError."""
        self._data = data
        self._directory = directory
        self._suffix = suffix
        if keep and asyncio.run(_has_known_losses(locate_repository(data))):
            print_message("--keep deletes nothing, because earlier backups may have what the database has lost")
            keep = None
        self._keep = keep
        self._has_modules = any(data.glob("module-*"))
        self._is_joined_host = (data / service_names.HOST_LINK_SERVICE).exists()
        self._domain = create.require_installation(data).domain
        # Each restore starts an epoch, so a restored copy has another, even at the same place.
        self._epoch = asyncio.run(_read_epoch(locate_repository(data)))
        self._host_key = _read_host_key(data)
        place = sha256(msgspec.json.encode(identify_origin(data)) + self._host_key).hex()[:_PLACE_CHARACTERS]
        self._history = f"{self._domain[:DOMAIN_PREFIX_CHARACTERS]}-{self._epoch}"
        self._own_ending = f".{self._history}-{place}{suffix}"
        self._adopted: set[Path] = set()
        if keep and not is_known_copy(data):  # in a copy, files that name no place are the original's
            self._adopted = set(filter(self._is_own_without_place, self._list_all()))

    def choose_new_file(self) -> Path:
        """Return a file that is named after the current time, but sorts after all backups in the directory.

        After the clock was set back, ``--keep`` would otherwise delete the new backup as the oldest.
        """
        moment = datetime.fromtimestamp(HostClock().now() / 1000, UTC)
        for earlier in self._directory.glob(f"{_BACKUP_NAME_GLOB}.*"):
            with suppress(ValueError, OverflowError):
                named = datetime.strptime(earlier.name.partition(".")[0], BACKUP_NAME_FORMAT).replace(tzinfo=UTC)
                moment = max(moment, named + timedelta(seconds=1))
        return self._directory / (moment.strftime(BACKUP_NAME_FORMAT) + self._own_ending)

    def make_room(self) -> None:
        """Apply ``keep`` ahead of the next backup if that may not fit, so that a lower value frees a full directory."""
        files = self._list_own()
        if files and shutil.disk_usage(self._directory).free < 2 * files[-1].stat().st_size:
            self._delete_old(self._select_kept(None, ()))

    def can_replace_earlier(self, ways_back: Sequence[WayBack]) -> bool:
        """Whether an encrypted backup is as good as earlier ones. Those of the chart's job never have root secrets."""
        return has_dependable_way(ways_back) or (bool(ways_back) and not self._has_modules)

    def apply_retention(self, ways_back: Sequence[WayBack], secrets: BackupSecrets | None = None) -> None:
        """Delete all but the ``keep`` newest backups, and say which others stay.

        The arguments describe the newest one, which has ``secrets`` if it is encrypted.
        """
        kept = self._select_kept(secrets, ways_back)
        if self._keep and secrets is not None and not self.can_replace_earlier(ways_back):
            print_message("--keep deletes nothing, because the earlier backups may be the last that can be restored")
        elif self._keep:
            self._delete_old(kept)
            beyond_limit = {file.name for file in self._list_own()[: -self._keep]}
            for backup in kept:
                if backup.file in beyond_limit:
                    print_message(f"kept: {self._directory / backup.file}, {self._explain(backup, secrets)}")
        others = set(self._list_all()) - set(self._list_own())
        if self._keep and others:
            print_message(
                f"{self._directory} also has backups of another installation, region or host, or from before a "
                f"restore or move, such as {max(others).name}",
                "--keep never deletes them. Delete them when they are obsolete, and give a test copy another directory",
            )

    def _explain(self, kept: KeptBackup, newest: BackupSecrets | None) -> str:
        if newest is None:
            return "because the later backups lack its root secrets"
        state = read_domain(DomainDocumentLocation(data=self._data)).state
        condition, step = explain_release(kept, DrillFacts(recipients=newest.recipients), state, self._data)
        return f"until {condition}: {step}"

    def _select_kept(self, new: BackupSecrets | None, newest_ways: Sequence[WayBack]) -> list[KeptBackup]:
        if self._suffix != UNENCRYPTED_SUFFIX:
            try:
                return asyncio.run(self._update_records(new))
            except RepositoryError as error:
                problem = f"no backup is deleted, because the database cannot be used: {error}"
                raise OperatorError(problem, "check that it is reachable, and try again") from None
        if not self._keep or has_dependable_way(newest_ways):
            return []
        backups = []
        for file in self._list_own():
            manifest = archive.read_manifest(file)
            backups.append(BackupSecrets(file.name, 0, manifest is not None and manifest.has_root_secrets))
        return select_last_backups(backups, ())

    async def _update_records(self, new: BackupSecrets | None) -> list[KeptBackup]:
        """Record what opens a new encrypted file, which no job can read from it, and return the files that stay."""
        job = sha256(self._own_ending.encode(), bytes(self._directory.resolve())).hex()
        present = {file.name for file in self._list_own()}
        async with open_database_context(locate_repository(self._data)) as database:
            log, _ = await read_drill_log(database)
            recorded = [*await read_job_backups(database, job), *filter(None, [new])]
            kept = select_last_backups([backup for backup in recorded if backup.file in present], log.drills)
            # Files that are absent now may only be on a disk that is not mounted.
            needed = {backup.file for backup in (*kept, *select_last_backups(recorded, log.drills))}
            needed.update(backup.file for backup in recorded[-_MAX_RECENT_RECORDS:])
            if new is not None:
                await write_job_backups(database, job, [backup for backup in recorded if backup.file in needed])
        return kept

    def _delete_old(self, kept: Sequence[KeptBackup]) -> None:
        if self._keep is None:
            return
        for old in self._list_own()[: -self._keep]:
            if all(old.name != backup.file for backup in kept):
                old.unlink()
                print_message(f"deleted: {old}")

    def _list_all(self) -> list[Path]:
        return sorted(self._directory.glob(f"{_BACKUP_NAME_GLOB}*{self._suffix}"))

    def _list_own(self) -> list[Path]:
        return [file for file in self._list_all() if file.name.endswith(self._own_ending) or file in self._adopted]

    def _is_own_without_place(self, file: Path) -> bool:
        """Return whether a file has a name of Keystead 0.8, which lacks the place, and seems to be from here."""
        if self._suffix != UNENCRYPTED_SUFFIX:
            # Joined hosts chose the same names, and only a recovery key shows which one wrote a file.
            return not self._is_joined_host and file.name.endswith(f".{self._history}{self._suffix}")
        if not file.match(_BACKUP_NAME_GLOB + UNENCRYPTED_SUFFIX):
            return False
        staging = create.choose_staging_location(self._directory)
        with suppress(OperatorError, OSError, RepositoryError), create_temporary_directory(staging) as copy:
            manifest = archive.unpack_archive(file, copy)
            is_same_host = not (copy / _HOST_KEY_FILE).exists() or _read_host_key(copy) == self._host_key
            is_same_domain = manifest.domain == self._domain
            return is_same_host and is_same_domain and read_journal_checkpoint(copy).epoch == self._epoch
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
