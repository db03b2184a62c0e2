"""Creates a full backup of a data directory, whether or not Keystead is running."""

import asyncio
import errno
import os
import shutil
import sqlite3
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.backup.full.archive import (
    BACKUP_FORMAT_VERSION,
    Manifest,
    build_manifest_entry,
)
from keystead.backup.full.recovery_keys import WRITER_DIRECTORY
from keystead.backup.settings.reading import add_settings_to_copy
from keystead.backup.state import continuous_files, full_files, state_files, verification_cache
from keystead.backup.state.clones import MACHINES_FILE
from keystead.backup.state.copy_mark import PUBLIC_PLACE_FILE
from keystead.core.audit.breaks import ACKNOWLEDGED_FILE_SUFFIX, EXTENT_FILE_SUFFIX
from keystead.core.backup.catalog import Proof
from keystead.core.domain import domain_token
from keystead.core.domain.installation import TokenInstallationStage
from keystead.core.domain.state import DomainState
from keystead.errors import ForbiddenError, FormatError, OperatorError, Refusal, RepositoryUnavailable
from keystead.host import builtin_database, service_names, system
from keystead.host.advice import build_missing_installation_error, format_command
from keystead.host.config import production, schema
from keystead.host.config.module_schema import AUDIT_DIRECTORY
from keystead.host.config.settings_file import SETTINGS_FILE
from keystead.host.data_directory import (
    DOMAIN_DIRECTORY,
    KEPT_RECEIPTS_DIRECTORY,
    LOG_DIRECTORY,
    MIGRATION_COPY_DIRECTORY,
    OBJECT_STORE_DIRECTORY,
    PRUNED_TOKENS_DIRECTORY,
    RECOVERY_COPY_DIRECTORY,
    REGIONS_DIRECTORY,
    RUN_DIRECTORY,
    SQLITE_FILE,
    DataDirectory,
    Installation,
    locate_repository,
)
from keystead.host.retention_clock import CLOCK_HISTORY_FILE
from keystead.host.safe_paths import (
    read_regular_file,
    require_trusted_link,
    write_new_file,
)
from keystead.host.waiting import poll
from keystead.identifiers import DomainId
from keystead.persistence.database import Statement, Transaction
from keystead.persistence.domain import backups, domain_directory
from keystead.persistence.engines import sqlite
from keystead.persistence.engines.database_copy import SQLITE_WRITE_ERRORS, copy_database
from keystead.persistence.engines.engine import (
    format_display_name,
    is_postgresql_url,
    open_database_context,
    run_on_database,
)
from keystead.persistence.history import journal_copy
from keystead.persistence.keys import rewrapping
from keystead.persistence.schema import SELECT_INSTALLED_REVISIONS
from keystead.primitives import presence
from keystead.primitives.randomness import SystemRandomness

_MAX_COPY_ATTEMPTS: Final = 5
_COPY_RETRY_SECONDS: Final = 1.0
"""A backup follows each drop, just while the domain directory is being pruned."""
_EXCLUDED_FILE_NAMES: Final = frozenset(
    {
        str(RUN_DIRECTORY),
        str(LOG_DIRECTORY),
        service_names.EVENT_READER_SERVICE,
        str(RECOVERY_COPY_DIRECTORY),
        str(REGIONS_DIRECTORY),
        str(OBJECT_STORE_DIRECTORY),
        production.KEY_REPOSITORY_DIRECTORY.name,
        SETTINGS_FILE,  # a backup has only the applied settings, and none of the local ones
        "lock",
        ".gitignore",
        presence.LOST_AND_FOUND_DIRECTORY,
        WRITER_DIRECTORY.name,
        verification_cache.CACHE_FILE,
    }
    | {builtin_database.STATE_DIRECTORY.name, builtin_database.PUBLIC_DIRECTORY.name}
)
"""Files that are recreated at startup, databases and their copies, and regions and objects (backed up separately)."""
_EXCLUDED_SUBDIRECTORIES: Final = frozenset(
    {
        PRUNED_TOKENS_DIRECTORY,
        KEPT_RECEIPTS_DIRECTORY,
        MIGRATION_COPY_DIRECTORY,
        f"{MIGRATION_COPY_DIRECTORY}.new",
        presence.LOST_AND_FOUND_DIRECTORY,
        RECOVERY_COPY_DIRECTORY.name,  # on a coordinator's volume
        full_files.DIRECTORY,
        # It is newer than the copied database, so after a restore its extra entries would be reported as lost changes.
        journal_copy.JOURNAL_DIRECTORY,
    }
)
_SELECT_NEWEST_VERSION: Final = "SELECT COALESCE(MAX(version), 0) FROM domain_tokens WHERE stage = ?"
_DOCUMENT_SYNC_TIMEOUT_SECONDS: Final = 30
"""How long to wait for the domain's documents to arrive on a host that has just started."""


