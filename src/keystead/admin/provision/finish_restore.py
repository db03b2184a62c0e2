"""The last step of a restore, on a running host: takes over, resumes and tests the backups, and confirms the clock.

``keystead restore --finish`` does all of it, and ``keystead init --start`` the part after the take-over. Each step
looks whether it is done already, so a repetition goes on where the last run stopped.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.common.result_builder import ResultBuilder, report_remarks
from keystead.admin.backup.pods import drill as pod_drill
from keystead.admin.backup.restore import drill, record
from keystead.admin.backup.restore.report import RestoreReport, describe_revocations
from keystead.admin.backup.settings import inheritance, setup
from keystead.admin.backup.settings.applied import back_up_settings
from keystead.admin.cluster.pod_directory import Directory, call_at
from keystead.admin.provision import up_settings
from keystead.admin.provision.setup import archive_directories
from keystead.admin.provision.up_options import read_file
from keystead.admin.repository.restored_clock import confirm_if_harmless
from keystead.backup.full.create import require_installation
from keystead.backup.full.recovery_keys import compute_fingerprint, read_recovery_key
from keystead.backup.settings import supervised
from keystead.backup.settings.value import read_settings_file
from keystead.backup.state import continuous_files, copy_mark
from keystead.backup.state.plan import BackupPlan
from keystead.core.backup.catalog import Proof
from keystead.errors import UnreachableError, UsageError
from keystead.host.advice import format_command, get_layout, is_cluster_selected
from keystead.host.config import production
from keystead.host.data_directory import RUN_DIRECTORY, read_region_installations
from keystead.host.exit_status import ExitStatus
from keystead.host.system import HostClock
from keystead.output.formatting import format_time
from keystead.output.printing import TerminalDialog
from keystead.output.result import Dialog, Remark, Result
from keystead.primitives import age

_QUESTION: Final = "Is the original permanently gone, so that this host takes its place?"


class GivenKey(NamedTuple):
    """A recovery key, which is read only once because its file may be a pipe."""

    file: Path
    identity: age.Identity


class FinishReport(msgspec.Struct, frozen=True, kw_only=True):
    """The JSON output of ``keystead restore --finish``."""

    is_rehearsal: bool = False
    lost_revocations: list[str] = []
    clock_obstacles: list[str] = []
    """Why the clock was left to ``repository confirm-clock``."""


class _Progress(msgspec.Struct, frozen=True, kw_only=True):
    """How far the restore of a host is."""

    is_finished: bool
    is_copy: bool
    places: list[str]
    """What the host uses in the original's name once it has taken over."""
    waits_for_init: bool
    """Whether a production host has settings that only ``keystead init`` can put into effect."""
    lost_revocations: list[str]
    has_backups: bool
    drilled: list[str]
    """The fingerprints of the recovery keys with which a drill has passed."""


def finish_restore(data: Directory, recovery_key: Path, dialog: Dialog, *, takes_over: bool) -> Result:
    """Finish the restore if the operator agrees, and otherwise leave the host a rehearsal; raises OperatorError."""
    keys = [GivenKey(recovery_key, read_recovery_key(recovery_key))]
    progress = call_at(data, _read_progress)
    if progress.is_finished:
        return Result(report=FinishReport(), changed=False, headlines=[Remark("no restore waits to be finished")])
    if progress.waits_for_init:
        command = format_command("init", "--start", "--recovery-key", recovery_key, "--take-over")
        if progress.is_copy and not takes_over:
            return describe_rehearsal(progress.lost_revocations, command)
        raise UsageError("this host does not use all that the original used yet", f"run: {command}")
    if isinstance(data, Path):
        _require_running(data)
    if progress.is_copy and not ask(progress.places, dialog, is_agreed=takes_over):
        command = format_command("restore", "--finish", "--recovery-key", recovery_key, "--take-over")
        return describe_rehearsal(progress.lost_revocations, command)
    if problems := _replace_original(data, keys, dialog, is_copy=progress.is_copy):
        headline = Remark("this host has taken over, but the restore is not finished", problems)
        remarks = [Remark(f"next: {format_command('restore', '--finish', '--recovery-key', recovery_key)}")]
        headlines = [headline, *describe_revocations(progress.lost_revocations, ())]
        report = FinishReport(lost_revocations=progress.lost_revocations)
        return Result(report=report, changed=True, headlines=headlines, remarks=remarks, status=ExitStatus.WAITING)
    result = verify_and_confirm(data, keys, dialog)
    return replace(result, changed=result.changed or progress.is_copy)


