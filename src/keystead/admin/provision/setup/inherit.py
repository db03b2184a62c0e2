"""Gives a restored or admitted host the settings of its installation. Every function can be repeated."""

import dataclasses
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from keystead.admin.provision import existing_host
from keystead.admin.provision.changes import apply, host_trust, service_files, service_restarts
from keystead.admin.provision.setup import inherited_files
from keystead.admin.provision.setup.deployment_targets import DEPLOYMENT_TARGETS
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.backup.settings import old_formats, shared
from keystead.backup.settings.shared import SettingPath
from keystead.backup.settings.value import InstallationSettings
from keystead.backup.state.continuous_files import request_full_backup
from keystead.errors import OperatorError
from keystead.host import certificate_store, listener
from keystead.host import service_names as names
from keystead.host.advice import format_command
from keystead.host.certificate_store import HTTPS_SERVICES, Certificates
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.settings_file import convert_settings, flatten_settings
from keystead.host.system import HostDisk
from keystead.host.terminal import print_message
from keystead.output.printing import TerminalDialog

_SWITCH_BY_SERVICE: Final = {
    names.STORAGE_SERVICE: "object_store",
    names.IDENTITY_SERVICE: "identity",
    names.KMIP_SERVICE: "kmip",
    names.JWKS_FETCHER_SERVICE: "issuer_hosts",
    names.AUDIT_ARCHIVER_SERVICE: "audit_archives",
    names.EVENT_READER_SERVICE: "events",
}
"""The setting that turns each optional service on."""
_OWN_ENDPOINT: Final = frozenset({("host",), ("public_name",), ("tls_names",), ("kmip", "tls_names")})
"""A host that is set up keeps these. Its certificates are replaced as a whole, or not at all."""
Values = dict[SettingPath, Any]


def _read_values(settings: InstallationSettings, *, is_restored: bool = True) -> shared.Selection:
    """Return the values that a host may inherit from settings of any format, except for services that are off."""
    given = (
        old_formats.convert_services(settings) if settings.chosen is None else shared.flatten_values(settings.chosen)
    )
    values, others = shared.select_shared(given, is_restored=is_restored)
    off = {switch for service, switch in _SWITCH_BY_SERVICE.items() if service not in settings.services}
    return shared.Selection({path: value for path, value in values.items() if path[0] not in off}, others)


def inherit_options(options: HostOptions, settings: InstallationSettings) -> HostOptions:
    """Return the options with the installation's settings, except for storage, which needs a secret.

    A service gets a generated certificate until it receives that of the operator.
    """
    if names.FRONT_END_SERVICE not in settings.services:
        return options
    later = [names.STORAGE_SERVICE, *[names.AUDIT_ARCHIVER_SERVICE] * DEPLOYMENT_TARGETS[options.layout].has_pods]
    # Next to an operator's certificate, none is generated for the identity service.
    later += [names.IDENTITY_SERVICE] * (options.tls_cert is not None and settings.certificates is None)
    values = _use_own_addresses(_read_values(drop_overridden(settings, options).without_services(*later)).shared)
    certificates = settings.certificates or Certificates()
    if ("host",) in values:
        values["host",] = _choose_listen_address(values["host",], options)
    tls_names = values.pop(("tls_names",), None)
    if settings.has_tls and options.tls_cert is None and not options.tls_names:
        values["tls_names",] = certificates.names or tls_names or (settings.name,)
    if ("kmip",) in values and not _is_given(("kmip", "tls_names"), options):
        values |= _name_kmip_certificate(certificates)
    if options.kmip and options.kmip.tls_cert:
        values.pop(("kmip", "tls_names"), None)
    options = replace(options, **_merge(options, values))
    usual_name = listener.choose_public_host_name(options.host, options.tls_names, options.public_name)
    return (
        options if usual_name == settings.name else replace(options, public_name=options.public_name or settings.name)
    )


def _name_kmip_certificate(certificates: Certificates) -> Values:
    has_own_names = certificates.kmip_names and set(certificates.kmip_names) != set(certificates.names)
    return {("kmip", "tls_names"): certificates.kmip_names} if has_own_names else {}


