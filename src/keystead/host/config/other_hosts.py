"""Adds the addresses of the services on the domain's other hosts to a configuration. Services poll for changes.

The hosts are listed in two files. ``keystead join`` and ``keystead host accept`` write the first. The link service,
which connects this host to the others, builds the second from the first, from what other hosts report, and from the
hosts that the domain token lists. Once the second file exists, its hosts replace those of the first.
"""

from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.domain.state import Name
from keystead.core.protocols.links import CLOCK_SERVICE_NAME, SETTINGS_SERVICE_NAME
from keystead.errors import OperatorError
from keystead.host.config import schema
from keystead.host.config.toml_io import decode, load
from keystead.host.safe_paths import read_regular_file
from keystead.host.service_names import (
    AUTHENTICATION_SERVICE,
    COORDINATOR_SERVICE,
    DATABASE_AGENT_SERVICE,
    EVENT_READER_SERVICE,
    KEY_STORE_SERVICE,
)
from keystead.primitives import presence

DISCOVERED_HOSTS_FILE: Final = "hosts"
"""Name of the file in the domain directory in which the link service lists the other hosts."""


class PeerHost(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A host of the domain."""

    name: Name
    """The name under which the domain lists the host's link service as an operator."""
    address: str
    """Address of the host's link service, ``HOST:PORT``."""
    modules: list[Name]
    """The names of the host's security modules, by which other hosts connect to them."""


class PeerHostsFile(msgspec.Struct, frozen=True):
    """The other hosts as the link service knows them, stored in the domain directory."""

    hosts: list[PeerHost]


class PeerHostAddresses(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The other hosts of the domain, as this one reaches them."""

    sockets: str
    """Template for the local sockets that forward to remote services. HOST and ROLE stand for host and service name."""
    hosts: list[PeerHost] = []

    def list_addresses(self, *services: str) -> list[str]:
        """Return the addresses of the given services on every other host."""
        return [self._format_address(host, service) for host in self.hosts for service in services]

    @property
    def module_addresses(self) -> list[str]:
        """The addresses of the security modules on all other hosts."""
        return [self._format_address(host, module) for host in self.hosts for module in host.modules]

    @property
    def addresses_for_checking_clocks(self) -> dict[str, str]:
        """The address at which each host reports its time, by host name."""
        return self.map_addresses_by_host(CLOCK_SERVICE_NAME)

    def map_addresses_by_host(self, service: str) -> dict[str, str]:
        """Return the address of one service on every other host, by host name."""
        return {host.name: self._format_address(host, service) for host in self.hosts}

    @property
    def address_for_reports_from_front_ends(self) -> str:
        """The address of the socket on which this host's front ends report to its link service.

        Its name starts with a dot, so it cannot clash with the sockets that are named after other hosts.
        """
        return self.sockets.partition("HOST")[0] + ".front-ends"

    def _format_address(self, host: PeerHost, service: str) -> str:
        return self.sockets.replace("HOST", host.name).replace("ROLE", service)


def load_config_with_peer_addresses[Configuration: msgspec.Struct](
    path: Path, schema_type: type[Configuration]
) -> Configuration:
    """Load a service's configuration, and add the hosts from its ``hosts`` file; raises OperatorError."""
    configuration = load(path, schema_type)
    file = getattr(configuration, "hosts", "")
    others = read_other_hosts(Path(file), _get_domain_directory(configuration)) if file else None
    return configuration if others is None else add_other_hosts(configuration, others)


def read_other_hosts(file: Path, domain_directory: Path) -> PeerHostAddresses | None:
    """Return the other hosts of the domain; None if ``file`` does not exist. Raises OperatorError."""
    if not presence.exists(file):
        return None
    configured, from_link = load(file, PeerHostAddresses), read_discovered_hosts(domain_directory)
    return configured if from_link is None else replace(configured, hosts=from_link)


def read_discovered_hosts(domain_directory: Path) -> list[PeerHost] | None:
    """Return the hosts from the file that the link service writes; None if there is no such file.

    A damaged file counts as missing, so that write access to the domain directory is not enough to stop the other
    services.
    """
    file = domain_directory / DISCOVERED_HOSTS_FILE
    with suppress(OperatorError, OSError):
        return decode(read_regular_file(file), file, PeerHostsFile).hosts  # a named pipe would keep ``load`` waiting
    return None


def _get_domain_directory(configuration: msgspec.Struct) -> Path:
    """Return the domain directory in a configuration. If there are several regions, the first region is used."""
    regions = getattr(configuration, "regions", None)
    return Path(getattr(regions[0] if regions else configuration, "domain_directory"))  # noqa: B009 - all have one


def add_other_hosts[Configuration: msgspec.Struct](  # noqa: PLR0911 - by service
    configuration: Configuration, others: PeerHostAddresses
) -> Configuration:
    """Return a service's configuration with the addresses of the remote services that it uses."""
    match configuration:
        case schema.CoordinatorConfiguration():
            named = others.map_addresses_by_host(COORDINATOR_SERVICE)
            return replace(
                configuration,
                modules=[*configuration.modules, *others.module_addresses],
                others=configuration.others | named,
            )
        case schema.AuthenticationConfiguration():
            return replace(
                configuration,
                regions=[_add_remote_modules(entry, others) for entry in configuration.regions],
                others=[*configuration.others, *others.list_addresses(AUTHENTICATION_SERVICE)],
            )
        case schema.CryptographyConfiguration():
            return replace(
                configuration,
                regions=[
                    _add_remote_services(_add_remote_modules(entry, others), others) for entry in configuration.regions
                ],
                remote_authentication=[
                    *configuration.remote_authentication,
                    *others.list_addresses(AUTHENTICATION_SERVICE),
                ],
                front_ends=configuration.front_ends or len(others.hosts) + 1,
                clocks=others.addresses_for_checking_clocks | configuration.clocks,
                link=configuration.link or others.address_for_reports_from_front_ends,
            )
        case schema.IdentityConfiguration():
            remote = [*configuration.remote_authentication, *others.list_addresses(AUTHENTICATION_SERVICE)]
            return replace(configuration, remote_authentication=remote)
        case _ if isinstance(configuration, schema.TLS_SERVER_CONFIGURATIONS):
            return replace(
                configuration,
                regions=[_add_remote_modules(entry, others) for entry in configuration.regions],
                remote_authentication=[
                    *configuration.remote_authentication,
                    *others.list_addresses(AUTHENTICATION_SERVICE),
                ],
            )
        case schema.LinkConfiguration():
            services = [
                COORDINATOR_SERVICE,
                AUTHENTICATION_SERVICE,
                KEY_STORE_SERVICE,
                EVENT_READER_SERVICE,
                CLOCK_SERVICE_NAME,
                SETTINGS_SERVICE_NAME,
                *{DATABASE_AGENT_SERVICE} & configuration.offers.keys(),
            ]
            peers = [schema.LinkPeer(entry.name, entry.address, [*entry.modules, *services]) for entry in others.hosts]
            front_ends = configuration.front_ends or others.address_for_reports_from_front_ends
            return replace(configuration, peers=[*configuration.peers, *peers], front_ends=front_ends)
        case _:
            return configuration


def _add_remote_modules[Region: schema.RegionConfiguration](region: Region, others: PeerHostAddresses) -> Region:
    return replace(region, remote_modules=[*region.remote_modules, *others.module_addresses])


def _add_remote_services(
    region: schema.ServedRegionConfiguration, others: PeerHostAddresses
) -> schema.ServedRegionConfiguration:
    """Add the addresses of other hosts' event readers and key store services.

    Only one host's key store service is active at a time, and it may be a remote one. A host uses each kind of remote
    service only if it runs that kind itself.
    """
    key_stores = others.list_addresses(KEY_STORE_SERVICE) if region.key_stores else []
    events = others.list_addresses(EVENT_READER_SERVICE) if region.events else []
    return replace(
        region,
        remote_key_stores=[*region.remote_key_stores, *key_stores],
        remote_events=[*region.remote_events, *events],
    )


def exclude_hosts_from_configuration(
    configuration: schema.CryptographyConfiguration, names: Collection[str]
) -> schema.CryptographyConfiguration:
    """Return a front end's configuration without the services of the named hosts."""
    # A host's addresses differ only in the name of the service.
    affixes = [
        configuration.clocks[name].rpartition(CLOCK_SERVICE_NAME)[::2] for name in names if name in configuration.clocks
    ]

    def filter_addresses(addresses: list[str]) -> list[str]:
        return [
            entry
            for entry in addresses
            if not any(entry.startswith(start) and entry.endswith(end) for start, end in affixes)
        ]

    regions = [
        replace(region, remote_modules=filter_addresses(region.remote_modules)) for region in configuration.regions
    ]
    return replace(
        configuration, regions=regions, remote_authentication=filter_addresses(configuration.remote_authentication)
    )
