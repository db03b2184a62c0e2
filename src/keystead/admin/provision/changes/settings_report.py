"""Describes the settings of a host for ``keystead host apply``, ``host show`` and ``status``."""

from collections.abc import Iterator
from pathlib import Path

import msgspec

from keystead.admin.common.finding import Finding, Severity
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.provision import existing_host
from keystead.admin.provision.changes.settings_plan import SERVERS, SettingsPlan
from keystead.errors import NotFoundError, OperatorError
from keystead.host import compose
from keystead.host import service_names as names
from keystead.host.advice import format_command
from keystead.host.config import applied, settings_file
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.service_table import SERVICES
from keystead.host.config.settings_file import SETTINGS_FILE, flatten_settings, format_value, list_changes
from keystead.host.layout import format_compose_command
from keystead.output.result import Remark, Result, Table
from keystead.primitives import presence


class SettingChange(msgspec.Struct, frozen=True):
    """A setting that differs. None stands for one that is not set."""

    setting: str
    old: object
    new: object


class ApplyReport(msgspec.Struct, frozen=True):
    """The JSON output of ``keystead host apply``."""

    changes: list[SettingChange]
    restart: list[str]
    start: list[str]
    stop: list[str]


class Setting(msgspec.Struct, frozen=True):
    """A setting in effect, in the JSON output of ``keystead host show``."""

    name: str
    value: object
    source: str
    """``keystead.toml``, ``default``, or ``last applied`` if the file no longer has this value."""


def report_changes(changes: list[settings_file.Change]) -> list[SettingChange]:
    """Return changes for JSON output, without values that may contain a password."""
    return [
        SettingChange(change.name, *(settings_file.hide_secret(change.path, value) for value in change[1:]))
        for change in changes
    ]


def describe_changes(plan: SettingsPlan, *, is_dry_run: bool, has_changed: bool) -> Result:
    """Return the result of a plan. ``has_changed`` tells of what else has changed, such as a certificate."""
    changes = report_changes(plan.changes)
    report = ApplyReport(changes, plan.restarted, plan.added, plan.removed)
    lines = [f"  {change.describe()}" for change in plan.changes]
    moved = [
        name for name in SERVERS if name in plan.after and name in plan.before and plan.is_field_changed(name, "host")
    ]
    lines += [f"  the {name} service is set to listen on {plan.after[name].host}" for name in moved]
    for verb, services in (("restart", report.restart), ("start", report.start), ("stop", report.stop)):
        lines += [f"  services to {verb}: {', '.join(services)}"] if services and is_dry_run else []
    is_new = bool(changes or report.start or report.stop or has_changed)
    if report.restart and compose.is_selected() and not is_dry_run:  # no container can restart the others
        verdict = "recorded the settings, which take effect when you restart the services"
        return Result(report=report, changed=is_new, lines=[verdict, *lines])
    differs = is_new or bool(report.restart)
    verdict = "the host would change as follows" if is_dry_run else "applied the settings"
    verdict = verdict if differs else "nothing was changed, because the host already has these settings"
    return Result(report=report, changed=differs and not is_dry_run, lines=[verdict, *lines])


def describe_edits(generated: Path) -> list[Remark]:
    """Say for each edit of a generated file what the settings file needs for the same effect."""
    edits = applied.list_edits(generated)
    return [Remark(_describe_edit(edit), _advise_edit(edit, "\n").splitlines()) for edit in edits]


def _describe_edit(edit: applied.Edit) -> str:
    if edit.is_saved:
        return f"an edit of a generated file is not in effect, and was saved as {edit.file}"
    return f"{edit.file} was {'edited' if presence.exists(edit.file) else 'deleted'}, but it is a generated file"


