"""Lets a restored host take the place of its original in the HSMs, backup target, audit archive and object store.

The host may be a rehearsal, so these settings wait in its ``run`` directory until an operator agrees. No failure here
keeps the host from serving keys.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.backup.restore import record
from keystead.admin.backup.restore.report import describe_revocations
from keystead.admin.backup.settings import inheritance
from keystead.admin.provision import existing_host, finish_restore
from keystead.admin.provision.setup import archive_directories, inherit, production_host
from keystead.admin.provision.setup.deployment_targets import DEPLOYMENT_TARGETS
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.backup.settings.value import SETTINGS_FILE, InstallationSettings, read_settings_file, write_settings_file
from keystead.backup.state import copy_mark
from keystead.backup.state.continuous_files import read_catalog
from keystead.errors import ForbiddenError, OperatorError
from keystead.host import compose
from keystead.host.advice import format_command
from keystead.host.config.production import INSTALL_STAGING_DIRECTORY
from keystead.host.data_directory import INSTALLATION_FILE, RUN_DIRECTORY
from keystead.host.service_names import AUDIT_ARCHIVER_SERVICE, STORAGE_SERVICE
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus, print_message
from keystead.output.printing import TerminalDialog
from keystead.output.result import Remark, Result
from keystead.primitives import age, presence

_OPTION_BY_SERVICE: Final = {AUDIT_ARCHIVER_SERVICE: "--audit-archive", STORAGE_SERVICE: "--object-store"}
"""The services that write outside the host, each with the option by which an operator chooses where."""


def list_held_services(options: HostOptions) -> list[str]:
    """Return the services that a restored host runs only once it takes over."""
    return [service for service, option in _OPTION_BY_SERVICE.items() if option not in options.given]


def _select_held(settings: InstallationSettings, options: HostOptions) -> InstallationSettings:
    services = {name: settings.services[name] for name in list_held_services(options) if name in settings.services}
    if not DEPLOYMENT_TARGETS[options.layout].has_units:
        services.pop(STORAGE_SERVICE, None)
    return replace(settings, services=services, certificates=None, left_out=())


def hold_back(settings: InstallationSettings, options: HostOptions) -> None:
    """Store the part of a restored host's settings that needs the operator's consent."""
    if not DEPLOYMENT_TARGETS[options.layout].has_units and (storage := settings.services.get(STORAGE_SERVICE)):
        print_message(
            f"the {options.layout} layout does not take over the object store {storage.fields['object_store']}"
        )
    _store_remainder(options, _select_held(settings, options))


def ask_first(options: HostOptions) -> HostOptions:
    """Return the options with the operator's answer, if the host is restored and has something to take over."""
    if DEPLOYMENT_TARGETS[options.layout].has_pods:
        return options
    data = options.state_directory
    try:
        if presence.exists(data / INSTALL_STAGING_DIRECTORY / INSTALLATION_FILE):
            data /= INSTALL_STAGING_DIRECTORY
            held = _select_held(read_settings_file(data) or InstallationSettings(), options)
        else:
            held = read_settings_file(data / RUN_DIRECTORY) or InstallationSettings()
        places = [*_list_places(held), *["the same HSMs or key stores"] * any(copy_mark.list_waiting_work(data))]
    except PermissionError:  # the setup says which user may run it
        return options
    if not places and not (options.recovery_keys and copy_mark.is_known_copy(data)):
        return options
    return replace(options, takes_over=finish_restore.ask(places, TerminalDialog(), is_agreed=options.takes_over))


def start_and_take_over(options: HostOptions, identities: Sequence[age.Identity]) -> Result:
    """Start the host. If the operator has agreed, use what was held back, and finish the restore.

    The result is only for standard error, and its status is WAITING if a step is left.
    """
    data = options.state_directory
    held = read_settings_file(data / RUN_DIRECTORY) or InstallationSettings()
    is_changed = options.takes_over and copy_mark.is_known_copy(data)
    if options.takes_over:
        try:
            remainder = _take_over(held, options, identities)
        except OperatorError, OSError:
            production_host.start_services(options, wait=True)
            raise
        is_changed |= remainder != held
        held = remainder
    production_host.start_services(options, wait=True)
    result = _finish(held, options, identities)
    return replace(result, report=None, changed=is_changed or bool(result.changed))


def _take_over(
    held: InstallationSettings, options: HostOptions, identities: Sequence[age.Identity]
) -> InstallationSettings:
    """Return the settings that could not be put into effect."""
    if not DEPLOYMENT_TARGETS[options.layout].has_pods:
        _prepare_archives_again(options.root)
    has_backups = _enable_backups(held, options, identities)  # first, because it notices an original that still runs
    copy_mark.take_over(options.state_directory)
    added = [service for service in held.services if _add_service(held, service, options.root)]
    remainder = replace(held.without_services(*added), backups=None if has_backups else held.backups)
    _store_remainder(options, remainder)
    return remainder


