"""``keystead host add-service``: gives an existing production host a service that it was set up without.

Everything is checked before the first file is written, and a command that was interrupted can be repeated. The storage
and identity services are operators of the domain, so the command ends with the request that a quorum approves.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, cast
from urllib.parse import parse_qsl, urlsplit

import msgspec
from msgspec.structs import replace

from keystead.admin import production_host, service_files, service_restarts, units, up
from keystead.admin.domain import files, requests
from keystead.admin.domain.documents import DomainSource, read_domain
from keystead.admin.host_options import HostOptions
from keystead.admin.placing import inside
from keystead.admin.production_storage import ObjectStoreAccess
from keystead.admin.runners import Systemd
from keystead.core.domain.change_request import AddOperator
from keystead.core.domain.comparison import operator_fingerprint
from keystead.core.domain.state import DomainState, Operator, operator_id
from keystead.core.text import decode_text
from keystead.errors import ForbiddenError, NotFoundError
from keystead.host import added_service, endpoint, production, role_configuration, roles
from keystead.host.configuration import load
from keystead.host.configuring import SERVICES, SINGLE_SERVICES, Settings
from keystead.host.data_directory import DataDirectory
from keystead.host.listener import format_url
from keystead.host.operators import PERMISSIONS
from keystead.host.terminal import Exit, print_message, show_json
from keystead.primitives.openssh import OperatorPublic

_FRONT_END_FOLDER: Final = production.STATE / roles.CRYPTOGRAPHY


class ServiceOptions(Settings, frozen=True, kw_only=True):
    """The service to add, and the options of ``keystead init`` that concern it."""

    role: str
    root: Path
    object_store: ObjectStoreAccess | None = None
    identity_tls_cert: Path | None = None
    identity_tls_key: Path | None = None

    def select_changed_settings(self) -> dict[str, Any]:
        """Return the settings that differ from their defaults, by name."""
        return {name: value for name, value in self.settings().items() if value != getattr(Settings(), name)}


class ServiceReport(msgspec.Struct, frozen=True):
    """The JSON output if no request to the domain is needed; otherwise it is that of ``keystead domain request``."""

    service: str
    changed: list[str]
    """Services whose configuration was written."""


class _Host(msgspec.Struct, frozen=True):
    """The configuration and domain of a host before the change."""

    root: Path
    state: Path
    name: str
    """Empty if the host is not joined with other hosts."""
    configurations: Mapping[str, msgspec.Struct]
    domain: DomainState
    reached_at: endpoint.Endpoint

    @property
    def front_end(self) -> role_configuration.CryptographyConfiguration:
        """The front end's configuration, which determines how the host serves clients."""
        return cast("role_configuration.CryptographyConfiguration", self.configurations[roles.CRYPTOGRAPHY])


def add_service(service: ServiceOptions, approval: requests.RequestOptions | None, *, as_json: bool) -> int:
    """Set up a service and start it, then request its admission to the domain if needed; raises OperatorError."""
    role, host = service.role, _read_host(service.root)
    options = _build_host_options(host, service)
    dependents = service_restarts.list_dependent_roles(role, list(host.configurations))
    with production_host.making(options):
        choices, wanted = _plan_configurations(host, service, options)
        is_running = host.root == Path("/") and service_restarts.is_host_running()
        left_to_operator = _list_manual_restarts(host, dependents) if is_running else []
        dependents = [name for name in dependents if name not in left_to_operator]
        if is_running:
            service_restarts.require_ready(dependents)
        public_key = _write_secrets(host, role, options)
        Systemd().complete(options, choices)
        for name, configuration in wanted.items():
            service_files.write_configuration(host.root, name, host.configurations.get(name), configuration)
        endpoint.write_endpoint(host.state, _extend_endpoint(host.reached_at, role, choices))
        if is_running:
            service_restarts.start_service(role, dependents)
        else:
            print_message(f"{units.name_of(role)} is set up, and starts with the host")
    if left_to_operator:
        print_message(
            f"next: restart {', '.join(map(units.name_of, left_to_operator))} one after another, as "
            "docs/how-to/keep-root-secrets-in-memory.md says"
        )
    if approval is not None and public_key is not None and host.domain.operator(operator_id(public_key)) is None:
        return _request_admission(host, role, public_key, approval)
    if as_json:
        show_json(ServiceReport(role, sorted(wanted)))
    return Exit.DONE


