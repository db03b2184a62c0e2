"""``keystead backup setup``, ``now`` and ``recipient``: the commands that direct the automatic backups."""

import asyncio
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import chdir, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead.admin.audit.principal_commands import open_audit_trail_for_command
from keystead.admin.backup.common import advice, regions, unfinished_change, ways
from keystead.admin.backup.common.omissions import describe_lacking_parts, describe_omissions
from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.common.result_builder import ResultBuilder, join_results
from keystead.admin.backup.common.time_limit import call_in_time
from keystead.admin.backup.common.writer import includes_root_secrets
from keystead.admin.backup.settings import continuous, continuous_units, key_evidence, notices, reverted_setup
from keystead.admin.backup.settings.key_changes import KeyChange
from keystead.admin.backup.status import automatic_status, read_back, target_status
from keystead.admin.backup.status.automatic_status import StoredBackupReport
from keystead.admin.backup.status.continuous_status import read_continuous_backup_status
from keystead.admin.backup.status.drill_status import DRILL_OPTIONS, choose_simplest_way
from keystead.admin.common.monitoring import find_monitoring_address, query_first_process
from keystead.backup.full import create
from keystead.backup.full import recovery_keys as keys_file
from keystead.backup.full.recovery_keys import WriterKeys
from keystead.backup.state import continuous_files, full_files, state_files
from keystead.backup.state.known_keys import remember_key_file
from keystead.backup.state.state_files import BackupSettings, S3Settings
from keystead.backup.target.locations import open_stream
from keystead.core.backup.catalog import BackupEntry, BackupPolicy, Proof
from keystead.core.backup.notices import Notice
from keystead.core.backup.recipients import Evidence
from keystead.core.backup.ways_back import Backup, WayKind, find_ways_back, has_way
from keystead.core.failures import Failure
from keystead.errors import (
    ForbiddenError,
    NotFoundError,
    OperatorError,
    PeerUnavailable,
    UnreachableError,
)
from keystead.host import service_names
from keystead.host.data_directory import (
    OBJECT_STORE_DIRECTORY,
    find_shared_services_directory,
)
from keystead.host.exit_status import ExitStatus
from keystead.host.service_user import act_as_owner
from keystead.host.waiting import poll
from keystead.output.formatting import format_command, format_time
from keystead.output.result import Dialog, Remark, Result
from keystead.primitives import presence
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.unix import is_listening, parse_socket_path

BACKUP_TIMEOUT_SECONDS: Final = 3600.0
MAX_SILENCE_SECONDS: Final = 60.0
_CHECK_INTERVAL_SECONDS: Final = 10.0
_RegionAction: TypeAlias = Callable[[Path, ResultBuilder], BackupEntry | None]
"""Ends with a full backup of a region, and returns it; None if the target got no segment."""


class SetupOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of ``keystead backup setup``. None keeps the earlier value, or else the default."""

    target: str
    recovery_key: Path | None
    is_new_key_wanted: bool = False
    s3_settings: Path | None = None
    root_secrets: bool | None = None
    keep: int | None = None
    keep_days: int | None = None
    yes: bool = False
    """Whether a copy may take the place of its original in the target without a question."""

    def list_words(self) -> list[str]:
        """Return the command that repeats this setup, from any directory."""
        values = {
            "--to": self.target if "://" in self.target else Path(self.target).absolute(),
            "--s3-settings": self.s3_settings and self.s3_settings.absolute(),
            "--recovery-key": self.recovery_key and self.recovery_key.absolute(),
            "--keep": self.keep,
            "--keep-days": self.keep_days,
        }
        words = ["backup", "setup"]
        for option, value in values.items():
            if value is not None:
                words += [option, str(value)]
        if self.root_secrets is not None:
            words.append("--with-root-slots" if self.root_secrets else "--without-root-slots")
        return [*words, "--new-recovery-key"] if self.is_new_key_wanted else words

    def apply_retention(self, policy: BackupPolicy) -> BackupPolicy:
        """Return a policy with the retention that these options choose."""
        keep_days = policy.keep_days if self.keep_days is None else self.keep_days
        return replace(policy, keep=self.keep or policy.keep, keep_days=keep_days)


class _Change(msgspec.Struct, frozen=True):
    """A command that the operator has approved, for each region of the host."""

    keys: KeyChange
    evidence: Evidence
    options: SetupOptions | None = None
    """None if only the recovery keys change. Each region then keeps its target."""
    s3: S3Settings | None = None


def set_up_backups(data: Path, options: SetupOptions, dialog: Dialog) -> Result:
    """Start the continuous and the full backups of each region, and wait for the first ones; raises OperatorError."""
    create.require_installation(data)
    has_units = continuous_units.check_whether_systemd_runs_services(data)
    continuous.require_usable_target(data, options.target, options.s3_settings, has_units=has_units)
    _require_running_coordinator(data)
    target = ReplayOptions(options.target, continuous.read_s3_settings(options.s3_settings))
    keys = KeyChange.for_setup(
        options.recovery_key,
        find_shared_services_directory(data),
        Path(options.target),
        is_new_key_wanted=options.is_new_key_wanted,
        root_secrets=options.root_secrets,
    )
    newer = reverted_setup.check_for_revert(data, target)
    evidence, record = _collect_evidence(data, keys, target, dialog), _read_choices(data)[0]
    change = _Change(keys.approve(record, replace(evidence, newer=newer), dialog), evidence, options, target.s3)
    if options.is_new_key_wanted and not record.recipients:
        adding = format_command("backup", "recipient", "add", "--recovery-key", "FILE", data=data)
        dialog.report_progress(
            "warning: an earlier recovery key does not open this host's backups", f"to add it: {adding}"
        )
    with ResultBuilder(dialog) as builder:
        directories = [data, *regions.choose_regions_for_target(data, options.target, builder)]
        if unchanged := _describe_unchanged(directories, change, "automatic backups are already set up like this"):
            return replace(unchanged, remarks=builder.result.remarks)
        for region in directories:
            _apply_retention_to_failing_target(region, options, dialog)
        is_finished = _change_regions(directories, change, options.list_words(), builder)
        builder.add(describe_omissions(data))
        if is_finished and presence.is_dir(data / OBJECT_STORE_DIRECTORY):
            builder.add_remarks([Remark("backups do not contain stored objects; see docs/how-to/store-objects.md")])
    return replace(builder.result, changed=True)


def change_recipients(
    data: Path, new_key: Path | None, removed: list[str] | None, dialog: Dialog, *, is_confirmed: bool = False
) -> Result:
    """Add a recovery key, remove recipients, or both, and take a backup, in each region; raises OperatorError.

    ``removed`` lists fingerprints, and is None to remove all others. ``is_confirmed`` accepts a key that was replaced.
    """
    require_working_backups(data)
    directories = [data, *regions.list_regions_with_backups(data)]
    for region in directories:
        _list_stored_backups(region)
    settings, record = _require_settings(data), keys_file.read_record(data)
    backed_up = (find_shared_services_directory(data), Path(settings.target))
    keys = KeyChange.for_recipients(new_key, removed, *backed_up, yes=is_confirmed)
    evidence = _collect_evidence(data, keys, ReplayOptions(settings.target, settings.s3), dialog)
    change = _Change(keys.approve(record, evidence, dialog), evidence)
    if unchanged := _describe_unchanged(directories, change, describe_recipients(record, is_unchanged=True)):
        return unchanged
    former = set().union(*map(_list_former_recipients, directories))
    with ResultBuilder(dialog) as builder:
        if _change_regions(directories, change, _list_recipient_words(new_key, removed), builder):
            verdict = Result(lines=[describe_recipients(keys_file.read_record(data), is_unchanged=False)])
            builder.result = join_results(verdict, builder.result)
            if former.difference(*map(_list_former_recipients, directories)):
                what = (
                    "a removed key still opens the earlier backups, and its last backup is kept until a drill "
                    f"succeeds. Keep that key as long as {format_command('status', data=data)} names it"
                )
                builder.add_remarks([Remark(f"{what}; next: {_format_drill_command(data, new_key)}")])
    return replace(builder.result, changed=True)


def describe_recipients(keys: WriterKeys, *, is_unchanged: bool) -> str:
    """Return the verdict of ``backup recipient``."""
    names = f"recovery key{'s' * (len(keys.recipients) > 1)} {', '.join(keys.fingerprints)}"
    return f"new backups are {'already' if is_unchanged else 'now'} encrypted only for the {names}"


def _collect_evidence(data: Path, keys: KeyChange, target: ReplayOptions, dialog: Dialog) -> Evidence:
    doubted = None if keys.request.is_confirmed or keys.request.missing_file else keys.identity
    return key_evidence.collect_evidence(data, key_evidence.try_key(data, doubted, target, dialog))


def _describe_unchanged(directories: Sequence[Path], change: _Change, verdict: str) -> Result | None:
    """Return the result of a command whose goal holds in every region; None if there is something to do."""
    found = [find_current_backup(region) if _has_settings(region, change) else None for region in directories]
    reports = [report for report in found if report is not None]
    if len(reports) < len(directories):
        return None
    if change.keys.file is not None:
        remember_key_file(directories[0], change.keys.file)
    further = [replace(stored, further_region=path.name) for path, stored in zip(directories, reports, strict=True)][1:]
    report = msgspec.structs.asdict(reports[0]) | {"further_regions": further}
    return Result(report=report, changed=False, lines=[verdict, *map(describe_stored_backup, reports)])


def _has_settings(data: Path, change: _Change) -> bool:
    policy, record = continuous_files.read_policy(data), keys_file.read_record(data)
    settings = continuous_files.read_state_file(data, state_files.SETTINGS_FILE, BackupSettings)
    if policy is None or settings is None or not record.recipients:
        return False
    if (options := change.options) is not None:
        has_target = settings.has_target(options.target) and settings.s3 == change.s3
        if not has_target or options.apply_retention(policy) != policy:
            return False
    is_recorded = change.keys.request.given not in change.evidence.replaced and record.derive_policy(policy) == policy
    return is_recorded and change.keys.apply(record, change.evidence) == record


def find_current_backup(data: Path) -> StoredBackupReport | None:
    """Return the last backup if the target restores the present state with it, and nothing is wrong with backups."""
    with chdir(data):  # the absolute path may be too long for a socket
        shipping = asyncio.run(read_continuous_backup_status())
    if not asyncio.run(read_back.refresh_comparison(data, shipping)):  # a listing shows no damage
        return None
    report, problems, _ = automatic_status.check_automatic_backups(data, shipping)
    catalog = continuous_files.read_catalog(data)
    if shipping is None or report is None or catalog is None:
        return None
    if report.restorable and not (problems or shipping.host_rolled_back or describe_lacking_parts(data)):
        with suppress(OperatorError):  # the steps of a change report it, or mend it
            notices.require_current_settings(data)
            if catalog.entries[-1].name in _list_stored_backups(data):
                return _summarize_backup(data, catalog.entries[-1])
    return None


def _apply_retention_to_failing_target(data: Path, options: SetupOptions, dialog: Dialog) -> None:
    """Change the retention ahead of the other settings, which wait for an upload that a full target cannot accept."""
    former = continuous_files.read_policy(data)
    if former is None or not continuous_files.read_failure_reason(data):
        return
    policy = options.apply_retention(former)
    if policy != former and _require_settings(data).has_target(options.target):
        continuous_files.write_policy(data, policy)
        limits = f"--keep {policy.keep} and --keep-days {policy.keep_days}"
        dialog.report_progress(f"uploads are failing, so {limits} apply at once")


def _read_choices(data: Path) -> tuple[WriterKeys, BackupPolicy]:
    """Return a region's settings. An additional region without backups starts with those of the first.

    Backups that were switched off, also by a restore, keep their retention and their choice of root secrets.
    """
    keys, policy = keys_file.read_record(data), continuous_files.read_policy(data)
    if policy is not None:
        return keys, policy
    policy = BackupPolicy("", ())
    if (first := find_shared_services_directory(data)) != data:
        notices.require_current_settings(first)
        inherited, policy = _read_choices(first)
        keys = replace(inherited, unfinished=keys.unfinished)
    if former := continuous_files.read_own_notices(data).choices:
        keys = replace(keys, root_secrets=former.root_secrets)
        policy = replace(policy, keep=former.keep, keep_days=former.keep_days)
    return keys, replace(policy, drilled=())


def _list_former_recipients(data: Path) -> set[str]:
    """Return the recipients, with those whose removal was interrupted."""
    keys, policy = _read_choices(data)
    return {*keys.fingerprints, *policy.recipients, *unfinished_change.list_former_recipients(data)}


def _change_regions(directories: list[Path], change: _Change, command: Sequence[str], builder: ResultBuilder) -> bool:
    """Make a change in each region, and return whether it is finished."""
    with unfinished_change.track_change(directories, command, builder):
        _back_up_regions(directories, partial(_change_region, change), change.keys.file, builder)
        if builder.result.status is not ExitStatus.DONE:
            return False
        unfinished_change.finish_change(directories, change.keys.request.given)
    return True


def _change_region(change: _Change, data: Path, builder: ResultBuilder) -> BackupEntry | None:
    """Change a region's record, bring every copy of it up to date, and take a backup."""
    options, (target, newer) = change.options, _check_region(change, data)
    record, policy = _read_choices(data)
    if newer is not None:
        record, policy = reverted_setup.drop_outdated_choices(newer, record, policy)
    keys = change.keys.remember_file(change.keys.apply(record, replace(change.evidence, newer=newer)))
    policy = keys.derive_policy(policy if options is None else options.apply_retention(policy))
    choices = notices.build_choices(target.target, keys, policy)
    key_evidence.record_dates(data, record.dates)

    # Each earlier backup gives a removed recipient the key of the stream, with which it could read and forge changes.
    removed = _list_former_recipients(data).difference(keys.fingerprints)
    yes, is_shipping = options is not None and options.yes, True
    start_shipping = partial(continuous.start_shipping, data, choices, target.s3, builder, yes=yes)
    if newer is not None:
        removed = set(record.fingerprints).difference(newer.choices.recipients or record.fingerprints)
        reverted_setup.record_abandoned_streams(data, newer, target, change.keys.identity)
        store_keys(data, keys)  # the coordinator may take a backup as soon as the host is no longer behind
        continuous_files.write_policy(data, policy)
        is_shipping = start_shipping(replaces_key=newer.end is not None)
        builder.add_remarks(reverted_setup.describe_differences(data, newer.choices, choices))
    elif removed:
        with _store_keys_for_new_stream(data, keys):
            is_shipping = start_shipping(replaces_key=True)
    elif options is not None:
        is_shipping = start_shipping()
    else:
        settings = _require_settings(data)
        store_keys(data, keys)
        builder.add_remarks(notices.record_choices(data, settings, settings, choices))
    if not is_shipping:
        return None
    if continuous_units.check_whether_systemd_runs_services(data):
        continuous_units.enable_backup_writer()
    store_keys(data, keys)
    # The backup gets this record, so a restored host has it too.
    key_evidence.record_change(data, removed=removed, trusted=[change.keys.request.given])
    return order_backup(data, policy, builder.dialog)


