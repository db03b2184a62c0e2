"""Self-signed TLS client certificates, and reading the certificates that clients bring."""

from datetime import UTC, datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID, ExtensionOID, NameOID, PublicKeyAlgorithmOID

from keystead.errors import FormatError
from keystead.primitives.certificates import generate_tls_key

_MIN_RSA_BITS: Final = 2_048
_TLS_CURVES: Final = (ec.SECP256R1, ec.SECP384R1, ec.SECP521R1)
_TLS_KEY_ALGORITHMS: Final = (
    PublicKeyAlgorithmOID.EC_PUBLIC_KEY,
    PublicKeyAlgorithmOID.ED448,
    PublicKeyAlgorithmOID.ED25519,
    PublicKeyAlgorithmOID.RSAES_PKCS1_v1_5,
    PublicKeyAlgorithmOID.RSASSA_PSS,
)
"""The library may take minutes to load other types of keys."""
_NETSCAPE_TYPE_OID: Final = x509.ObjectIdentifier("2.16.840.1.113730.1.1")
_NETSCAPE_CLIENT_BIT: Final = 0x80
_SUPPORTED_CRITICAL_EXTENSIONS: Final = (
    ExtensionOID.BASIC_CONSTRAINTS,
    ExtensionOID.CERTIFICATE_POLICIES,
    ExtensionOID.CRL_DISTRIBUTION_POINTS,
    ExtensionOID.EXTENDED_KEY_USAGE,
    ExtensionOID.INHIBIT_ANY_POLICY,
    ExtensionOID.KEY_USAGE,
    ExtensionOID.NAME_CONSTRAINTS,
    ExtensionOID.OCSP_NO_CHECK,
    ExtensionOID.POLICY_CONSTRAINTS,
    ExtensionOID.POLICY_MAPPINGS,
    ExtensionOID.SUBJECT_ALTERNATIVE_NAME,
    _NETSCAPE_TYPE_OID,
)
"""OpenSSL rejects a certificate in which any other extension is critical."""
_CLOCK_SKEW_ALLOWANCE: Final = timedelta(hours=1)
"""A new certificate must also be valid on a host whose clock is behind."""


def create_client_certificate(common_name: str, now: int, days: int, *, uses_rsa: bool = False) -> tuple[bytes, bytes]:
    """Return a new certificate and its private key, both in PEM. ``now`` is in milliseconds since the epoch."""
    key, moment = generate_tls_key(uses_rsa=uses_rsa), datetime.fromtimestamp(now // 1000, UTC)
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
        key = certificate.public_key() if certificate.public_key_algorithm_oid in _TLS_KEY_ALGORITHMS else None
        der = certificate.public_bytes(Encoding.DER)
        _read_subject_and_issuer(der)  # the library parses names only when they are used
        expires = int(certificate.not_valid_after_utc.timestamp()) * 1000
    except Exception:  # noqa: BLE001 - the library raises several kinds of exceptions for malformed input
        raise FormatError("expected a certificate in PEM or DER format") from None
    if any(ExtendedKeyUsageOID.CLIENT_AUTH not in allowed for allowed in purposes):
        raise FormatError("the extended key usage of the certificate does not include TLS client authentication")
    if not all(usage.digital_signature or usage.key_agreement for usage in usages):
        raise FormatError("the key usage of the certificate does not include digital signatures")
    _require_usable_key(key)
    for extension in certificate.extensions:
        _require_usable_extension(extension)
    return der, expires


def _require_usable_key(key: object) -> None:
    if isinstance(key, rsa.RSAPublicKey):
        if key.key_size < _MIN_RSA_BITS:
            raise FormatError(f"the RSA key has {key.key_size} bits, but TLS needs at least {_MIN_RSA_BITS}")
    elif isinstance(key, ec.EllipticCurvePublicKey):
        if not isinstance(key.curve, _TLS_CURVES):
            raise FormatError(f"the key is on the curve {key.curve.name}, but TLS needs P-256, P-384 or P-521")
    elif not isinstance(key, ed25519.Ed25519PublicKey | ed448.Ed448PublicKey):
        raise FormatError("TLS needs a certificate with an RSA, ECDSA or EdDSA key")


def _require_usable_extension(extension: x509.Extension[x509.ExtensionType]) -> None:
    if extension.critical and extension.oid not in _SUPPORTED_CRITICAL_EXTENSIONS:
        raise FormatError(f"TLS does not support the critical extension {extension.oid.dotted_string}")
    if extension.oid == _NETSCAPE_TYPE_OID and not extension.value.public_bytes()[-1] & _NETSCAPE_CLIENT_BIT:
        raise FormatError("the Netscape certificate type does not include TLS clients")


def has_root_in_chain(pem: bytes) -> bool:
    """Whether valid PEM certificates include a self-issued one, without which most clients cannot verify a chain."""
    return any(item.subject == item.issuer for item in x509.load_pem_x509_certificates(pem))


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
