"""Combines the options of ``keystead init`` and ``join`` with a settings file, and names those that do not apply."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.provision import existing_host
from keystead.admin.provision.changes.operator_keys import find_operator_of_key
from keystead.admin.provision.setup.deployment_targets import DEPLOYMENT_TARGETS
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.core.domain.quorum import OperatorThreshold
from keystead.errors import OperatorError
from keystead.host.advice import format_command
from keystead.host.config import applied, production, settings_file
from keystead.host.config.settings_file import SETTINGS_FILE, format_value, list_changes
from keystead.host.data_directory import DataDirectory
from keystead.output.result import Remark
from keystead.primitives import presence

_LISTS: Final = frozenset({"tls_names", "audit_archives", "identity_names", "issuer_hosts"})
"""The option of such a setting is singular, and may be repeated."""
_OPTIONS_OF_THE_RUN: Final = frozenset(
    {"--layout", "--root", "--start", "--json", "--region", "--recovery-key", "--take-over", "--settings"}
)


def format_option(path: tuple[str, ...]) -> str:
    """Return the option for a setting. ``HostOptions.given`` also names a setting without an option in this way."""
    words = [name.removesuffix("s") if name in _LISTS else name for name in path]
    option = f"--{'-'.join(words).replace('_', '-')}"
    return f"{option}-file" if path == ("database_password",) else option


def add_given_file(options: HostOptions, file: Path | None) -> HostOptions:
    """Return the options, completed from the file after ``--settings``; raises OperatorError."""
    if file is None:
        return options
    chosen, named = settings_file.read_settings_file(file), settings_file.list_named(file)
    values = {path[0]: getattr(chosen, path[0]) for path in named if not _is_given(path[:1], options)}
    given = options.given | {format_option(path) for path in named}
    return replace(options, **values, given=given, settings_text=settings_file.read_content(file))


def complete_options(options: HostOptions, minimum_modules: int) -> HostOptions:
    """Return the options with the values of a file that a new host already has, and with a number of modules."""
    options = _add_own_file(options)
    target = DEPLOYMENT_TARGETS[options.layout]
    modules = options.modules or target.choose_module_count(len(options.devices), options.cores, minimum_modules)
    return replace(options, modules=modules)


def _add_own_file(options: HostOptions) -> HostOptions:
    file = _locate_file(options)
    if DataDirectory(options.state_directory).read_installation() is not None or not presence.exists(file):
        return options
    chosen, named = settings_file.read_settings_file(file), settings_file.list_named(file)
    values = {path[0]: getattr(chosen, path[0]) for path in named}
    is_interrupted = applied.read_record(file.parent, production.ProductionSettings) is not None
    given = options.given if is_interrupted else options.given | {format_option(path) for path in named}
    return replace(options, **values, given=given, settings_text=None)


def _is_given(path: tuple[str, ...], options: HostOptions) -> bool:
    return format_option(path) in options.given or (path == ("database",) and "--own-database" in options.given)


def _locate_file(options: HostOptions) -> Path:
    return prepend_root_directory(options.root, production.CONFIGURATION_DIRECTORY) / SETTINGS_FILE


def list_unapplied_options(options: HostOptions, *, is_new: bool) -> dict[str, Remark]:
    """Return a warning for each given option that the host does not follow. Never raises OperatorError."""
    if DEPLOYMENT_TARGETS[options.layout].has_pods:
        unapplied = () if is_new else sorted(options.given - _OPTIONS_OF_THE_RUN)
        advice = "change settings in the Helm chart's values"
        return {option: Remark(f"{option} was not applied again", [advice]) for option in unapplied}
    differences = {}
    with suppress(OperatorError):  # keystead status reports what cannot be read
        for option, difference, advice in (*_compare_settings(options), *_compare_domain(options)):
            differences[option] = Remark(f"warning: {option} was not applied, because {difference}", [advice])
    return differences


def _compare_settings(options: HostOptions) -> Iterator[tuple[str, str, str]]:
    current, file = existing_host.read_settings(options.root), _locate_file(options)
    chosen = current
    with suppress(OperatorError):
        chosen = replace(
            current, **applied.fill_fixed_settings(settings_file.read_settings_file(file), current).to_settings_dict()
        )
    editing = f"to change it, edit that file, and run {format_command('host', 'apply', root=options.root)}"
    for path, own, wanted in list_changes(chosen, options):
        if _is_given(path, options) and not (path == ("database",) and _is_same_database(own, wanted)):
            name, values = ".".join(path), (format_value(path, own), format_value(path, wanted))
            yield format_option(path), f"{name} is {values[0]} in {file}, and not {values[1]}", editing
    if "--modules" in options.given and options.modules != len(current.modules):
        yield "--modules", f"this host has {len(current.modules)}", "see docs/how-to/add-and-remove-modules.md"
    if options.devices and not current.devices:
        yield "--device", "the modules of this host have no HSM", "see docs/how-to/hardware-security-modules.md"


def _is_same_database(*urls: str | None) -> bool:
    return len({url and production.strip_credentials_from_url(url) for url in urls}) == 1


def _compare_domain(options: HostOptions) -> Iterator[tuple[str, str, str]]:
    state = read_domain(DomainDocumentLocation(data=options.state_directory)).state
    advice, rule = "see docs/how-to/operators-and-quorums.md", state.rules.constitutional
    for key in options.operator_keys:
        if "--operator-key" in options.given and presence.exists(key) and find_operator_of_key(key, state) is None:
            yield "--operator-key", f"no operator of the domain has {key}", advice
    if "--quorum" in options.given and not (isinstance(rule, OperatorThreshold) and rule.count == options.quorum):
        yield "--quorum", "the domain has another rule", advice
    if "--bounded-history" in options.given and not state.parameters.has_bounded_history:
        yield "--bounded-history", "the domain is older", "see docs/how-to/bound-the-history.md"