def _check_region(change: _Change, data: Path) -> tuple[ReplayOptions, Notice | None]:
    """Return a region's target, and the notice that shows it to be behind; raises OperatorError."""
    if change.options is None:
        require_working_backups(data)
        settings = _require_settings(data)
        return ReplayOptions(settings.target, settings.s3), None
    create.require_installation(data)
    _require_running_coordinator(data)
    target = ReplayOptions(change.options.target, change.s3)
    return target, reverted_setup.check_for_revert(data, target)


@contextmanager
def _store_keys_for_new_stream(data: Path, keys: WriterKeys) -> Iterator[None]:
    """Store the keys before the block begins a stream and its first backup. Undo that if no stream has begun."""
    former, stream = keys_file.read_record(data), _read_stream_key(data)
    store_keys(data, keys)
    try:
        yield
    except BaseException:
        if _read_stream_key(data) == stream:
            store_keys(data, former)
        raise


def _read_stream_key(data: Path) -> bytes | None:
    settings = continuous_files.read_state_file(data, state_files.SETTINGS_FILE, BackupSettings)
    return None if settings is None else settings.stream_key


def _back_up_regions(
    directories: list[Path], action: _RegionAction, key_file: Path | None, builder: ResultBuilder
) -> None:
    """Run an action in each region, and add its backup to the result."""

    def back_up(region: Path, own: ResultBuilder) -> StoredBackupReport | None:
        entry = action(region, own)
        if entry is None:
            own.add_verdict(continuous.describe_idle_coordinator(region))
            return None
        return _add_backup(region, entry, own)

    data, *further = directories
    first = None
    try:
        first = back_up(data, builder)
    finally:
        if first is None and further:
            builder.add_remarks([Remark(f"nothing was done in {', '.join(region.name for region in further)}")])
    if first is None:
        return
    if key_file is not None:  # a change counts as finished only after the operator has seen this
        warn_about_recovery_key(data, key_file, builder.dialog)
    others = regions.apply_to_regions(further, back_up, builder)
    builder.add_remarks(find_regions_without_backups(data))
    reports = [replace(report, further_region=name) for name, report in others.items() if report is not None]
    builder.add(Result(report=msgspec.structs.asdict(first) | {"further_regions": reports}))


