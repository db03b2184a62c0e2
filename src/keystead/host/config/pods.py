"""The configuration of services that run in their own Kubernetes pods.

Each pod is a host of the domain, and a link service in each pod forwards Unix sockets to the other pods over the
network. The other services therefore use only Unix sockets, as on any host. Host names are the names of Kubernetes
Services.
"""

from collections.abc import Sequence
from pathlib import Path
from types import MappingProxyType
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.host import service_names
from keystead.host.config import production, schema
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.service_table import SERVICES, TLS_SERVERS
from keystead.host.listener import ALL_ADDRESSES

STANDBY_AUTHENTICATION_SERVICE: Final = f"{service_names.AUTHENTICATION_SERVICE}-1"
"""The authentication service that responds while the first one is down. Each can refill the other."""
LINK_SERVICE_NAME_SUFFIX: Final = ".link"
"""Appended to a service's name to get the configuration name of the link service in the same pod."""
AUTHENTICATION_SERVICES: Final = (service_names.AUTHENTICATION_SERVICE, STANDBY_AUTHENTICATION_SERVICE)
OPTIONAL_POD_SERVICES: Final = (service_names.IDENTITY_SERVICE, *TLS_SERVERS)
"""The optional client-facing services, each of which has its own pod."""
_CORES_PER_POD: Final = 1
"""Pods have no CPU limit, so a service would otherwise start workers for all cores of the node. Add pods to scale."""
TLS_DIRECTORY: Final = "/etc/keystead-tls"
"""Where a client-facing service finds its certificate, under the file names that Kubernetes uses."""
BACKUP_SERVICE: Final = "backup"
"""The container that backs up a pod's volume, or that writes the full backups in the coordinator's pod."""
COMMAND_DATA_DIRECTORY: Final = production.RUNTIME_DIRECTORY / "data"
"""The data directory of operators' commands in the coordinator's pod. It consists of links."""
PROBE_PORT: Final = 7602
CONTACTS_DIRECTORY: Final = production.DOMAIN_DIRECTORY / "contacts"
"""Where the coordinator's link records which pods have run, and so have used their first files."""
PIECE_INDEX_FILE: Final = "pieces.json"
"""A first file that names, for each further Secret of its pod, the large file of which that Secret has a piece."""
PIECE_FILE: Final = "piece-{number}.{host}"
ARCHIVER_KEY_FILE: Final = Path("/etc/keystead-archiver") / service_names.OPERATOR_KEY_FILE
ADMISSION_ADVICE: Final = "see docs/how-to/kubernetes-operations.md#admit-pods"
_CLIENT_FACING_FIELDS: Final = MappingProxyType(
    {"host": ALL_ADDRESSES, "tls_cert": f"{TLS_DIRECTORY}/tls.crt", "tls_key": f"{TLS_DIRECTORY}/tls.key"}
)


def format_host_name(service: str) -> str:
    """Return the name of the host, that is the pod, in which a service runs."""
    return f"keystead-{service}"


def parse_pod_name(pod: str) -> str:
    """Return the service in a StatefulSet's pod. The pod with the number 0 has the name of its workload."""
    return pod.removeprefix(format_host_name("")).removesuffix("-0")


def list_pod_services(
    modules: Sequence[str], settings: HostSettings, authentication: Sequence[str] = AUTHENTICATION_SERVICES
) -> tuple[str, ...]:
    """Return the names of all services that have a pod."""
    further = [name for name in OPTIONAL_POD_SERVICES if SERVICES[name].is_enabled(settings)]
    return (*modules, service_names.COORDINATOR_SERVICE, *authentication, service_names.FRONT_END_SERVICE, *further)


def build_configurations(
    settings: production.ProductionSettings, authentication: Sequence[str] = AUTHENTICATION_SERVICES
) -> dict[str, msgspec.Struct]:
    """Return the configuration of each service, and of the link service that connects its pod to the others."""
    modules = tuple(settings.modules)
    by_name = production.build_configurations(settings)
    # Each pod has the same files and sockets.
    by_name |= dict.fromkeys(authentication, by_name[service_names.AUTHENTICATION_SERVICE])
    for service in list_pod_services(modules, settings, authentication):
        others = [entry for entry in authentication if entry != service]
        by_name[service] = _adapt_to_pods(
            by_name[service], [*map(_format_remote_address, modules)], [*map(_format_remote_address, others)]
        )
        by_name[f"{service}{LINK_SERVICE_NAME_SUFFIX}"] = _configure_link_service(service, modules, others, settings)
    del by_name[service_names.METRICS_SERVICE]  # this configuration is for all processes of a single host
    # The archiver, the event reader and the fetcher run beside their services, and need no changes here.
    return by_name


