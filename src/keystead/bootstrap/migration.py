"""Migrates a region's data to the lowest format level at which services run (``spec/format-level.md``).

Each step is atomic, and the file that announces the level comes last. The next start therefore completes a migration
that was interrupted.
"""

import asyncio
import shutil
from collections.abc import Sequence
from contextlib import suppress
from itertools import compress
from pathlib import Path
from typing import Final

from keystead.backup.state.continuous_files import request_full_backup
from keystead.core.domain_key_rotation.rotation import RotationStage
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL, MIN_SUPPORTED_FORMAT_LEVEL, MIN_WRITTEN_FORMAT_LEVEL
from keystead.core.protocols.module_session import messages
from keystead.errors import OperatorError, PeerUnavailable, Refusal, RepositoryBusy, RepositoryError
from keystead.host.data_directory import DOMAIN_DIRECTORY, INSTALLATION_FILE, MIGRATION_COPY_DIRECTORY, SQLITE_FILE
from keystead.host.os_errors import convert_os_error
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.host.syncing import sync_with_parent
from keystead.host.system import HostClock, HostDisk
from keystead.persistence.database import Database
from keystead.persistence.domain import domain_directory
from keystead.persistence.engines import engine
from keystead.persistence.engines.database_copy import copy_database
from keystead.persistence.history.journal_copy import JOURNAL_DIRECTORY
from keystead.persistence.locking.lease import find_running_holders
from keystead.primitives import presence
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.modules.module_client import ModuleClient, keep_connected
from keystead.transport.unix import UnixNetwork, is_listening

_INCOMPLETE_DIRECTORY: Final = f"{MIGRATION_COPY_DIRECTORY}.new"
"""The name of the kept files while they are copied or deleted, so that nobody goes back to a part of them."""
_POLL_INTERVAL_SECONDS: Final = 2.0
_SELECT_PROVED_BACKUPS: Final = "SELECT 1 FROM backups WHERE proof = 'proved' AND taken > ? AND taken <= ?"
_SELECT_DROPS: Final = "SELECT number FROM rotations WHERE stage = ?"


async def migrate_region(domain: Path, own: Path, repository: str, coordinator: str, modules: Sequence[str]) -> bool:
    """Create or upgrade a region's database, and return whether older data was migrated; raises OperatorError.

    ``domain`` is the domain directory, and ``own`` the coordinator's. ``coordinator`` and ``modules`` are addresses.
    """
    data, disk = domain.parent, HostDisk(domain, public=True)
    await engine.wait_for_database_address(repository)
    try:
        level = await engine.read_format_level(repository)
        is_old = level is not None and level < MIN_WRITTEN_FORMAT_LEVEL
        if is_old:
            await _require_older_services_stopped(repository, coordinator, modules)
            await asyncio.to_thread(_keep_old_files, domain, own, repository)
        await engine.upgrade(repository)
        if is_old or domain_directory.read_data_format_level(disk) < MIN_WRITTEN_FORMAT_LEVEL:
            request_full_backup(data)
            domain_directory.publish_data_format_level(disk, await engine.read_format_level(repository) or 0)
    except RepositoryError as error:
        raise OperatorError(
            f"cannot write the repository {engine.format_display_name(repository)}: {error}",
            "check that the database is running and writable; restore a backup only if it is damaged",
            is_transient=isinstance(error, RepositoryBusy),
        ) from None
    except OSError as error:
        shutil.rmtree(own / _INCOMPLETE_DIRECTORY, ignore_errors=True)  # frees space on a full disk
        cause = convert_os_error(error)
        raise OperatorError(f"cannot migrate the data in {data.absolute()}: {cause.problem}", cause.next_step) from None
    return is_old


