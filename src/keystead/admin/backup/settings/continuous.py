"""Starts and stops the continuous backup, and parses the options for its target."""

from collections.abc import Collection
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.common import predecessors, regions, stored_objects, target_parts
from keystead.admin.backup.common.bucket_advice import probe_bucket
from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.settings import continuous_units, notices, target_identity
from keystead.admin.backup.settings.stream_directory import create_stream_directory, suggest_permissions
from keystead.backup.state import copy_mark, state_files
from keystead.backup.state.continuous_files import (
    read_failure_reason,
    read_foreign_origin,
    read_policy,
    read_state_file,
    write_policy,
    write_state_file,
)
from keystead.backup.state.origin import identify_origin
from keystead.backup.state.state_files import BackupProgress, BackupSettings, S3Settings
from keystead.backup.target.locations import CONTINUOUS_BACKUP_DOCS_PATH, open_segment_store, open_target
from keystead.backup.target.targets import SegmentStore
from keystead.core.backup.notices import BackupChoices
from keystead.core.backup.segments import derive_stream_id
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, PeerUnavailable, UnreachableError, UsageError
from keystead.host import compose, open_directories, service_names, volumes
from keystead.host.advice import build_missing_installation_error
from keystead.host.arguments import parse_time
from keystead.host.config.toml_io import load
from keystead.host.data_directory import (
    DataDirectory,
    find_shared_services_directory,
    locate_repository,
)
from keystead.host.exit_status import ExitStatus
from keystead.host.system import HostClock
from keystead.host.waiting import poll
from keystead.output.result import Dialog, Remark, Result
from keystead.persistence.engines.engine import is_postgresql_url
from keystead.primitives import presence

FIRST_SEGMENT_TIMEOUT_SECONDS: Final = 30.0


class S3SettingsFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The TOML file given with ``--s3-settings``. See ``S3Settings`` for the fields."""

    access_key_id: str
    secret_access_key: str
    region: str = "us-east-1"
    endpoint: str | None = None
    ca_bundle: str | None = None


class ContinuousBackupSetup(msgspec.Struct, frozen=True):
    """The output of ``keystead backup continuous --off --json``, which says that there is no target any more."""

    target: None = None
    stream: None = None


def parse_replay_options(target: str, s3_settings: Path | None, until: str | None) -> ReplayOptions:
    """Parse the continuous backup options of ``keystead restore``; raises OperatorError."""
    until_ms = None if until is None else parse_time(until)
    return target_parts.find_whole_target(ReplayOptions(target, read_s3_settings(s3_settings), until_ms))


def parse_optional_target(source: str | None, s3_settings: Path | None) -> ReplayOptions | None:
    """Parse the options of a command that uses the host's own target by default; raises OperatorError."""
    if source is None and s3_settings is not None:
        raise UsageError("--s3-settings applies only to the target after --from", "specify both, or neither")
    return None if source is None else parse_replay_options(source, s3_settings, None)


def read_s3_settings(path: Path | None) -> S3Settings | None:
    """Return the settings in a TOML file, or None if no path is given; raises OperatorError."""
    if path is None:
        return None
    if not presence.is_file(path):
        raise NotFoundError(
            f"there is no file {path}", f"check the path after --s3-settings; see {CONTINUOUS_BACKUP_DOCS_PATH}"
        )
    try:
        file = load(path, S3SettingsFile)
    except OperatorError as error:
        raise UsageError(error.problem, f"correct the file; see {CONTINUOUS_BACKUP_DOCS_PATH}") from None
    if file.endpoint is not None and not _is_valid_endpoint_url(file.endpoint):
        raise UsageError(f"the endpoint in {path} is invalid", "write https://HOST or https://HOST:PORT")
    if not file.access_key_id or not file.secret_access_key:  # boto3 would look for other credentials
        raise UsageError(f"the access key in {path} is empty", f"correct the file; see {CONTINUOUS_BACKUP_DOCS_PATH}")
    compose.require_network()
    ca_bundle = None if file.ca_bundle is None else str(path.absolute().parent / file.ca_bundle)
    return S3Settings(file.access_key_id, file.secret_access_key, file.region, file.endpoint, ca_bundle)


def _is_valid_endpoint_url(text: str) -> bool:
    try:
        url = urlsplit(text)
    except ValueError:
        return False
    return url.scheme in {"http", "https"} and bool(url.hostname) and "@" not in url.netloc


def describe_idle_coordinator(data: Path) -> Result:
    """Return the result of a command whose new target the coordinator has not used."""
    what = f"the coordinator has not written to the target within {FIRST_SEGMENT_TIMEOUT_SECONDS:.0f} seconds"
    step = "start the service if it is stopped, or look for continuous_backup_failed in the coordinator's log"
    failure = read_failure_reason(data)
    return Result(headlines=[Remark(what, [failure.text if failure else step])], status=ExitStatus.WAITING)


