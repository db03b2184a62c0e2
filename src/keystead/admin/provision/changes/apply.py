"""Applies settings to a production host: those in ``keystead.toml``, or those that a command writes there.

Everything is checked before the first file is written. The record is written last. After an interruption, a start
returns to it, and a repetition finishes the change. The caller holds the lock of the host.
"""

import stat
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.settings.applied import back_up_settings
from keystead.admin.provision import existing_host, up
from keystead.admin.provision.changes import drop_ins, service_restarts, settings_certificates, settings_checks
from keystead.admin.provision.changes.service_secrets import install_secrets
from keystead.admin.provision.changes.settings_plan import SettingsPlan, list_cut_offs, plan_change
from keystead.admin.provision.changes.settings_report import (
    describe_changes,
    describe_edits,
    list_outdated_services,
    list_waiting_keys,
)
from keystead.admin.provision.setup import archive_directories, install_files
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.backup.full.create import require_installation
from keystead.backup.state.continuous_files import request_full_backup
from keystead.errors import OperatorError
from keystead.host import certificate_store, compose, endpoint, listener
from keystead.host import service_names as names
from keystead.host.config import applied, overrides, production, settings_file, toml_io
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.production import ProductionSettings
from keystead.host.data_directory import INSTALLATION_FILE
from keystead.host.exit_status import ExitStatus
from keystead.host.questions import require_yes
from keystead.host.system import HostDisk
from keystead.output.preview import Preview, announce_preview
from keystead.output.result import Dialog, Remark, Result
from keystead.primitives import presence

_SETTINGS_IN_URLS: Final = frozenset({"host", "public_name", "tls_names", "tls_cert", "object_store"})


class ApplyOptions(msgspec.Struct, frozen=True, kw_only=True):
    """How a change is applied."""

    dry_run: bool = False
    yes: bool = False
    """Whether to cut clients off without asking."""
    replaces_authority: bool = False
    """Whether to install a certificate even if the clients' trust file does not cover it."""


def apply_file(root: Path, options: ApplyOptions, dialog: Dialog) -> Result:
    """``keystead host apply``: make the host follow its settings file; raises OperatorError."""
    current = existing_host.read_settings(root)
    chosen = applied.fill_fixed_settings(settings_file.read_settings_file(_locate_file(root)), current)
    listed = names.read_module_list(existing_host.find_state_directory(root))
    modules = {name: in_memory for name, in_memory in current.modules.items() if name in listed}
    devices = {name: device for name, device in current.devices.items() if name in listed}
    plan = _plan(root, current, replace(current, **chosen.to_settings_dict(), modules=modules, devices=devices))
    overrides.require_known_processes(chosen, current, plan.after)
    result = _apply(root, plan, options, dialog)
    if options.dry_run:
        return result
    if list_outdated_services(_locate_file(root).parent):
        result = replace(result, status=ExitStatus.WAITING)
    result = _back_up(root, result, dialog)
    if waiting := list_waiting_keys(root, plan.desired):
        return replace(result, remarks=[*result.remarks, *waiting], status=ExitStatus.WAITING)
    return result


def change_settings(root: Path, dialog: Dialog, *, replaces_authority: bool = False, **values: Any) -> Result:  # noqa: ANN401
    """Write values into the settings file, and apply them; raises OperatorError. Other edits of the file still wait.

    ``values`` may also name the facts of ``ProductionSettings``.
    """
    current, file = existing_host.read_settings(root), _locate_file(root)
    in_file = settings_file.read_settings_file(file) if presence.exists(file) else current
    chosen = replace(in_file, **{name: values[name] for name in values if name in HostSettings.__struct_fields__})
    text = settings_file.plan_edit(file, chosen)
    plan = _plan(root, current, replace(current, **values), frozenset(values))
    result = _apply(root, plan, ApplyOptions(yes=True, replaces_authority=replaces_authority), dialog, text)
    return _back_up(root, result, dialog)


def record_values(root: Path, **values: Any) -> None:  # noqa: ANN401 - of any setting
    """Write down values that a command has already put into effect. An invalid settings file does not stop that."""
    with suppress(OperatorError):  # the check fails until the file is valid and has them
        file = _locate_file(root)
        settings_file.write_settings_file(file, replace(settings_file.read_settings_file(file), **values))
    record_settings(root, replace(existing_host.read_settings(root), **values))
    request_full_backup(prepend_root_directory(root, production.STATE_DIRECTORY))


