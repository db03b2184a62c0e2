"""Customers' private keys: generate, import, use. Only the security module may import this file.

Key material has one format per spec (``spec/key-token.md``, section 3): the scalar of an elliptic-curve key; the seed
of an Ed25519, ML-DSA or ML-KEM key; or PKCS #8 for an RSA key.

Private values never become Python integers, which cannot be wiped. That is why this file builds and reads a little DER
by itself.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, Final

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, mldsa, mlkem, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_der_private_key,
)

from keystead.errors import FormatError, SealError
from keystead.primitives.customer_algorithms import get_oaep_padding, get_signing_arguments
from keystead.primitives.public_keys import (
    EC_PUBLIC_KEY_OID,
    ED25519_OID,
    PKCS1_OID_PREFIX,
    PKCS8_PREFIX_PATTERN,
    has_algorithm_identifier,
    load_untrusted_public_key,
)
from keystead.primitives.secret import Buffer, RandomSource, Secret, move_to_buffer, wipe

RSA_BITS: Final[Mapping[str, int]] = MappingProxyType({"RSA_2048": 2048, "RSA_3072": 3072, "RSA_4096": 4096})
RSA_PUBLIC_EXPONENT: Final = 65537
_PKCS8_VERSION_FIELD: Final = b"\x02\x01\x00"
_EC_PRIVATE_KEY_VERSION_FIELD: Final = b"\x02\x01\x01"
_SEED_SIZE_AND_LOADER_BY_SPEC: Final[Mapping[str, tuple[int, Any]]] = MappingProxyType(
    {
        "ECC_NIST_EDWARDS25519": (32, ed25519.Ed25519PrivateKey.from_private_bytes),
        "ML_DSA_44": (32, mldsa.MLDSA44PrivateKey.from_seed_bytes),
        "ML_DSA_65": (32, mldsa.MLDSA65PrivateKey.from_seed_bytes),
        "ML_DSA_87": (32, mldsa.MLDSA87PrivateKey.from_seed_bytes),
        "ML_KEM_768": (64, mlkem.MLKEM768PrivateKey.from_seed_bytes),
        "ML_KEM_1024": (64, mlkem.MLKEM1024PrivateKey.from_seed_bytes),
    }
)
"""The seed size and the loader of each spec whose material is a seed."""


class _Curve:
    """A curve of prime order, and the DER encoding of its private keys."""

    def __init__(self, name: str, identifier: str, order: str) -> None:
        self.name = name
        self.order = bytes.fromhex(order)
        self.size = len(self.order)
        self.identifier = bytes.fromhex(identifier)
        # PrivateKeyInfo (RFC 5958) around ECPrivateKey (RFC 5915), up to the scalar; no length exceeds 127.
        inner = _EC_PRIVATE_KEY_VERSION_FIELD + bytes((4, self.size))
        outer = bytes((0x30, len(inner) + self.size))
        names = EC_PUBLIC_KEY_OID + self.identifier
        algorithm = bytes((0x30, len(names))) + names
        octets = bytes((4, len(outer) + len(inner) + self.size))
        length = len(_PKCS8_VERSION_FIELD) + len(algorithm) + len(octets) + octets[1]
        self.prefix = bytes((0x30, length)) + _PKCS8_VERSION_FIELD + algorithm + octets + outer + inner
        self._inner = inner

    def generate_scalar(self, source: RandomSource) -> Secret:
        """Return a new private key by rejection sampling (FIPS 186-5, section A.2.2)."""
        secret = Secret.random(self.size, source)
        secret.view[0] &= (1 << self.order[0].bit_length()) - 1
        while not any(secret.view) or bytearray(secret.view) >= self.order:
            source.fill(secret.view)
            secret.view[0] &= (1 << self.order[0].bit_length()) - 1
        return secret

    def extract_scalar(self, key: ec.EllipticCurvePrivateKey) -> bytearray:
        """Return a key's scalar in a buffer that the caller wipes."""
        der = move_to_buffer(key.private_bytes(Encoding.DER, PrivateFormat.TraditionalOpenSSL, NoEncryption()))
        try:
            start = der.index(self._inner) + len(self._inner)
            return der[start : start + self.size]
        finally:
            wipe(der)


