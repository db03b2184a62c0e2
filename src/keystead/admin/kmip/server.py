"""Finds the address and the certificate of this host's KMIP service, for the settings of clients."""

from pathlib import Path

import msgspec

from keystead.errors import FormatError
from keystead.host import service_names
from keystead.host.config import production, schema
from keystead.host.config.toml_io import load
from keystead.host.data_directory import RUN_DIRECTORY
from keystead.host.listener import choose_public_host_name
from keystead.host.small_files import read_certificate_file
from keystead.primitives.certificates import extract_certificates, read_subject_names


class ServerDescription(msgspec.Struct, frozen=True):
    """How clients reach and verify a KMIP service. Fields that are unknown keep their defaults."""

    port: int | None = None
    host: str | None = None
    certificate: bytes = b""
    """The certificate chain, PEM."""


def describe_server(data: Path) -> ServerDescription:
    """Return the KMIP service's host name, port and certificate, as far as its configuration gives them."""
    configured = production.find_configuration_directory(data)
    path = (configured or data / RUN_DIRECTORY) / f"{service_names.KMIP_SERVICE}.toml"
    if not path.exists():
        return ServerDescription()
    configuration = load(path, schema.KmipConfiguration)
    try:
        # An operator may keep the private key in the same file, and that must not reach a client.
        certificate = extract_certificates(read_certificate_file(data / configuration.tls_cert))
    except (OSError, FormatError):  # in Kubernetes, only the service's own pods have it
        return ServerDescription(configuration.port)
    host = choose_public_host_name(configuration.host, read_subject_names(certificate))
    return ServerDescription(configuration.port, host, certificate)
