"""``keystead backup setup``, ``now`` and ``recipient``: the commands that direct the automatic backups."""

import asyncio
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import chdir
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead.admin.audit.principal_commands import open_audit_trail_for_command
from keystead.admin.backup.common import advice, regions, unfinished_change, ways
from keystead.admin.backup.common.omissions import describe_omissions
from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.common.time_limit import call_in_time
from keystead.admin.backup.common.writer import includes_root_secrets
from keystead.admin.backup.settings import (
    continuous,
    continuous_units,
    notices,
    recovery_key_guard,
    replaced_keys,
    reverted_setup,
)
from keystead.admin.backup.status import automatic_status, target_status
from keystead.admin.backup.status.automatic_status import StoredBackupReport
from keystead.admin.backup.status.continuous_status import read_continuous_backup_status
from keystead.admin.backup.status.drill_status import DRILL_OPTIONS, choose_simplest_way
from keystead.admin.common.monitoring import find_monitoring_address, query_first_process
from keystead.backup.full import create
from keystead.backup.full import recovery_keys as keys_file
from keystead.backup.full.recovery_keys import WriterKeys
from keystead.backup.state import continuous_files, full_files, state_files
from keystead.backup.state.known_keys import add_key_file
from keystead.backup.state.state_files import BackupSettings
from keystead.backup.target.locations import open_stream
from keystead.core.backup.catalog import BackupEntry, BackupPolicy, Proof
from keystead.core.backup.ways_back import Backup, WayKind, find_ways_back, has_way
from keystead.core.failures import Failure
from keystead.errors import (
    ForbiddenError,
    NotFoundError,
    OperatorError,
    PeerUnavailable,
    UnreachableError,
    UsageError,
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
from keystead.primitives import age, presence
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


class _GivenKey(NamedTuple):
    """A recovery key, which is read only once because its file may be a pipe."""

    file: Path
    identity: age.Identity

    @property
    def fingerprint(self) -> str:
        """The short name of the key."""
        return keys_file.compute_fingerprint(self.identity.recipient)

    def add_to(self, keys: WriterKeys) -> WriterKeys:
        """Return the settings with this key among the recipients."""
        return add_key_file(keys_file.add_recipient(keys, self.identity), self.file)


def set_up_backups(data: Path, options: SetupOptions, dialog: Dialog) -> Result:
    """Start the continuous and the full backups of each region, and wait for the first ones; raises OperatorError."""
    create.require_installation(data)
    has_units = continuous_units.check_whether_systemd_runs_services(data)
    continuous.require_usable_target(data, options.target, options.s3_settings, has_units=has_units)
    _require_running_coordinator(data)
    target = ReplayOptions(options.target, continuous.read_s3_settings(options.s3_settings))
    key = _load_setup_key(data, options, target, dialog)
    action = partial(_set_up_region, options=options, target=target, key=key, has_units=has_units)
    with ResultBuilder(dialog) as builder:
        directories = [data, *regions.choose_regions_for_target(data, options.target, builder)]
        for region in directories:
            _apply_retention_to_failing_target(region, options, dialog)
        with unfinished_change.track_change(directories, options.list_words(), builder):
            is_finished = _change_regions(directories, action, key, builder)
        builder.add(describe_omissions(data))
        if is_finished and presence.is_dir(data / OBJECT_STORE_DIRECTORY):
            builder.add_remarks([Remark("backups do not contain stored objects; see docs/how-to/store-objects.md")])
    return builder.result


def _apply_retention_to_failing_target(data: Path, options: SetupOptions, dialog: Dialog) -> None:
    """Change the retention ahead of the other settings, which wait for an upload that a full target cannot accept."""
    former = continuous_files.read_policy(data)
    if former is None or not continuous_files.read_failure_reason(data):
        return
    _, policy = _apply_options(options, WriterKeys(), former)
    if policy != former and _require_settings(data).has_target(options.target):
        continuous_files.write_policy(data, policy)
        limits = f"--keep {policy.keep} and --keep-days {policy.keep_days}"
        dialog.report_progress(f"uploads are failing, so {limits} apply at once")


def _load_setup_key(data: Path, options: SetupOptions, target: ReplayOptions, dialog: Dialog) -> _GivenKey | None:
    file = options.recovery_key
    if file is None:
        if options.is_new_key_wanted:
            raise UsageError("--new-recovery-key needs a file", "name it with --recovery-key")
        return None
    if not options.is_new_key_wanted:
        for directory in dict.fromkeys(
            [data, find_shared_services_directory(data), *regions.list_further_regions(data)]
        ):
            recovery_key_guard.refuse_missing_file(directory, file)
    key = _load_key(data, file, options.target)
    if not options.is_new_key_wanted:
        recovery_key_guard.refuse_replaced_key(data, key.identity, target, dialog, override="add --new-recovery-key")
    if _read_choices(data)[0].recipients:  # they stay, so a further key locks nobody out
        return key
    if options.is_new_key_wanted:
        adding = format_command("backup", "recipient", "add", "--recovery-key", "FILE", data=data)
        dialog.report_progress(
            "warning: an earlier recovery key does not open this host's backups", f"to add it: {adding}"
        )
    else:
        recovery_key_guard.refuse_unrelated_key(data, key.identity, target, dialog)
    return key


def _load_key(data: Path, file: Path, target: str) -> _GivenKey:
    host = find_shared_services_directory(data)
    return _GivenKey(file, keys_file.load_or_create_recovery_key(file, host, Path(target)))


def _read_choices(data: Path) -> tuple[WriterKeys, BackupPolicy]:
    """Return a region's settings. An additional region without backups starts with those of the first.

    Backups that were switched off, also by a restore, keep their retention and their choice of root secrets.
    """
    keys, policy = keys_file.read_writer_keys(data / keys_file.KEYS_FILE), continuous_files.read_policy(data)
    if policy is not None:
        return keys, policy
    policy = BackupPolicy("", ())
    if (first := find_shared_services_directory(data)) != data:
        notices.require_current_settings(first)
        keys, policy = _read_choices(first)
    if former := continuous_files.read_own_notices(data).choices:
        keys = replace(keys, root_secrets=former.root_secrets)
        policy = replace(policy, keep=former.keep, keep_days=former.keep_days)
    return keys, replace(policy, drilled=())


def _set_up_region(
    data: Path,
    builder: ResultBuilder,
    *,
    options: SetupOptions,
    target: ReplayOptions,
    key: _GivenKey | None,
    has_units: bool,
) -> BackupEntry | None:
    create.require_installation(data)
    _require_running_coordinator(data)
    newer = reverted_setup.check_for_revert(data, target)
    has_ended = newer is not None and newer.end is not None
    keys, policy = _read_choices(data)
    if key is None and (newer is not None or not keys.recipients):
        raise UsageError(
            "this host has no current recovery key",
            "name its file with --recovery-key. If the domain has never had one, that file is created",
        )
    removed = set(policy.recipients).difference(keys.fingerprints)  # by a command that was interrupted
    if key is not None and newer is not None:
        removed = set(keys.fingerprints).difference(newer.choices.recipients or keys.fingerprints)
        keys, policy = reverted_setup.drop_outdated_choices(newer, keys, policy, key.identity)
        if has_ended:
            reverted_setup.record_abandoned_streams(data, target, key.identity)
    keys, policy = _apply_options(options, keys if key is None else key.add_to(keys), policy)
    if newer is not None:  # the coordinator may take a backup as soon as the host is no longer behind
        store_keys(data, keys)
        continuous_files.write_policy(data, _update_policy(policy, keys))
    choices = notices.build_choices(options.target, keys, policy)
    is_removal_unfinished = newer is None and not set(policy.recipients) <= set(keys.fingerprints)
    replaces_key = has_ended or is_removal_unfinished
    if not continuous.start_shipping(data, choices, target.s3, builder, replaces_key=replaces_key, yes=options.yes):
        return None
    if has_units:
        continuous_units.enable_backup_writer()
    store_keys(data, keys)
    replaced_keys.record_change(data, removed=removed, trusted=() if key is None else [key.fingerprint])
    if newer is not None:
        builder.add_remarks(reverted_setup.describe_differences(data, newer.choices, choices))
    return order_backup(data, _update_policy(policy, keys), builder.dialog)


def _change_regions(
    directories: list[Path], action: _RegionAction, key: _GivenKey | None, builder: ResultBuilder
) -> bool:
    """Like ``_back_up_regions``, for a change that ``unfinished_change`` tracks. Returns whether it is finished."""
    _back_up_regions(directories, action, key, builder)
    if builder.result.status is not ExitStatus.DONE:
        return False
    unfinished_change.finish_change(directories, None if key is None else key.fingerprint)
    return True


def _back_up_regions(
    directories: list[Path], action: _RegionAction, key: _GivenKey | None, builder: ResultBuilder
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
    if key is not None:  # a change counts as finished only after the operator has seen this
        warn_about_recovery_key(data, key.file, builder.dialog)
    others = regions.apply_to_regions(further, back_up, builder)
    builder.add_remarks(find_regions_without_backups(data))
    reports = [replace(report, further_region=name) for name, report in others.items() if report is not None]
    builder.add(Result(report=msgspec.structs.asdict(first) | {"further_regions": reports}))


def find_regions_without_backups(data: Path) -> Iterator[Remark]:
    """Yield a warning for each additional region that a command has left out."""
    for region in regions.list_further_regions(data):
        if continuous_files.read_policy(region) is None:
            yield Remark(f"the region {region.name} has no automatic backups", [advice.format_setup_command(data)])


def _apply_options(options: SetupOptions, keys: WriterKeys, policy: BackupPolicy) -> tuple[WriterKeys, BackupPolicy]:
    if options.root_secrets is not None:
        keys = replace(keys, root_secrets=options.root_secrets)
    if options.keep_days is not None:
        policy = replace(policy, keep_days=options.keep_days)
    return keys, replace(policy, keep=options.keep or policy.keep)


def take_backup_now(data: Path, dialog: Dialog, *, accepts_rollback: bool = False) -> Result:
    """Have the coordinator of each region take a full backup, and wait for it; raises OperatorError.

    The backup of a host that has gone back in time hides the target's newer data, so that needs ``accepts_rollback``.
    """

    def order(region: Path, _builder: ResultBuilder) -> BackupEntry:
        return order_backup(region, _require_working_backups(region, accepts_rollback=accepts_rollback), dialog)

    with ResultBuilder(dialog) as builder:
        _back_up_regions([data, *regions.list_regions_with_backups(data)], order, None, builder)
        builder.add(describe_omissions(data))
        if any(find_regions_without_backups(data)):
            builder.add(Result(status=ExitStatus.WAITING))
    return builder.result


def _require_working_backups(data: Path, *, accepts_rollback: bool = False) -> BackupPolicy:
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


def change_recipients(
    data: Path, new_key: Path | None, removed: list[str] | None, dialog: Dialog, *, is_confirmed: bool = False
) -> Result:
    """Add a recovery key, remove recipients, or both, and take a backup, in each region; raises OperatorError.

    ``removed`` lists fingerprints, and is None to remove all others. ``is_confirmed`` accepts a key that was replaced.
    """
    _require_working_backups(data)
    further = regions.list_regions_with_backups(data)
    known = set().union(*map(_list_recipients, [data, *further]))
    known.update(unfinished_change.list_former_recipients(data))
    for fingerprint in set(removed or ()) - known:
        raise NotFoundError(f"there is no recipient {fingerprint}", f"choose one of {', '.join(sorted(known))}")
    for region in [data, *further]:
        _require_reachable_target(region)
    with ResultBuilder(dialog) as builder:
        with unfinished_change.track_change([data, *further], _list_recipient_words(new_key, removed), builder):
            key = None if new_key is None else _load_new_recipient(data, new_key, dialog, is_confirmed=is_confirmed)
            chosen = {region: _choose_recipients(region, key, removed) for region in [data, *further]}
            is_finished = _change_regions(list(chosen), partial(_use_keys, chosen, key), key, builder)
        if is_finished and known.difference(*(keys.fingerprints for keys in chosen.values())):
            drill = _format_drill_command(data, new_key)
            what = (
                "a removed key still opens the earlier backups, and its last backup is kept until a drill succeeds. "
                f"Keep that key as long as {format_command('status', data=data)} names it"
            )
            builder.add_remarks([Remark(f"{what}; next: {drill}")])
    return builder.result


def _load_new_recipient(data: Path, file: Path, dialog: Dialog, *, is_confirmed: bool) -> _GivenKey:
    settings = _require_settings(data)
    target = ReplayOptions(settings.target, settings.s3)
    if not (is_confirmed or presence.exists(file)):  # before it is created
        recovery_key_guard.refuse_key_of_one_host(data, None, target, dialog)
    key = _load_key(data, file, settings.target)
    if not is_confirmed:
        recovery_key_guard.refuse_replaced_key(data, key.identity, target, dialog, override="add --yes")
        recovery_key_guard.refuse_key_of_one_host(data, key.identity, target, dialog)
    return key


def _list_recipient_words(new_key: Path | None, removed: list[str] | None) -> list[str]:
    if new_key is None:
        return ["backup", "recipient", "remove", *(removed or ())]
    action = "add" if removed == [] else "replace"
    return ["backup", "recipient", action, *(removed or ()), "--recovery-key", str(new_key.absolute())]


def _require_reachable_target(data: Path) -> None:
    settings = _require_settings(data)
    try:
        call_in_time(open_stream(settings, settings.place.stream_id).list_names, full_files.NAME_PREFIX)
    except (OSError, PeerUnavailable) as error:
        kind = NotFoundError if isinstance(error, FileNotFoundError) else UnreachableError
        raise kind(
            f"the recovery keys are unchanged, because {settings.target} cannot be read: {error}",
            f"mount the target or follow {format_command('status', data=data)}, and repeat this command",
        ) from None


def _list_recipients(data: Path) -> set[str]:
    keys, policy = _read_choices(data)
    # The policy is written last, so it still lists a recipient whose removal was interrupted.
    return {*keys.fingerprints, *policy.recipients}


def _choose_recipients(data: Path, key: _GivenKey | None, removed: list[str] | None) -> WriterKeys:
    former = keys_file.read_writer_keys(data / keys_file.KEYS_FILE)
    leaving = former.fingerprints if removed is None else removed
    staying = [recipient for recipient in former.recipients if recipient.fingerprint not in leaving]
    keys = replace(former, recipients=tuple(staying))
    if key is not None:
        keys = key.add_to(keys)
    if not keys.recipients:
        replacement = format_command("backup", "recipient", "replace", "--recovery-key", "new.key", data=data)
        raise ForbiddenError("backups need at least one recipient", f"replace it instead: {replacement}")
    return keys


def _use_keys(
    chosen: dict[Path, WriterKeys], key: _GivenKey | None, data: Path, builder: ResultBuilder
) -> BackupEntry | None:
    keys = chosen[data]
    policy = _require_working_backups(data)
    settings = _require_settings(data)
    removed = _list_recipients(data) - set(keys.fingerprints)
    former = keys_file.read_writer_keys(data / keys_file.KEYS_FILE)
    replaced_keys.record_dates(data, former.dates)
    store_keys(data, keys)
    choices = notices.build_choices(settings.target, keys, policy)
    if removed:
        # Each earlier backup gives a removed recipient the key with which it could read and forge later changes.
        try:
            if not continuous.start_shipping(data, choices, settings.s3, builder, replaces_key=True):
                return None
        except BaseException:
            if _require_settings(data).stream_key == settings.stream_key:
                store_keys(data, former)
            raise
        policy = replace(policy, drilled=())
    else:
        builder.add_remarks(notices.record_choices(data, settings, settings, choices))
    # The backup gets this record, so a restored host has it too.
    replaced_keys.record_change(data, removed=removed, trusted=() if key is None else [key.fingerprint])
    return order_backup(data, _update_policy(policy, keys), builder.dialog)


def require_policy(data: Path) -> BackupPolicy:
    """Return the policy of the automatic backups; raises OperatorError if they are off."""
    create.require_installation(data)
    policy = continuous_files.read_policy(data)
    if policy is None:
        raise ForbiddenError("automatic backups are not set up on this host", advice.format_setup_command(data))
    return policy


def warn_about_recovery_key(data: Path, file: Path, dialog: Dialog) -> None:
    """Say what a recovery key opens, and where it belongs."""
    keys = keys_file.read_writer_keys(data / keys_file.KEYS_FILE)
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


def _require_running_coordinator(data: Path) -> None:
    address = service_names.format_socket_address(service_names.COORDINATOR_SERVICE)
    try:
        # The absolute path may be too long for a socket.
        with chdir(data), socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(parse_socket_path(address)))
    except FileNotFoundError, ConnectionError:
        raise UnreachableError(
            "the coordinator, which takes the backups, does not respond",
            f"start Keystead; {format_command('status', data=data)} says how",
        ) from None


def store_keys(data: Path, keys: WriterKeys) -> None:
    """Record the changed recipients in the audit trail, and only then change them."""
    former = keys_file.read_writer_keys(data / keys_file.KEYS_FILE)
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
    keys_file.write_writer_keys(data, keys)


def _update_policy(policy: BackupPolicy, keys: WriterKeys) -> BackupPolicy:
    return replace(policy, keys_digest=keys.digest, recipients=keys.fingerprints)


def order_backup(data: Path, policy: BackupPolicy, dialog: Dialog) -> BackupEntry:
    """Store the policy with a new order, and return the backup that fulfils it; raises OperatorError."""
    order = SystemRandomness().generate_bytes(16).hex()
    continuous_files.write_policy(data, replace(policy, order=order))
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


def _add_backup(data: Path, entry: BackupEntry, builder: ResultBuilder) -> StoredBackupReport:
    require_passed_test(entry)
    state = create.verify_domain(data, create.require_installation(data).domain)
    target = _require_settings(data).target
    report = automatic_status.summarize_entry(entry, f"{target.rstrip('/')}/{entry.stream_id}/{entry.name}")
    rivals = [Remark(f"warning: {finding.format_line()}") for finding in target_status.find_rivals(data)]
    remarks = advice.describe_further_needs(ways.read_ways_of_entry(data, state, entry))
    if entry.is_on_host:
        remarks.append(Remark(automatic_status.describe_target_on_host(target, data).format_line()))
    builder.add(Result(headlines=rivals, lines=[describe_stored_backup(report)], remarks=remarks))
    return report
