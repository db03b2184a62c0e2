"""The TLS certificates that Keystead generates for its servers, and the files with which clients trust them.

An authority signs a fixed set of certificates, and its private key is never stored. A self-signed server certificate
would not do: some clients let every certificate in their trust file sign for other names, whatever its extensions say.
"""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta
from typing import Final

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from keystead.primitives.certificates import generate_tls_key, read_subject_names, to_general_name

_PrivateKey = rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey
_VALIDITY: Final = timedelta(days=3650)
_MAX_CLOCK_SKEW: Final = timedelta(hours=1)
_AUTHORITY_NAME_PREFIX: Final = "Keystead authority "


class KeyPair(msgspec.Struct, frozen=True):
    """A server's certificate chain and its private key, both in PEM."""

    chain: bytes
    key: bytes

    def __repr__(self) -> str:
        """Hide the private key."""
        return "KeyPair(...)"

    @property
    def names(self) -> tuple[str, ...]:
        """The server's names and addresses, starting with its subject."""
        subject = _get_common_name(x509.load_pem_x509_certificate(self.chain))
        return tuple(sorted(read_subject_names(self.chain), key=lambda name: name != subject))

    @property
    def is_matching(self) -> bool:
        """Whether the key belongs to the first certificate."""
        key, chain = _load_key(self.key), _load_certificates(self.chain)
        return key is not None and bool(chain) and key.public_key() == chain[0].public_key()

    def has_names(self, names: Iterable[str]) -> bool:
        """Return whether the certificate lists all these names, however they are spelled."""
        listed = {to_general_name(name.lower()) for name in self.names}
        return all(to_general_name(name.lower()) in listed for name in names)


class Authority:
    """Signs server certificates for as long as this object exists. Times are in milliseconds since the epoch."""

    def __init__(self, certificate: x509.Certificate, key: _PrivateKey) -> None:
        """Use one of the class methods instead."""
        self._certificate = certificate
        self._key = key

    @classmethod
    def generate(cls, now: int, *, uses_rsa: bool = False) -> Authority:
        """Return a new authority. Its name is unique, because some clients try only the first one of each name."""
        key = generate_tls_key(uses_rsa=uses_rsa)
        identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key()).digest
        return cls(_sign_authority(f"{_AUTHORITY_NAME_PREFIX}{identifier[:8].hex()}", key, now), key)

    @classmethod
    def from_server(cls, pair: KeyPair) -> Authority | None:
        """Return a server certificate that is its own authority, as up to version 0.5; None for any other."""
        certificate, key = x509.load_pem_x509_certificate(pair.chain), _load_key(pair.key)
        return cls(certificate, key) if key is not None and _is_own_authority(certificate) else None

    @classmethod
    def from_server_key(cls, pem: bytes, name: str, now: int) -> Authority | None:
        """Rebuild such a certificate from its key and first name, which is all that its clients compare."""
        key = _load_key(pem)
        return None if key is None else cls(_sign_authority(name, key, now), key)

    def issue(self, names: Sequence[str], now: int) -> KeyPair:
        """Return a new key, and a chain for these names that ends with the authority."""
        uses_rsa = isinstance(self._key, rsa.RSAPrivateKey)
        key = generate_tls_key(uses_rsa=uses_rsa)
        subject = _build_name(names[0])
        if subject == self._certificate.subject:  # clients would take it for a self-signed certificate
            subject = x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, "Keystead"), *subject])
        # The parts of the built-in object store also present their certificate to each other as clients.
        purposes = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        certificate = (
            _start_certificate(subject, key, self._certificate.subject, self._key, now)
            .add_extension(x509.SubjectAlternativeName(map(to_general_name, dict.fromkeys(names))), critical=False)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_build_key_usage(is_authority=False, enciphers_keys=uses_rsa), critical=True)
            .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
            .sign(self._key, SHA256())
        )
        private = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        return KeyPair(_encode([certificate, self._certificate]), private)


def create_server_certificate(names: Sequence[str], now: int, *, uses_rsa: bool = False) -> tuple[bytes, bytes]:
    """Return the chain and the private key for a server that is the only one of its authority."""
    pair = Authority.generate(now, uses_rsa=uses_rsa).issue(names, now)
    return pair.chain, pair.key


