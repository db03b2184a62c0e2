"""``keystead backup drill``: a restore into scratch directories, which is also compared with the host it runs on."""

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import chdir, contextmanager, suppress
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from keystead.admin.backup.common.proof import KeyOpener
from keystead.admin.backup.common.regions import find_separate_targets
from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.restore import contents
from keystead.admin.backup.restore.from_target import list_domains, restore_regions
from keystead.admin.backup.restore.old_copies import DeletionOptions, delete_old_copies
from keystead.admin.backup.restore.options import MissingBackupsError, RestoreOptions, UnusableBackupsError
from keystead.admin.backup.restore.region import HostKnowledge
from keystead.admin.backup.restore.report import RestoreReport, describe_report
from keystead.admin.backup.restore.unpacking import Candidate
from keystead.admin.backup.status.continuous_status import read_continuous_backup_status
from keystead.admin.backup.status.drill_status import DRILL_OPTIONS
from keystead.admin.backup.status.read_back import request_read_back
from keystead.admin.backup.status.target_status import find_rivals, select_harmless_streams
from keystead.backup.full import recovery_keys
from keystead.backup.full.scratch import create_scratch
from keystead.backup.state import continuous_files, state_files
from keystead.backup.state.known_keys import remember_key_file
from keystead.core.backup.catalog import Proof
from keystead.core.backup.drills import NO_MEMBER, Drill, FailedDrill, add_drills
from keystead.core.backup.histories import HostSettings
from keystead.core.domain.state import DomainState
from keystead.errors import OperatorError, RepositoryError, UsageError
from keystead.host.advice import format_remote_command
from keystead.host.data_directory import INSTALLATION_FILE, locate_repository
from keystead.host.exit_status import ExitStatus
from keystead.host.system import HostClock
from keystead.host.waiting import poll
from keystead.output.formatting import format_command
from keystead.output.result import Dialog, Remark, Result
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.stores.drill_log import update_drill_log
from keystead.primitives import age, presence

UPLOAD_TIMEOUT_SECONDS: Final = 60.0
_MAX_REASON_CHARACTERS: Final = 300
_READ_DELAY_SECONDS: Final = 0.5
_COPY_DELAY_SECONDS: Final = 3.0
"""Under systemd, the coordinator reads a copy of the identity store that is renewed every two seconds."""


class DrilledRegion(NamedTuple):
    """A region that a drill has restored. Its scratch directory is gone."""

    drill: Drill
    result: Candidate


def run_drill(
    data: Path,
    source: ReplayOptions | None,
    recovery_key: Path,
    backups: Sequence[str],
    open_keys: KeyOpener | None,
    dialog: Dialog,
    deletion: DeletionOptions | None = None,
    *,
    identity: age.Identity | None = None,
) -> Result:
    """Restore into a scratch directory and use the keys; raises OperatorError if it finds nothing to restore.

    ``identity`` is the content of ``recovery_key``, if the command has read that already.
    """
    source = source or require_own_target(data)
    identity = identity or recovery_keys.read_recovery_key(recovery_key)
    directories, doubts = _find_installation(data)
    is_own_target = _is_own_target(data, source)
    known = {domain: read_host(path, source, dialog, is_expected=is_own_target) for domain, path in directories.items()}
    shipping = [directory for directory in directories.values() if _is_own_target(directory, source)]
    for directory in shipping:
        request_upload(directory)
    requested_at = time.monotonic()
    for directory in shipping:
        wait_for_upload(directory, requested_at)
    elsewhere = _describe_separate_regions(data, directories, recovery_key) if is_own_target and not backups else {}
    options = RestoreOptions(
        source=source,
        recovery_key=recovery_key,
        backups=backups,
        elsewhere=elsewhere,
        installed=directories,
        open_keys=open_keys,
    )
    preferred = next(iter(directories), None) if is_own_target else None
    fingerprint = recovery_keys.compute_fingerprint(identity.recipient)
    with ResultBuilder(dialog) as builder:
        record_failure = partial(_record_failure, shipping, directories, fingerprint, backups)
        with _compare_after_failure(shipping):
            drilled = drill_target(options, identity, known, preferred, builder, record_failure)
        for domain, (drill, _) in drilled.items():
            is_of_job = "/" not in drill.backup or _read_settings(directories[domain]) is None
            if known[domain].uploaded or is_of_job:
                builder.add(record_drill(directories[domain], fingerprint, drill))
            remember_key_file(directories[domain], recovery_key)
        for rival in chain.from_iterable(map(find_rivals, shipping)):
            doubts.append(f"the drill may have opened another host's backup, because {rival.format_line()}")
        if doubts:
            builder.add(Result(headlines=[Remark(f"warning: {doubt}") for doubt in doubts], status=ExitStatus.WAITING))
        if deletion is not None:
            current = [(directories[domain], region.result) for domain, region in drilled.items()]
            delete_old_copies(current, options, identity, deletion, builder)
    return replace(builder.result, changed=True)