def _list_manual_restarts(host: _Host, dependents: list[str]) -> list[str]:
    """Return the security modules among ``dependents`` if any of them holds its root secret only in memory.

    A module reports ready before the others have given it their secrets again, so a quick second restart could lose a
    secret.
    """
    modules = [role for role in dependents if roles.is_module(role)]
    return modules if any(getattr(host.configurations[name], "root_slot", "") == "memory" for name in modules) else []


def _read_host(root: Path) -> _Host:
    state, folder = inside(root, production.STATE), inside(root, production.CONFIGURATION)
    if DataDirectory(state).installation() is None or not (folder / f"{roles.CRYPTOGRAPHY}.toml").exists():
        raise NotFoundError(f"there is no production host in {root}", "set one up with keystead init")
    if root == Path("/") and not units.are_installed():
        raise ForbiddenError("this host has no systemd units", "see docs/how-to/containers.md for containers")
    types = {service.name: service.schema for service in SINGLE_SERVICES if service.name != roles.DATABASE}
    types |= dict.fromkeys(roles.read_roster(state), role_configuration.ModuleConfiguration)
    paths = {role: folder / f"{role}.toml" for role in types}
    configurations = {role: load(path, types[role]) for role, path in paths.items() if path.exists()}
    domain = read_domain(DomainSource(data=state)).state
    name = _find_host_name(state, domain) or getattr(configurations.get(roles.COORDINATOR), "name", "")
    return _Host(root, state, name, configurations, domain, endpoint.read_endpoint(state))


def _find_host_name(state: Path, domain: DomainState) -> str:
    """Return the name of this host's link in the domain; empty if it has none."""
    path = state / f"{roles.operator_key_file(roles.LINK)}.pub"
    if not path.exists():
        return ""
    link = domain.operator(operator_id(OperatorPublic.from_line(decode_text(files.read_of_role(path)))))
    return "" if link is None else link.name


def _build_host_options(host: _Host, service: ServiceOptions) -> HostOptions:
    """Return the options with which ``keystead init`` would have set up the service, so that the same checks apply."""
    front_end = host.front_end
    certificate, key = (None if path is None else Path(path) for path in (front_end.tls_cert, front_end.tls_key))
    is_generated = certificate == production.CERTIFICATE
    return HostOptions(
        layout=production.Layout.SYSTEMD,
        root=host.root,
        region=None,
        account_id=None,
        modules=0,
        database=None,
        database_password=None,
        host=front_end.host,
        tls_cert=None if is_generated else certificate,
        tls_key=None if is_generated else key,
        tls_names=tuple(up.names_in(inside(host.root, production.CERTIFICATE))) if is_generated else (),
        object_store=service.object_store,
        identity=service.role == roles.IDENTITY,
        identity_tls_cert=service.identity_tls_cert,
        identity_tls_key=service.identity_tls_key,
        **service.select_changed_settings(),
    )


def _plan_configurations(
    host: _Host, service: ServiceOptions, options: HostOptions
) -> tuple[production.Choices, dict[str, msgspec.Struct]]:
    """Return the host's settings with the new service, and the configurations to write; raises OperatorError."""
    role, front_end, region = service.role, host.front_end, host.front_end.regions[0]
    storage = None if role == roles.STORAGE else host.configurations.get(roles.STORAGE)
    without = production.Choices(
        domain=region.domain,
        region=region.region,
        modules={name: False for name in host.configurations if roles.is_module(name)},
        name=host.name,
        host=front_end.host,
        tls_cert=None if front_end.tls_cert is None else Path(front_end.tls_cert),
        tls_key=production.CERTIFICATE_KEY if _find_private_tls_key(host) else options.tls_key,
        known_as=urlsplit(host.reached_at.url).hostname or "localhost",
        object_store=getattr(storage, "object_store", None),
    )
    if role == roles.KEY_STORES:
        _check_backing(host.root)
    choices = replace(
        without,
        object_store=without.object_store if service.object_store is None else service.object_store.url,
        identity=production_host.choose_identity_certificate(options) if options.identity else None,
        events=role == roles.EVENTS,
        key_stores=production.KEY_STORES_BACKING if role == roles.KEY_STORES else None,
        **service.select_changed_settings(),
    )
    wanted = added_service.configure_service(role, host.configurations, without, choices)
    if role == roles.STORAGE:
        wanted[role] = replace(wanted[role], regions=[replace(region, repository=_plan_database_access(host)[0])])
    if role in host.configurations:
        _require_same_option(role, host.configurations[role], wanted.pop(role))
    return choices, wanted