def _adapt_to_pods(configuration: msgspec.Struct, modules: list[str], others: list[str]) -> msgspec.Struct:
    """Point a configuration at the services in other pods.

    ``modules`` are the addresses of the security modules, and ``others`` are the addresses of the authentication
    services.
    """
    match configuration:
        case schema.CoordinatorConfiguration():
            return replace(configuration, modules=modules)
        case schema.AuthenticationConfiguration():
            regions = [replace(entry, modules=modules) for entry in configuration.regions]
            return replace(configuration, regions=regions, others=others, cores=_CORES_PER_POD)
        case schema.CryptographyConfiguration():
            return replace(
                configuration,
                cores=_CORES_PER_POD,
                regions=[_use_remote_modules(entry, modules) for entry in configuration.regions],
                authentication=others[0],
                remote_authentication=others[1:],
                **_CLIENT_FACING_FIELDS,
            )
        case schema.IdentityConfiguration():
            return replace(
                configuration, authentication=others[0], remote_authentication=others[1:], **_CLIENT_FACING_FIELDS
            )
        case _ if isinstance(configuration, schema.TLS_SERVER_CONFIGURATIONS):
            return replace(
                configuration,
                regions=[_use_remote_modules(entry, modules) for entry in configuration.regions],
                authentication=others[0],
                remote_authentication=others[1:],
                **_CLIENT_FACING_FIELDS,
            )
        case _:
            return configuration


def _use_remote_modules(
    region: schema.ServedRegionConfiguration, modules: list[str]
) -> schema.ServedRegionConfiguration:
    """Return a region's configuration with the addresses of the security modules in other pods.

    If events are enabled, it also gets the address of the event reader in each of those pods.
    """
    readers = (
        [f"{entry.rpartition('/')[0]}/{service_names.EVENT_READER_SERVICE}" for entry in modules]
        if region.events
        else []
    )
    return replace(region, modules=modules, events="", remote_events=readers)


def _format_remote_address(service: str) -> str:
    """Return the address of the local socket that forwards connections to a service in another pod."""
    link_directory = production.RUNTIME_DIRECTORY / service_names.HOST_LINK_SERVICE
    return f"unix:{link_directory / format_host_name(service) / get_canonical_service_name(service)}"


def _configure_link_service(
    service: str, modules: Sequence[str], others: Sequence[str], settings: production.ProductionSettings
) -> schema.LinkConfiguration:
    """Return the configuration of the ``link`` service that connects the pod of ``service`` to the other pods.

    ``others`` lists the authentication services in other pods.
    """
    beside_module = [service_names.EVENT_READER_SERVICE] if settings.events else []
    to_modules = [_build_peer(entry, [entry]) for entry in modules]
    to_authentication = [_build_peer(entry, [service_names.AUTHENTICATION_SERVICE]) for entry in others]
    peers = {
        service_names.COORDINATOR_SERVICE: [
            *(_build_peer(entry, [entry, BACKUP_SERVICE]) for entry in modules),
            *(_build_peer(entry, [BACKUP_SERVICE]) for entry in others),
        ],
        service_names.AUTHENTICATION_SERVICE: [*to_modules, *to_authentication],
        service_names.FRONT_END_SERVICE: [
            *(_build_peer(entry, [entry, *beside_module]) for entry in modules),
            *to_authentication,
        ],
        service_names.IDENTITY_SERVICE: to_authentication,
        **{name: [*to_modules, *to_authentication] for name in TLS_SERVERS},
    }
    offered: dict[str, list[str]] = {entry: [] for entry in (service_names.FRONT_END_SERVICE, *OPTIONAL_POD_SERVICES)}
    offered |= {entry: [entry, *beside_module, BACKUP_SERVICE] for entry in modules}
    offered |= {entry: [service_names.AUTHENTICATION_SERVICE, BACKUP_SERVICE] for entry in AUTHENTICATION_SERVICES}
    # A module's pod calls no other service. It still connects to the coordinator's pod, to get the new domain tokens
    # that say which pods may connect to it.
    wanted = peers.get(get_canonical_service_name(service), [_build_peer(service_names.COORDINATOR_SERVICE, [])])
    link = production.configure_link_service(
        settings.domain, offered.get(service, [get_canonical_service_name(service)]), wanted
    )
    return replace(link, host=ALL_ADDRESSES)


def get_canonical_service_name(service: str) -> str:
    """Return the name that a service uses for its directory and its address.

    The standby authentication service uses the name of the primary one. Every other service uses its own name.
    """
    return service_names.AUTHENTICATION_SERVICE if service in AUTHENTICATION_SERVICES else service


def _build_peer(service: str, services: list[str]) -> schema.LinkPeer:
    return schema.LinkPeer(format_host_name(service), f"{format_host_name(service)}:{production.LINK_PORT}", services)