def install_settings(root: Path, settings: ProductionSettings, text: bytes | None = None) -> None:
    """Write the settings file, by editing ``text`` if given, and all that follows from it. Restarts nothing."""
    directory = _locate_file(root).parent
    directory.mkdir(parents=True, exist_ok=True)
    directory.chmod(0o755)
    if text is not None:
        HostDisk(directory).write(settings_file.SETTINGS_FILE, text)
    settings_file.write_settings_file(_locate_file(root), settings)
    record_settings(root, settings)


def record_settings(root: Path, settings: ProductionSettings) -> None:
    """Make these the applied settings, without checks and restarts. The settings file stays as it is."""
    directory = _locate_file(root).parent
    _write_files(root, applied.read_record(directory, ProductionSettings) or settings, settings)
    applied.write_record(directory, settings)


def _locate_file(root: Path) -> Path:
    return prepend_root_directory(root, production.CONFIGURATION_DIRECTORY) / settings_file.SETTINGS_FILE


def _plan(
    root: Path, current: ProductionSettings, desired: ProductionSettings, repeated: frozenset[str] = frozenset()
) -> SettingsPlan:
    if desired.database_password is not None and desired.database_password != current.database_password:
        desired = replace(desired, has_database_credentials=True)
    touched = repeated | {change.name for change in settings_file.list_changes(current, desired)}
    if touched & _SETTINGS_IN_URLS:
        certified = settings_certificates.read_names(root, desired)
        if "public_name" in touched:
            up.check_public_name(desired.public_name, certified)
        name = desired.public_name or endpoint.read_public_name(existing_host.find_state_directory(root))
        endpoint.warn_of_uncertain_name(desired.host, certified, name)
        desired = replace(desired, known_as=listener.choose_public_host_name(desired.host, certified, name))
    plan = plan_change(current, desired, existing_host.read_configurations(root), repeated)
    unfinished = plan.before.keys() & plan.after.keys() & {*list_outdated_services(_locate_file(root).parent)}
    return replace(plan, outdated=plan.outdated | unfinished)


def _apply(root: Path, plan: SettingsPlan, options: ApplyOptions, dialog: Dialog, text: str | None = None) -> Result:
    """Check a plan, and carry it out. ``text`` is the new content of the settings file, if a command edits that."""
    directory, state = _locate_file(root).parent, existing_host.find_state_directory(root)
    settings_checks.check_plan(root, plan)
    pairs = settings_certificates.choose_pairs(root, plan, replaces_authority=options.replaces_authority)
    if is_running := _is_running(root):
        service_restarts.require_spare_module(plan.restarted)
        service_restarts.require_stopped_modules(plan.removed)
    is_edited, cut_offs = bool(applied.list_edited_files(directory)), list(list_cut_offs(plan))
    if options.dry_run:
        remarks = [*(Remark(f"clients may fail: {what}") for what in cut_offs), *describe_edits(directory)]
        return replace(describe_changes(plan, is_dry_run=True, has_changed=False), remarks=remarks)
    if cut_offs and not options.yes:
        dialog.report_progress("these settings change:", *(change.describe() for change in plan.changes))
        require_yes(f"Clients may fail, because {', and '.join(cut_offs)}. Apply the settings?", yes=False)

    former_url, certificates = endpoint.read_endpoint_file(state).url, certificate_store.read_certificates(root)
    has_new_secret = install_secrets(root, plan)
    if has_new_secret and "object_store_credentials" in plan.touched and names.STORAGE_SERVICE in plan.before:
        plan = replace(plan, outdated=plan.outdated | {names.STORAGE_SERVICE})
    settings_certificates.install_certificates(root, plan, pairs, dialog)
    _prepare_services(root, plan)
    with applied.try_files(directory, (*plan.restarted, *plan.added)):
        waiting = _switch_services(root, plan, certificates, dialog)
        _record(root, plan, text)
        applied.end_change(directory, plan.restarted if compose.is_selected() else ())

    if has_new_files := has_new_secret or certificate_store.read_certificates(root) != certificates:
        request_full_backup(state)  # the applied settings do not show these
    remarks = [*waiting, *describe_edits(directory)]
    if (url := endpoint.read_endpoint_file(state).url) != former_url:
        remarks.append(Remark(f"clients must now use {url}", [f"replace {former_url} in their AWS profiles"]))
    result = describe_changes(plan, is_dry_run=False, has_changed=is_edited or has_new_files or text is not None)
    return replace(result, remarks=remarks, status=ExitStatus.WAITING if waiting and is_running else ExitStatus.DONE)