def _describe_separate_regions(data: Path, directories: Mapping[str, Path], recovery_key: Path) -> dict[str, str]:
    """Return, by domain, how to drill each region that has its own target."""
    separate = find_separate_targets(data)
    elsewhere = {}
    for domain, directory in directories.items():
        if directory in separate:
            command = format_command("backup", "drill", "--recovery-key", recovery_key, data=directory)
            elsewhere[domain] = f"the region {directory.name}, which has its own target: {command}"
    return elsewhere


def _find_installation(data: Path) -> tuple[dict[str, Path], list[str]]:
    """Return the directory of each domain, or else a doubt if there may be an installation that cannot be read."""
    try:
        return list_domains(data), []
    except (OSError, OperatorError) as error:
        with suppress(OSError):
            if not presence.exists(data / INSTALLATION_FILE):  # a drill also works on a host without one
                return {}, []
        return {}, [f"it is not known whether these are the backups of the installation in {data}: {error}"]


def _record_failure(
    shipping: Sequence[Path],
    directories: Mapping[str, Path],
    fingerprint: str,
    backups: Sequence[str],
    domain: str,
    reason: str,
) -> None:
    # A result of another installation shows that the backups of the host's first region are not there.
    data = directories.get(domain) or next(iter(directories.values()), None)
    if data is not None and data in shipping:
        with suppress(OSError):  # the drill's own error says more
            record_failed_drill(data, fingerprint, list(backups), reason)


def record_failed_drill(data: Path, fingerprint: str, backups: list[str], reason: str) -> None:
    """Make the check fail, unless the drill was of an earlier backup or with another key; raises OSError."""
    policy = continuous_files.read_policy(data)
    if policy is not None and fingerprint in policy.recipients and (not backups or _is_newest_named(data, backups)):
        failed = FailedDrill(HostClock().now(), reason[:_MAX_REASON_CHARACTERS])
        continuous_files.write_state_file(data, state_files.FAILED_DRILL_FILE, failed)


def _is_newest_named(data: Path, backups: Sequence[str]) -> bool:
    catalog = continuous_files.read_catalog(data)
    return catalog is not None and any(entry.path.startswith(tuple(backups)) for entry in catalog.entries[-1:])


@contextmanager
def _compare_after_failure(directories: Sequence[Path]) -> Iterator[None]:
    """Have the coordinators look at the target if the drill fails, so that the check does not pass for another hour."""
    try:
        yield
    except OperatorError:
        for data in directories:
            with suppress(OSError):  # the drill's own error says more
                request_read_back(data)
        raise