def _finish(held: InstallationSettings, options: HostOptions, identities: Sequence[age.Identity]) -> Result:
    data = options.state_directory
    warnings = [f"warning: this waits in a copy: {work}" for work in copy_mark.list_waiting_work(data)]
    if places := ", ".join(_list_places(held)):
        warnings.append(f"warning: this host does not use {places}")
    if warnings or (identities and copy_mark.is_known_copy(data)):
        command = _format_repetition(held, options)
        found = record.read_record(data) or record.RestoreRecord()
        if not options.takes_over and copy_mark.is_known_copy(data):
            return finish_restore.describe_rehearsal(found.lost_revocations, command, *warnings)
        headlines = [*map(Remark, warnings), *describe_revocations(found.lost_revocations, ())]
        remarks = [Remark(f"correct that, and unless this is a rehearsal, run: {command}")]
        status = ExitStatus.WAITING if options.takes_over else ExitStatus.DONE
        return Result(headlines=headlines, remarks=remarks, status=status)
    if not identities:
        return Result()
    if options.start:
        keys = list(map(finish_restore.GivenKey, options.recovery_keys, identities, strict=True))
        return finish_restore.verify_and_confirm(data, keys, TerminalDialog())
    if record.read_record(data) is None:
        return Result()
    command = format_command("restore", "--finish", "--recovery-key", options.recovery_keys[0], data=data)
    return Result(remarks=[Remark(f"once the host runs, this finishes the restore: {command}")])


def _format_repetition(held: InstallationSettings, options: HostOptions) -> str:
    # Under Compose, the script "keystead" keeps --start to itself.
    words: list[object] = ["init", "--start"] if options.start or compose.has_shipped_file() else ["init"]
    for file in options.recovery_keys or ["FILE"] * (held.backups is not None):
        words += ["--recovery-key", file]
    return format_command(*words, "--take-over", root=options.root)


def _prepare_archives_again(root: Path) -> None:
    """Let an existing archiver write to its shares. An earlier run may have seen only their mount points."""
    try:
        archiver = existing_host.read_configurations(root).get(AUDIT_ARCHIVER_SERVICE)
        if archiver is not None:
            archive_directories.require_mounted(archiver.destinations, root)
            archive_directories.prepare_directories(archiver.destinations, root)
    except OperatorError as error:
        print_message(f"warning: the audit trails may stay on this disk: {error.problem}", error.next_step)


def _list_places(held: InstallationSettings) -> Iterator[str]:
    if held.backups is not None:
        yield f"the backup target {held.backups.target}"
    if archiver := held.services.get(AUDIT_ARCHIVER_SERVICE):
        yield from (f"the audit archive {destination}" for destination in archiver.fields["destinations"])
    if storage := held.services.get(STORAGE_SERVICE):
        yield f"the object store {storage.fields['object_store']}"


def _store_remainder(options: HostOptions, held: InstallationSettings) -> None:
    directory = options.state_directory / RUN_DIRECTORY
    if any(_list_places(held)):
        write_settings_file(directory, held)
    elif presence.exists(directory / SETTINGS_FILE):
        HostDisk(directory).remove(SETTINGS_FILE)


def _enable_backups(held: InstallationSettings, options: HostOptions, identities: Sequence[age.Identity]) -> bool:
    """Return whether backups are on now; raises ForbiddenError if the original has written to the target since."""
    plan, data = held.backups, options.state_directory
    if plan is None:
        return False
    catalog = read_catalog(data)
    if catalog is not None and catalog.entries:  # the operator has set them up meanwhile
        return True
    lacks_credentials = "://" in plan.target and plan.s3 is None
    if lacks_credentials or options.root != Path("/"):
        credentials = ["--s3-settings", "FILE"] if "://" in plan.target else []
        command = format_command("backup", "setup", "--to", plan.target, *credentials, "--recovery-key", "FILE")
        print_message(f"backups stay off until you run this on the started host: {command}")
        return False
    if not identities:
        print_message("backups stay off, because a restored host encrypts only to the keys after --recovery-key")
        return False
    inheritance.warn_of_dropped_keys(data, held.recovery_key_fingerprints, identities, TerminalDialog())
    try:
        return inheritance.enable_restored_backups(data, plan, identities, TerminalDialog())
    except ForbiddenError:
        raise
    except OperatorError as error:
        print_message(f"warning: backups stay off: {error.problem}", error.next_step)
        return False


def _add_service(held: InstallationSettings, service: str, root: Path) -> bool:
    try:
        archive_directories.require_mounted(held.services[service].fields.get("destinations", ()), root)
        inherit.add_missing_services(root, replace(held, services={service: held.services[service]}))
    except OperatorError as error:
        print_message(f"warning: the {service} service was not set up: {error.problem}", error.next_step)
        return False
    return True
