"""Names the cause of a failed TLS connection, and its cure."""

import socket
import ssl
from typing import Final
from urllib.parse import urlsplit

from keystead.errors import UnreachableError
from keystead.primitives.tls import create_client_context

_PROBE_TIMEOUT_SECONDS: Final = 3
_ADVICE_BY_REASONS: Final = {
    ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"): (
        "the service does not use TLS: turn it on there, or correct the address"
    ),
    ("doesn't match", "name mismatch", "address mismatch", "subjectAltName"): (
        "the certificate is for another name: use one of its names in the endpoint URL, or have the operator add "
        "this name; see docs/how-to/tls.md"
    ),
    ("certificate has expired",): (
        "if this computer's clock is right, the operator must renew the certificate; see docs/how-to/tls.md"
    ),
    ("certificate is not yet valid",): "check the clocks of this computer and of the one that issued the certificate",
    (
        "CERTIFICATE_VERIFY_FAILED",
    ): "set AWS_CA_BUNDLE or the profile's ca_bundle to the service's certificate authority",
    ("[Errno ", "[X509"): "check that AWS_CA_BUNDLE or the profile's ca_bundle names a readable PEM file",
}
"""botocore wraps the errors of OpenSSL and urllib3 in one type, so only their words tell them apart."""


def suggest_tls_cure(error: Exception) -> str:
    """Return the advice for a failed handshake."""
    for reasons, advice in _ADVICE_BY_REASONS.items():
        if any(reason in str(error) for reason in reasons):
            return advice
    return "check the address, and any proxy or load balancer in front of the service"


def diagnose_closed_connection(url: str) -> UnreachableError | None:
    """Return an error if a plain HTTP request has failed because its port speaks TLS."""
    parts = urlsplit(url)
    if parts.scheme != "http" or parts.port is None:
        return None
    try:
        with socket.create_connection((parts.hostname, parts.port), _PROBE_TIMEOUT_SECONDS) as connection:
            create_client_context().wrap_socket(connection, server_hostname=parts.hostname).close()
    except ssl.SSLCertVerificationError:
        pass  # any certificate answers the question
    except OSError:
        return None
    return UnreachableError(f"the service at {url} uses TLS", "change the start of the endpoint URL to https://")
