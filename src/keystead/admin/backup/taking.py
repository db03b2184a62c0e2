"""Creates a full backup of a data directory, whether or not Keystead is running."""

import asyncio
import errno
import os
import shutil
import sqlite3
import time
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory, gettempdir
from typing import Final

from msgspec.structs import replace

from keystead.admin.backup import continuous_files
from keystead.admin.backup.archive import FORMAT, Manifest, describe_file, unpack, write_archive
from keystead.core.domain import domain_token
from keystead.core.domain.installation import InstallationStage
from keystead.core.domain.state import DomainState
from keystead.errors import ForbiddenError, FormatError, NotFoundError, OperatorError, Refusal, RepositoryUnavailable
from keystead.host import own_database, production, role_configuration, roles, system
from keystead.host.data_directory import (
    DOMAIN,
    LOGS,
    OBJECT_STORE,
    REGIONS,
    REPOSITORY,
    RUN,
    DataDirectory,
    repository_of,
)
from keystead.host.folders import follow, private, read_regular, require_trusted_link, write_new
from keystead.host.open_folders import move_into, reached
from keystead.identifiers import DomainId
from keystead.persistence import domain_directory, journal_copy, rewrapping, sqlite
from keystead.persistence.engine import display_name, is_url, opened
from keystead.primitives.randomness import SystemRandomness
from keystead.services.coordinator.continuous_backup import state_files

_ATTEMPTS: Final = 5
_LEFT_OUT: Final = frozenset(
    {str(RUN), str(LOGS), roles.EVENTS, str(REGIONS), str(OBJECT_STORE), production.REPOSITORY.name, "lock"}
    | {own_database.STATE.name, own_database.PUBLIC.name}
)
"""Files that are recreated at startup, live database directories, and regions and objects (backed up separately)."""
_RECORD: Final = "INSERT INTO backups (id, taken, version, domain_keys) VALUES (?, ?, ?, ?)"
_RECORD_WITHOUT_NEEDS: Final = "INSERT INTO backups (id, taken, version) VALUES (?, ?, ?)"
_NEWEST_VERSION: Final = "SELECT COALESCE(MAX(version), 0) FROM domain_tokens WHERE stage = ?"
_PATIENCE: Final = 30
"""How long to wait for the domain's documents to arrive on a host that has just started."""
_KEEPS_NEEDS: Final = "SELECT 1 FROM pragma_table_info('backups') WHERE name = 'domain_keys'"
"""The column is missing before the first start of this version, for instance in a backup before an upgrade."""
_NOT_WRITTEN: Final = frozenset({"SQLITE_FULL", "SQLITE_IOERR_WRITE", "SQLITE_IOERR_TRUNCATE", "SQLITE_IOERR_FSYNC"})


def take(data: Path, target: Path, *, root_slots: bool) -> tuple[Manifest, DomainState]:
    """Write a backup and verify it, leaving nothing behind on failure. Raises OperatorError.

    The target may be in another user's directory. That user can then delete or replace the backup, but not read it.
    """
    installation = DataDirectory(data).installation() if data.is_dir() else None
    if installation is None:
        raise NotFoundError(f"there is no Keystead installation in {data}", "specify the data directory with --data")
    if root_slots:
        _require_modules(data)
    room = _room(target.parent)
    try:
        with reached(target.parent) as folder, TemporaryDirectory(prefix=".keystead-", dir=room) as work:
            _require_free(target, folder)
            backup = Path(work) / "backup"
            with TemporaryDirectory(dir=work) as copy:
                manifest, state, record = _write_backup(
                    data, installation.domain, Path(copy) / "data", backup, root_slots=root_slots
                )
            with TemporaryDirectory(dir=work) as again:
                unpack(backup, Path(again))
            _require_free(target, folder)  # checked again, since large databases take minutes
            move_into(folder, backup, target.name)
            os.fsync(folder)
    except OSError as error:
        raise OperatorError(
            f"cannot write {target}: {error.strerror}",
            f"free some space in {room}, where it is assembled, or choose another file with --to",
        ) from None
    if installation.repository is None:
        _record(data / REPOSITORY, manifest)
    else:
        asyncio.run(_record_in(repository_of(data), manifest))
    if record is not None:
        _record_for_continuous_backup(data, record)
    return manifest, state


