"""``keystead backup`` and ``keystead restore``."""

import asyncio
import sqlite3
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from datetime import UTC, datetime
from pathlib import Path, PurePosixPath
from tempfile import TemporaryDirectory
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.archive import Manifest, unpack
from keystead.admin.backup.replay import ChangeSource, ReplayReport, replay_changes
from keystead.admin.backup.taking import copy_repository, needed_domain_keys, prove_domain, take
from keystead.admin.console import command, date, start_command
from keystead.core import journal
from keystead.core.domain.state import DomainState, MemberRole, SlotKind
from keystead.core.domain_key_rotation.closed import closed_keys
from keystead.errors import ForbiddenError, OperatorError, RepositoryUnavailable, UsageError
from keystead.host import roles
from keystead.host.data_directory import DOMAIN, OBJECT_STORE, REGIONS, REPOSITORY, DataDirectory, repository_of
from keystead.host.folders import follow, private
from keystead.host.system import HostClock
from keystead.host.terminal import Exit, print_message, show, show_json
from keystead.persistence.engine import is_url, opened
from keystead.persistence.journal import SqlJournal
from keystead.persistence.journal_pending import has_journal
from keystead.persistence.schema import SqlLevelRepository
from keystead.persistence.sqlite import connect_to_read, merge_log, require_own_schema
from keystead.services.coordinator.continuous_backup import state_files

_PUBLIC: Final = 0o644
_NAME: Final = "keystead-%Y%m%dT%H%M%SZ.backup"
"""``strftime`` format for the name of a backup that is written to a directory."""
_NAMED: Final = "keystead-[0-9]*T[0-9]*Z.backup"
_MOST_NAMED: Final = 100
"""Further lost keys are only counted."""
_LOST_KEYS: Final = """
    SELECT 'key ' || key_id FROM main.keys WHERE key_id NOT IN (SELECT key_id FROM backup.keys)
    UNION
    SELECT 'newer key material of key ' || key_id FROM main.key_tokens AS token
    WHERE key_id IN (SELECT key_id FROM backup.keys) AND NOT EXISTS (
        SELECT 1 FROM backup.key_tokens AS kept WHERE kept.key_id = token.key_id AND kept.version = token.version
    )
    ORDER BY 1
"""
"""Compares ids and versions only: a rewrap under another domain key changes the stored bytes, but not the key."""
_SLOTS = (
    "the backup has no root slots: before you start, copy each module's root-slot files next to its module.sealed, or "
    "if they are lost, use a recovery member: keystead recovery begin"
)
_ACTS = (
    "the backup contains unencrypted access and operator keys: anyone who has it can act as the root user, an "
    "operator or a service of this installation"
)
_OBJECTS: Final = "see docs/how-to/store-objects.md"
_CONTINUOUS_IS_OFF: Final = "continuous backup is off on the restored host: enable it again once the host is running"
_SERVICES: Final = (roles.COORDINATOR, roles.AUTHENTICATION, roles.CRYPTOGRAPHY)
_ELSEWHERE = (
    "the backup is not enough to start Keystead: the files of these services are not in this directory: {roles}. "
    "Keep copies of them: see docs/how-to/kubernetes.md"
)
_IN_CLEAR = (
    "the backup contains unencrypted root slots: anyone who has it can decrypt every key. "
    "Protect it as you protect the modules"
)
_IN_DEVICE = (
    "after a restore, {name} starts only with its hardware security module, and only if no domain key was dropped since"
)
_NOWHERE = (
    "the backup cannot be used alone: the root secrets of all modules exist only in memory. Once the modules have "
    "stopped, only a recovery member can decrypt keys: see keystead recovery --help"
)


class BackupSummary(msgspec.Struct, frozen=True):
    """The manifest and domain of a backup, and what a restore would lose."""

    manifest: Manifest
    state: DomainState
    lost: tuple[str, ...] = ()
    changes: ReplayReport | None = None
    """What a continuous backup added. ``state`` and ``lost`` then describe the result."""


