"""Combines the options of ``keystead up`` with its settings file, which keeps them."""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from keystead.backup.state import copy_mark
from keystead.errors import OperatorError, UsageError
from keystead.host.advice import format_repetition
from keystead.host.config import applied, request_quotas, settings_file
from keystead.host.config.host_settings import HostSettings, TlsServerSettings
from keystead.host.config.settings_file import SETTINGS_FILE, list_changes
from keystead.host.data_directory import RUN_DIRECTORY
from keystead.host.defaults import OPTIONS_BY_SWITCH
from keystead.host.directory_stamp import has_valid_stamp
from keystead.host.listener import require_tls_unless_loopback
from keystead.host.plan import StartupPlan
from keystead.host.terminal import try_print_message
from keystead.primitives import presence

_PORTS: Final = ("port", "storage_port", "identity_port")
_NOT_KEPT: Final = frozenset({"region", "database", "kmip"})
"""Regions and their databases are in the installation's records, and KMIP has a table."""
_PRODUCTION_SETTINGS: Final = frozenset(
    {
        *("name", "address", "database", "database_password", "object_store", "object_store_credentials", "strict"),
        *("identity_tls_cert", "identity_tls_key", "disk_encryption", "operator_keys"),
    }
)


class UpOptions(HostSettings, frozen=True, kw_only=True):
    """The options of ``keystead up``. Of the settings, only those count whose option is ``given``."""

    data: Path
    regions: tuple[str, ...] = ()
    """The first one must be the region of the first start."""
    databases: tuple[str, ...] = ()
    """URLs of PostgreSQL databases for the repositories of ``regions``, in the same order."""
    is_development: bool = False
    """Whether this start adds events and the identity service, and a first one may get a chosen access key."""
    devices: tuple[Path, ...] = ()
    """Files that describe the hardware security modules for the first start."""
    given: frozenset[str] = frozenset()


class StoredSettings(NamedTuple):
    """The settings of a data directory. Without a file, the applied ones or the defaults take its place."""

    applied: HostSettings | None
    file: HostSettings | None
    """None if the file is invalid, which ``error`` then explains."""
    error: OperatorError = OperatorError("", "")


def read_stored_settings(data: Path) -> StoredSettings:
    """Return the last applied settings, and either the settings for the next start or the error in their file."""
    last = None
    with suppress(OperatorError):  # the start replaces a damaged record
        last = applied.read_record(data / RUN_DIRECTORY, HostSettings)
    if not presence.exists(data / SETTINGS_FILE):
        return StoredSettings(last, last or HostSettings())
    try:
        return StoredSettings(last, read_file(data))
    except OperatorError as error:
        return StoredSettings(last, None, error)


def read_file(data: Path) -> HostSettings:
    """Return the settings in the file; raises OperatorError, also for one that ``keystead up`` would ignore."""
    file = data / SETTINGS_FILE
    settings = settings_file.read_settings_file(file)
    for change in list_changes(HostSettings(), settings):
        if change.name in _PRODUCTION_SETTINGS:
            step = "remove it" + (", and give the first start --database" if change.name == "database" else "")
            raise UsageError(f"{file}: {change.name} is only for a production host", step)
    for change in list_changes(settings, _make_paths_absolute(settings)):
        raise UsageError(f"{file}: {change.name} has a relative path", "give an absolute path")
    return settings


def _make_paths_absolute[Settings: msgspec.Struct](settings: Settings) -> Settings:
    """Links are not resolved, because a renewed certificate may be behind the same one."""

    def convert(name: str, value: object) -> object:
        match value:
            case tuple():
                return tuple(convert(name, item) for item in value)
            case Path():
                return value.absolute()
            case TlsServerSettings():
                return _make_paths_absolute(value)
            case str() if name == "audit_archives" and "://" not in value and not value.startswith("/"):
                return str(Path(value).absolute())
            case _:
                return value

    return replace(settings, **{name: convert(name, value) for name, value in msgspec.structs.asdict(settings).items()})


def list_default_tls_names() -> list[str]:
    """Return the names of the trial image. ``--tls-name`` in its entry point would rule out ``--tls-cert``."""
    return os.environ.get("KEYSTEAD_DEFAULT_TLS_NAMES", "").split()


def apply_options(kept: HostSettings, options: UpOptions) -> HostSettings:
    """Return the settings to keep after a start with these options; raises OperatorError."""
    values = _select_given_values(kept, options, "--", options.given)
    if "--request-quota" in options.given:  # raising one rate resets no other
        replaced = request_quotas.parse_options(options.request_quotas)
        others = (quota for quota in kept.request_quotas if quota.partition("=")[0] not in replaced)
        rates = request_quotas.parse_options(kept.request_quotas)
        is_same = replaced.items() <= rates.items()
        values["request_quotas"] = kept.request_quotas if is_same else (*others, *options.request_quotas)
    for switch in options.given & OPTIONS_BY_SWITCH.keys():
        names = [_find_setting(option.removeprefix("--"), kept) for option in OPTIONS_BY_SWITCH[switch]]
        values |= {name: getattr(HostSettings(), name) for name in filter(None, names)}
    if "--no-tls" in options.given:
        values.setdefault("public_name", "")
    if options.kmip is not None and ("--kmip" in options.given or kept.kmip):
        kmip = kept.kmip or TlsServerSettings()
        values["kmip"] = replace(kmip, **_select_given_values(kmip, options.kmip, "--kmip-", options.given))
    chosen = _make_paths_absolute(replace(kept, **values))
    if chosen.tls_cert is None and "--no-tls" not in options.given:
        chosen = replace(chosen, tls_names=tuple(dict.fromkeys((*list_default_tls_names(), *chosen.tls_names))))
    require_tls_unless_loopback(chosen.host, tls=chosen.tls_cert is not None or bool(chosen.tls_names))
    _require_effect(kept, chosen, options)
    return chosen