def _room(folder: Path) -> Path:
    """Return where to assemble a backup: its target directory, or the temporary one if others can write there."""
    return private(Path(gettempdir()) if follow(folder).objection else folder)


def _require_modules(data: Path) -> None:
    """Raise ForbiddenError if the modules run elsewhere, such as in other pods, so their root slots are not here."""
    names = roles.read_roster(data)
    if not any((data / name).is_dir() for name in names):
        raise ForbiddenError(
            f"the files of {', '.join(names)} are not in {data}",
            "omit --with-root-slots, and keep a recovery member: docs/how-to/disaster-recovery.md",
        )


def _require_free(target: Path, folder: int) -> None:
    if target.name in os.listdir(folder):
        raise ForbiddenError(f"there is already a file {target}", "choose another file with --to")


def _write_backup(
    data: Path, domain: str, copy: Path, backup: Path, *, root_slots: bool
) -> tuple[Manifest, DomainState, state_files.FullBackupRecord | None]:
    """Copy the data to a new directory, and archive the copy.

    The third result is the record for the continuous backup, or None if that is off.
    """
    start = continuous_files.read_restore_start(data)  # first, so that the copy has everything shipped up to there
    begun = _copy(data, domain, copy, root_slots=root_slots)
    continuous_files.store_restore_start(copy, start)
    state = prove_domain(copy, domain)
    manifest = Manifest(
        format=FORMAT,
        id=SystemRandomness().token(16).hex(),
        taken=begun,
        domain=domain,
        version=state.version,
        domain_keys=needed_domain_keys(copy, state),
        root_slots=root_slots,
        files=[describe_file(path.relative_to(copy).as_posix(), path) for path in _files(copy)],
    )
    write_archive(backup, manifest, copy)
    return manifest, state, None if start is None else continuous_files.describe_full_backup(copy, start, begun, state)


def prove_domain(directory: Path, domain: str) -> DomainState:
    """Return the newest state of the domain, verified from the documents of a data directory; raises OperatorError."""
    try:
        return domain_directory.DomainDirectory(
            system.HostDisk(directory / DOMAIN, public=True), DomainId(bytes.fromhex(domain))
        ).state
    except (Refusal, ValueError) as error:
        raise ForbiddenError(
            f"the domain documents in {directory / DOMAIN} failed verification: {error}", "use an older backup"
        ) from None


def needed_domain_keys(directory: Path, state: DomainState) -> list[str]:
    """Return the domain keys that the key records need.

    The remains of shredded keys under a dropped domain key need none. Raises OperatorError if a live key's metadata is
    under a domain key that no longer exists.
    """
    try:
        with closing(sqlite.connect_to_read(directory / REPOSITORY)) as connection:
            sqlite.require_own_schema(connection)
            if connection.execute("PRAGMA integrity_check").fetchone() != ("ok",):
                raise OperatorError("the copy of the database is damaged", "check the disk")
            heads, tokens = (
                _domain_keys_in(connection, statement)
                for statement in (rewrapping.HOMES_OF_HEADS, rewrapping.HOMES_OF_TOKENS)
            )
    except (sqlite3.Error, RepositoryUnavailable) as error:
        raise OperatorError(f"cannot read the copy of the database: {error}", "use an older backup") from None
    known = {entry.id for entry in state.domain_keys} | _domain_keys_in_progress(directory)
    if gone := sorted(heads - known):
        raise ForbiddenError(
            f"records need domain keys that were dropped: {', '.join(key.hex()[:16] for key in gone)}",
            "use a newer backup: these records cannot be decrypted any more",
        )
    return sorted(key.hex() for key in (heads | tokens) & known)


def _domain_keys_in(connection: sqlite.Connection, statement: str) -> set[bytes]:
    return {bytes(key) for (key,) in connection.execute(statement)}


def _domain_keys_in_progress(directory: Path) -> set[bytes]:
    """Return the domain keys of an installation in progress; modules may already use them."""
    begun = domain_directory.Documents(system.HostDisk(directory / DOMAIN, public=True)).begun
    try:
        body = None if begun is None else domain_token.BODY_CODEC.decode(domain_token.CODEC.decode(begun).body)
    except FormatError:
        return set()
    return set() if body is None else {entry.id for entry in body.state.domain_keys}