def inspect_backup(archive: Path) -> BackupSummary:
    """Verify a whole backup, and return its summary; raises OperatorError."""
    with _unpacked(archive, archive.absolute().parent) as (_, summary):
        return summary


def preview_restore(
    archive: Path, data: Path, against: Path | None, source: ChangeSource | None = None
) -> BackupSummary:
    """Verify a backup, and find what a restore would lose; raises OperatorError.

    ``against`` is the data directory that the backup would replace, or a copy of it. ``source`` has later changes.
    """
    room = next(parent for parent in data.absolute().parents if parent.is_dir())
    with _unpacked(archive, room) as (copy, summary):
        return _complete_summary(copy, summary, against, source)


def _complete_summary(
    copy: Path, summary: BackupSummary, against: Path | None, source: ChangeSource | None
) -> BackupSummary:
    """Apply later changes to an unpacked backup, and determine what a restore would lose; raises OperatorError."""
    reached = summary.manifest
    if source is not None:
        changes, state = replay_changes(copy, reached, source), prove_domain(copy, reached.domain)
        reached = replace(reached, version=state.version, domain_keys=needed_domain_keys(copy, state))
        summary = BackupSummary(replace(reached, version=summary.manifest.version), state, changes=changes)
    if against is None:
        return summary
    return replace(summary, lost=(*find_losses(reached, against), *_lost_keys(copy, against)))


def restore(archive: Path, data: Path, against: Path | None, source: ChangeSource | None = None) -> BackupSummary:
    """Restore a backup atomically to a new or empty directory; raises OperatorError.

    ``against`` and ``source`` are as for ``preview_restore``.
    """
    try:
        if data.exists() and (not data.is_dir() or any(data.iterdir())):
            raise ForbiddenError(f"{data} is not empty", "choose an empty directory with --data")
        data.parent.mkdir(parents=True, exist_ok=True)
        folder = private(data.parent)
        with _unpacked(archive, folder) as (restored, unpacked):
            summary = unpacked
            if source is not None:
                summary = _complete_summary(restored, unpacked, against, source)
            elif against is not None:
                find_losses(summary.manifest, against)
            _start_epoch(restored / REPOSITORY)
            for path in (restored / DOMAIN).iterdir():
                path.chmod(_PUBLIC)
            restored.rename(folder / data.name)
            return summary
    except OSError as error:
        raise OperatorError(f"cannot create {data}: {error.strerror}", "choose another directory with --data") from None


def _start_epoch(repository: Path) -> None:
    """Start a new epoch, so that hosts do not report the changes since the backup as lost; raises OperatorError."""

    async def start() -> None:
        async with opened(str(repository)) as database:
            if await has_journal(database) and await SqlLevelRepository(database).level() >= journal.FORMAT_LEVEL:
                await SqlJournal(database).start_epoch(HostClock().now())

    try:
        asyncio.run(start())
        merge_log(repository)
    except RepositoryUnavailable as error:
        raise OperatorError(f"cannot write the restored database: {error}", "check the free space") from None


@contextmanager
def _unpacked(archive: Path, room: Path) -> Iterator[tuple[Path, BackupSummary]]:
    """Unpack and verify a backup in a temporary directory that other users cannot write to."""
    folder = private(room)
    with ExitStack() as stack:
        try:
            restored = Path(stack.enter_context(TemporaryDirectory(prefix=".keystead-", dir=folder))) / "data"
            restored.mkdir(mode=0o700)
            manifest = unpack(archive, restored)
        except OSError as error:
            raise OperatorError(
                f"cannot unpack {archive} in {room}: {error.strerror}",
                "use a writable directory with at least as much free space as the size of the backup",
            ) from None
        yield restored, _summarize(manifest, restored)