def _select_given_values(
    kept: msgspec.Struct, options: msgspec.Struct, prefix: str, given: frozenset[str]
) -> dict[str, Any]:
    """Return the values of the given options with this prefix, by their settings. A port of 0 is not kept."""
    names = (_find_setting(option.removeprefix(prefix), kept) for option in given if option.startswith(prefix))
    values = {name: getattr(options, name) for name in names if name and name not in _NOT_KEPT}
    if values.keys() & {"tls_cert", "tls_key", "tls_names"}:  # one kind of certificate replaces the other
        values = {"tls_cert": None, "tls_key": None, "tls_names": ()} | values
    return {name: value for name, value in values.items() if name not in _PORTS or value}


def _find_setting(option: str, settings: msgspec.Struct) -> str | None:
    name = option.replace("-", "_")
    return next((found for found in (name, f"{name}s") if found in settings.__struct_fields__), None)


def _require_effect(kept: HostSettings, chosen: HostSettings, options: UpOptions) -> None:
    """Raise UsageError for an option that changes a setting of a service that does not run."""
    if options.kmip is not None and chosen.kmip is None:
        raise UsageError("the --kmip-* options need a KMIP service", "add --kmip")
    has_identity = chosen.identity or options.is_development
    for option, needed, is_running in (
        ("--storage-port", "--storage", chosen.storage),
        ("--identity-port", "--identity", has_identity),
        ("--identity-name", "--identity", has_identity),
        ("--audit-keep", "--audit-archive", bool(chosen.audit_archives)),
    ):
        name = _find_setting(option.removeprefix("--"), kept) or ""
        if option in options.given and not is_running and getattr(options, name) != getattr(kept, name):
            problem = f"nothing was done, because {option} has no effect without {needed}"
            raise UsageError(problem, f"add {needed}, or omit {option}")


def complete_options(options: UpOptions, chosen: HostSettings) -> UpOptions:
    """Return the options with all settings of this start: the chosen ones, and those that are not kept."""
    values = chosen.to_settings_dict() | {name: 0 for name in _PORTS if getattr(options, name) == 0}
    if chosen.kmip and options.kmip and options.kmip.port == 0:
        values["kmip"] = replace(chosen.kmip, port=0)
    return replace(options, **values | {"events": chosen.events or options.is_development})


def require_own_archive(data: Path, stored: StoredSettings, options: UpOptions) -> None:
    """Raise UsageError if a copy would keep the archive of an original that may still run."""
    if stored.applied is None or options.given & {"--audit-archive", "--no-audit-archive"}:
        return
    kept = (stored.file or stored.applied).audit_archives
    if set(kept) & set(stored.applied.audit_archives) and copy_mark.is_known_copy(data) and not has_valid_stamp(data):
        raise UsageError(
            f"{data} is a copy, and its last start had an audit archive, which two must not share",
            f"if the original is gone, run: {format_repetition(*(f'--audit-archive={archive}' for archive in kept))}",
            details=("for a test copy, add --no-audit-archive",),
        )


def save_and_announce(plan: StartupPlan, stored: StoredSettings, options: UpOptions) -> None:
    """Write the settings of a start to the file, and say what differs from the last start."""
    file = Path(plan.data) / SETTINGS_FILE
    try:
        settings_file.write_settings_file(file, plan.chosen)
    except OSError as error:  # keys must be usable even on a full disk
        try_print_message(f"warning: the next start will not have these options: cannot write {file}: {error.strerror}")
    if stored.file and stored.applied:
        announce_start(plan, stored.applied, stored.file, options)


def announce_start(plan: StartupPlan, last: HostSettings, kept: HostSettings, options: UpOptions) -> None:
    """Name the changed settings, the ports that no option has asked for, and the edits of generated files."""
    for cause, before, after in ((f"an edit of {SETTINGS_FILE}", last, kept), ("an option", kept, plan.chosen)):
        for change in list_changes(before, after):
            if change.name not in {"region", "account_id"}:
                try_print_message(f"{cause} changes {change.describe()}")
    if ports := [text for option, text in _list_open_ports(plan) if option not in options.given]:
        try_print_message(f"{SETTINGS_FILE} keeps these, which open ports: {', '.join(ports)}")
    for place in plan.region_directories:
        for edit in applied.list_edits(Path(plan.data) / place.directory / RUN_DIRECTORY):
            if not edit.is_saved and presence.exists(edit.file):
                step = [f"to keep it, add this to {SETTINGS_FILE}:", *edit.lines] if edit.lines else []
                try_print_message(f"warning: {edit.file} is generated, so your edit is saved beside it, unused", *step)


def _list_open_ports(plan: StartupPlan) -> Iterator[tuple[str, str]]:
    chosen, default = plan.chosen, HostSettings()
    if chosen.host != default.host:
        yield "--host", f"host {chosen.host}"
    if default.port != chosen.port == plan.port:
        yield "--port", f"port {plan.port}"
    for name, port in (("storage", plan.storage_port), ("identity", plan.identity_port)):
        if getattr(chosen, name):
            yield f"--{name}", f"{name} (port {port})"
    if plan.kmip:
        yield "--kmip", f"kmip (port {plan.kmip.port})"
    if chosen.metrics_port is not None:
        yield "--metrics-port", f"metrics_port {chosen.metrics_port}"
