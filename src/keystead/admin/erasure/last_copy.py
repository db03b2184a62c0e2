"""Finds what speaks against an operator's claim that the last copy of an erased key is gone."""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import chdir
from functools import partial
from pathlib import Path
from typing import NamedTuple

from keystead import errors
from keystead.admin.backup.common.time_limit import call_in_time
from keystead.admin.erasure.copies import describe_further_copies
from keystead.backup.state import continuous_files, copy_mark
from keystead.backup.state.drill_facts import DrillFacts
from keystead.backup.state.earlier_backups import read_earlier_backups
from keystead.backup.state.state_files import SETTINGS_FILE, BackupSettings
from keystead.backup.target.listing import list_target
from keystead.backup.target.locations import open_stream, open_target
from keystead.backup.target.targets import BackupTarget, describe_failure
from keystead.core.backup import job_names
from keystead.core.backup.comparison import Comparison, Records, compare_with_target
from keystead.core.backup.last_backups import BackupSecrets
from keystead.core.backup.stream_reports import StreamReport, find_unlisted_streams, is_known_to_follow
from keystead.core.domain.state import DomainState
from keystead.host.advice import format_command
from keystead.host.data_directory import locate_repository
from keystead.host.system import HostClock
from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.stores.drill_log import read_backups_by_directory, read_job_directories
from keystead.persistence.stores.stream_reports import read_stream_reports


class _Target(NamedTuple):
    name: str
    stream_id: str
    """This host's directory in it."""
    open_directory: Callable[[str], BackupTarget]


def list_possible_copies(data: Path, state: DomainState, drop_version: int, completed: int) -> list[str]:
    """Return a line for each backup that may hold a key, and for each place that cannot be checked.

    The key's last domain key was dropped in ``drop_version``, no later than ``completed``. ``data`` is absolute.
    Raises OSError.
    """
    try:
        with chdir(data):  # a database's socket address may be relative to it
            extra_copies = run_on_database(locate_repository(Path()), read_backups_by_directory)
            job_directories = run_on_database(locate_repository(Path()), read_job_directories)
            reports = run_on_database(locate_repository(Path()), read_stream_reports)
            # A backup that is kept for a drill is also in the catalog or among the extra copies, which have its date.
            undated = describe_further_copies(data, state, DrillFacts(), is_target_listed=True)
    except errors.RepositoryError as error:
        return [f"the backups are not known, because the database cannot be read: {error}"]
    lines = [*_check_targets(data, state.domain.hex(), drop_version, reports), *undated]
    # The search for undated copies skips a directory that is offline.
    sources = {backup.target for backup in read_earlier_backups(data) if "://" not in backup.target}
    for directory in sorted({*extra_copies, *job_directories, *sources}):
        lines += _check_directory(directory, extra_copies.get(directory, ()), state.domain.hex(), completed)
    if copy_mark.is_known_copy(data):
        lines.append(f"{copy_mark.describe_copy(data)}, and the original may have the key")
    catalog = continuous_files.read_catalog(data)
    if not (lines or any(extra_copies.values()) or (catalog and catalog.entries)):
        lines.append("this host has no record of any backup, so it is unknown which copies exist")
    return lines


def _check_targets(data: Path, domain: str, drop_version: int, reports: Sequence[StreamReport]) -> Iterator[str]:
    """List the present and all former targets now. Only a file that is recorded as later than the drop passes."""
    catalog = continuous_files.read_catalog(data)
    entries = () if catalog is None else (*catalog.entries, *catalog.uploads)
    later = {entry.path for entry in entries if entry.domain_version >= drop_version}
    if earlier := {entry.path for entry in entries} - later:
        listing = format_command("backup", "list", data=data)
        yield f"this host's automatic backups from before the drop: {len(earlier)} (see {listing})"
    targets, listed_streams = _find_targets(data), set[str]()
    for target in targets:
        try:
            comparison = _list_backups(target, domain)
        except errors.PeerUnavailable as error:
            yield f"{target.name}/{target.stream_id} cannot be listed ({error})"
            continue
        listed_streams.update(comparison.relations)
        others = sorted(comparison.files.keys() - later - earlier)
        if older := [file for file in others if not is_known_to_follow(file, reports, drop_version)]:
            yield f"backups in {target.name} that may be from before the drop: {len(older)}, such as {older[0]}"
    for report in find_unlisted_streams(
        reports, listed_streams, [target.name for target in targets], HostClock().now()
    ):
        yield f"the backups of {report.host} in {report.target} cannot be listed from this host"


def _find_targets(data: Path) -> list[_Target]:
    settings = continuous_files.read_state_file(data, SETTINGS_FILE, BackupSettings)
    targets = {
        place.target: _Target(place.target, place.stream_id, partial(open_target, place.target, None))
        for place in continuous_files.read_own_notices(data).places
    }
    if settings is not None:
        targets[settings.target_id] = _Target(settings.target, settings.place.stream_id, partial(open_stream, settings))
    return list(targets.values())


def _list_backups(target: _Target, domain: str) -> Comparison:
    """Return all backups that may be this domain's; raises PeerUnavailable unless the listing is complete."""
    records = Records(domain=domain, stream_id=target.stream_id)
    try:
        directories, listing_error = call_in_time(list_target, target.open_directory, records, {}, 0)
    except OSError as error:
        raise errors.PeerUnavailable(describe_failure(error)) from None
    except errors.OperatorError:
        raise errors.PeerUnavailable("this host has no usable settings for it") from None
    if failures := list(filter(None, [listing_error, *(directory.error for directory in directories.values())])):
        raise errors.PeerUnavailable(failures[0])
    return compare_with_target(directories, {}, records)


def _check_directory(directory: str, recorded: Sequence[BackupSecrets], domain: str, completed: int) -> Iterator[str]:
    """Date the files by their records and by their names, because a reverted database forgets some."""
    older = {copy.file for copy in recorded if copy.taken <= completed}
    if not directory:  # up to version 0.11, the record of a file did not name it
        yield from (f"the directory of the extra copy {file} is not recorded" for file in sorted(older)[:1])
        return
    try:
        present = call_in_time(os.listdir, directory)
    except OSError, ValueError, errors.PeerUnavailable:
        yield f"{directory} cannot be listed"
        return
    names = {file: job_names.parse_name(file) for file in present if not job_names.is_of_other_domain(file, domain)}
    older.update(file for file, name in names.items() if name is not None and name.time <= completed)
    if found := sorted(older.intersection(present)):
        yield f"extra copies that may be from before the drop: {len(found)}, such as {Path(directory, found[0])}"