def find_losses(manifest: Manifest, against: Path) -> list[str]:
    """Return what the replaced directory has and the backup lacks; raises OperatorError if the backup is unusable."""
    state = prove_domain(against, manifest.domain)
    if state.version < manifest.version:
        raise ForbiddenError(f"{against} is older than the backup", "specify the newest data directory with --against")
    alive = {entry.id.hex() for entry in state.domain_keys}
    if gone := [key for key in manifest.domain_keys if key not in alive]:
        raise ForbiddenError(
            f"the backup needs domain keys that have been dropped since: {', '.join(key[:16] for key in gone)}",
            "use a newer backup: what is encrypted under these keys must stay unreadable",
        )
    versions = range(manifest.version + 1, state.version + 1)
    return [
        *(f"version {version} of the domain" for version in versions),
        *(f"the region {region}, which has a backup of its own" for region in DataDirectory(against).further_regions()),
    ]


def _summarize(manifest: Manifest, directory: Path) -> BackupSummary:
    """Verify the domain of an unpacked backup, and the domain keys that its records need; raises OperatorError."""
    state = prove_domain(directory, manifest.domain)
    keys = needed_domain_keys(directory, state)
    if state.version != manifest.version or not set(keys) <= set(manifest.domain_keys):
        raise ForbiddenError("the backup does not match its manifest", "use another backup")
    return BackupSummary(msgspec.structs.replace(manifest, domain_keys=keys), state)


def _lost_keys(copy: Path, against: Path) -> list[str]:
    """Return the keys and key material that only the replaced directory has; raises OperatorError."""
    backup = f"{(copy / REPOSITORY).as_uri()}?mode=ro"
    try:
        with TemporaryDirectory() as room:
            repository = against / REPOSITORY
            if is_url(repository_of(against)):
                repository = Path(room) / REPOSITORY
                copy_repository(against, repository)
            with closing(connect_to_read(repository)) as connection:
                require_own_schema(connection)
                connection.execute("ATTACH ? AS backup", (backup,))
                found = connection.execute(_LOST_KEYS)
                named = [loss for (loss,) in found.fetchmany(_MOST_NAMED)]
                more = sum(1 for _ in found)
    except (sqlite3.Error, RepositoryUnavailable) as error:
        raise OperatorError(
            f"cannot read the keys in {against}: {error}", "omit --against, or specify a complete copy of the directory"
        ) from None
    return [*named, f"{more} more keys"] if more else named


def take_backup(data: Path, to: Path, *, keep: int | None = None, root_slots: bool, as_json: bool) -> int:
    """Create and verify a backup at the file or directory ``to``. In a directory, retain the ``keep`` newest."""
    if keep is not None and not to.is_dir():
        raise UsageError(f"{to} is not a directory", "omit --keep, or specify a backup directory with --to")
    target = to / f"{datetime.fromtimestamp(HostClock().now() / 1000, UTC):{_NAME}}" if to.is_dir() else to
    manifest, state = take(data.resolve(), target.absolute(), root_slots=root_slots)
    _show(manifest, as_json=as_json)
    print_message(f"written and verified: {target}")
    if objection := follow(target.absolute().parent).objection:
        print_message(f"its directory {objection}, so others can delete or replace it: copy it to a private directory")
    _print_retired(manifest, state)
    elsewhere = [role for role in _SERVICES if not any(one.path.startswith(f"{role}/") for one in manifest.files)]
    print_message(_ELSEWHERE.format(roles=", ".join(elsewhere)) if elsewhere else _ACTS)
    if (data / OBJECT_STORE).is_dir():
        print_message(f"the backup does not contain stored objects, which are in {data / OBJECT_STORE}; {_OBJECTS}")
    for region in DataDirectory(data).further_regions():
        following = command("backup", "--to", "FILE", data=data / REGIONS / region)
        print_message(f"the backup does not contain the region {region}; next: {following}")
    _print_slots(state, _IN_CLEAR if root_slots else "")
    for old in sorted(to.glob(_NAMED))[:-keep] if keep is not None else ():
        old.unlink()
        print_message(f"deleted: {old}")
    return Exit.DONE


def verify_backup(archive: Path, *, as_json: bool) -> int:
    """Verify a backup."""
    summary = inspect_backup(archive)
    _show(summary.manifest, as_json=as_json)
    _print_retired(summary.manifest, summary.state)
    _print_slots(summary.state, "")
    return Exit.DONE


