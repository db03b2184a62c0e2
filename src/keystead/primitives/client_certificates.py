"""Self-signed TLS client certificates, and reading the certificates that clients bring."""

from datetime import UTC, datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ec import SECP256R1, generate_private_key
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from keystead.errors import FormatError

_MIN_RSA_BITS: Final = 2_048
_CLOCK_SKEW_ALLOWANCE: Final = timedelta(hours=1)
"""A new certificate must also be valid on a host whose clock is behind."""


def create_client_certificate(common_name: str, now: int, days: int) -> tuple[bytes, bytes]:
    """Return a new certificate and its private key, both in PEM. ``now`` is in milliseconds since the epoch."""
    key, moment = generate_private_key(SECP256R1()), datetime.fromtimestamp(now // 1000, UTC)
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
    # A renewed certificate has the same subject as the old one, so OpenSSL needs the identifiers to tell them apart.
    identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    certificate = (
        x509.CertificateBuilder(
            name,
            name,
            key.public_key(),
            x509.random_serial_number(),
            moment - _CLOCK_SKEW_ALLOWANCE,
            moment + timedelta(days),
        )
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False)
        .add_extension(identifier, critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier), critical=False)
        .sign(key, SHA256())
    )
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return certificate.public_bytes(Encoding.PEM), private


def read_client_certificate(content: bytes) -> tuple[bytes, int]:
    """Return the first certificate of a PEM or DER file as DER, and its expiry in milliseconds since the epoch.

    Raises FormatError if there is none, or if TLS servers would not accept it from a client.
    """
    try:
        load = x509.load_pem_x509_certificate if b"-----BEGIN" in content else x509.load_der_x509_certificate
        certificate = load(content)
        purposes = [item.value for item in certificate.extensions if isinstance(item.value, x509.ExtendedKeyUsage)]
        usages = [item.value for item in certificate.extensions if isinstance(item.value, x509.KeyUsage)]
        key, der = certificate.public_key(), certificate.public_bytes(Encoding.DER)
        _read_subject_and_issuer(der)  # the library parses names only when they are used
        expires = int(certificate.not_valid_after_utc.timestamp()) * 1000
    except Exception:  # noqa: BLE001 - the library raises several kinds of exceptions for malformed input
        raise FormatError("expected a certificate in PEM or DER format") from None
    if any(ExtendedKeyUsageOID.CLIENT_AUTH not in allowed for allowed in purposes):
        raise FormatError("the extended key usage of the certificate does not include TLS client authentication")
    if not all(usage.digital_signature or usage.key_agreement for usage in usages):
        raise FormatError("the key usage of the certificate does not include digital signatures")
    if isinstance(key, RSAPublicKey) and key.key_size < _MIN_RSA_BITS:
        raise FormatError(f"the RSA key has {key.key_size} bits, but TLS needs at least {_MIN_RSA_BITS}")
    return der, expires


def could_be_mistaken_for_issuer(first: bytes, second: bytes) -> bool:
    """Return whether OpenSSL could mistake one of two DER certificates for the issuer of the other.

    OpenSSL looks up issuers by name. Suppose that certificate A is issued by a CA, and that certificate B has that CA's
    name as its subject. If both are trust anchors, OpenSSL verifies A with B's key, and handshakes with A fail.
    """
    names = _read_subject_and_issuer(first), _read_subject_and_issuer(second)
    return any(subject != issuer == other for (subject, issuer), (other, _) in (names, names[::-1]))


def _read_subject_and_issuer(der: bytes) -> tuple[str, ...]:
    """Return the subject and the issuer, without the differences in case and spacing that OpenSSL ignores."""
    certificate = x509.load_der_x509_certificate(der)
    # Sorted, because OpenSSL also ignores the order within a part that has several values.
    names = [
        sorted("".join(str(part.value).lower().split()) for part in name)
        for name in (certificate.subject, certificate.issuer)
    ]
    return tuple(map(",".join, names))