_CURVES: Final[Mapping[str, _Curve]] = MappingProxyType(
    {
        "ECC_NIST_P256": _Curve(
            "secp256r1", "06082a8648ce3d030107", "ffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551"
        ),
        "ECC_NIST_P384": _Curve(
            "secp384r1", "06052b81040022", "ff" * 24 + "c7634d81f4372ddf581a0db248b0a77aecec196accc52973"
        ),
        "ECC_NIST_P521": _Curve(
            "secp521r1",
            "06052b81040023",
            "01" + "ff" * 32 + "fa51868783bf2f966b7fcc0148f709a5d03bb5c9b8899c47aebb6fb71e91386409",
        ),
        "ECC_SECG_P256K1": _Curve(
            "secp256k1", "06052b8104000a", "fffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141"
        ),
    }
)


def generate(spec: str, source: RandomSource) -> Secret:
    """Generate key material for any key spec except RSA."""
    if spec in _CURVES:
        return _CURVES[spec].generate_scalar(source)
    return Secret.random(_SEED_SIZE_AND_LOADER_BY_SPEC[spec][0], source)


def generate_rsa(spec: str) -> bytearray:
    """Return new RSA material in a buffer that the caller wipes.

    Takes a tenth of a second or more; other threads run meanwhile. It uses the library's random number generator.
    """
    return _encode_pkcs8(rsa.generate_private_key(RSA_PUBLIC_EXPONENT, RSA_BITS[spec]))


def import_pkcs8(spec: str, encoded: Buffer) -> bytearray:
    """Parse a DER-encoded PKCS #8 private key, and return its key material in a buffer that the caller wipes.

    Raises FormatError if the key does not match ``spec``, or if the input includes a public key that does not match.
    """
    # Check the algorithm first. The library would also accept legacy formats of RSA and elliptic-curve keys, and a DSA
    # key would block the module for seconds.
    if not has_algorithm_identifier(encoded, PKCS8_PREFIX_PATTERN, _get_algorithm_oids(spec)):
        raise FormatError("not a private key of the expected key spec in PKCS #8 format")
    try:
        key = _load_untrusted_key(spec, encoded)
    except ValueError, TypeError, UnsupportedAlgorithm:
        raise FormatError("not a private key") from None
    return _extract_material(spec, key)


def validate_material(spec: str, material: Buffer) -> None:
    """Raise FormatError unless this is valid material for this spec.

    Material from outside must pass this check first, because the library's behavior is undefined for RSA keys with
    inconsistent numbers.
    """
    if spec in RSA_BITS:
        wipe(import_pkcs8(spec, material))
        return
    try:
        _load_material(spec, material)
    except ValueError:
        raise FormatError("not a private key of the expected key spec") from None


def derive_public_key(spec: str, material: Buffer) -> bytes:
    """Return the public key, as SubjectPublicKeyInfo in DER."""
    return _encode_public_key(_load_material(spec, material))


def export_pkcs8(spec: str, material: Buffer) -> bytearray:
    """Return the private key as PKCS #8 in DER, in a buffer that the caller wipes."""
    return _encode_pkcs8(_load_material(spec, material))


class PrivateKey:
    """A private key that is loaded for use. The library clears its memory when the last reference goes away."""

    __slots__ = ("_key",)

    def __init__(self, spec: str, material: Buffer) -> None:
        """Load the material; raises FormatError if it is not of this spec."""
        try:
            self._key = _load_material(spec, material)
        except ValueError:
            raise FormatError("not a private key of the expected key spec") from None

    def sign(self, algorithm: str, message_type: str, message: Buffer) -> bytes:
        """Return a signature. ``message_type`` is RAW, DIGEST or EXTERNAL_MU, and must suit the algorithm."""
        make = self._key.sign_mu if message_type == "EXTERNAL_MU" else self._key.sign
        signature: bytes = make(message, *get_signing_arguments(algorithm, prehashed=message_type == "DIGEST"))
        return signature

    def decrypt(self, algorithm: str, ciphertext: bytes) -> bytearray:
        """Return the plaintext of an RSA ciphertext in a buffer that the caller wipes; raises SealError."""
        try:
            return move_to_buffer(self._key.decrypt(ciphertext, get_oaep_padding(algorithm)))
        except ValueError:
            raise SealError("cannot decrypt the RSA ciphertext") from None

    def derive_shared_secret(self, public: bytes) -> bytearray:
        """Return the shared secret (SP 800-56A, section 5.7.1.2) in a buffer that the caller wipes.

        Raises FormatError unless ``public`` is a public key on the same curve.
        """
        other = load_untrusted_public_key(public, EC_PUBLIC_KEY_OID)
        try:
            return move_to_buffer(self._key.exchange(ec.ECDH(), other))
        except ValueError:
            raise FormatError("the public key is not on the private key's curve") from None

    def decapsulate(self, encapsulated: bytes) -> bytearray:
        """Return the shared secret in a buffer that the caller wipes.

        Raises SealError if the encapsulation has the wrong length (FIPS 203).
        """
        try:
            return move_to_buffer(self._key.decapsulate(encapsulated))
        except ValueError:
            raise SealError("the ML-KEM encapsulation has the wrong length") from None


