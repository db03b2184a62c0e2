"""Lets a restored host take the place of its original in the HSMs, backup target, audit archive and object store.

The host may be a rehearsal, so these settings wait in its ``run`` directory until an operator agrees. No failure here
keeps the host from serving keys.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.backup.common.time_limit import call_in_time
from keystead.admin.backup.settings import inheritance
from keystead.admin.provision import existing_host
from keystead.admin.provision.setup import archive_directories, inherit, production_host
from keystead.admin.provision.setup.deployment_targets import DEPLOYMENT_TARGETS
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.backup.full.recovery_keys import compute_fingerprint
from keystead.backup.settings.value import SETTINGS_FILE, InstallationSettings, read_settings_file, write_settings_file
from keystead.backup.state import copy_mark
from keystead.backup.state.continuous_files import read_catalog
from keystead.errors import ForbiddenError, OperatorError, PeerUnavailable, UnreachableError
from keystead.host.advice import format_command
from keystead.host.data_directory import RUN_DIRECTORY
from keystead.host.service_names import AUDIT_ARCHIVER_SERVICE, STORAGE_SERVICE
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus, confirm, print_message
from keystead.output.printing import TerminalDialog
from keystead.primitives import age, presence

_OPTION_BY_SERVICE: Final = {AUDIT_ARCHIVER_SERVICE: "--audit-archive", STORAGE_SERVICE: "--object-store"}
"""The services that write outside the host, each with the option by which an operator chooses where."""


def list_held_services(options: HostOptions) -> list[str]:
    """Return the services that a restored host runs only once it takes over."""
    return [service for service, option in _OPTION_BY_SERVICE.items() if option not in options.given]


def hold_back(settings: InstallationSettings, options: HostOptions) -> None:
    """Store the part of a restored host's settings that needs the operator's consent."""
    services = {name: settings.services[name] for name in list_held_services(options) if name in settings.services}
    if not DEPLOYMENT_TARGETS[options.layout].has_units and (storage := services.pop(STORAGE_SERVICE, None)):
        print_message(
            f"the {options.layout} layout does not take over the object store {storage.fields['object_store']}"
        )
    _store_remainder(options, replace(settings, services=services, certificates=None, left_out=()))


def start_and_take_over(options: HostOptions, identities: Sequence[age.Identity]) -> int:
    """Start the host, with what was held back if the operator agrees. Returns WAITING if some of that failed."""
    if options.takes_over and not DEPLOYMENT_TARGETS[options.layout].has_pods:
        _prepare_archives_again(options.root)
    held = read_settings_file(options.state_directory / RUN_DIRECTORY)
    is_agreed = _ask(held, options)
    if held is None or not is_agreed:
        if is_agreed:
            copy_mark.take_over(options.state_directory)
        _start_without_held_settings(held, options, identities)
        return ExitStatus.DONE

    try:
        has_backups = _enable_backups(
            held, options, identities
        )  # first, because it notices an original that still runs
        copy_mark.take_over(options.state_directory)
        added = [service for service in held.services if _add_service(held, service, options.root)]
        remainder = replace(held.without_services(*added), backups=None if has_backups else held.backups)
        _store_remainder(options, remainder)
    except OperatorError, OSError:
        production_host.start_services(options, wait=True)
        raise
    production_host.start_services(options, wait=True)
    if has_backups and options.start:
        inheritance.wait_for_first_backup(options.state_directory, TerminalDialog())
        print_message("this host has stored its first backup", "delete its copy of the recovery key")
    if not any(_list_places(remainder)):
        return ExitStatus.DONE
    _suggest_taking_over(remainder, options)
    return ExitStatus.WAITING


def _start_without_held_settings(
    held: InstallationSettings | None, options: HostOptions, identities: Sequence[age.Identity]
) -> None:
    production_host.start_services(options, wait=True)
    if held is not None or any(copy_mark.list_waiting_work(options.state_directory)):
        _suggest_taking_over(held or InstallationSettings(), options)
    elif identities:
        print_message("--recovery-key was not needed: this host has taken over its backup target, or has none")


def _prepare_archives_again(root: Path) -> None:
    """Let an existing archiver write to its shares. An earlier run may have seen only their mount points."""
    try:
        archiver = existing_host.read_configurations(root).get(AUDIT_ARCHIVER_SERVICE)
        if archiver is not None:
            _check_directories(archiver.destinations, root)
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


def _ask(held: InstallationSettings | None, options: HostOptions) -> bool:
    places = [] if held is None else list(_list_places(held))
    if any(copy_mark.list_waiting_work(options.state_directory)):
        places.append("the same HSMs or key stores")
    if not places:
        return options.takes_over
    print_message(f"the original host used {', '.join(places)}")
    return options.takes_over or bool(
        confirm("Is the original permanently gone, so that this host takes its place there?")
    )


def _store_remainder(options: HostOptions, held: InstallationSettings) -> None:
    directory = options.state_directory / RUN_DIRECTORY
    if any(_list_places(held)):
        write_settings_file(directory, held)
    elif presence.exists(directory / SETTINGS_FILE):
        HostDisk(directory).remove(SETTINGS_FILE)


def _suggest_taking_over(held: InstallationSettings, options: HostOptions) -> None:
    words: list[object] = ["init", "--start"] if options.start else ["init"]
    if held.backups is not None:
        for file in options.recovery_keys or ["FILE"]:
            words += ["--recovery-key", file]
    warnings = [
        f"warning: this waits in a copy: {work}" for work in copy_mark.list_waiting_work(options.state_directory)
    ]
    if places := ", ".join(_list_places(held)):
        warnings.append(f"warning: this host does not use {places}")
    print_message(
        *warnings, f"unless it is a rehearsal, run: {format_command(*words, '--take-over', root=options.root)}"
    )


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
    given = {compute_fingerprint(identity.recipient) for identity in identities}
    if others := sorted(set(held.recovery_key_fingerprints) - given):
        adding = format_command("backup", "recipient", "add", "--recovery-key", "FILE", data=data)
        print_message(
            f"warning: these recovery keys of the original will not open this host's backups: {', '.join(others)}",
            f"for each that you still trust: {adding}",
        )
    try:
        return inheritance.enable_restored_backups(data, plan, identities, TerminalDialog())
    except ForbiddenError:
        raise
    except OperatorError as error:
        print_message(f"warning: backups stay off: {error.problem}", error.next_step)
        return False


def _add_service(held: InstallationSettings, service: str, root: Path) -> bool:
    try:
        _check_directories(held.services[service].fields.get("destinations", ()), root)
        inherit.add_missing_services(root, replace(held, services={service: held.services[service]}))
    except OperatorError as error:
        print_message(f"warning: the {service} service was not set up: {error.problem}", error.next_step)
        return False
    return True


def _check_directories(destinations: Sequence[str], root: Path) -> None:
    for destination in destinations:
        if "://" not in destination:
            _check_directory(prepend_root_directory(root, Path("/", destination)))


def _check_directory(directory: Path) -> None:
    """Raise UnreachableError for a share that hangs or is missing. A new directory would burn with the host."""
    try:
        status = call_in_time(directory.stat)
    except (OSError, PeerUnavailable) as error:
        raise UnreachableError(f"cannot use {directory}: {error}", "mount or create it") from None
    if status.st_uid == 0 and status.st_dev == Path("/").stat().st_dev:
        print_message(
            f"warning: no archiver has used {directory}, which is on the system's disk", "check that it is mounted"
        )
