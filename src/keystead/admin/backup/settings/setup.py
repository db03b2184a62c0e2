"""``keystead backup setup``, ``now`` and ``recipient``: the commands that direct the automatic backups."""

import asyncio
import socket
import time
from collections.abc import Callable
from contextlib import chdir
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from keystead.admin.audit.principal_commands import open_audit_trail_for_command
from keystead.admin.backup import advice, ways
from keystead.admin.backup.restore.replay import ReplayOptions
from keystead.admin.backup.settings import (
    continuous,
    continuous_units,
    notices,
    recovery_key_guard,
    regions,
    reverted_setup,
    unfinished_change,
)
from keystead.admin.backup.status import automatic_status, target_status
from keystead.admin.backup.status.automatic_status import StoredBackupReport
from keystead.admin.backup.writer import includes_root_secrets
from keystead.backup.full import create
from keystead.backup.full import recovery_keys as keys_file
from keystead.backup.full.recovery_keys import WriterKeys
from keystead.backup.state import continuous_files, full_files, state_files
from keystead.backup.state.known_keys import add_key_file
from keystead.backup.state.state_files import BackupSettings
from keystead.backup.target.locations import open_stream
from keystead.core.backup.catalog import MIN_FORMAT_LEVEL_FOR_ENCRYPTED_BACKUPS, BackupEntry, BackupPolicy, Proof
from keystead.core.backup.ways_back import Backup, WayKind, find_ways_back, has_way
from keystead.core.failures import Failure
from keystead.errors import (
    ForbiddenError,
    NotFoundError,
    OperatorError,
    PeerUnavailable,
    RepositoryError,
    UnreachableError,
    UsageError,
)
from keystead.host import service_names
from keystead.host.data_directory import (
    OBJECT_STORE_DIRECTORY,
    find_shared_services_directory,
    locate_repository,
)
from keystead.host.service_user import act_as_owner
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message
from keystead.output.formatting import format_command, format_time
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.schema import SqlDataFormatLevelRepository
from keystead.primitives import age
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.unix import parse_socket_path

BACKUP_TIMEOUT_SECONDS: Final = 3600.0
_POLL_INTERVAL_SECONDS: Final = 0.2
_CHECK_INTERVAL_SECONDS: Final = 10.0


class SetupOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of ``keystead backup setup``. None keeps the earlier value, or else the default."""

    target: str
    recovery_key: Path | None
    is_new_key_wanted: bool = False
    s3_settings: Path | None = None
    root_secrets: bool | None = None
    keep: int | None = None
    keep_days: int | None = None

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

    def add_to(self, keys: WriterKeys) -> WriterKeys:
        """Return the settings with this key among the recipients."""
        return add_key_file(keys_file.add_recipient(keys, self.identity), self.file)


def set_up_backups(data: Path, options: SetupOptions, *, as_json: bool) -> int:
    """Start the continuous and the full backups of each region, and wait for the first ones; raises OperatorError."""
    require_encrypted_backups(data)
    has_units = continuous_units.check_whether_systemd_runs_services(data)
    continuous.require_usable_target(data, options.target, options.s3_settings, has_units=has_units)
    _require_running_coordinator(data)
    target = ReplayOptions(options.target, continuous.read_s3_settings(options.s3_settings))
    key = _load_setup_key(data, options, target)
    further = regions.choose_regions_for_target(data, options.target)
    for region in [data, *further]:
        _apply_retention_to_failing_target(region, options)
    action = partial(_set_up_region, options=options, target=target, key=key, has_units=has_units)
    with unfinished_change.track_change([data, *further], options.list_words()):
        status = _change_regions([data, *further], action, key, as_json=as_json)
    if status == ExitStatus.DONE:
        if (data / OBJECT_STORE_DIRECTORY).is_dir():
            print_message("backups do not contain stored objects; see docs/how-to/store-objects.md")
        print_message("changes now reach the target within seconds, and a full backup is taken and tested every day")
    return status


def _apply_retention_to_failing_target(data: Path, options: SetupOptions) -> None:
    """Change the retention ahead of the other settings, which wait for an upload that a full target cannot accept."""
    former = continuous_files.read_policy(data)
    if former is None or not continuous_files.read_failure_reason(data):
        return
    _, policy = _apply_options(options, WriterKeys(), former)
    if policy != former and _require_settings(data).has_target(options.target):
        continuous_files.write_policy(data, policy)
        print_message(f"uploads are failing, so --keep {policy.keep} and --keep-days {policy.keep_days} apply at once")


def _load_setup_key(data: Path, options: SetupOptions, target: ReplayOptions) -> _GivenKey | None:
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
    if _read_choices(data)[0].recipients:  # they stay, so a further key locks nobody out
        return key
    if options.is_new_key_wanted:
        adding = format_command("backup", "recipient", "add", "--recovery-key", "FILE", data=data)
        print_message("warning: an earlier recovery key does not open this host's backups", f"to add it: {adding}")
    else:
        recovery_key_guard.refuse_unrelated_key(data, key.identity, target)
    return key


def _load_key(data: Path, file: Path, target: str) -> _GivenKey:
    host = find_shared_services_directory(data)
    return _GivenKey(file, keys_file.load_or_create_recovery_key(file, host, Path(target)))


def _read_choices(data: Path) -> tuple[WriterKeys, BackupPolicy]:
    """Return a region's settings. An additional region without backups starts with those of the first."""
    policy = continuous_files.read_policy(data)
    first = find_shared_services_directory(data)
    if policy is None and first != data:
        notices.require_current_settings(first)
        keys, policy = _read_choices(first)
        return keys, replace(policy, drilled=())
    return keys_file.read_writer_keys(data / keys_file.KEYS_FILE), policy or BackupPolicy("", ())


