"""Generates the configuration of the services that ``keystead up`` runs, and describes their processes."""

from collections.abc import Iterable, Sequence
from os.path import relpath
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from keystead.host import service_names
from keystead.host.config import applied, schema, service_table
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.module_schema import PartnerDomain, TrustedRegionsConfiguration
from keystead.host.config.overrides import apply_overrides
from keystead.host.config.service_table import SINGLE_INSTANCE_SERVICES, Service
from keystead.host.config.toml_io import dump, load
from keystead.host.data_directory import (
    DOMAIN_DIRECTORY,
    LOG_DIRECTORY,
    OBJECT_STORE_DIRECTORY,
    OBJECT_STORE_KEY_FILE,
    RUN_DIRECTORY,
    SQLITE_FILE,
    RegionDirectory,
)
from keystead.host.plan import ProcessSpec, StartupPlan
from keystead.host.system import HostDisk
from keystead.primitives import presence

_TRUSTED_REGIONS_FILE: Final = RUN_DIRECTORY / "partners.toml"
"""Lists the domains of the host's other regions, for a region's modules."""
_SERVICES_AWAITED_AT_MONITORING_SOCKET: Final = (
    service_names.METRICS_SERVICE,
    service_names.AUDIT_ARCHIVER_SERVICE,
    service_names.STORAGE_SERVICE,
)
"""They have no other Unix socket, and ``status`` would miss them if Keystead were called ready before they listen."""
_PATHS_USED_BY_UP_COMMAND: Final = service_table.LayoutPaths(
    state=Path(),
    domain=DOMAIN_DIRECTORY,
    address=service_names.format_socket_address,
    monitoring_address=service_names.format_monitoring_address,
    keeper_socket=lambda module: RUN_DIRECTORY / f"{module}.keeper",
    audit_socket=lambda role: RUN_DIRECTORY / f"{role}.{service_names.AUDIT_ARCHIVER_SERVICE}",
    audit_socket_pattern=RUN_DIRECTORY / f"*.{service_names.AUDIT_ARCHIVER_SERVICE}",
    archiver_key=Path(f"{service_names.locate_operator_key(service_names.AUDIT_ARCHIVER_SERVICE)}.pub"),
    certificate=lambda service: Path(service) / service_table.TLS_CERTIFICATE_FILE,
    # Older domains list no separate key for the storage service.
    storage_key=service_names.locate_operator_key(service_names.FRONT_END_SERVICE),
    object_store_credentials=OBJECT_STORE_KEY_FILE,
    partners=str(_TRUSTED_REGIONS_FILE),
)
"""All paths are relative to a region's directory, which is the working directory of its services."""


class RegionSpec(msgspec.Struct, frozen=True):
    """A region that this host serves, with its domain and modules."""

    location: RegionDirectory
    domain: str
    """The domain ID in hexadecimal."""
    modules: tuple[str, ...]
    repository: str | None = None
    """URL of the PostgreSQL database with the repository; None for the SQLite file in the region's directory."""

    def build_shared_configuration(
        self, *, key_stores: bool = False, events: bool = False
    ) -> schema.ServedRegionConfiguration:
        """Return this region's settings for use by a service that all regions share.

        Such a service runs in the data directory, so the paths are relative to that directory.
        """
        directory = self.location.directory
        return schema.ServedRegionConfiguration(
            region=self.location.region,
            domain_directory=str(directory / DOMAIN_DIRECTORY),
            domain=self.domain,
            modules=[service_names.format_regional_address(self.location, name) for name in self.modules],
            repository=self.repository or str(directory / SQLITE_FILE),
            key_stores=service_names.format_regional_address(self.location, service_names.KEY_STORE_SERVICE)
            if key_stores
            else "",
            events=service_names.format_regional_address(self.location, service_names.EVENT_READER_SERVICE)
            if events
            else "",
        )

    def build_local_configuration(self) -> schema.ServedRegionConfiguration:
        """Return the region's configuration with paths relative to its own directory, for services that run there."""
        return replace(self, location=RegionDirectory(self.location.region, Path())).build_shared_configuration()


class Process(NamedTuple):
    """A service of a region, with its configuration."""

    name: str
    location: RegionDirectory
    configuration: msgspec.Struct