def start_shipping(
    data: Path,
    choices: BackupChoices,
    s3: S3Settings | None,
    builder: ResultBuilder,
    *,
    replaces_key: bool = False,
    yes: bool = False,
) -> bool:
    """Give the coordinator a target, wait for its first upload, and return whether that came.

    If the coordinator cannot use the new target, it goes back to the previous one. Raises OperatorError.
    """
    _require_installation(data)
    has_units = continuous_units.check_whether_systemd_runs_services(data)
    target = choices.target
    if "://" not in target:
        target = require_target_directory(Path(target), data, has_units=has_units)
    # Keep the key that encrypts the continuous backup. Earlier full backups contain that key, so changes in the new
    # target can be applied to them too.
    former = read_state_file(data, state_files.SETTINGS_FILE, BackupSettings)
    # A copy of the data directory gets a new key, and so a directory of its own even in the target of the original.
    is_copy = read_foreign_origin(data) is not None
    continued = None if is_copy or replaces_key else former
    stream_key = state_files.generate_stream_key() if continued is None else continued.stream_key
    settings = build_settings(data, stream_key, target, s3, has_units=has_units)
    stream_id = derive_stream_id(settings.stream_key)
    store = open_segment_store(settings.target, settings.s3, settings.stream_key)
    if not is_copy:
        settings = target_identity.recall_target(data, settings)
    is_new = former is None or is_copy or not target_identity.has_same_address(former, settings)
    if is_new or replaces_key:
        notices.require_no_lost_changes(data)
    _prepare_target(data, settings, store, builder.dialog, is_new=is_new, yes=yes)
    # Only now, because data that was refused as a copy may be the original, and return to its place.
    predecessors.record_original(data)
    if is_copy:
        _remove_state_files(data, state_files.NOTICE_FILES)
    remarks: list[Remark] = []
    if former is not None and not is_copy:
        settings, remarks = target_identity.identify_target(data, former, settings)
    is_shipping = _switch_target(data, settings, former, has_units=has_units)
    choices = replace(choices, target=settings.target)
    builder.add_remarks(notices.record_choices(data, None if is_copy else former, settings, choices))
    predecessors.record_own_streams(data, settings)
    builder.add_remarks(remarks)
    if is_shipping and s3 is not None:
        for warning in probe_bucket(settings.target, s3, stream_id):
            builder.add_remarks([Remark(f"warning: {warning}")])
    return is_shipping


def build_settings(
    data: Path, stream_key: bytes, target: str, s3: S3Settings | None, *, has_units: bool
) -> BackupSettings:
    """Return the settings with which this data directory ships to a target."""
    has_copies = has_units and not is_postgresql_url(locate_repository(data))
    return BackupSettings(
        stream_key=stream_key,
        target=target,
        s3=s3,
        written=HostClock().now(),
        register_copies=str(continuous_units.ENCRYPTED_STORE_COPY_DIRECTORY) if has_copies else None,
        origin=identify_origin(data),
    )


def _prepare_target(
    data: Path, settings: BackupSettings, store: SegmentStore, dialog: Dialog, *, is_new: bool, yes: bool
) -> None:
    """Create this host's directories in the target, and check that it can be read; raises OperatorError."""
    try:
        # A host that was restored while the target was unreachable has settings, but has not used them.
        if is_new or read_state_file(data, state_files.PROGRESS_FILE, BackupProgress) is None:
            original, asks = predecessors.find_original(data), not yes and copy_mark.is_known_copy(data)
            predecessors.require_stopped_predecessors(data, settings, dialog, unrecorded=original, asks=asks)
        if settings.s3 is None:
            places = predecessors.list_own_places(data)
            earlier = {place.stream_id for place in places if place.target == settings.target_id}
            for name in {settings.place.stream_id, *earlier}:
                create_stream_directory(Path(settings.target), name, data / service_names.COORDINATOR_SERVICE)
        store.list_numbers(0)
    except (OSError, PeerUnavailable) as error:
        step = "check the target and its permissions"
        if isinstance(error, PermissionError):
            step += f"; {suggest_permissions(Path(settings.target), data / service_names.COORDINATOR_SERVICE)}"
        raise UnreachableError(f"cannot use {settings.target}: {error}", step) from None


