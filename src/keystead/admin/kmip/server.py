"""Finds the address and the certificate of this host's KMIP service, for the settings of clients."""

from pathlib import Path

import msgspec

from keystead.admin.cluster.endpoints import CLUSTER_VIEW
from keystead.errors import FormatError
from keystead.host import service_names
from keystead.host.config import production, schema
from keystead.host.config.toml_io import load
from keystead.host.data_directory import RUN_DIRECTORY
from keystead.host.endpoint import read_public_name
from keystead.host.listener import choose_public_host_name
from keystead.host.small_files import read_certificate_file
from keystead.primitives import presence
from keystead.primitives.certificates import extract_certificates, read_subject_names
from keystead.primitives.server_certificates import find_anchor, merge_certificates


class ServerDescription(msgspec.Struct, frozen=True):
    """How clients reach and verify a KMIP service. Fields that are unknown keep their defaults."""

    port: int | None = None
    host: str | None = None
    certificate: bytes = b""
    """The certificate chain, PEM."""
    trusted: bytes = b""
    """The certificates that clients must trust to reach this host or any other, PEM."""


def describe_server(data: Path) -> ServerDescription:
    """Return the KMIP service's host name, port and certificate, as far as its configuration gives them."""
    if (cluster := CLUSTER_VIEW.get()) is not None:
        server = cluster.servers.get(service_names.KMIP_SERVICE)
        if server is None:
            return ServerDescription()
        return ServerDescription(server.port, server.host, server.chain, server.authority or server.chain)
    configured = production.find_configuration_directory(data)
    path = (configured or data / RUN_DIRECTORY) / f"{service_names.KMIP_SERVICE}.toml"
    if not presence.exists(path):
        return ServerDescription()
    configuration = load(path, schema.KmipConfiguration)
    file = data / configuration.tls_cert
    if configured is not None and file.parent == production.CONFIGURATION_DIRECTORY:
        file = configured / file.name
    try:
        # An operator may keep the private key in the same file, and that must not reach a client.
        certificate = extract_certificates(read_certificate_file(file))
    except OSError, FormatError:  # in Kubernetes, only the service's own pods have it
        return ServerDescription(configuration.port)
    host = choose_public_host_name(configuration.host, read_subject_names(certificate), fallback=read_public_name(data))
    trusted = find_anchor(certificate) or certificate
    if configured is not None and presence.exists(file := configured / production.KMIP_TRUST_FILE.name):
        trusted = merge_certificates(trusted, read_certificate_file(file))
    return ServerDescription(configuration.port, host, certificate, trusted)
