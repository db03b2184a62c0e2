"""Writes the configuration files of the services that ``keystead up`` runs, and describes their processes.

When a file is rewritten, the operator's edits are preserved for fields that ``keystead up`` has no option for.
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
from keystead.host.configuring import SINGLE_SERVICES, Service
from keystead.host.data_directory import DOMAIN, LOGS, OBJECT_STORE, OBJECT_STORE_KEY, REPOSITORY, RUN, Place
from keystead.host.kept_settings import keep_edits
from keystead.host.plan import Plan, Role
from keystead.host.system import HostDisk
from keystead.host.terminal import try_print_message

_PARTNERS: Final = RUN / "partners.toml"
"""Lists the domains of the host's other regions, for a region's modules."""
_PATHS: Final = configuring.Paths(
    state=Path(),
    domain=DOMAIN,
    address=roles.address,
    monitoring_address=roles.monitoring_address,
    keeper=lambda module: RUN / f"{module}.keeper",
    trail=lambda role: RUN / f"{role}.{roles.AUDIT}",
    trails=RUN / f"*.{roles.AUDIT}",
    archiver_key=Path(f"{roles.operator_key_file(roles.AUDIT)}.pub"),
    storage_key=roles.operator_key_file(roles.CRYPTOGRAPHY),  # older domains list no separate key for it
    object_store_credentials=OBJECT_STORE_KEY,
    partners=str(_PARTNERS),
)
"""All paths are relative to a region's directory, which is the working directory of its services."""


class Served(msgspec.Struct, frozen=True):
    """A region that this host serves, with its domain and modules."""

    place: Place
    domain: str
    """The domain ID in hexadecimal."""
    modules: tuple[str, ...]
    repository: str | None = None
    """URL of the PostgreSQL database with the repository; None for the SQLite file in the region's directory."""

    def region_of_keys(self, *, key_stores: bool = False, events: bool = False) -> role_configuration.RegionOfKeys:
        """Return the region's configuration for services that run in the top data directory."""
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
        """Return the region's configuration for services that run in the region's own directory."""
        return replace(self, place=Place(self.place.region, Path())).region_of_keys()


def module_roles(name: str, plan: Plan, place: Place) -> tuple[Role, ...]:
    """Write a security module's configuration, and return its process, preceded by any device service."""
    root_slot = roles.root_slot_of(place.directory / name)
    module = _role(name, roles.MODULE, configuring.module(name, root_slot, plan, _PATHS), place)
    return (device_role(name, place), module) if root_slot == "pkcs11" else (module,)


def device_role(module: str, place: Place) -> Role:
    """Write the configuration of a module's device service, and return its process."""
    device = load(place.directory / module / roles.DEVICE_FILE, role_configuration.HardwareSecurityModule)
    configuration = configuring.device(module, device, roles.pin_file(module), _PATHS)
    return _role(roles.device_of(module), roles.DEVICE, configuration, place)


def write_partners(regions: Sequence[Served]) -> None:
    """Write the file that tells each region's modules which domains hold the keys of the other regions."""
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
    """Write the configuration of a region's coordinator, and return its process."""
    configuration = configuring.coordinator(served.own_region(), _PATHS)
    return _role(roles.COORDINATOR, roles.COORDINATOR, configuration, served.place)


def prepare_services(plan: Plan, regions: Sequence[Served]) -> list[Role]:
    """Write the configuration of each enabled service except modules and coordinators, and return the processes."""
    return [
        _role(service.name, service.name, _configure(service, served, plan, regions), served.place)
        for service, served in _list_enabled(plan, regions)
        if service.name != roles.COORDINATOR
    ]


def _list_enabled(plan: Plan, regions: Sequence[Served]) -> list[tuple[Service, Served]]:
    """Return each enabled service with the region in whose directory it runs, in start order."""
    enabled = [service for service in SINGLE_SERVICES if service.is_enabled(plan)]
    regional = [(service, served) for served in regions for service in enabled if service.is_per_region]
    return [*regional, *((service, regions[0]) for service in enabled if not service.is_per_region)]


