"""The findings of the coordinator's last comparison of its records with the backup target."""

import os
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from keystead.admin.backup.common.bucket_advice import describe_retention_failure
from keystead.admin.backup.common.time_limit import call_in_time
from keystead.admin.common.finding import Finding, Severity
from keystead.backup.state import state_files
from keystead.backup.state.continuous_files import (
    read_catalog,
    read_failure_reason,
    read_other_backups,
    read_own_notices,
    read_policy,
    read_state_file,
    read_target_report,
)
from keystead.backup.state.earlier_backups import read_earlier_backups
from keystead.backup.state.full_files import TargetReport, select_backup_names
from keystead.backup.target.listing import list_files
from keystead.backup.target.locations import open_target
from keystead.backup.target.targets import describe_failure, format_segment_name
from keystead.core.backup.comparison import Relation, Verdict
from keystead.core.backup.drills import Drill
from keystead.errors import PeerUnavailable
from keystead.host.advice import format_command
from keystead.host.system import HostClock
from keystead.output.result import Remark

RIVAL_WARNING_CODES: Final = frozenset({"backup-other-history", "backup-directory-unknown", "backup-stray-file"})
_FIRST_BACKUP_TIMEOUT_MS: Final = 30 * 60_000
_MAX_COMPARISON_AGE_MS: Final = 2 * 3_600_000
_DIVERGENCES: Final = {
    Relation.CONTINUED_PREDECESSOR: "the host that this one replaced has gone on",
    Relation.SUCCESSOR: "a restored or copied host has taken this host's place",
}
_SETTLING_STEP: Final = (
    "stop one of the two for good, move its directory out of the target, and take a backup on the other. To bring its "
    "keys across, restore it elsewhere and re-encrypt their data: "
    "see docs/how-to/disaster-recovery.md#settle-two-histories"
)


def find_rivals(data: Path) -> Iterator[Finding]:
    """Yield a finding for each place that a restore may refuse, or prefer to this host's backups; raises OSError."""
    report, policy = read_target_report(data), read_policy(data)
    if report is None or policy is None:
        return
    for name in _list_stray_files(report, data):
        file = f"{report.target}/{report.stream_id}/{name}"
        what = f"a restore would stop at {file}, or prefer it: it is named like a later file than this host has stored"
        step = "move it out of the target, and keep it: it may have keys that this host lacks"
        yield Finding("backup-stray-file", Severity.WARNING, what, step, separator="; ")
    for stream_id, relation in report.comparison.relations.items():
        directory = report.directories[stream_id]
        place = f"{report.target}/{stream_id}"
        risk = f"{place} may have keys that this host lacks. This host's directory is {report.stream_id}"
        if relation in _DIVERGENCES:
            what = f"{_DIVERGENCES[relation]}: {risk}"
            yield Finding("backup-histories-diverged", Severity.PROBLEM, what, _SETTLING_STEP)
        elif relation is Relation.UNRELATED and directory.last_segment > policy.harmless_streams.get(stream_id, -1):
            what = (
                f"the backup target has backups of another copy of this domain, as after a revert to a snapshot: {risk}"
            )
            step = f"a drill ends this warning if it prefers this host. Otherwise {_SETTLING_STEP}"
            yield Finding("backup-other-history", Severity.WARNING, what, step, separator="; ")
        elif relation is Relation.UNKNOWN and stream_id not in policy.harmless_streams:
            # A new host or region ships segments before its first full backup.
            is_new = abs(report.time - directory.first_seen) < _FIRST_BACKUP_TIMEOUT_MS
            has_unusable_backups = directory.backups and not directory.error and stream_id != "."
            if has_unusable_backups or (directory.last_segment and not is_new):
                what = f"a restore would report a gap, because no readable backup shows whose changes are in {place}"
                drill = format_command(
                    "backup", "drill", "--recovery-key", "FILE", "--backup", report.stream_id, data=data
                )
                step = f"move it out of the target, or if it is another installation's: {drill}"
                yield Finding("backup-directory-unknown", Severity.WARNING, what, step, separator="; ")


def find_listing_problems(data: Path) -> Iterator[Finding]:
    """Yield a problem if the listing with which every restore begins has failed; raises OSError."""
    report = read_target_report(data)
    if report is None:
        return
    errors = {f"{report.target}/{name}": one.error for name, one in report.directories.items() if one.is_unlisted}
    if report.listing_error:
        errors = {report.target: report.listing_error}
    if errors and "://" not in report.target:  # a restore runs as this user, who may see more than the coordinator
        errors = _find_listing_errors(report.target)
    for place, error in list(errors.items())[:1]:
        what = f"a restore would stop, because {place} cannot be listed: {error}"
        step = "repair it or its permissions, or set up backups to another target"
        yield Finding("backup-target-unlisted", Severity.PROBLEM, what, step)


def _find_listing_errors(target: str) -> dict[str, str]:
    try:
        listing = call_in_time(list_files, partial(open_target, target, None))
    except (OSError, PeerUnavailable) as error:
        return {target: describe_failure(error)}
    return {f"{target}/{stream_id}": describe_failure(error) for stream_id, error in listing.errors.items()}


