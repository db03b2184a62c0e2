"""Names the options of ``keystead init`` and ``join`` that a host does not follow, each with the way to change it.

Both commands leave a complete host as it is, and keep the modules and operators of existing data.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.provision import existing_host, up
from keystead.admin.provision.changes import operator_keys
from keystead.admin.provision.layouts.deployment_targets import DEPLOYMENT_TARGETS
from keystead.admin.provision.setup import production_host
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.core.domain.quorum import OperatorThreshold
from keystead.errors import OperatorError
from keystead.host import service_names as names
from keystead.host.config import production
from keystead.host.config.schema import HardwareSecurityModule
from keystead.host.config.service_table import TLS_CERTIFICATE_FILE
from keystead.host.data_directory import Installation
from keystead.host.endpoint import read_public_name
from keystead.host.setup_record import read_setup_record
from keystead.host.terminal import print_message
from keystead.output.formatting import format_command

OPTIONS_OF_THE_RUN: Final = frozenset({"--layout", "--root", "--start", "--json", "--fingerprint", "--region"})
"""These apply to a complete host too, or are refused if they contradict it."""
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


def compare_options(
    options: HostOptions, installation: Installation, keys: Sequence[Path], credentials: Path | None
) -> Iterator[Comparison]:
    """Compare every option, given or not, except ``OPTIONS_OF_THE_RUN``; raises OperatorError."""
    configurations = existing_host.read_configurations(options.root)
    if names.FRONT_END_SERVICE not in configurations:
        raise OperatorError("the front end has no configuration file", "restore it")
    yield from _compare_endpoint(options, configurations)
    yield from _compare_optional_services(options, configurations)
    yield from _compare_modules(options, configurations)
    yield from _compare_other_hosts(options, configurations, installation)
    yield from _compare_operators(options, keys)
    root_user = f"arn:aws:iam::{options.account_id}:root"
    adding = format_command("principal", "put", root_user, data=options.state_directory)
    yield Comparison("--account-id", options.account_id == installation.account_id, f"to add that account: {adding}")
    creating = format_command("principal", "key", "root", data=options.state_directory)
    yield Comparison("--credentials", credentials is None or credentials.exists(), f"for an access key: {creating}")


def _compare_endpoint(options: HostOptions, configurations: Mapping[str, Any]) -> Iterator[Comparison]:
    front_end, identity = configurations[names.FRONT_END_SERVICE], configurations.get(names.IDENTITY_SERVICE)
    values: dict[str, Sequence[object]] = {
        "--host": [options.host],
        "--port": [options.port],
        "--public-name": [options.public_name],
        "--tls-name": options.tls_names,
        "--tls-cert": [options.tls_cert],
        "--tls-key": [options.tls_key],
    }
    if identity is not None:
        values["--identity-tls-cert"] = [options.identity_tls_cert]
        values["--identity-tls-key"] = [options.identity_tls_key]
    changing = f"to apply: {_format_host_command(options, ('endpoint',), values)}"
    has_names = set(options.tls_names) == _read_names(options.root, front_end.tls_cert)
    yield Comparison("--host", options.host == front_end.host, changing)
    yield Comparison("--port", options.port == front_end.port, changing)
    yield Comparison("--public-name", options.public_name == read_public_name(options.state_directory), changing)
    yield Comparison("--tls-name", has_names, changing)
    yield Comparison("--tls-cert", str(options.tls_cert) == front_end.tls_cert, changing)
    yield Comparison("--tls-key", str(options.tls_key) == front_end.tls_key, changing)
    if identity is not None:
        yield Comparison("--identity-tls-cert", str(options.identity_tls_cert) == identity.tls_cert, changing)
        yield Comparison("--identity-tls-key", str(options.identity_tls_key) == identity.tls_key, changing)


def _compare_optional_services(options: HostOptions, configurations: Mapping[str, Any]) -> Iterator[Comparison]:
    store, kmip = options.object_store, options.kmip
    # For each service: the options of its add-service command, each with its values and its configuration field.
    services: dict[str, dict[str, tuple[Sequence[object], str]]] = {
        names.EVENT_READER_SERVICE: {"--events": ((), "")},
        names.JWKS_FETCHER_SERVICE: {"--issuer-host": (options.issuer_hosts, "hosts")},
        names.AUDIT_ARCHIVER_SERVICE: {
            "--audit-archive": (options.audit_archives, "destinations"),
            "--audit-keep": ([options.audit_keep] if options.audit_archives else (), ""),
        },
        names.STORAGE_SERVICE: {
            "--object-store": ([store and store.url], "object_store"),
            "--object-store-credentials": ([store and store.credentials], ""),
        },
        names.IDENTITY_SERVICE: {
            "--identity": ((), ""),
            "--identity-tls-cert": ([options.identity_tls_cert], ""),
            "--identity-tls-key": ([options.identity_tls_key], ""),
        },
        names.KMIP_SERVICE: {
            "--kmip": ((), ""),
            "--kmip-port": ([kmip and kmip.port], "port"),
            "--kmip-tls-name": (kmip.tls_names if kmip else (), ""),
            "--kmip-tls-cert": ([kmip and kmip.tls_cert], "tls_cert"),
            "--kmip-tls-key": ([kmip and kmip.tls_key], "tls_key"),
        },
    }
    for service, table in services.items():
        if service not in configurations:
            adding = _format_host_command(options, ("add-service", service), {key: table[key][0] for key in table})
            is_systemd = DEPLOYMENT_TARGETS[options.layout].has_units
            advice = f"to apply: {adding}" if is_systemd else "to add a service, see docs/how-to/containers.md"
            yield from (Comparison(option, is_followed=False, how_to_change=advice) for option in table)
            continue
        for option, (values, field) in table.items():
            if field:
                current = getattr(configurations[service], field)
                is_followed = set(map(str, values)) == set(
                    map(str, current if isinstance(current, list) else [current])
                )
                yield Comparison(option, is_followed, _suggest_editing(field, service))
    yield from _compare_files_of_services(options, configurations)


def _compare_files_of_services(options: HostOptions, configurations: Mapping[str, Any]) -> Iterator[Comparison]:
    accepted = getattr(configurations.get(names.IDENTITY_SERVICE), "names", ())
    editing = _suggest_editing("names", names.IDENTITY_SERVICE)
    yield Comparison("--identity-name", set(options.identity_names) == set(accepted), editing)
    if options.object_store is not None and names.STORAGE_SERVICE in configurations:
        stored = options.state_directory / names.STORAGE_SERVICE / production.OBJECT_STORE_CREDENTIALS_FILE
        is_stored = _read_file(stored) == _read_file(options.object_store.credentials)
        copying = f"to apply: copy the file's content into {stored}, and restart the storage service"
        yield Comparison("--object-store-credentials", is_stored, copying)
    if options.kmip is not None and (kmip := configurations.get(names.KMIP_SERVICE)) is not None:
        own = options.state_directory / names.KMIP_SERVICE / TLS_CERTIFICATE_FILE
        values = {"--kmip-port": [kmip.port], "--kmip-tls-name": options.kmip.tls_names}
        adding = _format_host_command(options, ("add-service", names.KMIP_SERVICE), values)
        has_names = set(options.kmip.tls_names) <= _read_names(options.root, kmip.tls_cert)
        yield Comparison(
            "--kmip-tls-name", has_names, f"KMIP clients pin the certificate; to replace it: rm {own} && {adding}"
        )


def _compare_modules(options: HostOptions, configurations: Mapping[str, Any]) -> Iterator[Comparison]:
    modules = {name: module for name, module in configurations.items() if names.is_security_module_name(name)}
    setting = f"to apply: {_format_host_command(options, ('cores', options.cores), {})}"
    yield Comparison("--cores", options.cores == configurations[names.FRONT_END_SERVICE].cores, setting)
    yield Comparison("--modules", options.modules == len(modules), f"to add or remove modules, see {_MODULES_PAGE}")
    for option, field in (("--strict", "strict"), ("--audit-keep", "audit_keep")):
        is_followed = all(getattr(module, field) == getattr(options, field) for module in modules.values())
        yield Comparison(option, is_followed, _suggest_editing(field, *modules))
    requested = {_identify_hsm(names.read_hsm_configuration(file)) for file in options.devices}
    used = {_identify_hsm(hsm) for hsm in existing_host.read_hsm_configurations(options.root)}
    yield Comparison("--device", requested == used, "see docs/how-to/hardware-security-modules.md")


def _compare_other_hosts(
    options: HostOptions, configurations: Mapping[str, Any], installation: Installation
) -> Iterator[Comparison]:
    link = configurations.get(names.HOST_LINK_SERVICE)
    moving = "set the host up again from a backup, as 'PostgreSQL' in docs/how-to/systemd.md says"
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
        is_stored = not file.exists() or stored == production_host.build_pgpass_content(file)
        setting = f"to apply: {_format_host_command(options, ('password', file), {})}"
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
        if key.exists()
        else not recorded or str(key) in recorded
        for key in keys
    )
    yield Comparison(
        "--operator-key", are_known, f"use {format_command('domain', 'request', 'add-operator')}; see {_OPERATORS_PAGE}"
    )
    rule = state.rules.constitutional
    is_followed = isinstance(rule, OperatorThreshold) and rule.count == options.quorum
    yield Comparison(
        "--quorum", is_followed, f"use {format_command('domain', 'request', 'change-rules')}; see {_OPERATORS_PAGE}"
    )


def _format_host_command(options: HostOptions, words: Sequence[object], values: Mapping[str, Sequence[object]]) -> str:
    """Return a ``keystead host`` command with those of the options in ``values`` that were given."""
    arguments = [
        word for option in values if option in options.given for value in values[option] for word in (option, value)
    ]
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
        return path.read_bytes()
    except OSError:
        return None