def configure_all(plan: StartupPlan, regions: Sequence[RegionSpec]) -> list[Process]:
    """Return every process of the host, with the modules last; raises UsageError for an invalid override."""
    processes = [*(configure_coordinator(served, plan) for served in regions), *configure_services(plan, regions)]
    for served in regions:
        processes += (process for name in served.modules for process in configure_module(name, plan, served.location))
    return processes


def configure_module(name: str, plan: StartupPlan, location: RegionDirectory) -> list[Process]:
    """Return a security module. If it uses an HSM, the service that accesses the HSM comes first."""
    directory = Path(plan.data) / location.directory / name
    root_slot = service_names.detect_root_slot(directory)
    configuration = service_table.configure_module(name, root_slot, plan, _PATHS_USED_BY_UP_COMMAND)
    module = _describe_process(name, configuration, plan, location)
    return [configure_hsm_service(name, directory, plan, location), module] if root_slot == "pkcs11" else [module]


def configure_hsm_service(module: str, directory: Path, settings: HostSettings, location: RegionDirectory) -> Process:
    """Return the service that accesses the HSM of the security module with this directory."""
    hsm = load(directory / service_names.HSM_CONFIG_FILE, schema.HardwareSecurityModule)
    domain_file = service_names.locate_domain_id_file_of_module(module)
    device = service_table.configure_hsm_service(module, hsm, domain_file, _PATHS_USED_BY_UP_COMMAND)
    return _describe_process(service_names.format_device_service_name(module), device, settings, location)


def write_trusted_regions_file(regions: Sequence[RegionSpec]) -> None:
    """Write the file that tells each region's modules which domains hold the keys of the other regions."""
    for region in regions:
        directory = region.location.directory
        partners = [
            PartnerDomain(
                other.location.region, relpath(other.location.directory / DOMAIN_DIRECTORY, directory), other.domain
            )
            for other in regions
            if other is not region
        ]
        HostDisk(directory / RUN_DIRECTORY).write(
            _TRUSTED_REGIONS_FILE.name, dump(TrustedRegionsConfiguration(partners)).encode()
        )


def configure_coordinator(served: RegionSpec, settings: HostSettings) -> Process:
    """Return a region's coordinator."""
    region = served.build_local_configuration()
    configuration = service_table.configure_coordinator(settings, region, _PATHS_USED_BY_UP_COMMAND)
    return _describe_process(service_names.COORDINATOR_SERVICE, configuration, settings, served.location)


def configure_services(plan: StartupPlan, regions: Sequence[RegionSpec]) -> list[Process]:
    """Return each enabled service except modules and coordinators."""
    return [
        _describe_process(service.name, _configure_service(service, served, plan, regions), plan, served.location)
        for service, served in _list_enabled_services(plan, regions)
        if service.name != service_names.COORDINATOR_SERVICE
    ]


def _list_enabled_services(plan: StartupPlan, regions: Sequence[RegionSpec]) -> list[tuple[Service, RegionSpec]]:
    """Return each enabled service with the region in whose directory it runs, in start order."""
    enabled = [service for service in SINGLE_INSTANCE_SERVICES if service.is_enabled(plan)]
    regional = [(service, served) for served in regions for service in enabled if service.is_per_region]
    return [*regional, *((service, regions[0]) for service in enabled if not service.is_per_region)]


