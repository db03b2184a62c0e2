"""Names the options of ``keystead init`` and ``join`` that a host does not follow, each with the way to change it.

Both commands leave a complete host as it is, and keep the modules and operators of existing data.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from keystead.admin.database_options import build_pgpass_content
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.provision import existing_host, up
from keystead.admin.provision.changes import operator_keys
from keystead.admin.provision.setup.deployment_targets import DEPLOYMENT_TARGETS
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.admin.provision.setup.option_table import Choice, list_given_choices
from keystead.core.domain.quorum import OperatorThreshold
from keystead.errors import OperatorError, UsageError
from keystead.host import service_names as names
from keystead.host.advice import get_arguments
from keystead.host.config import production
from keystead.host.config.reconfigure import derive_settings
from keystead.host.config.schema import HardwareSecurityModule
from keystead.host.config.service_table import TLS_CERTIFICATE_FILE
from keystead.host.data_directory import RUN_DIRECTORY, Installation
from keystead.host.endpoint import read_public_name
from keystead.host.setup_record import read_setup_record
from keystead.host.small_files import read_small_file
from keystead.host.system import HostDisk
from keystead.host.terminal import print_message
from keystead.output.formatting import format_command
from keystead.primitives import presence

OPTIONS_OF_THE_RUN: Final = frozenset(
    {"--layout", "--root", "--start", "--json", "--fingerprint", "--region", "--recovery-key", "--take-over"}
)
"""These apply to a complete host too, or are refused if they contradict it."""
_IDENTITY_TLS_OPTIONS: Final = ("--identity-tls-cert", "--identity-tls-key")
_FIRST_OPTIONS_FILE: Final = "first-options.json"
_MODULES_PAGE: Final = "docs/how-to/add-and-remove-modules.md"
_OPERATORS_PAGE: Final = "docs/how-to/operators-and-quorums.md"


class Comparison(msgspec.Struct, frozen=True):
    """An option beside the host's setting."""

    option: str
    is_followed: bool
    how_to_change: str


def report_unapplied_options(
    options: HostOptions,
    installation: Installation,
    keys: Sequence[Path] = (),
    credentials: Path | None = None,
    *,
    is_new: bool,
) -> list[str]:
    """Print and return the options that were given and that the host does not follow. Never raises OperatorError."""
    given = options.given - OPTIONS_OF_THE_RUN
    if DEPLOYMENT_TARGETS[options.layout].has_pods:
        unapplied = [] if is_new else sorted(given)
        if unapplied:
            print_message(f"not applied again: {', '.join(unapplied)}", "change settings in the Helm chart's values")
        return unapplied
    try:
        comparisons = [
            comparison
            for comparison in compare_options(options, installation, keys, credentials)
            if comparison.option in given
        ]
    except OperatorError as error:
        print_message(f"the options were not compared with the host's settings: {error.problem}", error.next_step)
        return []
    differing = [comparison for comparison in comparisons if not comparison.is_followed]
    for how_to_change in dict.fromkeys(comparison.how_to_change for comparison in differing):
        named = ", ".join(comparison.option for comparison in differing if comparison.how_to_change == how_to_change)
        print_message(f"not applied, because this host has another setting: {named}", how_to_change)
    return [comparison.option for comparison in differing]


def record_first_options(options: HostOptions) -> None:
    """Remember the options that have set up a host, because a script may repeat them for ever."""
    HostDisk(options.state_directory / RUN_DIRECTORY).write(_FIRST_OPTIONS_FILE, msgspec.json.encode(_group_values()))


def refuse_new_options(options: HostOptions, unapplied: Sequence[str]) -> None:
    """Raise UsageError if a complete host does not follow an option that it was not set up with.

    Compose runs the command at each start, and a host of an earlier version has no record, so neither is refused.
    """
    recorded = HostDisk(options.state_directory / RUN_DIRECTORY).read(_FIRST_OPTIONS_FILE)
    if recorded is None or not DEPLOYMENT_TARGETS[options.layout].has_units:
        return
    first, current = msgspec.json.decode(recorded, type=dict[str, list[str]]), _group_values()
    if new := [option for option in unapplied if current.get(option) != first.get(option)]:
        raise UsageError(
            f"nothing was changed, because this host is already set up without this {', '.join(new)}",
            "change the host as described above, or omit the option",
        )