def _set_up_region(
    data: Path, options: SetupOptions, target: ReplayOptions, key: _GivenKey | None, *, has_units: bool
) -> BackupEntry | None:
    require_encrypted_backups(data)
    _require_running_coordinator(data)
    newer = reverted_setup.check_for_revert(data, target)
    has_ended = newer is not None and newer.end is not None
    keys, policy = _read_choices(data)
    if key is None and (newer is not None or not keys.recipients):
        raise UsageError(
            "this host has no current recovery key",
            "name its file with --recovery-key. If the domain has never had one, that file is created",
        )
    if key is not None and newer is not None:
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
    if not continuous.start_shipping(data, choices, target.s3, replaces_key=replaces_key).is_shipping:
        return None
    if has_units:
        continuous_units.enable_backup_writer()
    store_keys(data, keys)
    if newer is not None:
        reverted_setup.describe_differences(data, newer.choices, choices)
    return order_backup(data, _update_policy(policy, keys))


def _change_regions(
    directories: list[Path], action: Callable[[Path], BackupEntry | None], key: _GivenKey | None, *, as_json: bool
) -> int:
    """Like ``_back_up_regions``, for a change that ``unfinished_change`` tracks."""
    status = _back_up_regions(directories[0], directories[1:], action, key, as_json=as_json)
    if status == ExitStatus.DONE:
        fingerprint = None if key is None else keys_file.compute_fingerprint(key.identity.recipient)
        unfinished_change.finish_change(directories, fingerprint)
    return status


def _back_up_regions(
    data: Path,
    further: list[Path],
    action: Callable[[Path], BackupEntry | None],
    key: _GivenKey | None,
    *,
    as_json: bool,
) -> int:
    """Run an action in each region, and print its backup. The action returns None if the target got no segment."""

    def back_up(region: Path) -> StoredBackupReport | None:
        entry = action(region)
        if entry is None:
            continuous.report_idle_coordinator(region)
            return None
        return _print_result(region, entry, as_json=as_json)

    first = None
    try:
        first = back_up(data)
    finally:
        if first is None and further:
            print_message(f"nothing was done in {', '.join(region.name for region in further)}")
    if first is None:
        return ExitStatus.WAITING
    if key is not None:
        warn_about_recovery_key(data, key.file, keys_file.read_writer_keys(data / keys_file.KEYS_FILE))
    others = regions.apply_to_regions(further, back_up)
    warn_about_regions_without_backups(data)
    if as_json:
        reports = [replace(report, further_region=name) for name, report in others.items() if report is not None]
        print_json(msgspec.structs.asdict(first) | {"further_regions": reports})
    return ExitStatus.WAITING if None in others.values() else ExitStatus.DONE