def require_installation(data: Path) -> Installation:
    """Return the settings of a data directory; raises NotFoundError if it has none."""
    installation = DataDirectory(data).read_installation() if presence.is_dir(data) else None
    if installation is None:
        raise build_missing_installation_error(data)
    return installation


def record_backup(data: Path, manifest: Manifest, proof: Proof | None = None, *, has_way_back: bool = True) -> None:
    """Record an extra copy, which permits the drop of a domain key if it has a way back; raises RepositoryError."""
    is_automatic = continuous_files.read_policy(data) is not None
    content = backups.BackupContent(
        manifest.version, manifest.has_root_secrets, proof, permits_drop=has_way_back, is_only_for_drops=is_automatic
    )

    async def record(transaction: Transaction) -> None:
        revision = (await transaction.fetch(SELECT_INSTALLED_REVISIONS))[-1][0]
        await transaction.execute_all(_build_record_statements(manifest, content, revision))

    run_on_database(locate_repository(data), lambda database: database.write(record))


def record_restored_backup(data: Path, manifest: Manifest, proof: Proof | None = None) -> None:
    """Record a backup in its restored database, whose last backup is otherwise an earlier one that may be gone."""
    with (
        suppress(sqlite3.Error, RepositoryUnavailable),  # no reason to fail a restore
        closing(sqlite.connect_to_write(data / SQLITE_FILE)) as connection,
    ):
        has_earlier_backup = connection.execute("SELECT 1 FROM backups LIMIT 1").fetchone() is not None
        if has_earlier_backup and proof is not Proof.FAILED:
            content = backups.BackupContent(manifest.version, manifest.has_root_secrets, proof)
            revision = connection.execute(SELECT_INSTALLED_REVISIONS).fetchall()[-1][0]
            for statement in _build_record_statements(manifest, content, revision):
                connection.execute(*statement)


def _build_record_statements(manifest: Manifest, content: backups.BackupContent, revision: str) -> list[Statement]:
    domain_keys = bytes.fromhex("".join(manifest.domain_keys))
    return backups.build_backup_statements(revision, bytes.fromhex(manifest.id), manifest.taken, domain_keys, content)


def build_manifest(copy: Path, state: DomainState, taken: int, *, root_slots: bool) -> Manifest:
    """Check the database in a copy of a data directory, and list the copy's files; raises OperatorError."""
    return Manifest(
        format=BACKUP_FORMAT_VERSION,
        id=SystemRandomness().generate_bytes(16).hex(),
        taken=taken,
        domain=state.domain.hex(),
        version=state.version,
        domain_keys=find_needed_domain_keys(copy, state),
        root_slots=root_slots,
        files=[build_manifest_entry(path.relative_to(copy).as_posix(), path) for path in _list_files(copy)],
    )


def verify_domain(directory: Path, domain: str) -> DomainState:
    """Return the newest state of the domain, verified from the documents of a data directory; raises OperatorError."""
    try:
        return verification_cache.open_domain(directory / DOMAIN_DIRECTORY, DomainId(bytes.fromhex(domain))).state
    except (Refusal, ValueError) as error:
        raise ForbiddenError(
            f"the domain documents in {directory / DOMAIN_DIRECTORY} failed verification: {error}",
            "use an older backup",
        ) from None


def find_needed_domain_keys(directory: Path, state: DomainState) -> list[str]:
    """Return the IDs of the domain keys that are needed to decrypt the key records in a data directory.

    Leftover records of shredded keys, whose domain key was destroyed on purpose, are ignored. Raises OperatorError if a
    live key's metadata is under a domain key that no longer exists.
    """
    try:
        with closing(sqlite.connect_to_read(directory / SQLITE_FILE)) as connection:
            sqlite.require_unmodified_schema(connection)
            if connection.execute("PRAGMA integrity_check").fetchone() != ("ok",):
                raise OperatorError("the copy of the database is damaged", "check the disk")
            heads, tokens = (
                _query_domain_keys(connection, statement)
                for statement in (
                    rewrapping.SELECT_DOMAIN_KEYS_USED_BY_METADATA,
                    rewrapping.SELECT_DOMAIN_KEYS_USED_BY_KEY_MATERIAL,
                )
            )
    except (sqlite3.Error, RepositoryUnavailable) as error:
        raise OperatorError(
            f"cannot read the database in the backup: {error}", "take a new backup, or use an older backup to restore"
        ) from None
    known = list_held_domain_keys(directory, state)
    if dropped := sorted(heads - known):
        raise ForbiddenError(
            f"key records need domain keys that were dropped: {', '.join(key.hex()[:16] for key in dropped)}",
            "use a newer backup: these records cannot be decrypted any more",
        )
    return sorted(key.hex() for key in (heads | tokens) & known)