def _list_stray_files(report: TargetReport, data: Path) -> list[str]:
    """Return the files in this host's directory that it has not written, and that a restore takes for the newest."""
    catalog = read_catalog(data)
    progress = read_state_file(data, state_files.PROGRESS_FILE, state_files.BackupProgress)
    directory = report.directories.get(report.stream_id)
    if catalog is None or progress is None or directory is None or progress.stream_id != report.stream_id:
        return []
    own = [entry.name for entry in (*catalog.entries, *catalog.uploads) if entry.stream_id == report.stream_id]
    unrecorded = report.comparison.list_files(Verdict.UNRECORDED)
    later = [name for name in select_backup_names(directory.backups) if name > max(own, default="")]
    strays = [name for name in later if f"{report.stream_id}/{name}" in unrecorded]
    if directory.last_segment > progress.segment.number + 1:  # a segment is recorded only after its upload
        strays.append(format_segment_name(directory.last_segment))
    return strays


def select_harmless_streams(report: TargetReport | None, drill: Drill) -> dict[str, int]:
    """Return the doubtful directories that have not kept a drill from restoring this host."""
    if report is None or not drill.backup.startswith(report.stream_id):
        return {}
    harmless = {}
    for stream_id, relation in report.comparison.relations.items():
        if relation is Relation.UNKNOWN:
            harmless[stream_id] = -1  # none of its segments was compared
        elif relation is Relation.UNRELATED and not drill.is_chosen:
            harmless[stream_id] = report.directories[stream_id].last_segment
    return harmless


def find_target_findings(data: Path) -> Iterator[Finding]:
    """Yield what the target has, or may have, besides this host's recorded backups."""
    report = read_target_report(data)
    if report is None:
        return
    rivals = list(find_rivals(data))
    yield from rivals
    for stream_id, relation in report.comparison.relations.items():
        if relation is Relation.UNRELATED and not rivals:
            what = f"{report.target}/{stream_id} has backups of another copy of this domain, which never expire"
            step = "a drill has preferred this host to it. Delete it once you no longer need it"
            yield Finding("backup-history-obsolete", Severity.NOTE, what, step, separator="; ")
    if unrecorded := report.comparison.list_files(Verdict.UNRECORDED):
        what = f"{report.target} has backups that never expire, because this host has no record of them"
        step = f"delete those whose keys you do not need; to see them: {format_command('backup', 'list', data=data)}"
        yield Finding("backups-unrecorded", Severity.NOTE, f"{what} (files: {len(unrecorded)})", step, separator="; ")
    problems = list(find_listing_problems(data))
    yield from problems
    if not problems and (doubts := list_doubts(report)):
        what = f"backups of another copy in {report.target} could go unnoticed: {doubts[0]}"
        step = "let the coordinator list and read the whole target, or rely on drills"
        yield Finding("backup-target-not-compared", Severity.NOTE, what, step, separator="; ")


def find_unlisted_copies(data: Path) -> Iterator[Remark]:
    """Yield why a target of automatic backups may hold keys in files that no list of them shows; raises OSError."""
    if former := list(_list_former_places(data)):
        yield Remark("backups in a previous target never expire, and can bring back shredded keys:", former)
    if read_policy(data) is None:
        return
    catalog, report = read_catalog(data), read_target_report(data)
    if catalog is not None and catalog.retention_failure:
        yield Remark(describe_retention_failure(catalog.retention_failure))
    if report is None or abs(HostClock().now() - report.time) > _MAX_COMPARISON_AGE_MS or read_failure_reason(data):
        status = format_command("status", data=data)
        yield Remark(f"warning: the coordinator has not compared this list with the target lately; see {status}")
    elif doubts := list_doubts(report):
        yield Remark(f"warning: {report.target} may have further backups:", doubts)


def _list_former_places(data: Path) -> Iterator[str]:
    """Yield this host's directories in the targets that it has left, unless their backups are known to be gone."""
    own = read_own_notices(data)
    for place in own.places:
        if own.choices is None or place.target == own.places[-1].target:
            continue
        directory = f"{place.target}/{place.stream_id}"
        if "://" in place.target:
            yield f"{directory}, unless you have deleted it"
            continue
        with suppress(OSError, PeerUnavailable):
            has_backups = bool(select_backup_names(call_in_time(os.listdir, directory)))
            if has_backups and os.path.realpath(place.target) != os.path.realpath(own.choices.target):
                yield directory


def list_doubts(report: TargetReport) -> list[str]:
    """Return why the comparison may have missed backups of this domain."""
    doubts = [f"it cannot be listed ({report.listing_error})"] if report.listing_error else []
    for stream_id, directory in report.directories.items():
        relation = report.comparison.relations.get(stream_id)
        if directory.error and relation not in {Relation.JOINED_HOST, Relation.OTHER_DOMAIN}:
            doubts.append(f"{stream_id} cannot be read ({directory.error})")
        elif directory.backups and relation is Relation.UNKNOWN:
            doubts.append(f"the domain of {stream_id}/{directory.backups[-1]} is not known")
    return doubts


def describe_other_backups(data: Path) -> list[str]:
    """Return a line for each backup outside the catalog, or for each directory of another host; raises OSError."""
    earlier = {backup.path for backup in read_earlier_backups(data)}
    backups = {path: verdict for path, verdict in read_other_backups(data).items() if path not in earlier}
    lines = [f"{path} ({verdict})" for path, verdict in backups.items() if verdict is not Verdict.OTHER_HISTORY]
    counts = Counter(path.partition("/")[0] for path, verdict in backups.items() if verdict is Verdict.OTHER_HISTORY)
    return lines + [f"{stream_id} (of another host; backups: {count})" for stream_id, count in counts.items()]