def _load_untrusted_key(spec: str, encoded: Buffer) -> object:
    """Load an untrusted private key. An RSA key is fully validated only if it has the size that ``spec`` requires.

    An RSA key of another size is returned unvalidated, and the caller must reject it. Validation takes up to a second
    for supported sizes, but can take a minute for unsupported ones. To stop a denial of service, the sizes of the
    modulus and the primes (FIPS 186-5, section A.1.1) are therefore checked first.
    """
    key = load_der_private_key(encoded, None, unsafe_skip_rsa_key_validation=True)
    if isinstance(key, rsa.RSAPrivateKey) and key.key_size == RSA_BITS.get(spec):
        if max(map(len, _find_byte_ranges_of_rsa_primes(encoded))) > key.key_size // 16 + 1:
            raise FormatError("not a valid RSA private key: it has primes of the wrong size")
        return load_der_private_key(encoded, None)
    return key


def _find_byte_ranges_of_rsa_primes(encoded: Buffer) -> tuple[range, range]:
    """Return the byte ranges of the two primes in a PKCS #8 RSA private key (RFC 8017, section A.1.2).

    The caller must already have parsed the key successfully.
    """
    offset = _locate_der_content(encoded, 0).start
    for _ in ("version", "algorithm"):
        offset = _locate_der_content(encoded, offset).stop
    offset = _locate_der_content(encoded, _locate_der_content(encoded, offset).start).start
    for _ in ("version", "modulus", "public exponent", "private exponent"):
        offset = _locate_der_content(encoded, offset).stop
    first = _locate_der_content(encoded, offset)
    return first, _locate_der_content(encoded, first.stop)


def _locate_der_content(encoded: Buffer, offset: int) -> range:
    """Return the position of the content of the DER value at this offset."""
    start, size = offset + 2, encoded[offset + 1]
    if size & 0x80:
        start, size = start + (size & 0x7F), int.from_bytes(encoded[start : start + (size & 0x7F)], "big")
    return range(start, start + size)


def _extract_material(spec: str, key: object) -> bytearray:
    """Return the key material of a loaded private key; raises FormatError if the key does not match ``spec``."""
    match key:
        case rsa.RSAPrivateKey() if key.key_size == RSA_BITS[spec] and _get_public_exponent(key) == RSA_PUBLIC_EXPONENT:
            return _encode_pkcs8(key)
        case ec.EllipticCurvePrivateKey():
            return _CURVES[spec].extract_scalar(key)
        case ed25519.Ed25519PrivateKey():
            return move_to_buffer(key.private_bytes_raw())
        case _:
            raise FormatError("a private key of a different key spec")


def _get_public_exponent(key: rsa.RSAPrivateKey) -> int:
    return key.public_key().public_numbers().e


def _encode_public_key(key: Any) -> bytes:  # noqa: ANN401, one of the library's classes
    public: bytes = key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return public


def _get_algorithm_oids(spec: str) -> bytes:
    """Return the object identifiers of the spec's algorithm."""
    if spec in RSA_BITS:
        return PKCS1_OID_PREFIX
    return EC_PUBLIC_KEY_OID + _CURVES[spec].identifier if spec in _CURVES else ED25519_OID


def _load_material(spec: str, material: Buffer) -> Any:  # noqa: ANN401, one of the library's classes
    if spec in RSA_BITS:
        # Checked when it was generated or imported, and authenticated since. Another check would take 40 ms.
        return load_der_private_key(material, None, unsafe_skip_rsa_key_validation=True)
    if spec in _CURVES:
        return _load_scalar(_CURVES[spec].prefix, material)
    return _SEED_SIZE_AND_LOADER_BY_SPEC[spec][1](material)


def _load_scalar(prefix: bytes, scalar: Buffer) -> Any:  # noqa: ANN401, one of the library's classes
    encoded = bytearray(prefix)
    encoded += bytes(len(scalar))
    encoded[len(prefix) :] = scalar
    try:
        return load_der_private_key(encoded, None)
    finally:
        wipe(encoded)


def _encode_pkcs8(key: Any) -> bytearray:  # noqa: ANN401, one of the library's classes
    return move_to_buffer(key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption()))