async def _require_older_services_stopped(repository: str, coordinator: str, modules: Sequence[str]) -> None:
    is_outdated = await asyncio.gather(*map(_runs_or_serves_older_version, modules))
    running = [f"the module at {address} or a client of it" for address in compress(modules, is_outdated)]
    if is_listening(coordinator):
        running.append(f"the coordinator at {coordinator}")
    if not running and engine.is_postgresql_url(repository):
        async with engine.open_database_context(repository) as database:
            leader = (await find_running_holders(database)).get(COORDINATOR_SERVICE)
        running += [f"the coordinator of {leader}"] if leader else []
    if running:
        raise OperatorError(
            f"the data was not migrated, because an older version of Keystead is still running: {'; '.join(running)}",
            "stop its services on all hosts. That destroys root secrets that are only in memory, "
            "so first read docs/reference/breaking-changes.md#upgrade-from-an-older-version",
            is_transient=True,
        )


async def _runs_or_serves_older_version(address: str) -> bool:
    if not is_listening(address):
        return False
    module = ModuleClient(UnixNetwork(), address, SystemRandomness())
    async with keep_connected(module):
        try:
            await module.send_admin_request(messages.Identify())
        except PeerUnavailable:  # a link listens for a module that is stopped
            return False
        with suppress(PeerUnavailable, Refusal):  # the oldest modules do not know this request
            levels = await module.send_admin_request(messages.UseFormatLevel(MIN_SUPPORTED_FORMAT_LEVEL))
            if isinstance(levels, messages.SupportedFormatLevelsResponse):
                return min([levels.newest, *levels.clients.values()]) < MAX_SUPPORTED_FORMAT_LEVEL
    return True


def _keep_old_files(domain: Path, own: Path, repository: str) -> None:
    """Copy the files that the migration changes, laid out like the data directory. PostgreSQL is not copied."""
    _delete_kept_files(own)  # the older version may have run since an earlier migration
    copy = own / _INCOMPLETE_DIRECTORY
    (copy / DOMAIN_DIRECTORY).mkdir(parents=True)
    if not engine.is_postgresql_url(repository):
        copy_database(repository, copy / SQLITE_FILE)
    if presence.exists(own / JOURNAL_DIRECTORY):
        shutil.copytree(own / JOURNAL_DIRECTORY, copy / COORDINATOR_SERVICE / JOURNAL_DIRECTORY)
    with suppress(FileNotFoundError):
        shutil.copy(domain / domain_directory.DATA_FORMAT_LEVEL_FILE, copy / DOMAIN_DIRECTORY)
    with suppress(FileNotFoundError, PermissionError):  # only "keystead up" changes it
        shutil.copy(domain.parent / INSTALLATION_FILE, copy)
    for path in presence.walk(copy):
        sync_with_parent(path)
    sync_with_parent(copy.rename(own / MIGRATION_COPY_DIRECTORY))


def _delete_kept_files(own: Path) -> None:
    kept, incomplete = own / MIGRATION_COPY_DIRECTORY, own / _INCOMPLETE_DIRECTORY
    if presence.exists(incomplete):
        shutil.rmtree(incomplete)
    if presence.exists(kept):
        sync_with_parent(kept.rename(incomplete))
        shutil.rmtree(incomplete)


async def delete_kept_files_when_obsolete(own: Path, database: Database) -> None:
    """Wait until the files from before a migration are no longer needed to go back, and delete them."""
    kept = own / MIGRATION_COPY_DIRECTORY
    while True:
        with suppress(RepositoryError, OSError):  # tried again
            if not presence.exists(kept) or await _is_obsolete(kept, database):
                return await asyncio.to_thread(_delete_kept_files, own)
        await asyncio.sleep(_POLL_INTERVAL_SECONDS)


async def _is_obsolete(kept: Path, database: Database) -> bool:
    """Whether a later backup is proved, or a domain key was dropped without which the kept records are useless."""
    migrated = int((await asyncio.to_thread(kept.stat)).st_mtime * 1000)
    if await database.fetch(_SELECT_PROVED_BACKUPS, (migrated, HostClock().now())):
        return True
    if not presence.exists(kept / SQLITE_FILE):
        return False
    async with engine.open_database_context(str(kept / SQLITE_FILE)) as old:
        then, now = [await each.fetch(_SELECT_DROPS, (RotationStage.DROPPED,)) for each in (old, database)]
    return len(now) > len(then)