def _configure_service(
    service: Service, own_region: RegionSpec, plan: StartupPlan, regions: Sequence[RegionSpec]
) -> msgspec.Struct:
    """Return the configuration of a service that runs in the directory of ``own_region``."""
    region, database = own_region.build_local_configuration(), own_region.repository or ""
    all_regions = [
        other.build_shared_configuration(key_stores=plan.key_stores is not None, events=plan.events)
        for other in regions
    ]
    configuration: msgspec.Struct
    match service.name:
        case _ if service.configure is not None:
            configuration = service.configure(plan, region, _PATHS_USED_BY_UP_COMMAND)
        case service_names.AUTHENTICATION_SERVICE:
            key = f"{service_names.locate_operator_key(service_names.KEY_STORE_SERVICE)}.pub"
            keys = [str(other.location.directory / key) for other in regions if plan.key_stores is not None]
            configuration = service_table.configure_authentication(
                plan, all_regions, database, _PATHS_USED_BY_UP_COMMAND, keys
            )
        case service_names.FRONT_END_SERVICE:
            configuration = service_table.configure_front_end(
                plan, all_regions, _PATHS_USED_BY_UP_COMMAND, plan.listener
            )
        case service_names.KEY_STORE_SERVICE if plan.key_stores is not None:
            socket_stem = relpath(RUN_DIRECTORY / service_names.AUTHENTICATION_SERVICE, own_region.location.directory)
            authentication = f"unix:{socket_stem}.sock"
            configuration = service_table.configure_key_stores(
                plan, plan.key_stores, region, database, _PATHS_USED_BY_UP_COMMAND, authentication
            )
        case service_names.STORAGE_SERVICE if plan.storage_service is not None and plan.object_store is not None:
            storage = service_table.configure_storage(
                replace(plan, port=plan.storage_service.port),
                all_regions,
                _PATHS_USED_BY_UP_COMMAND,
                object_store=plan.object_store,
                known_as=plan.known_as,
                listener=plan.storage_service.listener,
            )
            configuration = replace(storage, object_store_folder=str(OBJECT_STORE_DIRECTORY))
        case service_names.IDENTITY_SERVICE if plan.identity_service is not None:
            settings = replace(plan, port=plan.identity_service.port)
            configuration = service_table.configure_identity_service(
                settings, region, _PATHS_USED_BY_UP_COMMAND, plan.identity_service.listener
            )
        case service_names.METRICS_SERVICE if plan.metrics_port is not None:
            configuration = service_table.configure_metrics(
                plan.metrics_port, _list_monitoring_addresses(plan, regions), _PATHS_USED_BY_UP_COMMAND
            )
        case _:
            raise ValueError(f"the row of {service.name} in SERVICES has no configure function")
    return configuration


def _list_monitoring_addresses(plan: StartupPlan, regions: Sequence[RegionSpec]) -> dict[str, str]:
    processes = [(name, served.location) for served in regions for name in served.modules]
    processes += [(service.name, served.location) for service, served in _list_enabled_services(plan, regions)]
    return {
        format_process_name(name, location): service_names.format_regional_address(location, f"{name}.monitoring")
        for name, location in processes
    }


def format_process_name(name: str, location: RegionDirectory) -> str:
    """Return a process's name for messages: ``NAME`` in the installation's original region, else ``REGION/NAME``."""
    return name if location.is_initial_region else f"{location.region}/{name}"


def _describe_process(
    name: str, configuration: msgspec.Struct, settings: HostSettings, location: RegionDirectory
) -> Process:
    return Process(name, location, apply_overrides(f"{location.region}/{name}", configuration, settings))


def write_processes(processes: Iterable[Process]) -> list[ProcessSpec]:
    """Write the configurations, which running processes reload, and return how to start each process."""
    specs = []
    for name, location, configuration in processes:
        applied.write_generated_files(location.directory / RUN_DIRECTORY, {name: configuration})
        listener = getattr(configuration, "listener", None)
        sockets = dict.fromkeys(_SERVICES_AWAITED_AT_MONITORING_SOCKET, RUN_DIRECTORY / f"{name}.monitoring.sock")
        spec = ProcessSpec(
            name=format_process_name(name, location),
            arguments=("serve", name.partition("-")[0], "--config", str(RUN_DIRECTORY / f"{name}.toml")),
            log=(location.directory / LOG_DIRECTORY / f"{name}.log").absolute(),
            inherited_descriptors=() if listener is None else (listener,),
            directory=location.directory,
            socket=RUN_DIRECTORY / f"{name}.sock" if hasattr(configuration, "listen") else sockets.get(name),
        )
        specs.append(spec)
    return specs


def remove_unused_files(plan: StartupPlan) -> None:
    """Remove the configurations of the services that are turned off."""
    unused = [service.name for service in SINGLE_INSTANCE_SERVICES if not service.is_enabled(plan)]
    for location in plan.region_directories:
        generated = location.directory / RUN_DIRECTORY
        files = {name: None for name in unused if presence.exists(generated / f"{name}.toml")}
        applied.write_generated_files(generated, files)
