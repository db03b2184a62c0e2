"""``keystead kmip add-rsa-certificate``: a second server certificate, for clients that cannot use ECDSA."""

from pathlib import Path

from keystead.admin.cluster.endpoints import CLUSTER_VIEW
from keystead.admin.domain import files
from keystead.admin.kmip.server import describe_server
from keystead.errors import ForbiddenError, FormatError, NotFoundError, OperatorError
from keystead.host import service_names
from keystead.host.config import pods, production, schema
from keystead.host.config.toml_io import load
from keystead.host.data_directory import RUN_DIRECTORY
from keystead.host.service_user import act_as_owner
from keystead.host.system import HostClock
from keystead.output.result import Remark, Result
from keystead.primitives.certificates import extract_certificates, has_rsa_key, read_subject_names
from keystead.primitives.server_certificates import create_server_certificate, find_anchor
from keystead.services.kmip.rsa_certificate import locate_rsa_certificate


def add_rsa_certificate(data: Path) -> Result:
    """Give the service an RSA certificate unless it has one, and return its authority; raises OperatorError."""
    server = describe_server(data)
    if server.host is None:
        raise NotFoundError("there is no KMIP service whose certificate can be read here", "run this on its host")
    certificate = server.certificate if has_rsa_key(server.certificate) else read_rsa_certificate(data)
    changed = not certificate
    if not certificate:
        if Path(_load_configuration(data).tls_cert).is_relative_to(pods.TLS_DIRECTORY):
            raise ForbiddenError(
                "a pod would lose the certificate at its next restart, after clients have pinned it",
                "put an RSA certificate into the Secret keystead-kmip, as docs/how-to/kmip.md describes",
            )
        names = read_subject_names(server.certificate) or (server.host,)
        certificate, key = create_server_certificate(names, HostClock().now(), uses_rsa=True)
        path = _locate_file(data)
        with act_as_owner(path.parent):
            files.write_secret(path, certificate + key)
    certificate = find_anchor(certificate) or certificate
    verdict = "added an RSA certificate" if changed else "the KMIP service already has an RSA certificate"
    return Result(
        report={"certificate": certificate.decode()},
        changed=changed,
        headlines=[Remark(f"{verdict}; clients that support only RSA must trust this one")],
        lines=certificate.decode().splitlines(),
    )


def read_rsa_certificate(data: Path) -> bytes:
    """Return the second certificate of a host that has a KMIP service, PEM; empty if there is none to read."""
    if (cluster := CLUSTER_VIEW.get()) is not None:
        return b"".join(server.rsa_chain for server in cluster.servers.values())
    try:
        return extract_certificates(_locate_file(data).read_bytes())
    except OSError, FormatError, OperatorError:
        return b""


def _locate_file(data: Path) -> Path:
    return data / locate_rsa_certificate(_load_configuration(data).operator_key)


def _load_configuration(data: Path) -> schema.KmipConfiguration:
    directory = production.find_configuration_directory(data) or data / RUN_DIRECTORY
    return load(directory / f"{service_names.KMIP_SERVICE}.toml", schema.KmipConfiguration)
