"""``keystead host add-service``: gives an existing production host a service that it was set up without.

Everything is checked before the first file is written, and a command that was interrupted can be repeated. If the
domain must authorize the service's key, the command finally writes a change request, which a quorum of operators has to
approve.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, cast
from urllib.parse import parse_qsl

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.status.coverage import find_key_store_problems
from keystead.admin.common import systemd_units
from keystead.admin.domain import files, requests
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.provision import existing_host, up
from keystead.admin.provision.changes import service_files, service_restarts
from keystead.admin.provision.database import database_users
from keystead.admin.provision.setup import production_host
from keystead.admin.provision.setup.certificate_choice import provide_pair
from keystead.admin.provision.setup.deployment_targets import allow_archives
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.admin.provision.setup.storage_setup import read_credentials_file
from keystead.admin.provision.setup.unapplied_options import report_unapplied_options
from keystead.backup.full.create import require_installation
from keystead.backup.state import copy_mark
from keystead.backup.state.continuous_files import request_full_backup
from keystead.core.database_urls import split_database_url
from keystead.core.domain.change_request import AddOperator
from keystead.core.domain.fingerprints import compute_operator_fingerprint
from keystead.core.domain.state import DomainState, Operator, derive_operator_id
from keystead.core.text import decode_text
from keystead.errors import ForbiddenError, NotFoundError, UsageError
from keystead.host import endpoint, service_names
from keystead.host.advice import get_layout
from keystead.host.certificate_store import HTTPS_SERVICES, publish_trust
from keystead.host.config import production, schema
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.reconfigure import reconfigure
from keystead.host.config.service_table import SERVICES
from keystead.host.config.toml_io import load
from keystead.host.layout import LayoutName, format_compose_command
from keystead.host.service_permissions import OPERATOR_PERMISSION_BY_SERVICE
from keystead.host.terminal import ExitStatus, print_json, print_message
from keystead.output.preview import Preview, announce_preview
from keystead.output.printing import print_result
from keystead.output.result import Result
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorPublicKey


class ServiceOptions(HostSettings, frozen=True, kw_only=True):
    """The service to add, and the options of ``keystead init`` that concern it."""

    service_name: str
    root: Path
    given: frozenset[str] = frozenset()
    fields: dict[str, Any] = msgspec.field(default_factory=dict)
    """Inherited values for the service's configuration."""

    def select_changed_settings(self) -> dict[str, Any]:
        """Return the settings that differ from their defaults, by name."""
        return {
            name: value for name, value in self.to_settings_dict().items() if value != getattr(HostSettings(), name)
        }


class ServiceReport(msgspec.Struct, frozen=True):
    """The JSON output if no request to the domain is needed; otherwise it is that of ``keystead domain request``."""

    service: str
    changed: list[str]
    """Services whose configuration was written."""


class _ExistingHost(msgspec.Struct, frozen=True):
    """The configuration and domain of a host before the change."""

    root: Path
    state: Path
    name: str
    """Empty if the host is not joined with other hosts."""
    configurations: Mapping[str, msgspec.Struct]
    domain: DomainState

    @property
    def front_end(self) -> schema.CryptographyConfiguration:
        """The front end's configuration, which determines how the host serves clients."""
        return cast("schema.CryptographyConfiguration", self.configurations[service_names.FRONT_END_SERVICE])


def add_service(service: ServiceOptions, approval: requests.RequestOptions | None, *, as_json: bool) -> int:
    """Set up and start a service; raises OperatorError.

    If the service's signing key must be added to the domain, this also creates the change request for that.
    """
    service_name, host = service.service_name, _read_host_configuration(service)
    is_in_containers = existing_host.is_in_containers(host.root)
    options = _build_host_options(host, service)
    dependents = service_restarts.list_dependent_services(service_name, list(host.configurations))
    with production_host.lock_host(options):
        # Another service gets a copy of a key in the front end's directory.
        production_host.check_certificates_readable(
            replace(options, tls_key=None) if _find_private_tls_key(host) else options
        )
        production_host.check_certificate_periods(options)
        desired = _plan_configurations(host, service, options)
        is_running = not is_in_containers and service_restarts.is_host_running(host.root)
        if is_running:
            service_restarts.require_ready(dependents)
        public_key = _write_secrets(host, service_name, options)
        _pass_on_copy_mark(host, service_name)
        allow_archives(host.root, options.audit_archives)
        service_files.write_configurations(host.root, host.configurations, desired)
        publish_trust(host.root)
        endpoint.write_endpoint_file(host.state, endpoint.read_endpoint_file(host.state))  # for a rollback
        if is_running:
            service_restarts.restart_services(host.root, [*dependents, service_name])
        elif is_in_containers:
            service_restarts.restart_services(host.root, dependents)
        else:
            print_message(f"{systemd_units.format_unit_name(service_name)} is set up, and starts with the host")
    _print_setup_remark(host, service_name)
    request_full_backup(host.state)
    unapplied = options.given and report_unapplied_options(options, require_installation(host.state), is_new=False)
    if unapplied and service_name in host.configurations:
        raise UsageError(f"{', '.join(unapplied)} has no effect", "change the host as described above, or omit it")
    for problem in find_key_store_problems(host.state):
        print_message(f"warning: {problem.what}: {problem.next_step}")
    if (
        approval is not None
        and public_key is not None
        and host.domain.find_operator(derive_operator_id(public_key)) is None
    ):
        return print_result(_request_service_key_approval(host, service_name, public_key, approval), as_json=as_json)
    if as_json:
        print_json(ServiceReport(service_name, sorted(desired)))
    return ExitStatus.DONE