def find_regions_without_backups(data: Path) -> Iterator[Remark]:
    """Yield a warning for each additional region that a command has left out."""
    for region in regions.list_further_regions(data):
        if continuous_files.read_policy(region) is None:
            yield Remark(f"the region {region.name} has no automatic backups", [advice.format_setup_command(data)])


def take_backup_now(data: Path, dialog: Dialog, *, accepts_rollback: bool = False) -> Result:
    """Have the coordinator of each region take a full backup, and wait for it; raises OperatorError.

    The backup of a host that has gone back in time hides the target's newer data, so that needs ``accepts_rollback``.
    """

    def order(region: Path, _builder: ResultBuilder) -> BackupEntry:
        return order_backup(region, require_working_backups(region, accepts_rollback=accepts_rollback), dialog)

    with ResultBuilder(dialog) as builder:
        _back_up_regions([data, *regions.list_regions_with_backups(data)], order, None, builder)
        builder.add(describe_omissions(data))
        if any(find_regions_without_backups(data)):
            builder.add(Result(status=ExitStatus.WAITING))
    return builder.result


def require_working_backups(data: Path, *, accepts_rollback: bool = False) -> BackupPolicy:
    """Return the policy; raises OperatorError if the host cannot take a backup now, or must not."""
    policy = require_policy(data)
    _require_running_coordinator(data)
    notices.require_current_settings(data)
    with chdir(data):  # the absolute path may be too long for a socket
        report = None if accepts_rollback else asyncio.run(read_continuous_backup_status())
    if report is not None and report.host_rolled_back:
        raise ForbiddenError(
            "this host has gone back in time, and the backup that this command needs would hide the newer data",
            f"follow {format_command('status', data=data)}, and repeat this command",
        )
    return policy


