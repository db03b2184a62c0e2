"""``keystead backup fetch``: puts the current records of missing or rolled-back keys back from the backups."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from keystead.admin.backup.common import advice, survey
from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.common.volume_target import open_target_of_pods
from keystead.admin.backup.restore.drill import require_own_target
from keystead.admin.backup.restore.unpacking import Unpacker
from keystead.admin.cluster.pod_directory import Directory, call_at
from keystead.backup.full import create, recovery_keys
from keystead.backup.full.scratch import create_scratch
from keystead.backup.state import continuous_files
from keystead.backup.state.plan import read_bucket_certificates
from keystead.backup.state.state_files import S3Settings
from keystead.core import current_records, journal
from keystead.core.backup.key_records import WholeKey, rebuild_records
from keystead.core.current_records import NO_RECORD, Fingerprint
from keystead.core.domain_key_rotation.unreadable_keys import report_unreadable_keys
from keystead.errors import ForbiddenError, NotFoundError, PeerUnavailable, RepositoryError, UnreachableError
from keystead.host import service_names
from keystead.host.advice import is_cluster_selected
from keystead.host.data_directory import locate_repository
from keystead.identifiers import KeyId
from keystead.output.coverage import Coverage, Unread
from keystead.output.formatting import format_command
from keystead.output.result import Dialog, Remark, Result
from keystead.persistence.database import Database
from keystead.persistence.engines import sqlite
from keystead.persistence.engines.engine import is_postgresql_url, open_database_context
from keystead.persistence.history import key_index, lost_changes, rolled_back_keys
from keystead.persistence.history.journal import SqlJournal, contains_checkpoint
from keystead.persistence.history.journal_copy import build_copy_path
from keystead.persistence.keys import key_copies
from keystead.primitives import age
from keystead.primitives.process_hardening import disable_memory_dumps


class _OutdatedKey(NamedTuple):
    stored: Fingerprint
    current: tuple[Fingerprint, ...]
    """Oldest first."""


class _Search(NamedTuple):
    records: dict[KeyId, WholeKey]
    coverage: Coverage


def fetch_keys(
    data: Directory, names: Sequence[str], source: ReplayOptions | None, recovery_key: Path, dialog: Dialog
) -> Result:
    """Put these keys back, or else all that a coordinator has blocked; raises OperatorError."""
    domain = call_at(data, create.require_installation).domain
    with ExitStack() as stack:
        if source is None:
            source = stack.enter_context(_open_own_target(data))
        identity = recovery_keys.read_recovery_key(recovery_key)
        key_ids = [KeyId(name.rpartition(":key/")[2]) for name in names]
        outdated = call_at(data, _list_outdated_keys, domain, key_ids)
        with _explain_database_errors():
            records, coverage = _search_backups(source, identity, domain, outdated, dialog)
    found, warnings = call_at(data, _store_readable_keys, domain, records, outdated)
    missing = sorted(outdated.keys() - found)
    report = {"fetched": sorted(found), "not_found": missing, "coverage": coverage}
    lines = [f"put back: key {key_id}" for key_id in sorted(found)]
    headlines = [] if outdated else [Remark("nothing to fetch: no such key is missing or rolled back")]
    with ResultBuilder(dialog) as builder:
        builder.add(Result(report=report, headlines=headlines, lines=lines, remarks=warnings))
        if found:
            builder.add_remarks(call_at(data, _renew_backups))
        if missing:
            builder.add_remarks(coverage.list_remarks())
            raise _explain_missing_keys(missing, source.target, coverage)
    return replace(builder.result, changed=bool(found))


def _explain_missing_keys(missing: Sequence[KeyId], target: str, coverage: Coverage) -> NotFoundError:
    lack = f"has no usable current record of key {', '.join(missing)}"
    if coverage.unread:
        return NotFoundError(
            f"the part of {target} that was searched {lack}",
            "search the rest as described above, or another copy of the target with --from",
        )
    return NotFoundError(
        f"{target} {lack}",
        f"try another target with --from, or give up with {format_command('repository', 'accept-loss')}",
    )


def _open_own_target(data: Directory) -> AbstractContextManager[ReplayOptions]:
    if isinstance(data, Path):
        return nullcontext(require_own_target(data))
    return open_target_of_pods(data.cluster, *call_at(data, _describe_own_target))


def _describe_own_target(data: Path) -> tuple[str, S3Settings | None, str | None]:
    own = require_own_target(data)
    return own.target, own.s3, read_bucket_certificates(own.s3)


@contextmanager
def _explain_database_errors() -> Iterator[None]:
    try:
        yield
    except RepositoryError as error:
        raise UnreachableError(f"cannot fetch the keys: {error}", "run this command again") from None


def _list_outdated_keys(data: Path, domain: str, key_ids: Sequence[KeyId]) -> dict[KeyId, _OutdatedKey]:
    with _explain_database_errors():
        return asyncio.run(_find_outdated_keys(data, domain, key_ids))


def _store_readable_keys(
    data: Path, domain: str, records: Mapping[KeyId, WholeKey], outdated: Mapping[KeyId, _OutdatedKey]
) -> tuple[list[KeyId], list[Remark]]:
    with _explain_database_errors():
        readable, warnings = _select_readable(records, data, domain)
        asyncio.run(_put_back(data, readable, outdated))
    return list(readable), warnings


async def _find_outdated_keys(data: Path, domain: str, key_ids: Sequence[KeyId]) -> dict[KeyId, _OutdatedKey]:
    async with open_database_context(locate_repository(data)) as database:
        if await lost_changes.summarize_losses(database):
            raise ForbiddenError(
                "the whole database has gone back in time", f"follow {format_command('status', data=data)}"
            )
        key_ids = key_ids or await rolled_back_keys.list_keys(database)
        # These are read first: a key that changes afterwards is then either current, or fails to be replaced.
        stored = {key_id: await rolled_back_keys.read_fingerprints(database, key_id, key_id, 1) for key_id in key_ids}
        current = await _read_current_records(data, domain, key_ids, database) if key_ids else {}
    if unknown := [key_id for key_id in key_ids if not current[key_id]]:
        raise NotFoundError(
            f"this host's coordinator has no record of a key with the ID {', '.join(unknown)}",
            f"check the ID with {format_command('repository', 'losses', data=data)}, or run this on another host",
        )
    keys = {key_id: _OutdatedKey(stored[key_id].get(key_id, NO_RECORD), current[key_id]) for key_id in key_ids}
    return {key_id: key for key_id, key in keys.items() if key.stored not in key.current}


async def _read_current_records(
    data: Path, domain: str, key_ids: Sequence[KeyId], database: Database
) -> dict[KeyId, tuple[Fingerprint, ...]]:
    operator_key = data / service_names.locate_operator_key(service_names.COORDINATOR_SERVICE)
    file = build_copy_path(operator_key, domain).with_suffix(key_index.INDEX_SUFFIX)
    progress, current = key_index.read_current_records(file, key_ids)
    changes = SqlJournal(database)
    newest = await changes.read_newest()
    # An outdated index would bring back a key that was shredded or revoked since.
    if (
        not progress
        or not newest
        or progress.epoch != newest.epoch
        or not await contains_checkpoint(database, progress)
    ):
        raise ForbiddenError(
            "the coordinator's index of current records is not up to date", "start Keystead, and try again"
        )
    async for content in changes.read_changes_after(progress.position):
        for replacement in current_records.list_replacements(content):
            if replacement.key_id in current:
                current[replacement.key_id] = current_records.apply_replacement(
                    current[replacement.key_id], replacement
                )
    return current


def _search_backups(
    source: ReplayOptions, identity: age.Identity, domain: str, outdated: Mapping[KeyId, _OutdatedKey], dialog: Dialog
) -> _Search:
    """Return the latest current record that the target has of each key."""
    subject = f"the backups in {source.target}"
    if not outdated:
        return _Search({}, Coverage(subject))
    disable_memory_dumps()
    try:
        found = survey.survey_target(source, identity, dialog)
    except (OSError, PeerUnavailable) as error:
        raise survey.build_target_error(source.target, error) from None
    streams = [stream for stream in found.streams if stream.newest.domain == domain]
    if not streams:
        raise ForbiddenError(
            f"the recovery key opens no backup of this region in {source.target}", "use another recovery key or target"
        )
    states: dict[Fingerprint, WholeKey] = {}
    unpacker = Unpacker(source, identity, create_scratch, ExitStack(), dialog)
    searched = []
    for path, rebuilt in _rebuild_from_each_backup(unpacker, streams, list(outdated)):
        states = rebuilt | states
        if path not in unpacker.damaged:
            searched.append(path)
        if all(key.current[-1] in states for key in outdated.values()):
            break
    records = {key_id: states[record] for key_id, key in outdated.items() for record in key.current if record in states}
    return _Search(records, Coverage(subject, searched, list(_list_unread_places(found, domain, unpacker))))


def _list_unread_places(found: survey.Survey, domain: str, unpacker: Unpacker) -> Iterator[Unread]:
    advice = "try the current recovery key and any earlier one, or make that place readable"
    for name, directory in found.closed.items():
        if not directory.belongs_to_other_domain(domain):
            yield Unread(f"{name} {directory.reason}", advice)
    foreign = {stream.id for stream in found.streams if stream.newest.domain != domain}
    for path, reason in found.rejected.items():
        if path.rpartition("/")[0] not in {*found.closed, *foreign}:
            yield Unread(f"{path} does not open: {reason}", advice)
    for path, reason in (unpacker.damaged | unpacker.unread_segments).items():
        yield Unread(f"{path} cannot be used: {reason}", "make it readable, or look for an intact copy")


def _rebuild_from_each_backup(
    unpacker: Unpacker, streams: Sequence[survey.Stream], key_ids: Sequence[KeyId]
) -> Iterator[tuple[str, dict[Fingerprint, WholeKey]]]:
    for stream in sorted(streams, key=lambda stream: -stream.end_time):
        changes: dict[KeyId, list[bytes]] = {key_id: [] for key_id in key_ids}
        for content in (content for _, entry in unpacker.read_entries(stream) for content in entry.changes):
            for key_id in changes.keys() & {key.key_id for key in journal.list_key_changes(content)}:
                changes[key_id].append(content)
        for backup in stream.backups:
            unpacker.dialog.report_progress(f"searching {backup.path}")
            stored = _read_keys(unpacker, backup, key_ids)
            rebuilt: dict[Fingerprint, WholeKey] = {}
            for key_id in key_ids:
                rebuilt |= rebuild_records(key_id, stored.get(key_id), changes[key_id])
            yield backup.path, rebuilt


def _read_keys(
    unpacker: Unpacker, backup: survey.FoundBackup, key_ids: Sequence[KeyId]
) -> dict[KeyId, WholeKey | None]:
    with create_scratch() as scratch:
        if unpacker.unpack(backup, scratch) is None:
            return {}
        with sqlite.open_read_only(scratch.database) as connection:
            return {key_id: key_copies.read_key(connection, key_id) for key_id in key_ids}


def _select_readable(
    found: Mapping[KeyId, WholeKey], data: Path, domain: str
) -> tuple[dict[KeyId, WholeKey], list[Remark]]:
    """Leave out records whose domain key was dropped, because the outdated ones may still open."""
    state = create.verify_domain(data, domain)
    held = create.list_held_domain_keys(data, state)
    readable = {key_id: whole for key_id, whole in found.items() if whole.key.head_domain_key in held}
    dropped = sorted(found.keys() - readable.keys())
    warnings = [Remark(f"the current record of key {key} is under a domain key that was dropped") for key in dropped]
    needed = [entry.key.head_domain_key for entry in readable.values()]
    for problem, next_step in report_unreadable_keys(needed, state, format_command):
        warnings.append(Remark(f"{problem}; to use them: {next_step}"))
    return readable, warnings


async def _put_back(data: Path, found: Mapping[KeyId, WholeKey], outdated: Mapping[KeyId, _OutdatedKey]) -> None:
    async with open_database_context(locate_repository(data)) as database:
        for key_id, whole in found.items():
            await database.write(partial(key_copies.put_key_back, whole, outdated[key_id].stored))
        await rolled_back_keys.release_keys(database, list(found))


def _renew_backups(data: Path) -> list[Remark]:
    """Order a full backup, because later changes of the keys do not fit one that has their outdated rows."""
    if continuous_files.read_policy(data) is None:
        return [Remark(f"next: take a full backup: {advice.suggest_proved_backup(data)}")]
    continuous_files.request_full_backup(data)
    if is_postgresql_url(locate_repository(data)) and not is_cluster_selected():
        return [Remark(f"on any other host that takes backups, run {format_command('backup', 'now', data=data)}")]
    return []