def warn_about_regions_without_backups(data: Path) -> None:
    """Name the additional regions that a command has left out."""
    for region in regions.list_further_regions(data):
        if continuous_files.read_policy(region) is None:
            print_message(f"the region {region.name} has no automatic backups", advice.format_setup_command(data))


def _apply_options(options: SetupOptions, keys: WriterKeys, policy: BackupPolicy) -> tuple[WriterKeys, BackupPolicy]:
    if options.root_secrets is not None:
        keys = replace(keys, root_secrets=options.root_secrets)
    if options.keep_days is not None:
        policy = replace(policy, keep_days=options.keep_days)
    return keys, replace(policy, keep=options.keep or policy.keep)


def take_backup_now(data: Path, *, as_json: bool) -> int:
    """Have the coordinator of each region take a full backup, and wait for it; raises OperatorError."""

    def order(region: Path) -> BackupEntry:
        return order_backup(region, _require_working_backups(region))

    return _back_up_regions(data, regions.list_regions_with_backups(data), order, None, as_json=as_json)


def _require_working_backups(data: Path) -> BackupPolicy:
    policy = require_policy(data)
    _require_running_coordinator(data)
    notices.require_current_settings(data)
    return policy


def change_recipients(data: Path, new_key: Path | None, removed: list[str] | None, *, as_json: bool) -> int:
    """Add a recovery key, remove recipients, or both, and take a backup, in each region; raises OperatorError.

    ``removed`` lists fingerprints, and is None to remove all others.
    """
    _require_working_backups(data)
    further = regions.list_regions_with_backups(data)
    known = set().union(*map(_list_recipients, [data, *further]))
    known.update(unfinished_change.list_former_recipients(data))
    for fingerprint in set(removed or ()) - known:
        raise NotFoundError(f"there is no recipient {fingerprint}", f"choose one of {', '.join(sorted(known))}")
    for region in [data, *further]:
        _require_reachable_target(region)
    with unfinished_change.track_change([data, *further], _list_recipient_words(new_key, removed)):
        key = None if new_key is None else _load_key(data, new_key, _require_settings(data).target)
        chosen = {region: _choose_recipients(region, key, removed) for region in [data, *further]}
        status = _change_regions(list(chosen), lambda region: _use_keys(region, chosen[region]), key, as_json=as_json)
    is_removing = bool(known.difference(*(keys.fingerprints for keys in chosen.values())))
    if is_removing and status == ExitStatus.DONE:
        drill = format_command("backup", "drill", "--recovery-key", new_key or "FILE", data=data)
        print_message(
            "a removed key still opens the earlier backups; if it was stolen, see docs/how-to/back-up-and-restore.md",
            f"its last backup is kept until a drill succeeds; next: {drill}",
        )
    return status


def _list_recipient_words(new_key: Path | None, removed: list[str] | None) -> list[str]:
    if new_key is None:
        return ["backup", "recipient", "remove", *(removed or ())]
    action = "add" if removed == [] else "replace"
    return ["backup", "recipient", action, *(removed or ()), "--recovery-key", str(new_key.absolute())]


def _require_reachable_target(data: Path) -> None:
    settings = _require_settings(data)
    try:
        notices.call_in_time(open_stream(settings, settings.place.stream_id).list_names, full_files.NAME_PREFIX)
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


def _use_keys(data: Path, keys: WriterKeys) -> BackupEntry | None:
    policy = _require_working_backups(data)
    settings = _require_settings(data)
    is_removing = bool(_list_recipients(data) - set(keys.fingerprints))
    former = keys_file.read_writer_keys(data / keys_file.KEYS_FILE)
    store_keys(data, keys)
    choices = notices.build_choices(settings.target, keys, policy)
    if is_removing:
        # Each earlier backup gives a removed recipient the key with which it could read and forge later changes.
        try:
            if not continuous.start_shipping(data, choices, settings.s3, replaces_key=True).is_shipping:
                return None
        except BaseException:
            if _require_settings(data).stream_key == settings.stream_key:
                store_keys(data, former)
            raise
        policy = replace(policy, drilled=())
    else:
        notices.record_choices(data, settings, settings, choices)
    return order_backup(data, _update_policy(policy, keys))