def _record(repository: Path, manifest: Manifest) -> None:
    """Record the backup and the domain keys that it needs, so that the coordinator does not drop them too early."""
    row = (bytes.fromhex(manifest.id), manifest.taken, manifest.version)
    try:
        with closing(sqlite.connect_to_write(repository)) as connection:
            if connection.execute(_KEEPS_NEEDS).fetchone() is None:
                connection.execute(_RECORD_WITHOUT_NEEDS, row)
            else:
                connection.execute(_RECORD, (*row, bytes.fromhex("".join(manifest.domain_keys))))
    except (sqlite3.Error, RepositoryUnavailable) as error:
        raise _not_recorded(error) from None


async def _record_in(repository: str, manifest: Manifest) -> None:
    values = (
        bytes.fromhex(manifest.id),
        manifest.taken,
        manifest.version,
        bytes.fromhex("".join(manifest.domain_keys)),
    )
    try:
        async with opened(repository) as database:
            await database.write(lambda transaction: transaction.execute(_RECORD, values))
    except RepositoryUnavailable as error:
        raise _not_recorded(error) from None


def _record_for_continuous_backup(data: Path, record: state_files.FullBackupRecord) -> None:
    try:
        continuous_files.write_state_file(data, state_files.LAST_FULL_BACKUP, record)
    except OSError as error:
        raise OperatorError(
            f"the backup is complete, but cannot be recorded in {data / roles.COORDINATOR}: {error.strerror}",
            "check that disk, and take another one",
        ) from None


def _not_recorded(error: Exception) -> OperatorError:
    return OperatorError(
        f"the backup is complete, but cannot be recorded in the database: {error}", "take another one later"
    )


def _copy(data: Path, domain: str, copy: Path, *, root_slots: bool) -> int:
    """Copy a consistent snapshot of the data to a new directory; return the time when the copy began.

    If the domain changes meanwhile, everything is copied again, because records might be under a domain key that the
    copied documents do not list as usable.
    """
    _await_documents(data, domain)
    for _ in range(_ATTEMPTS):
        begun, documents = system.HostClock().now(), _contents((data / DOMAIN).resolve())
        copy.mkdir(mode=0o700)
        copy_repository(data, copy / REPOSITORY)
        _trim_journal(copy / REPOSITORY)
        _copy_files(data, copy, root_slots=root_slots)
        _use_copied_repository(DataDirectory(copy))
        if _contents(copy / DOMAIN) == documents:
            return begun
        shutil.rmtree(copy)
    raise OperatorError(
        "the domain keeps changing", "take the backup again when keystead domain status shows no change in progress"
    )


def _await_documents(data: Path, domain: str) -> None:
    """Wait until the domain's documents are as new as the shared database; raises OperatorError on timeout.

    Another host may have written them, and the link copies them to this host.
    """
    repository = repository_of(data)
    if not is_url(repository):
        return
    try:
        newest = asyncio.run(_newest_version(repository))
    except RepositoryUnavailable as error:
        raise _not_copied(display_name(repository), error) from None
    for _ in range(_PATIENCE):
        if prove_domain(data, domain).version >= newest:
            return
        time.sleep(1)
    raise OperatorError(
        f"the documents in {data / DOMAIN} are older than version {newest} of the domain",
        "check the link of this host and the coordinator",
    )


async def _newest_version(repository: str) -> int:
    async with opened(repository) as database:
        ((version,),) = await database.fetch(_NEWEST_VERSION, (InstallationStage.INSTALLED,))
        return int(version)


def copy_repository(data: Path, target: Path) -> None:
    """Copy a data directory's repository, whether SQLite or PostgreSQL, to a SQLite file.

    Raises OperatorError if it cannot be read, and OSError if the copy cannot be written.
    """
    repository = repository_of(data)
    if not is_url(repository):
        _copy_database(Path(repository), target)
        return
    from keystead.persistence.copying import copy_to_sqlite  # noqa: PLC0415 - takes 70 ms to load

    write_new(target, b"")  # created first, because SQLite would make it readable for others
    try:
        asyncio.run(copy_to_sqlite(repository, target))
    except RepositoryUnavailable as error:
        raise _not_copied(display_name(repository), error) from None