def _group_values() -> dict[str, list[str]]:
    """Return the values of each option in the running command line. ``--no-strict`` is a value of ``--strict``."""
    values: dict[str, list[str]] = {}
    current: list[str] = []
    for word in get_arguments():
        if word.startswith("--"):
            name, *rest = word.split("=", 1)
            current = values.setdefault(name.replace("--no-", "--"), [])
            current += [name, *rest]
        else:
            current.append(word)
    return values


def compare_options(
    options: HostOptions, installation: Installation, keys: Sequence[Path], credentials: Path | None
) -> Iterator[Comparison]:
    """Compare at least the given options, except ``OPTIONS_OF_THE_RUN``; raises OperatorError."""
    configurations = existing_host.read_configurations(options.root)
    if names.FRONT_END_SERVICE not in configurations:
        raise OperatorError("the front end has no configuration file", "restore it")
    for choice in list_given_choices(options):
        configuration = configurations.get(choice.service)
        is_followed = configuration is not None and _is_followed(choice, options, configuration)
        yield Comparison(choice.option, is_followed, _suggest_change(choice, options, configurations))
    yield from _compare_modules(options, configurations)
    yield from _compare_other_hosts(options, configurations, installation)
    yield from _compare_operators(options, keys)
    root_user = f"arn:aws:iam::{options.account_id}:root"
    adding = format_command("principal", "put", root_user, data=options.state_directory)
    yield Comparison("--account-id", options.account_id == installation.account_id, f"to add that account: {adding}")
    creating = format_command("principal", "key", "root", data=options.state_directory)
    yield Comparison(
        "--credentials", credentials is None or presence.exists(credentials), f"for an access key: {creating}"
    )


def _is_followed(choice: Choice, options: HostOptions, configuration: Any) -> bool:  # noqa: ANN401 - of any service
    words = set(choice.words)
    match choice.option:
        case "--public-name":
            return words == {read_public_name(options.state_directory)}
        case "--tls-name":
            return words == _read_names(options.root, configuration.tls_cert)
        case "--kmip-tls-name":
            return words <= _read_names(options.root, configuration.tls_cert)
        case "--object-store-credentials":
            return _read_file(_locate_store_credentials(options)) == _read_file(Path(*words))
        case _:
            return not choice.field or words == set(choice._replace(value=getattr(configuration, choice.field)).words)


def _suggest_change(choice: Choice, options: HostOptions, configurations: Mapping[str, Any]) -> str:
    choices = list_given_choices(options)
    if choice.service not in configurations and choice.option != "--identity-name":  # add-service lacks that option
        related = [other for other in choices if other.service == choice.service and other.option != "--identity-name"]
        adding = f"to apply: {_format_host_command(options, ('add-service', choice.service), related)}"
        is_systemd = DEPLOYMENT_TARGETS[options.layout].has_units
        return adding if is_systemd else "to add a service, see docs/how-to/containers.md"
    of_endpoint = [other for other in choices if other.service == names.FRONT_END_SERVICE]
    if names.IDENTITY_SERVICE in configurations:
        of_endpoint += [other for other in choices if other.option in _IDENTITY_TLS_OPTIONS]
    if choice in of_endpoint:
        return f"to apply: {_format_host_command(options, ('endpoint',), of_endpoint)}"
    if choice.option == "--object-store-credentials":
        stored = _locate_store_credentials(options)
        return f"to apply: copy the file's content into {stored}, and restart the storage service"
    if choice.option == "--kmip-tls-name":
        own = options.state_directory / names.KMIP_SERVICE / TLS_CERTIFICATE_FILE
        adding = _format_host_command(options, ("add-service", names.KMIP_SERVICE), [choice])
        return f"KMIP clients pin the certificate; to replace it: rm {own} && {adding}"
    return _suggest_editing(choice.field, choice.service)


def _locate_store_credentials(options: HostOptions) -> Path:
    return options.state_directory / names.STORAGE_SERVICE / production.OBJECT_STORE_CREDENTIALS_FILE