def _list_recipient_words(new_key: Path | None, removed: list[str] | None) -> list[str]:
    if new_key is None:
        return ["backup", "recipient", "remove", *(removed or ())]
    action = "add" if removed == [] else "replace"
    return ["backup", "recipient", action, *(removed or ()), "--recovery-key", str(new_key.absolute())]


def _list_stored_backups(data: Path) -> list[str]:
    settings = _require_settings(data)
    try:
        directory = open_stream(settings, settings.place.stream_id)
        return call_in_time(lambda: list(directory.list_names(full_files.NAME_PREFIX)))
    except (OSError, PeerUnavailable) as error:
        kind = NotFoundError if isinstance(error, FileNotFoundError) else UnreachableError
        raise kind(
            f"the recovery keys are unchanged, because {settings.target} cannot be read: {error}",
            f"mount the target or follow {format_command('status', data=data)}, and repeat this command",
        ) from None


def require_policy(data: Path) -> BackupPolicy:
    """Return the policy of the automatic backups; raises OperatorError if they are off."""
    create.require_installation(data)
    policy = continuous_files.read_policy(data)
    if policy is None:
        raise ForbiddenError("automatic backups are not set up on this host", advice.format_setup_command(data))
    return policy


def warn_about_recovery_key(data: Path, file: Path, dialog: Dialog) -> None:
    """Say what a recovery key opens, and where it belongs."""
    keys = keys_file.read_record(data)
    state = create.verify_domain(data, create.require_installation(data).domain)
    power = "every key without a quorum"
    next_backup = Backup(state.version, includes_root_secrets(keys, data))
    if not has_way(find_ways_back(state, next_backup), WayKind.BACKUP):
        power = "their credentials without a quorum, but the root secrets are left out"
    need = "No backup can be restored without it"
    if len(keys.recipients) > 1:
        need = "Also keep the earlier ones"
    dialog.report_progress(
        f"move {file} off this host, and keep two copies apart from the backups: with them, it opens {power}. {need}"
    )