def _replace_original(data: Directory, keys: Sequence[GivenKey], dialog: Dialog, *, is_copy: bool) -> list[str]:
    """Take the original's place everywhere, and return what does not work yet."""
    # The backups come first, because they notice an original that still runs.
    problems = _resume_backups(data, keys, dialog) if isinstance(data, Path) else []
    if is_copy:
        call_at(data, _take_over)
    if isinstance(data, Path) and _is_under_up(data):
        problems += _use_audit_archives(data, dialog)
    return problems


def ask(places: Sequence[str], dialog: Dialog, *, is_agreed: bool) -> bool:
    """Ask whether to take over. Without a terminal, the answer is no."""
    if places:
        dialog.report_progress(f"the original host used {', '.join(places)}")
    return is_agreed or dialog.confirm(_QUESTION)


def describe_rehearsal(lost_revocations: list[str], command: str, *warnings: str) -> Result:
    """Return the result for a host that has not taken over, with the command that does."""
    verdict = Remark("this host is a rehearsal: it has not taken the original's place", warnings)
    return Result(
        report=FinishReport(is_rehearsal=True, lost_revocations=lost_revocations),
        changed=False,
        headlines=[verdict, *describe_revocations(lost_revocations, ())],
        remarks=[Remark(f"unless it is a rehearsal, run: {command}")],
    )


def verify_and_confirm(data: Directory, keys: Sequence[GivenKey], dialog: Dialog) -> Result:
    """Do the steps after the take-over, on a running host; raises OperatorError."""
    progress = call_at(data, _read_progress)
    report = FinishReport(lost_revocations=progress.lost_revocations)
    if progress.is_finished:
        return Result(report=report, changed=False)
    untested = [key for key in keys if compute_fingerprint(key.identity.recipient) not in progress.drilled]
    is_changed = progress.has_backups and bool(untested)
    with ResultBuilder(dialog) as builder:
        builder.add(Result(report=report, headlines=describe_revocations(progress.lost_revocations, ())))
        if progress.has_backups:
            call_at(data, _wait_for_backups)
            builder.add(back_up_settings(data, dialog) if isinstance(data, Path) else Result())
            for key in untested:
                builder.add(_run_drill(data, key, dialog))
        else:
            command = format_command("backup", "setup", "--to", "TARGET", "--recovery-key", keys[0].file)
            builder.add_remarks([Remark("warning: this host has no automatic backups", [f"to start them: {command}"])])
        if builder.result.status is ExitStatus.DONE:
            outcome = call_at(data, confirm_if_harmless)
            is_changed |= outcome.has_confirmed
            builder.add(Result(report=replace(report, clock_obstacles=outcome.obstacles)))
            builder.add_verdict(_describe_clock(outcome.obstacles, has_confirmed=outcome.has_confirmed))
        if builder.result.status is ExitStatus.DONE:
            call_at(data, record.remove_record)
        files = " and ".join(str(key.file) for key in keys)
        removal = f"move {files} off this host, and " * isinstance(data, Path)
        builder.add_remarks([Remark(f"at the end, {removal}run {format_command('status', '--check')}")])
    return replace(builder.result, changed=is_changed)


def _describe_clock(obstacles: Sequence[str], *, has_confirmed: bool) -> Result:
    if not obstacles:
        confirmation = ["its clock is confirmed, because no key or backup depends on that"] * has_confirmed
        return Result(headlines=[Remark("the restore is finished", confirmation)])
    verdict = f"keys work, but you must confirm this host's clock, which says {format_time(HostClock().now())}"
    steps = [
        "keep what you still need: see docs/how-to/wrong-clock.md#if-the-clock-is-right",
        f"then let all that is due be destroyed: {format_command('repository', 'confirm-clock')}",
    ]
    return Result(headlines=[Remark(verdict, obstacles)], remarks=list(map(Remark, steps)), status=ExitStatus.WAITING)