def require_usable_target(data: Path, target: str, s3_settings: Path | None, *, has_units: bool) -> None:
    """Raise OperatorError for a target that is wrong in itself. Nothing is contacted or changed."""
    if "://" not in target:
        require_target_directory(Path(target), data, has_units=has_units)
        compose.require_visible(Path(target).resolve())
    s3 = read_s3_settings(s3_settings)
    if s3 is not None and s3.ca_bundle is not None:
        compose.require_visible(Path(s3.ca_bundle))
    open_target(target, s3, "")
    _refuse_own_storage(data, s3)


def _refuse_own_storage(data: Path, s3: S3Settings | None) -> None:
    if stored_objects.is_own_storage(data, s3):
        raise ForbiddenError(stored_objects.OWN_STORAGE_FINDING.what, stored_objects.OWN_STORAGE_FINDING.next_step)


def _switch_target(data: Path, settings: BackupSettings, former: BackupSettings | None, *, has_units: bool) -> bool:
    """Apply new settings, and return whether the coordinator has written to the target.

    Only the coordinator can test a target, because it has another user and a sandbox. If it reports a failure, this
    puts back the ``former`` settings, also after Ctrl-C, and raises UnreachableError.
    """
    apply_settings(data, settings, has_units=has_units)
    is_shipping = False
    try:
        is_shipping = _wait_for_first_segment(data, settings)
    finally:
        if former is not None and not is_shipping and (reason := read_failure_reason(data)):
            apply_settings(data, former, has_units=has_units)
            raise UnreachableError(
                f"the coordinator cannot use {settings.target}: {reason.text}",
                f"the previous settings, with the target {former.target}, are in use again",
            )
    return is_shipping


def apply_settings(data: Path, settings: BackupSettings, *, has_units: bool) -> None:
    """Give the coordinator these settings, and access to their target; raises OperatorError."""
    if has_units:
        directory = Path(settings.target) if settings.s3 is None else None
        continuous_units.install_units(directory, has_copies=settings.register_copies is not None)
    write_state_file(data, state_files.SETTINGS_FILE, settings)


def disable_continuous_backup(data: Path, dialog: Dialog) -> Result:
    """Stop uploading changes, and delete the backup's encryption key and credentials. The target is not changed."""
    _require_installation(data)
    has_units = continuous_units.check_whether_systemd_runs_services(data)
    further = regions.list_further_regions(data)
    settings = Path(service_names.COORDINATOR_SERVICE, state_files.SETTINGS_FILE)
    was_on = any(presence.exists(region / settings) or read_policy(region) for region in (data, *further))
    with ResultBuilder(dialog) as builder:
        _stop_backups(data, builder)
        regions.apply_to_regions(further, _stop_backups, builder)
        if has_units:
            continuous_units.uninstall_units()
        verdict = "continuous backup is off" if was_on else "continuous backup is already off"
        builder.add(Result(report=ContinuousBackupSetup(), lines=[verdict]))
    return replace(builder.result, changed=was_on)


def _stop_backups(data: Path, builder: ResultBuilder) -> None:
    predecessors.record_original(data)
    # When backups are set up again, the original must still know which directories it has left.
    kept = state_files.NOTICE_FILES if read_foreign_origin(data) is None else frozenset()
    _remove_state_files(data, {*state_files.HOST_ONLY_FILES, state_files.REPLAY_START_POSITION_FILE} - kept)
    if read_policy(data) is not None:
        write_policy(data, None)
        builder.add_remarks([Remark("automatic full backups are off too")])


def _remove_state_files(data: Path, names: Collection[str]) -> None:
    with open_directories.open_or_create_directory(data / service_names.COORDINATOR_SERVICE) as directory_fd:
        open_directories.remove_files(directory_fd, names)


def _require_installation(data: Path) -> None:
    if not presence.is_dir(data / service_names.COORDINATOR_SERVICE) or DataDirectory(data).read_installation() is None:
        raise build_missing_installation_error(data)


def require_target_directory(target: Path, data: Path, *, has_units: bool = False) -> str:
    """Return the real path of a directory for backups; raises OperatorError if it is unfit."""
    volumes.require_mounted(target)
    if not presence.is_dir(target):
        raise NotFoundError(f"there is no directory {target}", "create or mount it first")
    resolved = target.resolve()
    if resolved.is_relative_to(find_shared_services_directory(data).resolve()):
        raise UsageError(f"{target} is inside the data directory", "choose a directory on another disk or host")
    if has_units:
        continuous_units.require_directory_inside_sandbox(resolved)
    return str(resolved)


def _wait_for_first_segment(data: Path, settings: BackupSettings) -> bool:
    for _ in poll(FIRST_SEGMENT_TIMEOUT_SECONDS):
        progress = read_state_file(data, state_files.PROGRESS_FILE, BackupProgress)
        if progress is not None and progress.settings_written == settings.written:
            return True
    return False
