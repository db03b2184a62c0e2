"""Gives an admitted or restored host the installation's backups, in a stream of its own.

This needs no running service, so that backups begin with the host (``spec/encrypted-backups.md``, section 9).
It is an early step of long commands, so its warnings go to the dialog.
"""

import dataclasses
from collections.abc import Collection, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.common import predecessors
from keystead.admin.backup.common.replay_options import open_target_of_other_host
from keystead.admin.backup.common.result_builder import report_remarks
from keystead.admin.backup.common.time_limit import call_in_time
from keystead.admin.backup.settings import continuous, continuous_units, key_evidence, notices, setup
from keystead.admin.backup.settings.key_changes import KeyChange
from keystead.admin.backup.settings.stream_directory import create_stream_directory, suggest_permissions
from keystead.backup.full import recovery_keys
from keystead.backup.full.recovery_keys import Recipient, WriterKeys
from keystead.backup.state import continuous_files, state_files
from keystead.backup.state.plan import BackupPlan, read_backup_plan
from keystead.backup.state.state_files import BackupSettings, S3Settings
from keystead.backup.target.locations import open_target
from keystead.core.backup.catalog import BackupPolicy
from keystead.core.backup.recipients import Request
from keystead.errors import ForbiddenError, OperatorError, PeerUnavailable
from keystead.host import open_directories
from keystead.host.advice import format_command
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.output.result import Dialog
from keystead.primitives import age


class InheritedBackups(msgspec.Struct, frozen=True):
    """The backup settings for another host. Their reader can forge backups, and their writer gets every key."""

    plan: BackupPlan
    recipients: tuple[Recipient, ...]
    predecessors: dict[str, int]
    stream_id: str
    """The directory of the admitting host, by which the other recognizes the target."""


def export_backups(data: Path) -> InheritedBackups | None:
    """Return this host's backup settings for another host; None if backups are off. Raises OperatorError."""
    plan = read_backup_plan(data)
    settings = _read_settings(data)
    if plan is None or settings is None:
        return None
    if origin := continuous_files.read_foreign_origin(data):
        raise ForbiddenError(origin.describe_copy(), f"follow {format_command('status', data=data)}")
    # A reverted host may still list a recovery key that was stolen.
    notices.require_current_settings(data)
    keys = recovery_keys.read_record(data)
    return InheritedBackups(plan, keys.recipients, predecessors.read_predecessors(data), settings.place.stream_id)


def enable_inherited_backups(data: Path, inherited: InheritedBackups, dialog: Dialog) -> bool:
    """Switch on the backups of an admitted host; raises OperatorError.

    Returns False, after a warning, if the target is unusable or the host has other backups. It can be repeated.
    """
    predecessors.record_predecessors(data, inherited.predecessors)
    keys = WriterKeys(inherited.recipients, inherited.plan.root_secrets)
    return _enable_backups(data, inherited.plan, keys, [inherited.stream_id], dialog, is_restored=False)


def enable_restored_backups(data: Path, plan: BackupPlan, identities: Sequence[age.Identity], dialog: Dialog) -> bool:
    """Like ``enable_inherited_backups``, for a restored host and the recovery keys that the operator has given it.

    Raises ForbiddenError if a host of the original has written to the target since the restore, or if one of the keys
    was replaced.
    """
    predecessors.record_original(data)
    override = f"run: {_format_setup_command(data, plan, '--recovery-key', 'FILE', '--new-recovery-key')}"
    keys = WriterKeys(root_secrets=plan.root_secrets)
    with open_target_of_other_host(plan.target, plan.s3, plan.ca_certificates) as target:
        for identity in identities:
            evidence = key_evidence.collect_evidence(data, key_evidence.try_key(data, identity, target, dialog))
            # The operator may give further keys, which are new to the domain and to its lost hosts.
            evidence = replace(evidence, has_key=False, on_all_hosts=None)
            given = recovery_keys.compute_fingerprint(identity.recipient)
            change = KeyChange(Request(given=given, override=override), identity)
            keys = change.approve(keys, evidence, dialog).apply(keys, evidence)
    return _enable_backups(data, plan, keys, predecessors.read_predecessors(data), dialog, is_restored=True)


def warn_of_dropped_keys(data: Path, former: Collection[str], given: Sequence[age.Identity], dialog: Dialog) -> None:
    """Name the original's recovery keys that a restored host was not given. ``former`` are their fingerprints."""
    if others := sorted(set(former) - {recovery_keys.compute_fingerprint(identity.recipient) for identity in given}):
        adding = format_command("backup", "recipient", "add", "--recovery-key", "FILE", data=data)
        dialog.report_progress(
            f"warning: these recovery keys of the original will not open this host's backups: {', '.join(others)}",
            f"for each that you still trust: {adding}",
        )