def _configure(service: Service, served: Served, plan: Plan, regions: Sequence[Served]) -> msgspec.Struct:
    """Return the configuration of a service that runs in the directory of the region ``served``."""
    region, database = served.own_region(), served.repository or ""
    all_regions = [
        other.region_of_keys(key_stores=plan.key_stores is not None, events=plan.events) for other in regions
    ]
    configuration: msgspec.Struct
    match service.name:
        case _ if service.configure is not None:
            configuration = service.configure(plan, region, _PATHS)
        case roles.AUTHENTICATION:
            key = f"{roles.operator_key_file(roles.KEY_STORES)}.pub"
            keys = [str(other.place.directory / key) for other in regions if plan.key_stores is not None]
            configuration = configuring.authentication(plan, all_regions, database, _PATHS, keys)
        case roles.CRYPTOGRAPHY:
            configuration = configuring.cryptography(plan, all_regions, _PATHS, plan.listener)
        case roles.KEY_STORES if plan.key_stores is not None:
            authentication = f"unix:{relpath(RUN / roles.AUTHENTICATION, served.place.directory)}.sock"
            configuration = configuring.key_stores(plan, plan.key_stores, region, database, _PATHS, authentication)
        case roles.STORAGE if plan.storage is not None and plan.object_store is not None:
            storage = configuring.storage(
                replace(plan, port=plan.storage.port),
                all_regions,
                _PATHS,
                object_store=plan.object_store,
                known_as=plan.known_as,
                listener=plan.storage.listener,
            )
            configuration = replace(storage, object_store_folder=str(OBJECT_STORE))
        case roles.IDENTITY if plan.identity is not None:
            settings = replace(plan, port=plan.identity.port)
            configuration = configuring.identity(settings, region, _PATHS, plan.identity.listener)
        case roles.METRICS if plan.metrics_port is not None:
            configuration = configuring.metrics(plan.metrics_port, _list_monitoring_addresses(plan, regions), _PATHS)
        case _:
            raise NotImplementedError(f"keystead up cannot configure the service {service.name}")
    return configuration


def _list_monitoring_addresses(plan: Plan, regions: Sequence[Served]) -> dict[str, str]:
    processes = [(name, served.place) for served in regions for name in served.modules]
    processes += [(service.name, served.place) for service, served in _list_enabled(plan, regions)]
    return {role_name(name, place): roles.address_at(place, f"{name}.monitoring") for name, place in processes}


def role_name(name: str, place: Place) -> str:
    """Return a process's name for messages, which includes the region unless it is the first."""
    return name if place.is_first else f"{place.region}/{name}"


def _role(name: str, kind: str, configuration: msgspec.Struct, place: Place) -> Role:
    path = RUN / f"{name}.toml"
    configuration = _apply_edits(configuration, place.directory / path)
    # Replaced atomically: the running process reloads it periodically.
    HostDisk(place.directory / RUN).write(path.name, dump(configuration).encode())
    listener = getattr(configuration, "listener", None)
    sockets = {roles.METRICS: RUN / f"{name}.monitoring.sock"}  # it has no other Unix socket
    return Role(
        name=role_name(name, place),
        arguments=("serve", kind, "--config", str(path)),
        log=(place.directory / LOGS / f"{name}.log").absolute(),
        inherited=() if listener is None else (listener,),
        directory=place.directory,
        socket=RUN / f"{name}.sock" if hasattr(configuration, "listen") else sockets.get(name),
    )


def _apply_edits(generated: Configuration, path: Path) -> Configuration:
    """Return a generated configuration with the operator's edits from the file of the previous start."""
    if not path.exists():
        return generated
    try:
        former = load(path, type(generated))
    except OperatorError as error:  # keys must be usable even so
        try_print_message(f"{error.problem}; the file was regenerated without your edits")
        return generated
    return keep_edits(generated, former)