def is_own_authority(chain: bytes) -> bool:
    """Return whether a server's certificate may sign other certificates, and has signed itself."""
    return any(map(_is_own_authority, _load_certificates(chain)[:1]))


def _is_own_authority(certificate: x509.Certificate) -> bool:
    usages = [item.value for item in certificate.extensions if isinstance(item.value, x509.KeyUsage)]
    return certificate.issuer == certificate.subject and any(use.key_cert_sign for use in usages)


def find_anchor(chain: bytes) -> bytes:
    """Return the trust anchor of a server: Keystead's authority, or a self-signed certificate.

    The result is empty for the chain of any other authority, which clients may know already and which may change.
    """
    certificates = _load_certificates(chain)
    if not certificates:
        return b""
    first, last = certificates[0], certificates[-1]
    if first.issuer == first.subject:
        return _encode([first])
    name = _get_common_name(last)
    is_generated = name.startswith(_AUTHORITY_NAME_PREFIX) or name in read_subject_names(chain)
    return _encode([last]) if is_generated and last.issuer == last.subject else b""


def select_anchors(trusted: bytes, chain: bytes) -> bytes:
    """Return the certificates in ``trusted`` that are in a chain, or have signed a part of it."""
    links = _load_certificates(chain)
    anchors = _load_certificates(trusted)
    return _encode(anchor for anchor in anchors if anchor in links or any(_has_signed(anchor, link) for link in links))


def merge_certificates(*bundles: bytes) -> bytes:
    """Return each certificate of these PEM texts once, in their order, and nothing else that they contain."""
    merged = dict.fromkeys(certificate for bundle in bundles for certificate in _load_certificates(bundle))
    return _encode(merged)


def list_fingerprints(bundle: bytes) -> list[str]:
    """Return the SHA-256 fingerprints of the certificates in PEM text, sorted."""
    return sorted(certificate.fingerprint(SHA256()).hex() for certificate in _load_certificates(bundle))


def read_creation_time(bundle: bytes, *, only_generated: bool = False) -> int | None:
    """Return when the first certificate was issued, or else the oldest that Keystead generated; None without one."""
    times = []
    for certificate in _load_certificates(bundle):
        start = certificate.not_valid_before_utc
        is_generated = certificate.not_valid_after_utc - start == _VALIDITY + _MAX_CLOCK_SKEW
        if is_generated or not only_generated:
            issued = start + _MAX_CLOCK_SKEW if is_generated else start
            times.append(int(issued.timestamp() * 1000))
    return min(times if only_generated else times[:1], default=None)


def _has_signed(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True


def _sign_authority(name: str, key: _PrivateKey, now: int) -> x509.Certificate:
    return (
        _start_certificate(_build_name(name), key, _build_name(name), key, now)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_build_key_usage(is_authority=True, enciphers_keys=False), critical=True)
        .sign(key, SHA256())
    )


def _start_certificate(
    subject: x509.Name, key: _PrivateKey, issuer: x509.Name, issuer_key: _PrivateKey, now: int
) -> x509.CertificateBuilder:
    time = datetime.fromtimestamp(now / 1000, UTC)
    serial = x509.random_serial_number()
    return (
        x509.CertificateBuilder(issuer, subject, key.public_key(), serial, time - _MAX_CLOCK_SKEW, time + _VALIDITY)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()), critical=False)
    )


def _build_key_usage(*, is_authority: bool, enciphers_keys: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not is_authority,
        content_commitment=False,
        key_encipherment=enciphers_keys,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_authority,
        crl_sign=False,
        encipher_only=False,
        decipher_only=False,
    )


def _build_name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _get_common_name(certificate: x509.Certificate) -> str:
    return "".join(str(item.value) for item in certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME))


def _load_key(pem: bytes) -> _PrivateKey | None:
    try:
        key = serialization.load_pem_private_key(pem, None)
    except ValueError, TypeError, UnsupportedAlgorithm:
        return None
    return key if isinstance(key, _PrivateKey) else None


def _load_certificates(pem: bytes) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError:
        return []


def _encode(certificates: Iterable[x509.Certificate]) -> bytes:
    return b"".join(certificate.public_bytes(serialization.Encoding.PEM) for certificate in certificates)