def _print_setup_remark(host: _ExistingHost, service_name: str) -> None:
    if service_name in host.configurations:
        print_message(f"this host already had the {service_name} service, which keeps its configuration")
    elif service_name == service_names.KEY_STORE_SERVICE:
        announce_preview(Preview.KEY_STORES)


def _pass_on_copy_mark(host: _ExistingHost, service_name: str) -> None:
    """Mark a new key store service in a copy, because the database may list the original's key stores."""
    if service_name == service_names.KEY_STORE_SERVICE and copy_mark.is_known_copy(host.state):
        service_files.write_private_file(host.root, service_name, copy_mark.PLACE_FILE, copy_mark.RESTORED_PLACE)


def _read_host_configuration(service: ServiceOptions) -> _ExistingHost:
    root = service.root
    state = existing_host.find_state_directory(root)
    if service.service_name != service_names.AUDIT_ARCHIVER_SERVICE:  # whose container waits for its configuration
        existing_host.require_units(root)
    configurations = existing_host.read_configurations(root)
    domain = read_domain(DomainDocumentLocation(data=state)).state
    name = find_host_name(state, domain) or getattr(configurations.get(service_names.COORDINATOR_SERVICE), "name", "")
    return _ExistingHost(root, state, name, configurations, domain)


def find_host_name(state: Path, domain: DomainState) -> str:
    """Return this host's name in the domain, or an empty string if the domain does not list the host.

    The name is found through the public key of the ``link`` service, which connects this host to the others.
    """
    path = state / f"{service_names.locate_operator_key(service_names.HOST_LINK_SERVICE)}.pub"
    if not presence.exists(path):
        return ""
    link = domain.find_operator(
        derive_operator_id(OperatorPublicKey.from_line(decode_text(files.read_file_owned_by_service(path))))
    )
    return "" if link is None else link.name


def _build_host_options(host: _ExistingHost, service: ServiceOptions) -> HostOptions:
    """Return the options with which ``keystead init`` would have set up the service, so that the same checks apply."""
    front_end = host.front_end
    certificate, key = (None if path is None else Path(path) for path in (front_end.tls_cert, front_end.tls_key))
    is_generated = certificate == production.CERTIFICATE_FILE
    layouts = production.DeploymentLayout
    return HostOptions(
        layout=layouts.CONTAINERS if existing_host.is_in_containers(host.root) else layouts.SYSTEMD,
        root=host.root,
        given=service.given,
        host=front_end.host,
        port=front_end.port,
        public_name=endpoint.read_public_name(host.state),
        tls_cert=None if is_generated else certificate,
        tls_key=None if is_generated else key,
        tls_names=tuple(up.read_certificate_names(prepend_root_directory(host.root, production.CERTIFICATE_FILE)))
        if is_generated
        else (),
        identity=service.service_name == service_names.IDENTITY_SERVICE,
        **service.select_changed_settings(),
    )


def _plan_configurations(host: _ExistingHost, service: ServiceOptions, options: HostOptions) -> dict[str, Any]:
    """Return the configurations to write; raises OperatorError."""
    service_name, changes = service.service_name, service.select_changed_settings()
    # Without the service's own file, a repeated command completes the files of the others.
    others = {name: entry for name, entry in host.configurations.items() if name != service_name}
    overrides = {service_name: service.fields}
    if "--audit-keep" in service.given:
        days = service.audit_keep
        overrides |= {name: {"audit_keep": days} for name in others if hasattr(others[name], "audit_keep")}
    if service.object_store is not None:
        changes |= {"known_as": options.public_name or "localhost"}
    if options.identity:
        changes["identity"] = True
    if service_name == service_names.KEY_STORE_SERVICE:
        _check_key_store_backends(host.root)
        changes["key_stores"] = production.KEY_STORE_BACKENDS_FILE
    desired = reconfigure(others, overrides, **changes)
    if service_name in host.configurations:
        _require_unchanged_service_setting(service_name, host.configurations[service_name], desired.pop(service_name))
    return desired


