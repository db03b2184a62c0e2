"""Collects what a host's files, its database and its target say about recovery keys, and records their removal.

All of it is ``Evidence``: a reason to refuse a key, and never a source of one.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from pathlib import Path

from keystead.admin.backup.common import regions, unfinished_change
from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.common.survey import Survey, survey_target
from keystead.admin.backup.common.time_limit import call_in_time
from keystead.admin.backup.common.unreadable import find_signs_of_replaced_key
from keystead.admin.backup.settings import notices
from keystead.backup.full import recovery_keys
from keystead.backup.full.create import require_installation
from keystead.backup.state import continuous_files
from keystead.backup.state.known_keys import list_known_fingerprints
from keystead.backup.state.state_files import SETTINGS_FILE, BackupSettings
from keystead.backup.target.locations import open_target
from keystead.core.backup.recipients import Evidence, Trial
from keystead.core.backup.stream_reports import list_current_reports
from keystead.errors import OperatorError, PeerUnavailable, RepositoryError, UnreachableError
from keystead.host.data_directory import find_shared_services_directory, locate_repository
from keystead.host.system import HostClock
from keystead.output.result import Dialog
from keystead.persistence.database import Database
from keystead.persistence.domain.backups import read_last_test
from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.stores import drill_log, recovery_key_dates
from keystead.persistence.stores.stream_reports import read_stream_reports
from keystead.primitives import age


def collect_evidence(data: Path, trials: Collection[Trial] = ()) -> Evidence:
    """Return the evidence about a host's recovery keys; raises OperatorError, OSError."""
    directories = {data, find_shared_services_directory(data), *regions.list_further_regions(data)}
    known = set(unfinished_change.list_former_recipients(data)).union(*map(list_known_fingerprints, directories))

    async def read(database: Database) -> Evidence:
        streams = await read_stream_reports(database)
        copies = await drill_log.read_backups_of_all_jobs(database)
        current = list_current_reports(streams, HostClock().now())
        return Evidence(
            has_key=bool(known) or await read_last_test(database) is not None,
            known=frozenset(known),
            used=frozenset().union(*(copy.recipients for copy in copies), *(stream.recipients for stream in streams)),
            replaced=frozenset(await drill_log.read_replaced_keys(database)),
            on_all_hosts=frozenset().union(*(stream.recipients for stream in current)) if current[1:] else None,
            trials=tuple(trials),
        )

    return _use_database(data, read)


def try_key(data: Path, identity: age.Identity | None, target: ReplayOptions, dialog: Dialog) -> list[Trial]:
    """Try a recovery key on the stored backups, unless the host already encrypts for it.

    The host's own records are not enough: after a restore from an earlier backup, it lacks the later ones.
    """
    own = recovery_keys.read_record(data).fingerprints
    if identity is None or recovery_keys.compute_fingerprint(identity.recipient) in own:
        return []
    domain, trials = require_installation(data).domain, []
    for source in _list_sources(data, target):
        survey = _try_to_survey(source, identity, dialog)
        is_outdated = any(find_signs_of_replaced_key(survey, domain))
        trials.append(Trial(source.target, bool(survey.streams), bool(survey.rejected), is_outdated))
    return trials


def _list_sources(data: Path, target: ReplayOptions) -> list[ReplayOptions]:
    """Return a new target, and the one that the host last used or was restored from, which has its earlier backups."""
    choices = continuous_files.read_own_notices(data).choices
    if choices is None or choices.target in {"", target.absolute_target}:
        return [target]
    settings = continuous_files.read_state_file(data, SETTINGS_FILE, BackupSettings)
    s3 = target.s3 if settings is None else settings.s3
    return [target, ReplayOptions(choices.target, s3 if "://" in choices.target else None)]


def _try_to_survey(target: ReplayOptions, identity: age.Identity, dialog: Dialog) -> Survey:
    # The next step reports an unusable target, and operators must be able to leave one that hangs.
    with suppress(OSError, OperatorError, PeerUnavailable):
        call_in_time(open_target(target.target, target.s3, "").list_children)
        return survey_target(target, identity, dialog)
    return Survey()


def list_replaced_keys(data: Path) -> set[str]:
    """Return the recorded fingerprints, and those whose removal a revert has left unrecorded."""
    own = recovery_keys.read_record(data).fingerprints
    settings = continuous_files.read_state_file(data, SETTINGS_FILE, BackupSettings)
    is_copy = continuous_files.read_foreign_origin(data) is not None  # which must not read the original's target
    newer = None if is_copy else notices.find_newer_notice(data, settings)
    current = own if newer is None or not newer.choices.recipients else newer.choices.recipients
    return list_predecessors_of(data, current).union(set(own).difference(current))


def list_predecessors_of(data: Path, current: Collection[str]) -> set[str]:
    """Return the recorded fingerprints, and those of the kept backups that are not among the ``current`` ones."""
    catalog = continuous_files.read_catalog(data)
    used = {key for entry in catalog.entries for key in entry.recipients} if catalog and current else set()
    return _use_database(data, drill_log.read_replaced_keys).union(used.difference(current))


def record_change(data: Path, *, removed: Collection[str], trusted: Collection[str]) -> None:
    """Record the fingerprints that an operator has just removed, or given as recipients; raises UnreachableError."""
    if removed or not _use_database(data, drill_log.read_replaced_keys).isdisjoint(trusted):
        _use_database(data, lambda database: drill_log.update_replaced_keys(database, removed, trusted))


def record_dates(data: Path, dates: Mapping[str, int]) -> None:
    """Keep the creation times of recipients, so that their later removal does not look like a theft."""
    _use_database(data, lambda database: recovery_key_dates.write_dates(database, dates))


def _use_database[T](data: Path, action: Callable[[Database], Awaitable[T]]) -> T:
    try:
        return run_on_database(locate_repository(data), action)
    except RepositoryError as error:
        raise UnreachableError(
            f"cannot use the database: {error}", "check that it is reachable, and try again"
        ) from None