def restore_backup(archive: Path, data: Path, against: Path | None, *, dry_run: bool, as_json: bool) -> int:
    """Restore a backup, or only show what that would lose."""
    summary = preview_restore(archive, data, None if against is None else against.resolve())
    _show(summary.manifest, as_json=as_json)
    print_message(f"a restore loses all keys and changes since {date(summary.manifest.taken)}")
    for loss in summary.lost:
        print_message(f"a restore loses {loss}")
    _print_retired(summary.manifest, summary.state)
    _print_slots(summary.state, "" if summary.manifest.root_slots else _SLOTS)
    if not dry_run:
        restore(archive, data.absolute(), against)
        stored = (against or Path()) / OBJECT_STORE
        print_message(f"stored objects are not in a backup: copy the directory {stored}, if it exists; {_OBJECTS}")
        if any(PurePosixPath(file.path).name == state_files.START for file in summary.manifest.files):
            print_message(f"{_CONTINUOUS_IS_OFF}. To restore later changes too, use --changes-from")
        print_message(f"restored; next: {start_command(data)}")
    return Exit.DONE


def restore_with_changes(
    archive: Path, data: Path, against: Path | None, source: ChangeSource, *, dry_run: bool, as_json: bool
) -> int:
    """Restore a backup plus the later changes from a continuous backup, or only show how far they reach."""
    # No preview before a real restore: the target would be read twice, and might differ the second time.
    run = preview_restore if dry_run else restore
    summary = run(archive, data.absolute(), None if against is None else against.resolve(), source)
    if as_json:
        show_json(msgspec.structs.asdict(summary.manifest) | {"changes": summary.changes})
    elif summary.changes is not None:
        _show(summary.manifest, as_json=False)
        _show_changes(summary.changes)
    for loss in summary.lost:
        print_message(f"a restore loses {loss}")
    _print_retired(summary.manifest, summary.state)
    _print_slots(summary.state, "" if summary.manifest.root_slots else _SLOTS)
    if not dry_run:
        print_message(f"stored objects are not in a backup; {_OBJECTS}")
        print_message(_CONTINUOUS_IS_OFF)
        print_message(f"restored; next: {start_command(data)}")
    return Exit.DONE


def _show_changes(changes: ReplayReport) -> None:
    show(
        f"keys up to {date(changes.keys_until)} (changes after the backup: {changes.key_changes})",
        f"users and the domain up to {date(changes.users_until)} (domain version {changes.domain_version})",
    )
    if changes.stopped_by is not None:
        show(f"the restore ends before the target does: {changes.stopped_by}")


def _print_retired(manifest: Manifest, state: DomainState) -> None:
    """Explain how to use keys that are under a retired domain key, if the backup contains any."""
    for problem, next_step in closed_keys([bytes.fromhex(key) for key in manifest.domain_keys], state):
        print_message(f"{problem}; to use them, once keystead runs: {next_step}")


def _print_slots(state: DomainState, on_disk: str) -> None:
    """Explain what each module needs to open its files after a restore, and which modules cannot be restored."""
    active = [member for member in state.members if member.role is MemberRole.ACTIVE]
    gone = [member.name for member in active if member.slot is SlotKind.MEMORY]
    if len(gone) == len(active):
        print_message(_NOWHERE)
        return
    if on_disk and any(member.slot is SlotKind.FILE for member in active):
        print_message(on_disk)
    for member in active:
        if member.slot is SlotKind.PKCS11:
            print_message(_IN_DEVICE.format(name=member.name))
    for name in gone:
        removing = command("domain", "request", "remove-module", "--lost", name)
        print_message(f"no backup restores {name}, whose root secret is only in memory; after a restore: {removing}")


def _show(manifest: Manifest, *, as_json: bool) -> None:
    if as_json:
        show_json(manifest)
        return
    keys = ", ".join(key[:16] for key in manifest.domain_keys) or "none"
    show(f"backup of {date(manifest.taken)}, domain version {manifest.version}; needs domain keys {keys}")