def _advise_edit(edit: applied.Edit, separator: str) -> str:
    applying = format_command("host", "apply")
    keeping = separator.join((f"to keep the edit, add this to {SETTINGS_FILE}:", *edit.lines))
    if edit.is_saved:
        steps = [keeping, f"and then run: {applying}"] if edit.lines else []
        return separator.join(("to give the edit up, delete that file;", *steps)).removesuffix(";")
    return separator.join((keeping, f"and then run: {applying}")) if edit.lines else f"to restore it, run: {applying}"


def find_settings_problems(data: Path) -> Iterator[Finding]:
    """Yield what keeps a host from following its settings file, in any layout that has applied settings."""
    place, step = applied.locate_settings(data), format_command("host", "apply")
    try:
        changed = ", ".join(change.name for change in _list_unapplied(data, place.file))
        problem = changed and f"{place.file} is not applied: {changed}"
    except OperatorError as error:
        problem, step = error.problem, f"{error.next_step}; then: {step}"
    if not problem and compose.is_selected():
        outdated = list_outdated_services(place.generated)
        problem = f"the former settings are still in effect for {', '.join(outdated)}" if outdated else ""
        step = format_compose_command("restart", *outdated)
    elif not problem and applied.has_unfinished_change(place.generated):
        problem = "a change of the settings has not ended, so services may run with other settings"
    if problem:
        yield Finding("settings-not-applied", Severity.MISSING, problem, step)
    for edit in applied.list_edits(place.generated):
        yield Finding("generated-file-edited", Severity.MISSING, _describe_edit(edit), _advise_edit(edit, " "))


def list_outdated_services(generated: Path) -> list[str]:
    """Return the services that may run with other settings. Under Compose, the operator's restart ends that."""
    services = applied.list_unfinished_services(generated)
    if not compose.is_selected():
        return services
    return [name for name in services if compose.has_started_before(name, applied.locate_unfinished_change(generated))]


def _list_unapplied(data: Path, file: Path) -> list[settings_file.Change]:
    if (current := applied.read_applied_settings(data)) is None:  # as for a further region, or before the migration
        return []
    return list_changes(current, applied.fill_fixed_settings(settings_file.read_settings_file(file), current))


def show_settings(data: Path) -> Result:
    """``keystead host show``: return the settings in effect, and where each comes from; raises OperatorError."""
    file, current = applied.locate_settings(data).file, applied.read_applied_settings(data)
    if current is None:
        raise NotFoundError(f"{data} has no applied settings yet", f"run {format_command('host', 'apply')}")
    defaults = flatten_settings(HostSettings())
    try:
        chosen, named = flatten_settings(settings_file.read_settings_file(file)), settings_file.list_named(file)
    except OperatorError:  # among the remarks
        chosen, named = {}, set()
    settings, rows = [], []
    for path, value in flatten_settings(current).items():
        if path in named and chosen.get(path) == value:
            source = SETTINGS_FILE
        else:
            source = (
                "default" if path not in named and defaults.get(path, chosen.get(path)) == value else "last applied"
            )
        settings.append(Setting(".".join(path), settings_file.hide_secret(path, value), source))
        rows.append([".".join(path), format_value(path, value), source])
    return Result(
        report={"file": str(file), "settings": settings},
        lines=[f"the settings of {file}, as last applied", Table(["SETTING", "VALUE", "FROM"], rows)],
        remarks=[Remark(finding.what, [finding.next_step]) for finding in find_settings_problems(data)],
    )


def list_waiting_keys(root: Path, settings: HostSettings) -> list[Remark]:
    """Name each optional service whose key a quorum has yet to approve, with the command that requests that."""
    state = existing_host.find_state_directory(root)
    domain, remarks = read_domain(DomainDocumentLocation(data=state)).state, []
    for name, service in SERVICES.items():
        is_optional = service.enabled_by and service.permission and name != names.HOST_LINK_SERVICE
        if is_optional and service.is_enabled(settings) and not existing_host.find_operator_name(state, domain, name):
            requesting = format_command("host", "add-service", name, root=root)
            remarks.append(Remark(f"the {name} service works once a quorum approves its key", [f"next: {requesting}"]))
    return remarks