def _run_drill(data: Directory, key: GivenKey, dialog: Dialog) -> Result:
    run: Callable[..., Result]
    run = partial(drill.run_drill, data) if isinstance(data, Path) else partial(pod_drill.run_drill, data.cluster)
    result = run(None, key.file, (), None, dialog, identity=key.identity)
    # The verdict names the recovery member or HSM, which the operator has not given to this command.
    regions = [result.report, *result.report.regions] if isinstance(result.report, RestoreReport) else []
    needs_secret = result.status is ExitStatus.WAITING and any(one.proof is Proof.CHECKED for one in regions)
    if needs_secret:
        command = format_command("backup", "drill", "--recovery-key", key.file)
        remark = Remark("the drill opened no key without the recovery member or HSM", [f"give it to: {command}"])
        return Result(remarks=[remark])
    return Result(headlines=result.headlines, remarks=result.remarks, status=result.status)


def _read_progress(data: Path) -> _Progress:
    require_installation(data)
    found, regions = record.read_record(data), read_region_installations(data)
    is_copy = any(map(copy_mark.is_known_copy, regions))
    places = [f"the backup target {plan.target}" for plan in _list_waiting_backups(data).values()][:1]
    if found is not None and _is_under_up(data):
        places += supervised.list_held_places(data)
    if any(any(copy_mark.list_waiting_work(region)) for region in regions):
        places.append("the same HSMs or key stores")
    return _Progress(
        is_finished=found is None and not is_copy and not is_cluster_selected(),  # pods have no record
        is_copy=is_copy,
        places=places,
        waits_for_init=read_settings_file(data / RUN_DIRECTORY) is not None,
        lost_revocations=[] if found is None else found.lost_revocations,
        has_backups=continuous_files.read_policy(data) is not None,
        drilled=[drill.recipient for drill in continuous_files.read_drills(data)],
    )


def _list_waiting_backups(data: Path) -> Mapping[Path, BackupPlan]:
    """Return the regions of ``keystead up`` whose backups have not been resumed, or set up by the operator."""
    found = record.read_record(data)
    if found is None or not _is_under_up(data):
        return {}
    plans = {path: found.backups.get(one.region) for path, one in read_region_installations(data).items()}
    return {path: plan for path, plan in plans.items() if plan is not None and not _has_stored_backup(path)}


def _is_under_up(data: Path) -> bool:
    return production.find_configuration_directory(data) is None


def _has_stored_backup(data: Path) -> bool:
    catalog = continuous_files.read_catalog(data)
    return catalog is not None and any(entry.is_usable for entry in catalog.entries)


def _require_running(data: Path) -> None:
    if setup.is_coordinator_running(data):
        return
    raise UnreachableError(
        "a restore is finished on a running host, and this one does not respond",
        f"start it, and repeat this command: {get_layout().advise_start()}",
    )


def _resume_backups(data: Path, keys: Sequence[GivenKey], dialog: Dialog) -> list[str]:
    """Return the targets that cannot be used; raises ForbiddenError if the original has written to one since."""
    identities, waiting = [key.identity for key in keys], _list_waiting_backups(data)
    if waiting and (found := record.read_record(data)):
        inheritance.warn_of_dropped_keys(data, found.recovery_keys, identities, dialog)
    return [
        f"its backups to {plan.target} do not work yet"
        for region, plan in waiting.items()
        if not inheritance.enable_restored_backups(region, plan, identities, dialog)
    ]


def _use_audit_archives(data: Path, dialog: Dialog) -> list[str]:
    """Put the original's archives into the settings, and return what keeps them from taking effect."""
    supervised.release_held_settings(data)
    archives = read_file(data.resolve()).audit_archives
    try:
        archive_directories.require_mounted(archives, Path("/"))
    except UnreachableError as error:
        return [f"{error.problem}; {error.next_step}, or change audit_archives in keystead.toml"]
    if archives == up_settings.require_applied_settings(data).audit_archives:
        return []
    result = up_settings.apply_settings(data, dialog)
    report_remarks(dialog, result.remarks)
    return [] if result.status is ExitStatus.DONE else [f"it does not use the audit archive {', '.join(archives)} yet"]


def _take_over(data: Path) -> None:
    for region in read_region_installations(data):
        copy_mark.take_over(region)


def _wait_for_backups(data: Path) -> None:
    for region in read_region_installations(data):
        if continuous_files.read_policy(region) is not None and not _has_stored_backup(region):
            inheritance.wait_for_first_backup(region, TerminalDialog())
    if record.read_record(data) is not None:
        record.update_record(data, backups={})  # an operator may switch them off from now on
