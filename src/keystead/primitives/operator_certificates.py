"""Certificates that authenticate TLS connections with operators' keys, without certificate authorities.

OpenSSL accepts only keys in certificates that lead to a trust anchor. To authenticate a bare key, its holder therefore
issues a certificate for it, signed with that same key. The verifier builds a CA certificate around each public key that
it trusts, and uses those as its anchors (``spec/links.md``).
"""

from datetime import UTC, datetime
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID, PublicKeyAlgorithmOID

from keystead.errors import FormatError
from keystead.primitives.openssh import OperatorKey

_SUBJECT_NAME: Final = "keystead link"
_NOT_BEFORE: Final = datetime(1970, 1, 1, tzinfo=UTC)
_NOT_AFTER: Final = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
"""This date means that the certificate does not expire (RFC 5280, section 4.1.2.5)."""


def create_certificate_with_key(key: OperatorKey) -> bytes:
    """Return the private key followed by a certificate for it, both in PEM."""
    public = Ed25519PublicKey.from_public_bytes(key.ed25519)
    certificate = _create_certificate_builder(_SUBJECT_NAME, key.ed25519.hex(), public).sign(key.private_key, None)
    private = key.private_key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return private + certificate.public_bytes(Encoding.PEM)


def create_trust_anchor(ed25519: bytes) -> bytes:
    """Return a trust anchor in DER for the certificates that this key has signed."""
    builder = _create_certificate_builder(ed25519.hex(), "anchor", Ed25519PublicKey.from_public_bytes(ed25519))
    authority = x509.BasicConstraints(ca=True, path_length=0)
    signer = Ed25519PrivateKey.generate()  # nobody verifies the signature of an anchor
    return builder.add_extension(authority, critical=True).sign(signer, None).public_bytes(Encoding.DER)


def read_certificate_key(certificate: bytes) -> bytes:
    """Return the Ed25519 key of a DER certificate; raises FormatError if it has another type of key."""
    try:
        loaded = x509.load_der_x509_certificate(certificate)
        if loaded.public_key_algorithm_oid == PublicKeyAlgorithmOID.ED25519:  # others may take minutes to load
            key = loaded.public_key()
            if isinstance(key, Ed25519PublicKey):
                return key.public_bytes_raw()
    except Exception:  # noqa: BLE001 - the library raises several kinds of exceptions for malformed input
        raise FormatError("the data is not a valid X.509 certificate") from None
    raise FormatError("the certificate's key is not an Ed25519 key")


def _create_certificate_builder(subject: str, issuer: str, public: Ed25519PublicKey) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(_build_name(subject))
        .issuer_name(_build_name(issuer))
        .public_key(public)
        .serial_number(1)
        .not_valid_before(_NOT_BEFORE)
        .not_valid_after(_NOT_AFTER)
    )


def _build_name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])