def _check_key_store_backends(root: Path) -> None:
    path = prepend_root_directory(root, production.KEY_STORE_BACKENDS_FILE)
    if not presence.exists(path):
        raise NotFoundError(
            f"there is no file {path}",
            "create this file and list your key stores in it; see docs/how-to/custom-key-stores.md",
        )
    load(path, schema.KeyStoreBackends)


def _require_unchanged_service_setting(service_name: str, current: msgspec.Struct, desired: msgspec.Struct) -> None:
    """Raise ForbiddenError if the command-line options contradict the service's existing configuration.

    The command does not reconfigure an existing service, so it would silently ignore the options.
    """
    field = SERVICES[service_name].option_field
    if field and getattr(current, field) != getattr(desired, field):
        raise ForbiddenError(
            f"this host already has the {service_name} service, with {field} = {getattr(current, field)!r}",
            f"change {field} in {production.CONFIGURATION_DIRECTORY / service_name}.toml, "
            f"and run {_format_restart_command(service_name)}",
        )


def _format_restart_command(service_name: str) -> str:
    if get_layout().name is LayoutName.COMPOSE:
        return format_compose_command("restart", service_name)
    return f"systemctl restart {systemd_units.format_unit_name(service_name)}"


def _find_private_tls_key(host: _ExistingHost) -> Path | None:
    """Return the front end's TLS key if it is in the front end's directory, which other services cannot read."""
    key = host.front_end.tls_key
    return Path(key) if key is not None and Path(key).parent == production.FRONT_END_DIRECTORY else None


def _write_secrets(host: _ExistingHost, service_name: str, options: HostOptions) -> OperatorPublicKey | None:
    """Write a service's keys and credentials, and return its public key if it has one."""
    if SERVICES[service_name].uses_database:
        _grant_database_access(host, service_name)
    if options.object_store is not None:
        access_key = read_credentials_file(options.object_store_credentials)
        service_files.write_private_file(host.root, service_name, production.OBJECT_STORE_CREDENTIALS_FILE, access_key)
        if not options.tls_names and (tls_key := _find_private_tls_key(host)):
            _copy_if_missing(host, tls_key, service_name, production.STORAGE_CERTIFICATE_KEY_FILE.name)
    if names := options.plan_server_certificates().get(service_name):
        service_files.ensure_tls_server_certificate(host.root, service_name, names)
    is_new_https_service = service_name in HTTPS_SERVICES and service_name not in host.configurations
    if is_new_https_service and options.tls_names and options.identity_tls_cert is None:
        service_files.install_pair(host.root, service_name, provide_pair(host.root, service_name, options.tls_names))
    if service_name not in OPERATOR_PERMISSION_BY_SERVICE and not SERVICES[service_name].publishes_key:
        return None
    public_key = service_files.ensure_operator_key(host.root, service_name)
    if SERVICES[service_name].publishes_key:
        path = production.CONFIGURATION_DIRECTORY / f"{service_name}.pub"
        service_files.write_public_file(host.root, path, f"{public_key.to_line(service_name)}\n".encode())
    return public_key


def _grant_database_access(host: _ExistingHost, service_name: str) -> None:
    for _, value in parse_qsl(split_database_url(host.front_end.regions[0].repository).query):
        if (source := Path(value)).parent == production.FRONT_END_DIRECTORY:
            _copy_if_missing(host, source, service_name, source.name)
    if host.root == Path("/"):  # the built-in cluster runs only there
        database_users.issue_missing_certificates([service_name])


def _copy_if_missing(host: _ExistingHost, source: Path, service_name: str, name: str) -> None:
    if not presence.exists(host.state / service_name / name):
        content = files.read_file_owned_by_service(prepend_root_directory(host.root, source))
        service_files.write_private_file(host.root, service_name, name, content)


def _request_service_key_approval(
    host: _ExistingHost, service_name: str, public_key: OperatorPublicKey, approval: requests.RequestOptions
) -> Result:
    """Request the domain change that adds the service's public key as an operator.

    The operator's name starts with the host's name, so that ``remove-host`` finds it.
    """
    operator = Operator.from_public_key(
        f"{host.name}-{service_name}" if host.name else service_name,
        public_key,
        frozenset({OPERATOR_PERMISSION_BY_SERVICE[service_name]}),
    )
    fingerprint = compute_operator_fingerprint(operator)
    print_message(f"the key of {operator.name} has the fingerprint {fingerprint}; it works once a quorum approves it")
    approval = replace(approval, fingerprints=(fingerprint,))  # the key has not left this host, so nobody compares it
    return requests.request_change(DomainDocumentLocation(data=host.state), lambda *_: AddOperator(operator), approval)