def list_held_domain_keys(directory: Path, state: DomainState) -> set[bytes]:
    """Return the IDs of the domain keys that the modules of a data directory have, or are about to receive."""
    return {entry.id for entry in state.domain_keys} | _read_pending_domain_keys(directory)


def _query_domain_keys(connection: sqlite.Connection, statement: str) -> set[bytes]:
    return {bytes(key) for (key,) in connection.execute(statement)}


def _read_pending_domain_keys(directory: Path) -> set[bytes]:
    """Return the domain keys in the domain token that is still being installed; modules may already use them."""
    begun = domain_directory.DomainTokenFiles(
        system.HostDisk(directory / DOMAIN_DIRECTORY, public=True)
    ).last_started_domain_token
    try:
        body = None if begun is None else domain_token.BODY_CODEC.decode(domain_token.CODEC.decode(begun).body)
    except FormatError:
        return set()
    return set() if body is None else {entry.id for entry in body.state.domain_keys}


def copy_snapshot(data: Path, domain: str, copy: Path, database: Path, *, root_slots: bool) -> int:
    """Copy a consistent snapshot of the data to a directory and a database file; return when the copy began.

    If the domain changes during the copy, the copy starts over. Without that retry, the snapshot could combine new key
    records with an old version of the domain, in which their domain key is not usable.
    """
    wait_for_domain_documents(data, domain)
    for _ in range(_MAX_COPY_ATTEMPTS):
        started_at, documents = system.HostClock().now(), _read_files((data / DOMAIN_DIRECTORY).resolve())
        copy.mkdir(mode=0o700, exist_ok=True)
        copy_repository(data, database, needs_journal=False)
        complete_copy(data, copy, database, root_slots=root_slots)
        if _read_files(copy / DOMAIN_DIRECTORY) == documents:
            return started_at
        database.unlink()
        shutil.rmtree(copy)
    raise OperatorError(
        "the domain changed during every attempt to copy the data",
        f"take the backup again when {format_command('domain', 'status')} shows no change in progress",
    )


def complete_copy(data: Path, copy: Path, database: Path, *, root_slots: bool) -> str:
    """Add the host's files to a copy of its database, and return the digest of its settings.

    If the database is elsewhere, the directory gets a link to it.
    """
    if database != copy / SQLITE_FILE:
        (copy / SQLITE_FILE).symlink_to(database)
    _trim_journal(database)
    _copy_files(data, copy, root_slots=root_slots)
    _remove_database_url_from_backup(DataDirectory(copy))
    return add_settings_to_copy(data, copy)


def wait_for_domain_documents(data: Path, domain: str) -> None:
    """Wait until this host's domain files are as new as the shared database; raises OperatorError on timeout.

    If another host made the latest domain change, the new files may not have been copied to this host yet.
    """
    repository = locate_repository(data)
    if not is_postgresql_url(repository):
        return
    try:
        newest = asyncio.run(_query_newest_domain_version(repository))
    except RepositoryUnavailable as error:
        raise _build_copy_error(format_display_name(repository), error) from None
    for _ in poll(_DOCUMENT_SYNC_TIMEOUT_SECONDS, interval_seconds=1):
        if verify_domain(data, domain).version >= newest:
            return
    raise OperatorError(
        f"{data / DOMAIN_DIRECTORY} is out of date: it does not contain domain version {newest} yet",
        "check that the coordinator is running, and that this host's 'link' service connects it to the other hosts",
    )


async def _query_newest_domain_version(repository: str) -> int:
    async with open_database_context(repository) as database:
        ((version,),) = await database.fetch(_SELECT_NEWEST_VERSION, (TokenInstallationStage.INSTALLED,))
        return int(version)


def copy_repository(data: Path, target: Path, *, needs_journal: bool = True) -> None:
    """Copy a data directory's repository, whether SQLite or PostgreSQL, to a SQLite file.

    Raises OperatorError if it cannot be read, and OSError if the copy cannot be written.
    """
    repository = locate_repository(data)
    try:
        copy_database(repository, target, needs_journal=needs_journal)
    except RepositoryUnavailable as error:
        raise _build_copy_error(format_display_name(repository), error) from None