def _trim_journal(repository: Path) -> None:
    try:
        continuous_files.trim_journal(repository)
    except sqlite3.Error as error:
        if error.sqlite_errorname in _NOT_WRITTEN:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)) from None
        raise OperatorError(f"the copy of the database is damaged: {error}", "check the disk") from None


def _use_copied_repository(directory: DataDirectory) -> None:
    """Point the copied installation at its copied database, since the original may still be in use elsewhere."""
    installation = directory.installation()
    if installation is not None and installation.repository is not None:
        directory.replace_installation(replace(installation, repository=None))


def _copy_database(source: Path, target: Path) -> None:
    """Copy the database; raises OperatorError if it cannot be read, OSError if the copy cannot be written."""
    write_new(target, b"")  # created first, because SQLite would make it readable for others
    try:
        with closing(sqlite.connect_to_read(source)) as reading, closing(sqlite3.connect(target)) as writing:
            reading.backup(writing)
            # Then the copy needs no log file beside it.
            writing.execute("PRAGMA journal_mode = DELETE")
    except sqlite3.Error as error:
        if error.sqlite_errorname in _NOT_WRITTEN:  # only the copy is written
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)) from None
        raise _not_copied(source, error) from None
    except RepositoryUnavailable as error:
        raise _not_copied(source, error) from None


def _not_copied(source: Path | str, error: Exception) -> OperatorError:
    return OperatorError(f"cannot copy the database {source}: {error}", "check its permissions, and keystead status")


def _copy_files(data: Path, copy: Path, *, root_slots: bool) -> None:
    entries = [path for path in sorted(data.iterdir()) if _is_kept(path)]
    for path in sorted(entries, key=lambda entry: entry.name == str(DOMAIN)):  # the domain's documents last
        require_trusted_link(path)
        if path.is_dir():
            _copy_directory(path.resolve(), copy / path.name, root_slots=root_slots)
        else:
            write_new(copy / path.name, read_regular(path))


def _is_kept(path: Path) -> bool:
    return not (path.name in _LEFT_OUT or path.name.startswith(str(REPOSITORY)) or path.name.endswith(".new"))


def _copy_directory(source: Path, target: Path, *, root_slots: bool) -> None:
    """Copy a consistent snapshot of a service's directory: a module replaces its file and root slot together."""
    for _ in range(_ATTEMPTS):
        before = _contents(source)
        if before == _contents(source):
            break
    else:
        raise OperatorError(f"{source} keeps changing", "take the backup again")
    for path, content in before.items():
        if root_slots or not path.match(roles.ROOT_SLOT_FILES):
            (target / path).parent.mkdir(parents=True, exist_ok=True)
            write_new(target / path, content)


def _contents(directory: Path) -> dict[Path, bytes]:
    """Return the content of the files to back up, by relative path.

    Each file is opened relative to the directory in which it was found. Otherwise the service that owns the directory
    could swap it for a symlink to something that only root can read.
    """
    try:
        return {
            Path(parent, name).relative_to(directory): read_regular(Path(parent, name), folder)
            for parent, _, names, folder in os.fwalk(directory)
            for name in sorted(names)
            if _is_copied(Path(parent, name))
        }
    except FileNotFoundError:
        return {}


def _files(directory: Path) -> list[Path]:
    return sorted(path for path in directory.rglob("*") if _is_copied(path))


def _is_copied(path: Path) -> bool:
    """Return whether to back up a file. Audit trails are excluded: they change constantly and are archived."""
    folder = path.parent.name
    is_trail = folder == role_configuration.AUDIT or folder.startswith(role_configuration.IDENTITY_TRAIL)
    is_left_out = is_trail or path.name.endswith(".new") or path.name == own_database.CLIENT_CERTIFICATE
    is_left_out = is_left_out or path.name in state_files.HOST_ONLY_FILES
    # The copy of the journal is newer than the copy of the database, and would be evidence of a loss after a restore.
    return path.is_file() and not is_left_out and folder != journal_copy.FOLDER