def _merge(
    current: HostSettings, values: Mapping[SettingPath, Any], dropped: Collection[SettingPath] = ()
) -> dict[str, Any]:
    """Return the fields of the settings that change when ``values`` are set and the ``dropped`` paths are removed."""
    kept = {path: value for path, value in flatten_settings(current).items() if path not in dropped}
    merged = convert_settings(shared.nest_values(kept | dict(values))).to_settings_dict()
    return {name: value for name, value in merged.items() if value != getattr(current, name)}


def _choose_listen_address(former: str, options: HostOptions) -> str:
    """Return the same address if this host has it. One interface never turns into all of them."""
    for candidate in (former, options.address.rpartition(":")[0].strip("[]")):
        if _has_address(candidate):
            return candidate
    print_message(
        f"warning: this host lacks the address {former}, so it listens on {options.host}",
        f"next: {format_command('host', 'endpoint', '--host', 'ADDRESS', root=options.root)}",
    )
    return options.host


def _use_own_addresses(values: Values) -> Values:
    """Return the values with loopback for each single service whose address this host lacks."""
    lacking = [
        path for path in values if path[0] == "overrides" and path[-1] == "host" and not _has_address(values[path])
    ]
    for path in lacking:
        print_message(f"warning: this host lacks the address {values[path]}, so {'.'.join(path)} is 127.0.0.1")
    return values | dict.fromkeys(lacking, "127.0.0.1")


def _has_address(address: object) -> bool:
    """Return whether a service can listen on an address. An empty one, which would mean all of them, does not count."""
    try:
        if address not in ("", "0.0.0.0", "::"):  # noqa: S104 - only compared
            listener.bind_listener(str(address), 0).close()
    except OperatorError:
        return False
    return bool(address)


def _is_given(path: SettingPath, options: HostOptions) -> bool:
    """Whether the operator has chosen a setting, or the one that an override would hide."""
    if path[0] == "overrides" and path[2] in options.overrides.get(path[1], {}):
        return True
    path = old_formats.find_hidden_setting(path) or path
    option = f"--{'-'.join(path).replace('_', '-')}"
    return not options.given.isdisjoint({option, option.removesuffix("s")})


def drop_overridden(settings: InstallationSettings, options: HostOptions) -> InstallationSettings:
    """Return the settings without those that the operator has chosen for this host."""
    values, others = _read_values(settings)
    dropped = {path for path in values if path != ("kmip",) and _is_given(path, options)}
    if options.public_name not in {"", settings.name} or settings.name not in (options.tls_names or [settings.name]):
        dropped |= {("identity_names",), ("overrides", "identity", "names"), ("overrides", "storage", "domain_name")}
    renamed = {*HTTPS_SERVICES} if _is_given(("tls_names",), options) else set()
    renamed |= {names.KMIP_SERVICE} if _is_given(("kmip", "tls_names"), options) else set()
    has_own_store = _is_given(("object_store",), options)
    services = {
        name: dataclasses.replace(
            service,
            files={} if name in renamed else service.files,
            secret=b"" if name == names.STORAGE_SERVICE and has_own_store else service.secret,
        )
        for name, service in settings.services.items()
    }
    chosen = shared.nest_values({path: value for path, value in values.items() if path not in dropped})
    return replace(settings, chosen=chosen, services=services, left_out=(*settings.left_out, *_describe(others)))


