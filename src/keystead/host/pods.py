"""The configuration of services that run in their own Kubernetes pods.

Each pod is a host of the domain, and a link in each pod connects it to the others. Services therefore use Unix sockets
here too. Host names are the names of Kubernetes Services.
"""

from collections.abc import Sequence
from types import MappingProxyType
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.host import production, role_configuration, roles

SECOND_AUTHENTICATION: Final = f"{roles.AUTHENTICATION}-1"
"""The authentication service that responds while the first one is down. Both have the same files and operator."""
LINK_SUFFIX: Final = ".link"
"""Appended to a service's name to name the configuration of the link in its pod."""
AUTHENTICATION: Final = (roles.AUTHENTICATION, SECOND_AUTHENTICATION)
_CORES: Final = 1
"""A pod has no CPU limit, and would otherwise count all cores of its node. Scale by adding pods."""
TLS: Final = "/etc/keystead-tls"
"""Where a client-facing service finds its certificate, under the file names that Kubernetes uses."""
_WITH_CLIENTS: Final = MappingProxyType(
    {"host": "0.0.0.0", "tls_cert": f"{TLS}/tls.crt", "tls_key": f"{TLS}/tls.key"}  # noqa: S104 - with a certificate
)


def host_of(role: str) -> str:
    """Return the name of the host, that is the pod, in which a service runs."""
    return f"keystead-{role}"


def running(
    modules: Sequence[str], *, identity: bool = False, authentication: Sequence[str] = AUTHENTICATION
) -> tuple[str, ...]:
    """Return the names of all services that have a pod."""
    further = (roles.IDENTITY,) if identity else ()
    return (*modules, roles.COORDINATOR, *authentication, roles.CRYPTOGRAPHY, *further)


def configurations(
    choices: production.Choices, authentication: Sequence[str] = AUTHENTICATION
) -> dict[str, msgspec.Struct]:
    """Return the configuration of each service, and of the link in its pod."""
    modules = tuple(choices.modules)
    found = production.configurations(choices)
    found |= dict.fromkeys(authentication, found[roles.AUTHENTICATION])  # each pod has the same files and sockets
    for role in running(modules, identity=choices.identity is not None, authentication=authentication):
        others = [one for one in authentication if one != role]
        found[role] = _joined(found[role], [*map(_remote, modules)], [*map(_remote, others)])
        found[f"{role}{LINK_SUFFIX}"] = _link(role, modules, others, choices)
    del found[roles.METRICS]  # this configuration is for all processes of a single host
    # The configurations of archiver and event reader, if there are any, are for those beside each module.
    return found


def _joined(configuration: msgspec.Struct, modules: list[str], others: list[str]) -> msgspec.Struct:
    """Point a configuration at the modules and authentication services (``others``) in other pods."""
    match configuration:
        case role_configuration.CoordinatorConfiguration():
            return replace(configuration, modules=modules)
        case role_configuration.AuthenticationConfiguration():
            regions = [replace(one, modules=modules) for one in configuration.regions]
            # No archiver in this pod: a compromised service could use the archiver's network access to leak secrets.
            return replace(configuration, regions=regions, others=others, cores=_CORES, audit_listen=None, archiver="")
        case role_configuration.CryptographyConfiguration():
            return replace(
                configuration,
                cores=_CORES,
                regions=[_remote_region(one, modules) for one in configuration.regions],
                authentication=others[0],
                remote_authentication=others[1:],
                **_WITH_CLIENTS,
            )
        case role_configuration.IdentityConfiguration():
            return replace(configuration, authentication=others[0], remote_authentication=others[1:], **_WITH_CLIENTS)
        case _:
            return configuration


def _remote_region(region: role_configuration.RegionOfKeys, modules: list[str]) -> role_configuration.RegionOfKeys:
    """Return a region whose modules are in other pods, each with an event reader if events are enabled."""
    readers = [f"{one.rpartition('/')[0]}/{roles.EVENTS}" for one in modules] if region.events else []
    return replace(region, modules=modules, events="", remote_events=readers)


def _remote(role: str) -> str:
    """Return the local address at which this pod's link leads to a service in another pod."""
    return f"unix:{production.RUNTIME / roles.LINK / host_of(role) / service_of(role)}"


def _link(
    role: str, modules: Sequence[str], others: Sequence[str], choices: production.Choices
) -> role_configuration.LinkConfiguration:
    """Return the configuration of the link in a service's pod. ``others`` are the remote authentication services."""
    beside_module = [roles.EVENTS] if choices.events else []
    to_modules = [_peer(one, [one]) for one in modules]
    to_authentication = [_peer(one, [roles.AUTHENTICATION]) for one in others]
    peers = {
        roles.COORDINATOR: to_modules,
        roles.AUTHENTICATION: [*to_modules, *to_authentication],
        roles.CRYPTOGRAPHY: [*(_peer(one, [one, *beside_module]) for one in modules), *to_authentication],
        roles.IDENTITY: to_authentication,
    }
    offered: dict[str, list[str]] = {roles.CRYPTOGRAPHY: [], roles.IDENTITY: []}
    offered |= {one: [one, *beside_module] for one in modules}
    # Modules request no service, but learn from the coordinator's pod which links the domain lists.
    wanted = peers.get(service_of(role), [_peer(roles.COORDINATOR, [])])
    return production.link(choices.domain, offered.get(role, [service_of(role)]), wanted)


def service_of(role: str) -> str:
    """Return the name that a service's files have, and under which the link in its pod offers it."""
    return roles.AUTHENTICATION if role in AUTHENTICATION else role


def _peer(role: str, services: list[str]) -> role_configuration.LinkPeer:
    return role_configuration.LinkPeer(host_of(role), f"{host_of(role)}:{production.LINK_PORT}", services)
