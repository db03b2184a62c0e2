"""Adds the services of the domain's other hosts to a configuration. Services reload these hosts periodically.

There are two files. ``keystead join`` and ``keystead host accept`` write the first. The link builds the second from the
first, from the reports of other links, and from the domain's list of links. Once the second file exists, its hosts
replace those of the first.
"""

from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeVar

import msgspec
from msgspec.structs import replace

from keystead.core.domain.state import Name
from keystead.core.protocols.links import CLOCK
from keystead.errors import OperatorError
from keystead.host import role_configuration
from keystead.host.configuration import decode, load
from keystead.host.folders import read_regular
from keystead.host.roles import AUTHENTICATION, COORDINATOR, DATABASE, EVENTS, KEY_STORES

LISTED: Final = "hosts"
"""Name of the file in the domain's directory in which the link lists the other hosts."""


class OtherHost(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A host of the domain."""

    name: Name
    """The operator name of the host's link."""
    address: str
    """Address of its link, ``HOST:PORT``."""
    modules: list[Name]
    """Names under which its link offers its security modules."""


class ListedHosts(msgspec.Struct, frozen=True):
    """The other hosts as the link knows them, stored in the domain's directory."""

    hosts: list[OtherHost]


class OtherHosts(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The other hosts of the domain, as this one reaches them."""

    sockets: str
    """Template for the local sockets that lead to their services. HOST and ROLE stand for host and service name."""
    hosts: list[OtherHost] = []

    def addresses(self, *services: str) -> list[str]:
        """Return the addresses of the given services on every other host."""
        return [self._address(host, service) for host in self.hosts for service in services]

    @property
    def modules(self) -> list[str]:
        """The addresses of all modules."""
        return [self._address(host, module) for host in self.hosts for module in host.modules]

    @property
    def clocks(self) -> dict[str, str]:
        """The address at which each host reports its time, by host name."""
        return self.by_name(CLOCK)

    def by_name(self, service: str) -> dict[str, str]:
        """Return the address of one service on every other host, by host name."""
        return {host.name: self._address(host, service) for host in self.hosts}

    @property
    def own_link(self) -> str:
        """The address at which this host's link listens for its front ends. It cannot clash with a host name."""
        return self.sockets.partition("HOST")[0] + ".front-ends"

    def _address(self, host: OtherHost, service: str) -> str:
        return self.sockets.replace("HOST", host.name).replace("ROLE", service)


Configuration = TypeVar("Configuration", bound=msgspec.Struct)


def load_role(path: Path, kind: type[Configuration]) -> Configuration:
    """Load a service's configuration, and add the hosts from its ``hosts`` file; raises OperatorError."""
    configuration = load(path, kind)
    file = getattr(configuration, "hosts", "")
    others = known(Path(file), _domain_directory(configuration)) if file else None
    return configuration if others is None else with_hosts(configuration, others)


def known(file: Path, domain_directory: Path) -> OtherHosts | None:
    """Return the other hosts of the domain; None if ``file`` does not exist. Raises OperatorError."""
    if not file.exists():
        return None
    named, found = load(file, OtherHosts), listed(domain_directory)
    return named if found is None else replace(named, hosts=found)


def listed(domain_directory: Path) -> list[OtherHost] | None:
    """Return the hosts that the link has listed; None if it has not listed any.

    A damaged file counts as missing, so that anyone who can write there cannot stop the other services.
    """
    file = domain_directory / LISTED
    with suppress(OperatorError, OSError):
        return decode(read_regular(file), file, ListedHosts).hosts  # a named pipe would keep ``load`` waiting
    return None


def _domain_directory(configuration: msgspec.Struct) -> Path:
    """Return the domain's directory; for a service with several regions, that of the first."""
    regions = getattr(configuration, "regions", None)
    return Path(getattr(regions[0] if regions else configuration, "domain_directory"))  # noqa: B009 - all have one


def with_hosts(configuration: Configuration, others: OtherHosts) -> Configuration:
    """Return a service's configuration with the addresses of the remote services that it uses."""
    match configuration:
        case role_configuration.CoordinatorConfiguration():
            named = others.by_name(COORDINATOR)
            return replace(
                configuration, modules=[*configuration.modules, *others.modules], others=configuration.others | named
            )
        case role_configuration.AuthenticationConfiguration():
            return replace(
                configuration,
                regions=[_with_modules(one, others) for one in configuration.regions],
                others=[*configuration.others, *others.addresses(AUTHENTICATION)],
            )
        case role_configuration.CryptographyConfiguration():
            return replace(
                configuration,
                regions=[_with_services(_with_modules(one, others), others) for one in configuration.regions],
                remote_authentication=[*configuration.remote_authentication, *others.addresses(AUTHENTICATION)],
                clocks=others.clocks | configuration.clocks,
                link=configuration.link or others.own_link,
            )
        case role_configuration.IdentityConfiguration():
            remote = [*configuration.remote_authentication, *others.addresses(AUTHENTICATION)]
            return replace(configuration, remote_authentication=remote)
        case role_configuration.LinkConfiguration():
            services = [
                COORDINATOR,
                AUTHENTICATION,
                KEY_STORES,
                EVENTS,
                CLOCK,
                *{DATABASE} & configuration.offers.keys(),
            ]
            peers = [
                role_configuration.LinkPeer(one.name, one.address, [*one.modules, *services]) for one in others.hosts
            ]
            front_ends = configuration.front_ends or others.own_link
            return replace(configuration, peers=[*configuration.peers, *peers], front_ends=front_ends)
        case _:
            return configuration


Region = TypeVar("Region", bound=role_configuration.RegionOfDomain)


def _with_modules(region: Region, others: OtherHosts) -> Region:
    return replace(region, remote_modules=[*region.remote_modules, *others.modules])


def _with_services(region: role_configuration.RegionOfKeys, others: OtherHosts) -> role_configuration.RegionOfKeys:
    """Add the event readers and key store services of other hosts, one of which may be the active one.

    A host uses these remote services only if it has such a service itself.
    """
    key_stores = others.addresses(KEY_STORES) if region.key_stores else []
    events = others.addresses(EVENTS) if region.events else []
    return replace(
        region,
        remote_key_stores=[*region.remote_key_stores, *key_stores],
        remote_events=[*region.remote_events, *events],
    )


def without_hosts(
    configuration: role_configuration.CryptographyConfiguration, names: Collection[str]
) -> role_configuration.CryptographyConfiguration:
    """Return a front end's configuration without the services of the named hosts."""
    # A host's addresses differ only in the name of the service.
    affixes = [configuration.clocks[name].rpartition(CLOCK)[::2] for name in names if name in configuration.clocks]

    def others(addresses: list[str]) -> list[str]:
        return [
            one for one in addresses if not any(one.startswith(start) and one.endswith(end) for start, end in affixes)
        ]

    regions = [replace(region, remote_modules=others(region.remote_modules)) for region in configuration.regions]
    return replace(configuration, regions=regions, remote_authentication=others(configuration.remote_authentication))