def _check_backing(root: Path) -> None:
    path = inside(root, production.KEY_STORES_BACKING)
    if not path.exists():
        raise NotFoundError(
            f"there is no file {path}", "describe the key stores in it: docs/how-to/custom-key-stores.md"
        )
    load(path, role_configuration.Backing)


def _require_same_option(role: str, current: msgspec.Struct, wanted: msgspec.Struct) -> None:
    """Raise ForbiddenError if the service exists with a different setting, which the command would ignore."""
    field = SERVICES[role].option_field
    if field and getattr(current, field) != getattr(wanted, field):
        raise ForbiddenError(
            f"this host already has that service, with {field} = {getattr(current, field)!r}",
            f"edit {production.CONFIGURATION / role}.toml, and run systemctl restart {units.name_of(role)}",
        )


def _find_private_tls_key(host: _Host) -> Path | None:
    """Return the front end's TLS key if it is in the front end's directory, which other services cannot read."""
    key = host.front_end.tls_key
    return Path(key) if key is not None and Path(key).parent == _FRONT_END_FOLDER else None


def _plan_database_access(host: _Host) -> tuple[str, set[Path]]:
    """Return the storage service's database URL, and the front end's credential files that it needs copies of."""
    url = host.front_end.regions[0].repository
    named = {Path(value) for _, value in parse_qsl(urlsplit(url).query)}
    credentials = {path for path in named if path.parent == _FRONT_END_FOLDER}
    return url.replace(f"={_FRONT_END_FOLDER}/", f"={production.STATE / roles.STORAGE}/"), credentials


def _write_secrets(host: _Host, role: str, options: HostOptions) -> OperatorPublic | None:
    """Write a service's keys and credentials, and return its public key if it has one."""
    if options.object_store is not None:
        access_key = files.read(options.object_store.credentials)
        service_files.write_private_file(host.root, role, production.OBJECT_STORE_CREDENTIALS, access_key)
        copies = {path.name: path for path in _plan_database_access(host)[1]}
        if tls_key := _find_private_tls_key(host):
            copies[production.STORAGE_CERTIFICATE_KEY.name] = tls_key
        for name, source in copies.items():
            if not (host.state / role / name).exists():
                service_files.write_private_file(host.root, role, name, files.read_of_role(inside(host.root, source)))
    if options.identity and options.tls_names and options.identity_tls_cert is None:
        service_files.ensure_identity_certificate(host.root, options.tls_names)
    if role not in PERMISSIONS and not SERVICES[role].publishes_key:
        return None
    public_key = service_files.ensure_operator_key(host.root, role)
    if SERVICES[role].publishes_key:
        path = production.CONFIGURATION / f"{role}.pub"
        service_files.write_public_file(host.root, path, f"{public_key.line(role)}\n".encode())
    return public_key


def _extend_endpoint(reached_at: endpoint.Endpoint, role: str, choices: production.Choices) -> endpoint.Endpoint:
    """Add the URL of a new service to the endpoints that ``keystead env`` and ``keystead status`` use."""
    if role == roles.STORAGE and not reached_at.storage:
        return replace(reached_at, storage=format_url(choices.known_as, production.STORAGE_PORT, choices.tls_cert))
    if (identity := choices.identity) is not None and not reached_at.identity:
        return replace(reached_at, identity=format_url(identity.known_as, production.IDENTITY_PORT, identity.tls_cert))
    return reached_at


def _request_admission(host: _Host, role: str, public_key: OperatorPublic, approval: requests.RequestOptions) -> int:
    """Request that the domain add the service as an operator, named after its host so ``remove-host`` finds it."""
    operator = Operator.of(f"{host.name}-{role}" if host.name else role, public_key, frozenset({PERMISSIONS[role]}))
    fingerprint = operator_fingerprint(operator)
    print_message(f"the key of {operator.name} has the fingerprint {fingerprint}; it works once a quorum approves it")
    approval = replace(approval, fingerprints=(fingerprint,))  # the key has not left this host, so nobody compares it
    return requests.request_change(DomainSource(data=host.state), lambda *_: AddOperator(operator), approval)