def _trim_journal(repository: Path) -> None:
    try:
        continuous_files.trim_journal(repository)
    except sqlite3.Error as error:
        if error.sqlite_errorname in SQLITE_WRITE_ERRORS:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)) from None
        raise OperatorError(f"the copy of the database is damaged: {error}", "check the disk") from None


def _remove_database_url_from_backup(directory: DataDirectory) -> None:
    """Remove the database URL from the backup's settings, so that a restore uses the backup's own SQLite file.

    The original database may still be in use by other hosts.
    """
    installation = directory.read_installation()
    if installation is not None and installation.repository is not None:
        directory.replace_installation_record(replace(installation, repository=None))


def _build_copy_error(source: Path | str, error: Exception) -> OperatorError:
    return OperatorError(
        f"cannot copy the database {source}: {error}", f"check its permissions, and {format_command('status')}"
    )


def _copy_files(data: Path, copy: Path, *, root_slots: bool) -> None:
    entries = [path for path in sorted(data.iterdir()) if _is_included_top_level_entry(path)]
    modules = service_names.read_module_list(data)
    for path in sorted(entries, key=lambda entry: entry.name == str(DOMAIN_DIRECTORY)):  # the domain's documents last
        require_trusted_link(path)
        if presence.is_dir(path):
            # The root secret of a removed module opens no present key, but would pass for a way back.
            _copy_directory(path.resolve(), copy / path.name, root_slots=root_slots and path.name in modules)
        else:
            write_new_file(copy / path.name, read_regular_file(path), is_temporary=True)


def _is_included_top_level_entry(path: Path) -> bool:
    return not (
        path.name in _EXCLUDED_FILE_NAMES or path.name.startswith(str(SQLITE_FILE)) or path.name.endswith(".new")
    )


def _copy_directory(source: Path, target: Path, *, root_slots: bool) -> None:
    """Copy a consistent snapshot of a service's directory, so that a module's state file matches its root secret."""
    for _ in range(_MAX_COPY_ATTEMPTS):
        before = _read_files(source)
        if before == _read_files(source):
            break
        time.sleep(_COPY_RETRY_SECONDS)
    else:
        raise OperatorError(f"{source} changed during every attempt to copy it", "take the backup again")
    for path, content in before.items():
        if root_slots or not path.match(service_names.ROOT_SECRET_FILE_PATTERN):
            (target / path).parent.mkdir(parents=True, exist_ok=True)
            write_new_file(target / path, content, is_temporary=True)


def _read_files(directory: Path) -> dict[Path, bytes]:
    """Return the content of the files to back up, by relative path; raises OSError if any part cannot be read.

    Each file is opened relative to the directory in which it was found. Otherwise the service that owns the directory
    could swap it for a symlink to something that only root can read.
    """

    def raise_unless_deleted(error: OSError) -> None:
        if not isinstance(error, FileNotFoundError):
            raise OSError(error.errno, error.strerror, f"{error.filename} in {directory}")

    files = {}
    with suppress(FileNotFoundError):
        for parent, subdirectories, names, directory_fd in os.fwalk(directory, onerror=raise_unless_deleted):
            subdirectories[:] = [name for name in subdirectories if _is_included_directory(Path(parent, name))]
            for path in filter(_is_included_file, (Path(parent, name) for name in sorted(names))):
                with suppress(FileNotFoundError):  # the caller reads again, and so notices any other change
                    files[path.relative_to(directory)] = read_regular_file(path, directory_fd)
    return files


def _list_files(directory: Path) -> list[Path]:
    return sorted(path for path in presence.walk(directory) if _is_included_file(path))


def _is_included_directory(path: Path) -> bool:
    """Return whether to back up a directory's files. Audit trails change constantly, and are archived instead."""
    is_trail = path.name == AUDIT_DIRECTORY or path.name.startswith(schema.IAM_AUDIT_TRAIL_DIRECTORY_PREFIX)
    # In a pod, the archiver keeps its positions in the trail on the service's volume, as another user.
    is_of_archiver = path.match("authentication/archiver")
    return not (is_trail or is_of_archiver or path.name in _EXCLUDED_SUBDIRECTORIES)


def _is_included_file(path: Path) -> bool:
    is_left_out = path.name.endswith((EXTENT_FILE_SUFFIX, ACKNOWLEDGED_FILE_SUFFIX, ".new"))
    is_left_out = is_left_out or path.name in {*state_files.HOST_ONLY_FILES, CLOCK_HISTORY_FILE}
    is_left_out = is_left_out or path.name in {PUBLIC_PLACE_FILE, MACHINES_FILE}
    is_left_out = is_left_out or path.name == builtin_database.CLIENT_CERTIFICATE_FILE
    return presence.is_file(path) and not is_left_out and _is_included_directory(path.parent)