def _require_settings(data: Path) -> BackupSettings:
    settings = continuous_files.read_state_file(data, state_files.SETTINGS_FILE, BackupSettings)
    if settings is None:
        raise ForbiddenError("this host has no backup target", advice.format_setup_command(data))
    return settings


def _format_drill_command(data: Path, recovery_key: Path | None) -> str:
    report, _, _ = automatic_status.check_automatic_backups(data, None)
    options = DRILL_OPTIONS.get(choose_simplest_way(() if report is None else report.ways_back), ())
    return format_command("backup", "drill", "--recovery-key", recovery_key or "FILE", *options, data=data)


def is_coordinator_running(data: Path) -> bool:
    """Whether the coordinator accepts connections."""
    address = service_names.format_socket_address(service_names.COORDINATOR_SERVICE)
    # The absolute path may be too long for a socket.
    with suppress(FileNotFoundError, ConnectionError), chdir(data), socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(parse_socket_path(address)))
        return True
    return False


def _require_running_coordinator(data: Path) -> None:
    if not is_coordinator_running(data):
        raise UnreachableError(
            "the coordinator, which takes the backups, does not respond",
            f"start Keystead; {format_command('status', data=data)} says how",
        )


def store_keys(data: Path, keys: WriterKeys) -> None:
    """Record the changed recipients in the audit trail, and only then change them."""
    former = keys_file.read_record(data)
    changes = {
        **{name: "add-recipient" for name in keys.fingerprints if name not in former.fingerprints},
        **{name: "remove-recipient" for name in former.fingerprints if name not in keys.fingerprints},
    }
    if keys.root_secrets != former.root_secrets:
        changes["all"] = "include-root-secrets" if keys.root_secrets else "exclude-root-secrets"
    host = find_shared_services_directory(data)
    details = {} if host == data else {"region": data.resolve().name}
    for name, action in changes.items():
        with (
            act_as_owner(host / service_names.AUTHENTICATION_SERVICE),
            open_audit_trail_for_command(host, action, group="backup") as (trail, event),
        ):
            trail.record(replace(event, concerned={f"backup-recipient/{name}": details}))
    if keys != former:
        keys_file.write_writer_keys(data, keys)


