"""How clients reach the installation. No single pod knows that, so the operator's computer tells the agent."""

from collections.abc import Callable, Mapping
from contextvars import ContextVar
from typing import Final, NamedTuple

import msgspec

from keystead.admin.cluster.kubectl import Cluster
from keystead.errors import FormatError, OperatorError
from keystead.host import service_names
from keystead.host.endpoint import POD_ISOLATION, Endpoint
from keystead.host.listener import format_url
from keystead.primitives.certificates import extract_certificates, read_subject_names
from keystead.primitives.server_certificates import find_anchor

_SERVICE_OBJECTS: Final = {
    service_names.FRONT_END_SERVICE: "keystead",
    service_names.IDENTITY_SERVICE: "keystead-identity",
    service_names.KMIP_SERVICE: "keystead-kmip",
}


class Server(msgspec.Struct, frozen=True):
    """A service for clients."""

    host: str
    port: int
    chain: bytes
    authority: bytes
    """The certificates that clients must trust; empty if its Secret does not say."""
    rsa_chain: bytes = b""
    """The second certificate of a KMIP service."""


class ClusterView(NamedTuple):
    """The facts that a command in a pod gets from the operator's computer."""

    endpoint: Endpoint
    servers: Mapping[str, Server]
    post: Callable[[dict[str, str], bytes], tuple[int, bytes]]
    """Delivers a signed request to a front end, which the authentication service's pod must not reach by itself."""


CLUSTER_VIEW: Final[ContextVar[ClusterView | None]] = ContextVar("view", default=None)


def read_servers(cluster: Cluster) -> dict[str, Server]:
    """Return the services for clients, by name; raises OperatorError."""
    servers = {}
    for service, name in _SERVICE_OBJECTS.items():
        found = cluster.fetch_object("service", name)
        if found is None:
            continue
        files = cluster.read_object("secret", f"{name}-tls") or {}
        try:
            servers[service] = _describe_server(
                f"{name}.{cluster.namespace}.svc", found["spec"]["ports"][0]["port"], files
            )
        except FormatError:
            raise OperatorError(f"the Secret {name}-tls has an invalid certificate", "replace it") from None
    if kmip := servers.get(service_names.KMIP_SERVICE):
        servers[service_names.KMIP_SERVICE] = msgspec.structs.replace(kmip, rsa_chain=_read_rsa_chain(cluster))
    return servers


def _read_rsa_chain(cluster: Cluster) -> bytes:
    files = cluster.read_object("secret", _SERVICE_OBJECTS[service_names.KMIP_SERVICE]) or {}
    try:
        return extract_certificates(files.get("rsa.pem", b""))  # without the private key
    except FormatError:
        return b""


def _describe_server(internal_name: str, port: int, files: Mapping[str, bytes]) -> Server:
    if not files.get("tls.crt"):
        return Server(internal_name, port, b"", b"")
    chain = extract_certificates(files["tls.crt"])
    authority = find_anchor(chain)
    if files.get("ca.crt"):
        authority = extract_certificates(files["ca.crt"])
    # The certificates of one "keystead init" also have the names of each other's Services.
    names = [name for name in read_subject_names(chain) if name == internal_name or not name.endswith(".svc")]
    host = next((name for name in names if not name.startswith("*")), internal_name)
    return Server(host, port, chain, authority)


def build_endpoint(servers: Mapping[str, Server], region: str, ca_bundle: str = "") -> Endpoint:
    """Return the URLs of these servers."""
    urls = {service: format_url(server.host, server.port, "tls.crt") for service, server in servers.items()}
    return Endpoint(
        urls.get(service_names.FRONT_END_SERVICE, ""),
        region,
        isolation=POD_ISOLATION,
        identity=urls.get(service_names.IDENTITY_SERVICE, ""),
        ca_bundle=ca_bundle,
    )
