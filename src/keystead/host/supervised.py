"""The roles that ``keystead up`` runs on a host: writes their configuration files into the data directory.

A configuration that is written again keeps what somebody has set there, where ``keystead up`` has no option.
"""

from collections.abc import Sequence
from os.path import relpath
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.errors import OperatorError
from keystead.host import configuring, role_configuration, roles
from keystead.host.configuration import Configuration, dump, load
from keystead.host.data_directory import DOMAIN, LOGS, OBJECT_STORE, OBJECT_STORE_KEY, REPOSITORY, RUN, Place
from keystead.host.kept_settings import keep_edits
from keystead.host.plan import IdentityEndpoint, Plan, Role, Storage
from keystead.host.system import HostDisk
from keystead.host.terminal import try_print_message

_PARTNERS: Final = RUN / "partners.toml"
"""Names the domains of the host's other regions, for a region's modules."""
_PATHS: Final = configuring.Paths(
    state=Path(),
    domain=DOMAIN,
    address=roles.address,
    monitoring_address=roles.monitoring_address,
    keeper=lambda module: RUN / f"{module}.keeper",
    trail=lambda role: RUN / f"{role}.{roles.AUDIT}",
    trails=RUN / f"*.{roles.AUDIT}",
    archiver_key=Path(f"{roles.operator_key_file(roles.AUDIT)}.pub"),
    storage_key=roles.operator_key_file(roles.CRYPTOGRAPHY),  # domains that were founded before list no other one
    object_store_credentials=OBJECT_STORE_KEY,
    partners=str(_PARTNERS),
)
"""Everything is in the directory of a region, which is the working directory of its roles."""


class Served(msgspec.Struct, frozen=True):
    """A region that is served, with its domain and modules."""

    place: Place
    domain: str
    """Hexadecimal id."""
    modules: tuple[str, ...]
    repository: str | None = None
    """URL of the PostgreSQL database with the repository; None for the SQLite file in the region's directory."""

    def region_of_keys(self, *, key_stores: bool = False, events: bool = False) -> role_configuration.RegionOfKeys:
        """Return the region as roles in the data directory find it."""
        directory = self.place.directory
        return role_configuration.RegionOfKeys(
            region=self.place.region,
            domain_directory=str(directory / DOMAIN),
            domain=self.domain,
            modules=[roles.address_at(self.place, name) for name in self.modules],
            repository=self.repository or str(directory / REPOSITORY),
            key_stores=roles.address_at(self.place, roles.KEY_STORES) if key_stores else "",
            events=roles.address_at(self.place, roles.EVENTS) if events else "",
        )

    def own_region(self) -> role_configuration.RegionOfKeys:
        """Return the region as roles in its own directory find it."""
        return replace(self, place=Place(self.place.region, Path())).region_of_keys()


def module_roles(name: str, plan: Plan, place: Place) -> tuple[Role, ...]:
    """Write the configuration of a security module, and return its role, after that of its device service if any."""
    root_slot = roles.root_slot_of(place.directory / name)
    module = _role(name, "module", configuring.module(name, root_slot, plan, _PATHS), place)
    return (device_role(name, place), module) if root_slot == "pkcs11" else (module,)


def device_role(module: str, place: Place) -> Role:
    """Write the configuration of a module's device service, and return its role."""
    device = load(place.directory / module / roles.DEVICE_FILE, role_configuration.HardwareSecurityModule)
    configuration = configuring.device(module, device, roles.pin_file(module), _PATHS)
    return _role(roles.device_of(module), roles.DEVICE, configuration, place)


def write_partners(regions: Sequence[Served]) -> None:
    """Write, for the modules of each region, which domains hold the keys of the other regions."""
    for one in regions:
        directory = one.place.directory
        partners = [
            role_configuration.PartnerDomain(
                other.place.region, relpath(other.place.directory / DOMAIN, directory), other.domain
            )
            for other in regions
            if other is not one
        ]
        HostDisk(directory / RUN).write(
            _PARTNERS.name, dump(role_configuration.PartnersConfiguration(partners)).encode()
        )


def coordinator_role(served: Served) -> Role:
    """Write the configuration of a region's coordinator, and return its role."""
    configuration = configuring.coordinator(served.own_region(), _PATHS)
    return _role(roles.COORDINATOR, roles.COORDINATOR, configuration, served.place)


def authentication_role(plan: Plan, regions: Sequence[Served]) -> Role:
    """Write the configuration of the authentication service, and return its role."""
    found = [one.region_of_keys() for one in regions]
    with_key_stores = () if plan.key_stores is None else regions
    key_stores = [f"{one.place.directory / roles.operator_key_file(roles.KEY_STORES)}.pub" for one in with_key_stores]
    configuration = configuring.authentication(plan, found, regions[0].repository or "", _PATHS, key_stores)
    return _role(roles.AUTHENTICATION, roles.AUTHENTICATION, configuration, regions[0].place)


def cryptography_role(plan: Plan, regions: Sequence[Served]) -> Role:
    """Write the configuration of the front end, and return its role."""
    configuration = configuring.cryptography(plan, _regions_of_keys(plan, regions), _PATHS, plan.listener)
    return _role(roles.CRYPTOGRAPHY, roles.CRYPTOGRAPHY, configuration, regions[0].place, (plan.listener,))