def _compare_modules(options: HostOptions, configurations: Mapping[str, Any]) -> Iterator[Comparison]:
    modules = {name: module for name, module in configurations.items() if names.is_security_module_name(name)}
    setting = f"to apply: {_format_host_command(options, ('cores', options.cores))}"
    yield Comparison("--cores", options.cores == configurations[names.FRONT_END_SERVICE].cores, setting)
    yield Comparison("--modules", options.modules == len(modules), f"to add or remove modules, see {_MODULES_PAGE}")
    for option, field in (("--strict", "strict"), ("--audit-keep", "audit_keep")):
        is_followed = all(getattr(module, field) == getattr(options, field) for module in modules.values())
        yield Comparison(option, is_followed, _suggest_editing(field, *modules))
    requested = {_identify_hsm(names.read_hsm_configuration(file)) for file in options.devices}
    used = {_identify_hsm(hsm) for hsm in derive_settings(configurations).devices.values()}
    yield Comparison("--device", requested == used, "see docs/how-to/hardware-security-modules.md")


def _compare_other_hosts(
    options: HostOptions, configurations: Mapping[str, Any], installation: Installation
) -> Iterator[Comparison]:
    link = configurations.get(names.HOST_LINK_SERVICE)
    moving = "set the host up again from a backup, as 'PostgreSQL' in docs/how-to/systemd.md says"
    if installation.repository is None and DEPLOYMENT_TARGETS[options.layout].has_units:
        moving = f"to move to PostgreSQL, see {format_command('host', 'grow', '--help')}"
    name = getattr(configurations.get(names.COORDINATOR_SERVICE), "name", "")
    yield Comparison("--name", link is not None and name in {options.name, ""}, moving)
    editing = moving if link is None else f"to apply: set address in {production.CONFIGURATION_DIRECTORY}/link.toml"
    yield Comparison("--address", link is not None and options.address == link.address, editing)
    urls = [url and production.strip_credentials_from_url(url) for url in (options.database, installation.repository)]
    yield Comparison("--database", urls[0] == urls[1], moving)
    yield Comparison("--own-database", urls[0] == urls[1], moving)
    if (file := options.database_password) is not None:
        stored = _read_file(options.state_directory / names.COORDINATOR_SERVICE / production.PASSWORD_FILE)
        # The file may have been deleted since the first run, which is the right thing to do with it.
        is_stored = not presence.exists(file) or stored == build_pgpass_content(file)
        setting = f"to apply: {_format_host_command(options, ('password', file))}"
        yield Comparison("--database-password-file", is_stored, setting if installation.repository else moving)


def _compare_operators(options: HostOptions, keys: Sequence[Path]) -> Iterator[Comparison]:
    try:
        state = read_domain(DomainDocumentLocation(data=options.state_directory)).state
    except OperatorError:  # keystead status reports this
        return
    recorded = read_setup_record(options.state_directory).operator_keys
    # A key that is not here has been moved to a safe place, unless the host was set up with other files.
    are_known = all(
        operator_keys.find_operator_of_key(key, state) is not None
        if presence.exists(key)
        else not recorded or str(key) in recorded
        for key in keys
    )
    yield Comparison(
        "--operator-key", are_known, f"use {format_command('domain', 'request', 'add-operator')}; see {_OPERATORS_PAGE}"
    )
    yield Comparison("--bounded-history", state.parameters.has_bounded_history, "see docs/how-to/bound-the-history.md")
    rule = state.rules.constitutional
    is_followed = isinstance(rule, OperatorThreshold) and rule.count == options.quorum
    yield Comparison(
        "--quorum", is_followed, f"use {format_command('domain', 'request', 'change-rules')}; see {_OPERATORS_PAGE}"
    )


def _format_host_command(options: HostOptions, words: Sequence[object], choices: Sequence[Choice] = ()) -> str:
    arguments = [word for choice in choices for value in choice.words for word in (choice.option, value)]
    return format_command("host", *words, *arguments, root=options.root)


def _suggest_editing(field: str, *services: str) -> str:
    files = ", ".join(f"{production.CONFIGURATION_DIRECTORY / service}.toml" for service in services)
    return f"to apply: set {field} in {files}, and restart {'the service' if len(services) == 1 else 'one at a time'}"


def _identify_hsm(hsm: HardwareSecurityModule) -> str:
    """Return the settings that identify an HSM, without the PIN file, of which each service has its own copy."""
    return repr([getattr(hsm, name) for name in HardwareSecurityModule.__struct_fields__ if name != "pin_file"])


def _read_names(root: Path, certificate: str | None) -> set[str]:
    with suppress(OperatorError):
        if certificate is not None:
            return set(up.read_certificate_names(prepend_root_directory(root, Path("/", certificate))))
    return set()


def _read_file(path: Path) -> bytes | None:
    try:
        return read_small_file(path)
    except OSError:
        return None