def _is_running(root: Path) -> bool:
    return not existing_host.is_in_containers(root) and service_restarts.is_host_running(root)


def _prepare_services(root: Path, plan: SettingsPlan) -> None:
    if names.KEY_STORE_SERVICE in plan.added:
        announce_preview(Preview.KEY_STORES)
    if "audit_archives" in plan.touched:
        archive_directories.prepare_directories(plan.desired.audit_archives, root)
    if plan.added and existing_host.is_in_containers(root):
        install_files.create_runtime_directories(root, plan.desired, production.CONTAINER_ACCOUNTS)


def _write_files(root: Path, before: ProductionSettings, after: ProductionSettings, kept: Collection[str] = ()) -> None:
    directory = _locate_file(root).parent
    if after.has_units and not existing_host.is_in_containers(root):
        drop_ins.write_drop_ins(root, before, after)
    files = applied.build_files(directory, after)
    applied.write_generated_files(directory, {name: files[name] for name in files if name not in kept})


def _switch_services(
    root: Path, plan: SettingsPlan, certificates: certificate_store.Certificates, dialog: Dialog
) -> list[Remark]:
    """Give the services their new files, and say which still wait. If one does not come back, undo all of that."""
    restarts = service_restarts.Restarts([*plan.removed, *plan.restarted]) if _is_running(root) else None
    _write_files(root, plan.applied, plan.desired, kept=plan.removed)  # a unit does not start without its file
    certificate_store.publish_trust(root)
    if restarts is None:
        return service_restarts.advise_restarts(root, plan.restarted, plan.added, plan.removed)
    try:
        return restarts.run(plan.removed, plan.restarted, plan.added)
    except (OperatorError, KeyboardInterrupt) as error:
        dialog.report_progress("returning to the last settings that worked")
        _write_files(root, plan.desired, plan.applied)
        settings_certificates.put_back_certificates(root, plan, certificates)
        restarts.undo(plan.added)
        applied.end_change(_locate_file(root).parent)
        if isinstance(error, KeyboardInterrupt):
            raise
        raise OperatorError(
            f"nothing was applied, and the host runs with its former settings again: {error.problem}", error.next_step
        ) from None


def _record(root: Path, plan: SettingsPlan, text: str | None) -> None:
    """Write the settings file and the record, after the files in which commands find the URLs and the database."""
    directory, state = _locate_file(root).parent, existing_host.find_state_directory(root)
    if plan.touched & _SETTINGS_IN_URLS:
        recorded = endpoint.read_endpoint_file(state)
        url = listener.format_url(plan.desired.known_as, plan.desired.port, production.CERTIFICATE_FILE)
        endpoint.write_endpoint_file(state, replace(recorded, url=url, storage="", identity=""))
    if plan.touched:
        endpoint.write_endpoint_file(state, endpoint.read_endpoint_file(state))
    if plan.is_field_changed(names.AUTHENTICATION_SERVICE, "register"):
        url = plan.after[names.AUTHENTICATION_SERVICE].register
        installation = replace(require_installation(state), repository=url or None)
        HostDisk(state, public=True).write(str(INSTALLATION_FILE), toml_io.dump(installation).encode())
    if text is not None:
        HostDisk(directory).write(settings_file.SETTINGS_FILE, text.encode())
    elif presence.exists(file := _locate_file(root)) and file.stat().st_mode & stat.S_IROTH:  # a copy replaced it
        file.chmod(0o600)
    if plan.desired != plan.applied:
        applied.write_record(directory, plan.desired)
    applied.write_generated_files(directory, dict.fromkeys(plan.removed))


def _back_up(root: Path, result: Result, dialog: Dialog) -> Result:
    backup = back_up_settings(existing_host.find_state_directory(root), dialog)
    remarks = [*result.remarks, *backup.headlines, *backup.remarks]
    return replace(result, lines=[*result.lines, *backup.lines], remarks=remarks, status=result.status or backup.status)
