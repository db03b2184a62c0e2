"""A platform for attestation: a certificate authority, firmware that signs documents, and an attested environment."""

import datetime as dt
from dataclasses import dataclass, field
from typing import Any

import cbor2
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa, x25519
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.hashes import SHA256, SHA384, HashAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509.oid import NameOID

NOT_BEFORE = dt.datetime(2020, 1, 1, tzinfo=dt.UTC)
VALIDITY_PERIOD = dt.timedelta(days=36500)
IMAGE_DIGEST = bytes(range(48))


@dataclass
class CertifiedKey:
    """A private key with its certificate."""

    key: ec.EllipticCurvePrivateKey
    certificate: x509.Certificate

    @property
    def der(self) -> bytes:
        """The certificate in DER."""
        return self.certificate.public_bytes(Encoding.DER)

    @property
    def pem(self) -> bytes:
        """The certificate in PEM."""
        return self.certificate.public_bytes(Encoding.PEM)


def issue_certificate(  # noqa: PLR0913 - a chain can be wrong in many ways
    name: str,
    issuer: CertifiedKey | None = None,
    *,
    ca: bool = True,
    certifies: bool | None = None,
    limited: bool = True,
    curve: ec.EllipticCurve | None = None,
    of: x25519.X25519PublicKey | None = None,
    end: dt.datetime = NOT_BEFORE + VALIDITY_PERIOD,
    digest: HashAlgorithm | None = None,
) -> CertifiedKey:
    """Return a new key with a certificate by the issuer, or a self-signed one.

    ``of`` puts another public key into the certificate. By default a CA key may only sign certificates; without
    ``limited`` its usage is not restricted.
    """
    key = ec.generate_private_key(curve or ec.SECP384R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    usage = x509.KeyUsage(
        digital_signature=not ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=ca if certifies is None else certifies,
        crl_sign=False,
        encipher_only=False,
        decipher_only=False,
    )
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject if issuer is None else issuer.certificate.subject)
        .public_key(of or key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(NOT_BEFORE)
        .not_valid_after(end)
        .add_extension(x509.BasicConstraints(ca=ca, path_length=None), critical=True)
    )
    if limited:
        builder = builder.add_extension(usage, critical=True)
    return CertifiedKey(key, builder.sign(key if issuer is None else issuer.key, digest or SHA384()))


@dataclass
class Platform:
    """A root authority, the intermediate certificates, and the attested environment's key."""

    root: CertifiedKey = field(default_factory=lambda: issue_certificate("root"))
    environment: rsa.RSAPrivateKey = field(default_factory=lambda: rsa.generate_private_key(65537, 2048))

    def __post_init__(self) -> None:
        self.region = issue_certificate("region", self.root)
        self.firmware = issue_certificate("firmware", self.region, ca=False)

    @property
    def public_key(self) -> bytes:
        """The environment's public key as SubjectPublicKeyInfo."""
        return self.environment.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)

    def make_payload(self, now: int, **members: Any) -> dict[str, Any]:
        """Return the payload of an attestation document; members set to None are left out."""
        claims = {
            "module_id": "i-1234567890abcdef0-enc0123456789abcdef",
            "timestamp": now,
            "digest": "SHA384",
            "pcrs": {0: IMAGE_DIGEST, 1: bytes(48), 4: b"\x04" * 48},
            "certificate": self.firmware.der,
            "cabundle": [self.root.der, self.region.der],
            "public_key": self.public_key,
            "user_data": None,
            "nonce": None,
            **members,
        }
        return {name: value for name, value in claims.items() if value is not None}

    def make_document(self, now: int, **members: Any) -> bytes:
        """Return an attestation document signed by the firmware."""
        return self.sign_payload(cbor2.dumps(self.make_payload(now, **members)))

    def sign_payload(self, payload: bytes, protected: bytes = bytes.fromhex("a1013822")) -> bytes:
        """Return a COSE_Sign1 of the payload (RFC 9052, section 4.4)."""
        to_sign = cbor2.dumps(["Signature1", protected, b"", payload])
        first, second = decode_dss_signature(self.firmware.key.sign(to_sign, ec.ECDSA(SHA384())))
        return cbor2.dumps([protected, {}, payload, first.to_bytes(48) + second.to_bytes(48)])

    def decrypt_envelope(self, enveloped: bytes) -> bytes:
        """Decrypt a CMS envelope for the environment, with the parser rules of AWS's Nitro Enclaves SDK."""
        outer = BerReader(enveloped)
        outer.begin(0x30)
        outer.take(0x06)
        outer.begin(0xA0)
        outer.begin(0x30)
        assert outer.take(0x02) == b"\x02"
        recipient = BerReader(BerReader(outer.take(0x31)).take(0x30))
        assert recipient.take(0x02) == b"\x02"
        recipient.take(0x80)
        recipient.take(0x30)
        key = self.environment.decrypt(recipient.take(0x04), padding.OAEP(padding.MGF1(SHA256()), SHA256(), None))
        outer.begin(0x30)
        outer.take(0x06)
        algorithm = BerReader(outer.take(0x30))
        algorithm.take(0x06)
        decryptor = Cipher(algorithms.AES256(key), modes.CBC(algorithm.take(0x04))).decryptor()
        outer.begin(0xA0)
        padded = decryptor.update(outer.take(0x04)) + decryptor.finalize()
        assert outer.rest == bytes(10)  # the ends of five structures
        assert padded[-padded[-1] :] == bytes((padded[-1],)) * padded[-1]
        return padded[: -padded[-1]]


@dataclass
class BerReader:
    """A reader of consecutive BER elements (X.690)."""

    rest: bytes

    def begin(self, tag: int) -> None:
        """Enter a structure of indefinite length; the SDK would skip one of definite length."""
        assert self.rest[:2] == bytes((tag, 0x80))
        self.rest = self.rest[2:]

    def take(self, tag: int) -> bytes:
        """Return the content of the next element, which must have a definite length."""
        assert self.rest[0] == tag
        assert self.rest[1] != 0x80
        long = self.rest[1] - 0x80 if self.rest[1] > 0x80 else 0
        start = 2 + long
        end = start + (int.from_bytes(self.rest[2:start]) if long else self.rest[1])
        taken, self.rest = self.rest[start:end], self.rest[end:]
        return taken


def encode_public_key(key: rsa.RSAPublicKey | ec.EllipticCurvePublicKey) -> bytes:
    """Return a public key as SubjectPublicKeyInfo."""
    return key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