def apply_settings(root: Path, settings: InstallationSettings) -> list[str]:
    """Make a host that is set up follow the settings, apart from backups; raises OperatorError.

    Returns the services that were added, whose keys a quorum may have to approve.
    """
    certificates, current = settings.certificates, existing_host.read_settings(root)
    if certificates is not None and not certificate_store.read_chains(root):
        certificate_store.adopt_certificates(root, certificates)
    missing = _list_missing_services(current, settings)
    present = settings.without_services(*missing)
    values = _use_own_addresses(_read_values(present, is_restored=False).shared)
    own = shared.select_shared(shared.list_choices(current), is_restored=False).shared
    # The installation's port may be in use here, and no service that runs is turned off.
    kept = {*_OWN_ENDPOINT, *(path for path in own if path[-1].endswith("port"))}
    values = {path: value for path, value in values.items() if path not in kept}
    dropped = [path for path in own if path not in kept and path[0] not in _SWITCH_BY_SERVICE.values()]
    files = inherited_files.write_files(root, present, current)
    if (
        certificates
        and certificates.names
        and not (current.tls_cert or current.tls_names or ("tls_cert",) in files.values)
    ):
        values["tls_names",] = certificates.names
    _change(root, _merge(current, values | files.values, dropped))
    if certificates is not None:
        host_trust.inherit_certificates(root, certificates)
    if files.changed:
        service_restarts.restart_services(root, files.changed)
        request_full_backup(existing_host.find_state_directory(root))
    added = add_missing_services(root, settings)
    report_left_out(settings, is_restored=False)
    return added


def _change(root: Path, changes: Mapping[str, Any]) -> None:
    if changes:
        # The installation's clients already trust its certificates.
        with existing_host.lock(root):
            result = apply.change_settings(root, TerminalDialog(), replaces_authority=True, **changes)
        for line in result.lines:
            print_message(str(line))
        for remark in (*result.headlines, *result.remarks):
            print_message(remark.text, *remark.details)


def _list_missing_services(current: HostSettings, settings: InstallationSettings) -> list[str]:
    return [
        name
        for name, switch in _SWITCH_BY_SERVICE.items()
        if name in settings.services and not getattr(current, switch)
    ]


def add_missing_services(root: Path, settings: InstallationSettings) -> list[str]:
    """Add and return the optional services that the host lacks; raises OperatorError."""
    current = existing_host.read_settings(root)
    missing = _list_missing_services(current, settings)
    if existing_host.is_in_containers(root) and names.STORAGE_SERVICE in missing:
        print_message("warning: this host lacks the storage service", "see docs/how-to/containers.md")
        missing.remove(names.STORAGE_SERVICE)
    added = replace(settings, services={name: settings.services[name] for name in missing})
    switches = {_SWITCH_BY_SERVICE[name] for name in missing}
    values = {path: value for path, value in _read_values(settings).shared.items() if path[0] in switches}
    if names.KMIP_SERVICE in missing and settings.certificates:
        values |= _name_kmip_certificate(settings.certificates)
    _change(root, _merge(current, values | inherited_files.write_files(root, added, current).values))
    return missing


def prepare_restored_host(root: Path, incoming: Path, settings: InstallationSettings) -> None:
    """Have the setup install the original's generated certificates."""
    if settings.certificates is None:
        return
    HostDisk(incoming).remove(certificate_store.STORE_FILE)
    if settings.certificates.names:
        certificate_store.adopt_certificates(root, settings.certificates)


def complete_restored_host(options: HostOptions, settings: InstallationSettings) -> None:
    """Give a host that has not started yet the operator's certificates, and the secrets of its services."""
    root, certificates, inherited = options.root, settings.certificates, drop_overridden(settings, options)
    current = existing_host.read_settings(root)
    present = inherited.without_services(*_list_missing_services(current, settings))
    files = inherited_files.write_files(root, present, current)
    apply.record_values(root, **_merge(current, files.values))
    if certificates is not None and not certificates.names and not options.tls_names:
        # The setup has generated a whole set in place of the operator's certificate, which no client trusts.
        for service in certificates.pairs.keys() & certificate_store.read_servers(root).keys() & {*HTTPS_SERVICES}:
            service_files.install_pair(root, service, certificates.pairs[service])
        HostDisk(options.state_directory).remove(certificate_store.STORE_FILE)
        certificate_store.adopt_certificates(root, certificates)
    certificate_store.publish_trust(root)
    report_left_out(settings, is_restored=True)


def report_left_out(settings: InstallationSettings, *, is_restored: bool) -> None:
    """Name what the other host could not pass on, and what this host has not taken."""
    for item in (*settings.left_out, *_describe(_read_values(settings, is_restored=is_restored).others)):
        print_message(f"warning: this host does not inherit {item}")


def _describe(paths: Collection[SettingPath]) -> list[str]:
    return [f"the setting {'.'.join(path)}" for path in paths]