def order_backup(data: Path, policy: BackupPolicy, dialog: Dialog) -> BackupEntry:
    """Store the policy with a new order, and return the backup that fulfils it; raises OperatorError."""
    order = SystemRandomness().generate_bytes(16).hex()
    continuous_files.write_policy(data, replace(policy, order=order))
    return wait_for_ordered_backup(data, dialog)


def wait_for_ordered_backup(data: Path, dialog: Dialog) -> BackupEntry:
    """Return the backup that fulfils the last order; raises OperatorError."""
    started = checked = answered = time.monotonic()
    for _ in poll(BACKUP_TIMEOUT_SECONDS):
        # A later order, from another command, begins later too, so its backup is as good.
        order = require_policy(data).order
        catalog = continuous_files.read_catalog(data)
        if catalog is not None and catalog.entries and catalog.entries[-1].order == order:
            return catalog.entries[-1]
        if catalog is not None and catalog.last_failure and catalog.failed_order == order:
            raise _build_backup_error(data, catalog.last_failure)
        if time.monotonic() - checked >= _CHECK_INTERVAL_SECONDS:
            checked = time.monotonic()
            _require_running_coordinator(data)
            if reason := continuous_files.read_failure_reason(data):
                raise _build_backup_error(data, reason)
            answered = _require_answering_coordinator(data, answered)
            dialog.report_progress(f"still taking the backup, after {checked - started:.0f} s")
    raise _build_backup_error(data, Failure("it is not finished after an hour"))


def _require_answering_coordinator(data: Path, last_answer: float) -> float:
    """Return the monotonic time of the coordinator's last answer; raises UnreachableError if it hangs."""
    service = service_names.COORDINATOR_SERVICE
    with chdir(data):  # the absolute path may be too long for a socket
        if not is_listening(find_monitoring_address(service)) or asyncio.run(query_first_process(service)) is not None:
            return time.monotonic()
    if time.monotonic() - last_answer < MAX_SILENCE_SECONDS:
        return last_answer
    raise UnreachableError(
        f"the coordinator, which takes the backups, has not answered for {MAX_SILENCE_SECONDS:.0f} s",
        f"{format_command('status', data=data)} says how to restart it; it then takes this backup",
    )


def _build_backup_error(data: Path, reason: Failure) -> OperatorError:
    return OperatorError(
        f"no full backup was stored: {reason.text}",
        advice.suggest_recreating_target(reason.code, data)
        or f"correct that; the coordinator keeps trying, and {format_command('status', data=data)} shows the result",
    )


def require_passed_test(entry: BackupEntry) -> None:
    """Raise OperatorError if a stored backup has failed its test."""
    if entry.proof is Proof.FAILED:
        raise OperatorError(
            f"the backup is stored, but failed its test: {entry.problem}", automatic_status.FAILED_TEST_ADVICE
        )


def describe_stored_backup(report: StoredBackupReport) -> str:
    """Return the verdict on a new encrypted backup."""
    return f"backup of {format_time(report.taken)}: encrypted, {report.proof} and stored as {report.file}"


def _summarize_backup(data: Path, entry: BackupEntry) -> StoredBackupReport:
    return automatic_status.summarize_entry(entry, f"{_require_settings(data).target.rstrip('/')}/{entry.path}")


def _add_backup(data: Path, entry: BackupEntry, builder: ResultBuilder) -> StoredBackupReport:
    require_passed_test(entry)
    state = create.verify_domain(data, create.require_installation(data).domain)
    report = _summarize_backup(data, entry)
    rivals = [Remark(f"warning: {finding.format_line()}") for finding in target_status.find_rivals(data)]
    remarks = advice.describe_further_needs(ways.read_ways_of_entry(data, state, entry))
    if entry.is_on_host:
        remarks.append(
            Remark(automatic_status.describe_target_on_host(_require_settings(data).target, data).format_line())
        )
    builder.add(Result(headlines=rivals, lines=[describe_stored_backup(report)], remarks=remarks))
    return report