def drill_target(
    options: RestoreOptions,
    identity: age.Identity,
    known: Mapping[str, HostKnowledge],
    preferred: str | None,
    builder: ResultBuilder,
    record_failure: Callable[[str, str], None],
) -> dict[str, DrilledRegion]:
    """Add the result of a drill, and return how it opened each known domain; raises OperatorError if it fails.

    If the backups are at fault, ``record_failure`` gets the domain and the reason.
    """
    try:
        with restore_regions(options, identity, create_scratch, known, preferred, builder.dialog) as (report, results):
            builder.add(describe_report(report, HostClock().now()))
    except (UnusableBackupsError, MissingBackupsError) as error:
        record_failure(preferred or "", error.problem)
        raise
    regions = [report, *report.regions]
    for region, result in zip(regions, results.values(), strict=True):
        for fault in result.outcome.faults[:1]:
            record_failure(region.domain, fault)
    if report.gaps or report.damaged:
        raise OperatorError(
            "the drill failed",
            f"check the target, and follow {format_command('status')}; "
            f"then, on its host: {format_command('backup', 'now')}",
        )
    if options.open_keys is not None and not any(region.opened_with for region in regions):
        raise OperatorError(
            "the drill failed, because this medium or HSM has the secret of no member in these backups",
            f"use one of this installation; {format_command('domain', 'show')} lists its members",
        )
    builder.add_verdict(_judge_passed_drill(report, known))
    if not known:
        builder.add_remarks(_suggest_recording(regions, recovery_keys.compute_fingerprint(identity.recipient)))
    return {
        region.domain: DrilledRegion(_build_drill(region, result.summary.state, options), result)
        for region, result in zip(regions, results.values(), strict=True)
        if region.domain in known
    }


def _judge_passed_drill(report: RestoreReport, known: Mapping[str, HostKnowledge]) -> Result:
    """Return the verdict, which is a success only if the drill has opened keys, and on a host, its own."""
    regions = [report, *report.regions]
    if known and report.domain not in known:
        verdict = Remark("the drill found no gap in the other installation, but says nothing about this host")
    elif stale := [name for region in regions for name in region.stale_keys]:
        more = f" and {len(stale) - 1} more" * (len(stale) > 1)
        step = "bring the copy up to date, and repeat the drill. To test an earlier state, name its file with --from"
        verdict = Remark(f"the drill found no gap, but this copy lacks keys of this host: {stale[0]}{more}", [step])
    elif closed := [region for region in regions if region.proof is not Proof.PROVED]:
        where = f" in {', '.join(region.region for region in closed)}" if report.regions else ""
        kinds = {way.kind for region in closed for way in region.ways_back}
        choices = " or ".join(" ".join(option) for kind, option in DRILL_OPTIONS.items() if kind in kinds)
        steps = [f"to open them, repeat it with {choices}"] if choices else []
        verdict = Remark(f"the drill found no gap, but opened no key{where}", steps)
    elif any(host.is_expected and not host.inventories for host in known.values()):
        verdict = Remark("the drill opened the backups, but could not compare them with the keys of this host")
    else:
        exception = ", apart from what is left out" if report.left_out else ""
        return Result(headlines=[Remark(f"the drill succeeded{exception}")])
    return Result(headlines=[verdict], status=ExitStatus.WAITING)


def _suggest_recording(regions: Sequence[RestoreReport], fingerprint: str) -> Iterator[Remark]:
    for region in regions:
        member = ("--record", region.opened_with) if region.opened_with else ()
        command = format_remote_command("backup", "drill", "--record", fingerprint, *member)
        yield Remark(f"to record this drill, run on a host of {region.region}: {command}")


def _build_drill(report: RestoreReport, state: DomainState, options: RestoreOptions) -> Drill:
    member_id = next((member.id.hex() for member in state.members if member.name == report.opened_with), "")
    if report.proof is not Proof.PROVED:
        member_id = NO_MEMBER
    is_chosen = report.backup.startswith(tuple(options.backups))
    return Drill(member_id, state.version, HostClock().now(), backup=report.backup, is_chosen=is_chosen)


def require_own_target(data: Path) -> ReplayOptions:
    """Return the target of a host's backups; raises UsageError if it has none."""
    settings = _read_settings(data)
    if settings is None:
        raise UsageError(f"no backup target is configured in {data}", "specify one with --from")
    return ReplayOptions(settings.target, settings.s3)