def require_encrypted_backups(data: Path) -> None:
    """Raise OperatorError unless the directory has an installation that may write encrypted backups."""
    create.require_installation(data)
    if asyncio.run(_read_format_level(data)) < MIN_FORMAT_LEVEL_FOR_ENCRYPTED_BACKUPS:
        raise ForbiddenError(
            "encrypted backups are unavailable until the upgrade is finished", advice.suggest_finishing_upgrade(data)
        )


async def _read_format_level(data: Path) -> int:
    # Only the database has the level wherever this command runs. A backup job has no coordinator to write it to a file.
    try:
        async with open_database_context(locate_repository(data)) as database:
            return await SqlDataFormatLevelRepository(database).read_data_format_level()
    except RepositoryError as error:
        raise UnreachableError(
            f"cannot read the database: {error}", f"check its permissions, and {format_command('status')}"
        ) from None


def require_policy(data: Path) -> BackupPolicy:
    """Return the policy of the automatic backups; raises OperatorError if they are off."""
    create.require_installation(data)
    policy = continuous_files.read_policy(data)
    if policy is None:
        raise ForbiddenError("automatic backups are not set up on this host", advice.format_setup_command(data))
    return policy


def warn_about_recovery_key(data: Path, file: Path, keys: WriterKeys) -> None:
    """Say what a recovery key opens, and where it belongs."""
    state = create.verify_domain(data, create.require_installation(data).domain)
    power = "it opens every key and credential, without a quorum"
    next_backup = Backup(state.version, includes_root_secrets(keys, state))
    if not has_way(find_ways_back(state, next_backup), WayKind.BACKUP):
        power = "it opens every backup and its credentials without a quorum, but the root secrets are left out"
    need = "no backup can be restored without it"
    if len(keys.recipients) > 1:
        need = f"new backups open with each of the recovery keys {', '.join(keys.fingerprints)}; keep the earlier ones"
    print_message(
        f"move {file} off this host, and keep two copies apart from the backups",
        f"{need}. With access to the backups, {power}",
    )


def _require_settings(data: Path) -> BackupSettings:
    settings = continuous_files.read_state_file(data, state_files.SETTINGS_FILE, BackupSettings)
    if settings is None:
        raise ForbiddenError("this host has no backup target", advice.format_setup_command(data))
    return settings


def _require_running_coordinator(data: Path) -> None:
    address = service_names.format_socket_address(service_names.COORDINATOR_SERVICE)
    try:
        # The absolute path may be too long for a socket.
        with chdir(data), socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(parse_socket_path(address)))
    except (FileNotFoundError, ConnectionError):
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


def order_backup(data: Path, policy: BackupPolicy) -> BackupEntry:
    """Store the policy with a new order, and return the backup that fulfils it; raises OperatorError."""
    order = SystemRandomness().generate_bytes(16).hex()
    continuous_files.write_policy(data, replace(policy, order=order))
    started = checked = time.monotonic()
    while time.monotonic() - started < BACKUP_TIMEOUT_SECONDS:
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
            print_message(f"still taking the backup, after {checked - started:.0f} s")
        time.sleep(_POLL_INTERVAL_SECONDS)
    raise _build_backup_error(data, Failure("it is not finished after an hour"))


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


def _print_result(data: Path, entry: BackupEntry, *, as_json: bool) -> StoredBackupReport:
    require_passed_test(entry)
    state = create.verify_domain(data, create.require_installation(data).domain)
    location = f"{_require_settings(data).target.rstrip('/')}/{entry.stream_id}/{entry.name}"
    if not as_json:
        print_lines(f"backup of {format_time(entry.taken)}: encrypted, {entry.proof} and stored as {location}")
    advice.print_further_needs(ways.read_ways_of_entry(data, state, entry))
    for finding in target_status.find_rivals(data):
        print_message(f"warning: {finding.format_line()}")
    if entry.is_on_host:
        print_message(automatic_status.describe_target_on_host(_require_settings(data).target, data).format_line())
    return automatic_status.summarize_entry(entry, location)