def wait_for_first_backup(data: Path, dialog: Dialog) -> None:
    """Return once the running host has stored a full backup that passed its test; raises OperatorError."""
    setup.require_passed_test(setup.order_backup(data, setup.require_policy(data), dialog))


def _enable_backups(
    data: Path, plan: BackupPlan, keys: WriterKeys, known_streams: Collection[str], dialog: Dialog, *, is_restored: bool
) -> bool:
    if not keys.recipients:
        raise OperatorError("backups need a recovery key", _format_setup_command(data, plan, "--recovery-key", "FILE"))
    has_units = continuous_units.check_whether_systemd_runs_services(data)
    former = _read_settings(data)
    if former is not None and _has_other_backups(data, former, plan, keys):
        dialog.report_progress(
            f"warning: this host keeps its own backups to {former.target}, which differ from the installation's",
            f"next: {_format_setup_command(data, plan, '--recovery-key', 'FILE')}",
        )
        return False
    if has_units and plan.s3 is None:
        continuous_units.require_directory_inside_sandbox(Path(plan.target))
    settings = former or continuous.build_settings(
        data, state_files.generate_stream_key(), plan.target, _store_certificates(data, plan), has_units=has_units
    )
    problem = _prepare_target(data, settings, known_streams, dialog, is_restored=is_restored)
    policy = continuous_files.read_policy(data)
    if former is None or policy is None:
        policy = keys.derive_policy(BackupPolicy("", (), keep=plan.keep, keep_days=plan.keep_days))
        # The admitting host has audited its recipients, and the domain may not accept this host's trail yet.
        store_keys = setup.store_keys if is_restored else recovery_keys.write_writer_keys
        store_keys(data, keys)
        continuous_files.write_policy(data, policy)
    if has_units:
        continuous_units.enable_backup_writer()
    continuous.apply_settings(data, settings, has_units=has_units)
    if problem:
        dialog.report_progress(
            f"warning: this host cannot back up to {plan.target}: {problem}",
            f"correct that, and run {_format_setup_command(data, plan)}",
        )
    elif former is None:
        report_remarks(
            dialog, notices.record_choices(data, None, settings, notices.build_choices(plan.target, keys, policy))
        )
    return not problem


def _has_other_backups(data: Path, settings: BackupSettings, plan: BackupPlan, keys: WriterKeys) -> bool:
    """Whether an operator has chosen otherwise on this host, perhaps by removing a recovery key that was stolen."""
    own = recovery_keys.read_record(data).fingerprints
    return settings.target != plan.target or (bool(own) and set(own) != set(keys.fingerprints))


def _store_certificates(data: Path, plan: BackupPlan) -> S3Settings | None:
    """Return the bucket's settings with a ``ca_bundle`` that this host's coordinator can read."""
    if plan.s3 is None or plan.ca_certificates is None:
        return plan.s3
    coordinator = data.resolve() / COORDINATOR_SERVICE
    with open_directories.open_or_create_directory(coordinator) as directory_fd:
        open_directories.write_owner_only_file(directory_fd, state_files.CA_BUNDLE_FILE, plan.ca_certificates.encode())
    return dataclasses.replace(plan.s3, ca_bundle=str(coordinator / state_files.CA_BUNDLE_FILE))


def _prepare_target(
    data: Path, settings: BackupSettings, known_streams: Collection[str], dialog: Dialog, *, is_restored: bool
) -> str:
    """Create this host's directory in the target, or return why that is impossible."""
    try:
        target = open_target(settings.target, settings.s3, "")
    except OperatorError as error:
        return f"{error.problem}; {error.next_step}"
    coordinator = data / COORDINATOR_SERVICE
    try:
        children = set(call_in_time(target.list_children))
        # Backups into an empty mount point would burn with the host.
        if settings.s3 is None and children.isdisjoint(known_streams):
            return "it lacks the installation's backups, so the share may not be mounted"
        if is_restored:
            predecessors.require_stopped_predecessors(data, settings, dialog)
        if settings.s3 is None:
            create_stream_directory(Path(settings.target), settings.place.stream_id, coordinator)
    except PermissionError as error:
        return f"{error}; {suggest_permissions(Path(settings.target), coordinator)}"
    except (OSError, PeerUnavailable) as error:
        return str(error)
    return ""


def _read_settings(data: Path) -> BackupSettings | None:
    return continuous_files.read_state_file(data, state_files.SETTINGS_FILE, BackupSettings)


def _format_setup_command(data: Path, plan: BackupPlan, *options: str) -> str:
    credentials = () if plan.s3 is None else ("--s3-settings", "FILE")
    return format_command("backup", "setup", "--to", plan.target, *credentials, *options, data=data)