def key_stores_role(plan: Plan, backing: Path, served: Served) -> Role:
    """Write the configuration of a region's key store service, and return its role."""
    authentication = f"unix:{relpath(RUN / roles.AUTHENTICATION, served.place.directory)}.sock"
    region, register = served.own_region(), served.repository or ""
    configuration = configuring.key_stores(plan, backing, region, register, _PATHS, authentication)
    return _role(roles.KEY_STORES, roles.KEY_STORES, configuration, served.place)


def audit_role(plan: Plan, served: Served) -> Role:
    """Write the configuration of the archiver of a region's audit trails, and return its role."""
    role = _role(roles.AUDIT, roles.AUDIT, configuring.audit(plan, _PATHS), served.place)
    return replace(role, socket=None)  # nobody connects to it


def events_role(served: Served) -> Role:
    """Write the configuration of a region's event reader, and return its role."""
    return _role(roles.EVENTS, roles.EVENTS, configuring.events(served.own_region(), _PATHS), served.place)


def storage_role(plan: Plan, storage: Storage, regions: Sequence[Served]) -> Role:
    """Write the configuration of the storage service, and return its role."""
    configuration = configuring.storage(
        replace(plan, port=storage.port),
        _regions_of_keys(plan, regions),
        _PATHS,
        object_store=f"http://127.0.0.1:{storage.object_store_ports[0]}",
        known_as=plan.known_as,
        listener=storage.listener,
    )
    configuration = replace(configuration, object_store_folder=str(OBJECT_STORE))
    return _role(roles.STORAGE, roles.STORAGE, configuration, regions[0].place, (storage.listener,))


def identity_role(plan: Plan, identity: IdentityEndpoint, served: Served) -> Role:
    """Write the configuration of the identity service, and return its role; ``served`` is the first region."""
    settings = replace(plan, port=identity.port)
    configuration = configuring.identity(settings, served.region_of_keys(), _PATHS, identity.listener)
    return _role(roles.IDENTITY, roles.IDENTITY, configuration, served.place, (identity.listener,))


def fetcher_role(plan: Plan, served: Served) -> Role:
    """Write the configuration of the fetcher, and return its role; ``served`` is the first region."""
    return _role(roles.FETCHER, roles.FETCHER, configuring.fetcher(plan, _PATHS), served.place)


def metrics_role(plan: Plan, port: int, regions: Sequence[Served]) -> Role:
    """Write the configuration of the metrics exporter, and return its role."""
    first = regions[0].place
    watched = [(first, name) for name in (roles.AUTHENTICATION, roles.CRYPTOGRAPHY, roles.METRICS)]
    watched += [(first, roles.STORAGE)] if plan.storage is not None else []
    watched += [(first, roles.IDENTITY)] if plan.identity is not None else []
    watched += [(first, roles.FETCHER)] if plan.issuer_hosts else []
    wanted = {roles.KEY_STORES: plan.key_stores, roles.AUDIT: plan.audit_archives, roles.EVENTS: plan.events}
    optional = [name for name, is_wanted in wanted.items() if is_wanted]
    for one in regions:
        watched += [(one.place, name) for name in (*one.modules, roles.COORDINATOR, *optional)]
    processes = {role_name(name, place): roles.address_at(place, f"{name}.monitoring") for place, name in watched}
    role = _role(roles.METRICS, roles.METRICS, configuring.metrics(port, processes, _PATHS), first)
    return replace(role, socket=RUN / f"{roles.METRICS}.monitoring.sock")


def role_name(name: str, place: Place) -> str:
    """Return the role's name in messages, which has the region unless it is the first."""
    return name if place.is_first else f"{place.region}/{name}"


def _regions_of_keys(plan: Plan, regions: Sequence[Served]) -> list[role_configuration.RegionOfKeys]:
    return [one.region_of_keys(key_stores=plan.key_stores is not None, events=plan.events) for one in regions]


def _role(name: str, kind: str, configuration: msgspec.Struct, place: Place, inherited: tuple[int, ...] = ()) -> Role:
    path = RUN / f"{name}.toml"
    configuration = _apply_edits(configuration, place.directory / path)
    # Replaced atomically: the running process reads it again and again.
    HostDisk(place.directory / RUN).write(path.name, dump(configuration).encode())
    return Role(
        name=role_name(name, place),
        arguments=("serve", kind, "--config", str(path)),
        log=(place.directory / LOGS / f"{name}.log").absolute(),
        inherited=inherited,
        directory=place.directory,
        socket=None if inherited else RUN / f"{name}.sock",
    )


def _apply_edits(generated: Configuration, path: Path) -> Configuration:
    """Return a new configuration with what somebody has set in the file of the last start."""
    if not path.exists():
        return generated
    try:
        former = load(path, type(generated))
    except OperatorError as error:  # keys must be usable even so
        try_print_message(f"{error.problem}; it was written again, without what you had set there")
        return generated
    return keep_edits(generated, former)