def _read_settings(data: Path) -> state_files.BackupSettings | None:
    with suppress(OSError):
        return continuous_files.read_state_file(data, state_files.SETTINGS_FILE, state_files.BackupSettings)
    return None


def _is_own_target(data: Path, source: ReplayOptions) -> bool:
    settings = _read_settings(data)
    return settings is not None and settings.has_target(source.target)


def read_host(data: Path, source: ReplayOptions, dialog: Dialog, *, is_expected: bool) -> HostKnowledge:
    """Return the contents that an installation expects in a target."""
    uploaded = {}
    if _is_own_target(data, source):
        progress = continuous_files.read_state_file(data, state_files.PROGRESS_FILE, state_files.BackupProgress)
        if progress is not None:
            uploaded[progress.stream_id] = progress.segment.number
    try:
        keys = contents.read_installation_keys(data)
        return HostKnowledge(keys, contents.read_settings(data), uploaded, is_expected)
    except (OSError, OperatorError) as error:
        reason = error.problem if isinstance(error, OperatorError) else error
        dialog.report_progress(f"warning: the backups are not compared with the keys of this host: {reason}")
        return HostKnowledge((), HostSettings(unread=["keys and users"]), uploaded, is_expected)


def request_upload(data: Path) -> None:
    """Have the coordinator ship the last uses that are waiting."""
    with suppress(OSError):  # a drill also works on a full disk, because last uses are never a gap
        continuous_files.write_state_file(data, state_files.UPLOAD_REQUEST_FILE, HostClock().now())


def wait_for_upload(data: Path, since: float) -> None:
    """Give a working coordinator the time to upload what the host had at a monotonic time."""
    settings = _read_settings(data)
    # A round reads the changes a little before the time that it reports.
    margin = _COPY_DELAY_SECONDS if settings is not None and settings.register_copies else _READ_DELAY_SECONDS
    for _ in poll(since + UPLOAD_TIMEOUT_SECONDS - time.monotonic()):
        waited = time.monotonic() - since
        with chdir(data):  # the absolute path may be too long for a socket
            report = asyncio.run(read_continuous_backup_status())
        if report is None or report.failing or report.lag_seconds < waited - margin:
            return


def record_drill(data: Path, fingerprint: str, drill: Drill | None) -> Result:
    """Record that a recipient's key has restored the backups, and what has opened their keys; raises OSError."""
    drill = replace(drill or Drill(NO_MEMBER, 0, 0), time=HostClock().now(), recipient=fingerprint)
    if policy := continuous_files.read_policy(data):
        drilled = tuple(key for key in policy.recipients if key in {*policy.drilled, fingerprint})
        harmless = select_harmless_streams(continuous_files.read_target_report(data), drill)
        updated = replace(policy, drilled=drilled, harmless_streams=policy.harmless_streams | harmless)
        if updated != policy:
            continuous_files.write_policy(data, updated)
    try:
        drills = add_drills(continuous_files.read_drills(data), [drill])
        continuous_files.write_state_file(data, state_files.DRILLS_FILE, drills)
        is_of_newest = "/" in drill.backup and (not drill.is_chosen or _is_newest_named(data, [drill.backup]))
        if is_of_newest and drill.member != NO_MEMBER:
            continuous_files.forget_failed_drill(data)
        asyncio.run(_share_drill(data, drill))
    except (OSError, OperatorError, RepositoryError) as error:  # a drill also works on a full or read-only disk
        warning = Remark(f"warning: status may not show this drill, because it cannot be recorded: {error}")
        return Result(headlines=[warning])
    return Result()


async def _share_drill(data: Path, drill: Drill) -> None:
    async with open_database_context(locate_repository(data)) as database:
        await update_drill_log(database, lambda log: replace(log, drills=add_drills(log.drills, [drill])))
