"""Self-signed certificates that peers trust individually. They cannot sign other certificates, and never expire."""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ec import SECP256R1, generate_private_key
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

from keystead.errors import FormatError
from keystead.primitives.certificates import to_general_name

_NOT_BEFORE: Final = datetime(1970, 1, 1, tzinfo=UTC)
_NOT_AFTER: Final = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
"""This date means that the certificate does not expire (RFC 5280, section 4.1.2.5)."""
_NON_CA_BASIC_CONSTRAINTS: Final = x509.BasicConstraints(ca=False, path_length=None)


def generate(organization: str, user: str, hosts: Sequence[str] = ()) -> tuple[bytes, bytes]:
    """Return a new certificate and private key in PEM, valid for a TLS client and for a server at ``hosts``."""
    key, name = generate_private_key(SECP256R1()), _build_name(organization, user)
    builder = x509.CertificateBuilder(
        name, name, key.public_key(), x509.random_serial_number(), _NOT_BEFORE, _NOT_AFTER
    )
    builder = builder.add_extension(_NON_CA_BASIC_CONSTRAINTS, critical=True)
    if hosts:
        builder = builder.add_extension(x509.SubjectAlternativeName(map(to_general_name, hosts)), critical=False)
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return builder.sign(key, SHA256()).public_bytes(Encoding.PEM), private


def require_subject(pem: bytes, organization: str, user: str) -> None:
    """Raise FormatError unless ``pem`` is exactly one non-CA certificate for this organization and user.

    This stops a host from adding a second certificate or a CA, with which it could log in under another name.
    """
    try:
        certificate = x509.load_pem_x509_certificate(pem)
        is_valid = (
            certificate.public_bytes(Encoding.PEM) == pem
            and certificate.subject == certificate.issuer == _build_name(organization, user)
            and certificate.extensions.get_extension_for_class(x509.BasicConstraints).value == _NON_CA_BASIC_CONSTRAINTS
        )
    except Exception:  # noqa: BLE001 - the library raises several kinds of exceptions for malformed input
        raise FormatError("not a certificate") from None
    if not is_valid:
        raise FormatError(f"expected exactly one non-CA certificate for {user}")


def _build_name(organization: str, user: str) -> x509.Name:
    attributes = ((NameOID.ORGANIZATION_NAME, organization), (NameOID.COMMON_NAME, user))
    return x509.Name([x509.NameAttribute(*attribute) for attribute in attributes])
