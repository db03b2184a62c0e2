"""Operations with customers' public keys (SubjectPublicKeyInfo, RFC 5280): verify, encrypt, encapsulate.

The algorithm of an untrusted key is checked before the library parses the key. This stops a denial of service: the
library takes minutes to load some types, such as X9.42 Diffie-Hellman keys, in which it searches for primes.
"""

import re
from typing import Any, Final

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature, encode_dss_signature
from cryptography.hazmat.primitives.serialization import load_der_public_key

from keystead.errors import FormatError, SealError, SignatureError
from keystead.primitives.customer_algorithms import get_oaep_padding, get_signing_arguments
from keystead.primitives.secret import Buffer, move_to_buffer, wipe

_DER_LENGTH_PATTERN: Final = rb"(?:[\x00-\x7f]|\x81.|\x82..)"
SPKI_PREFIX_PATTERN: Final = re.compile(rb"\x30%b\x30%b" % (_DER_LENGTH_PATTERN, _DER_LENGTH_PATTERN), re.DOTALL)
"""Matches the DER that precedes the algorithm in SubjectPublicKeyInfo (RFC 5280, section 4.1.2.7)."""
PKCS8_PREFIX_PATTERN: Final = re.compile(
    rb"\x30%b\x02\x01.\x30%b" % (_DER_LENGTH_PATTERN, _DER_LENGTH_PATTERN), re.DOTALL
)
"""Matches the DER that precedes the algorithm in PKCS #8 PrivateKeyInfo (RFC 5958, section 2)."""
_PKCS1_PUBLIC_KEY_PATTERN: Final = re.compile(rb"\x30%b\x02" % _DER_LENGTH_PATTERN, re.DOTALL)
"""RSAPublicKey (RFC 8017, appendix A.1.1) is the only format of public keys that starts with an integer."""

EC_PUBLIC_KEY_OID: Final = bytes.fromhex("06072a8648ce3d0201")
"""Like the other object identifiers here, this one is DER-encoded."""
PKCS1_OID_PREFIX: Final = bytes.fromhex("06092a864886f70d0101")
"""Common prefix of the identifiers of RSA algorithms (RFC 8017, appendix C)."""
ED25519_OID: Final = bytes.fromhex("06032b6570")
_SPECS_BY_OID: Final = {
    PKCS1_OID_PREFIX: "RSA_2048",  # all sizes have the same algorithms
    EC_PUBLIC_KEY_OID + bytes.fromhex("06082a8648ce3d030107"): "ECC_NIST_P256",
    EC_PUBLIC_KEY_OID + bytes.fromhex("06052b81040022"): "ECC_NIST_P384",
    EC_PUBLIC_KEY_OID + bytes.fromhex("06052b81040023"): "ECC_NIST_P521",
    EC_PUBLIC_KEY_OID + bytes.fromhex("06052b8104000a"): "ECC_SECG_P256K1",
    ED25519_OID: "ECC_NIST_EDWARDS25519",
    bytes.fromhex("0609608648016503040311"): "ML_DSA_44",
    bytes.fromhex("0609608648016503040312"): "ML_DSA_65",
    bytes.fromhex("0609608648016503040313"): "ML_DSA_87",
}
"""Signing keys by the start of their algorithm identifier (RFC 5480, RFC 8410 and RFC 9881)."""
_ECDSA_INTEGER_BYTES: Final = {"ECDSA_SHA_256": 32, "ECDSA_SHA_384": 48, "ECDSA_SHA_512": 66}
"""By algorithm, each of which belongs to curves of one size."""


def has_algorithm_identifier(encoded: Buffer, prefix_pattern: re.Pattern[bytes], algorithm: bytes) -> bool:
    """Check the algorithm of a DER-encoded key without parsing the key.

    Returns true if ``encoded`` starts with a match of ``prefix_pattern`` that is directly followed by ``algorithm``.
    """
    prefix = prefix_pattern.match(encoded)
    return prefix is not None and bytes(encoded[prefix.end() : prefix.end() + len(algorithm)]) == algorithm


def is_rsa_public_key(public: bytes) -> bool:
    """Whether the library can read this DER only as an RSA key, in PKCS #1 or as SubjectPublicKeyInfo."""
    is_pkcs1 = _PKCS1_PUBLIC_KEY_PATTERN.match(public) is not None
    return is_pkcs1 or has_algorithm_identifier(public, SPKI_PREFIX_PATTERN, PKCS1_OID_PREFIX)


def identify_signing_key_spec(public: bytes) -> str:
    """Return a key spec with the same signing algorithms as an untrusted public key; raises FormatError."""
    for algorithm, spec in _SPECS_BY_OID.items():
        if has_algorithm_identifier(public, SPKI_PREFIX_PATTERN, algorithm):
            load_untrusted_public_key(public, algorithm)
            return spec
    raise FormatError("not a public key for signatures")


def verify(
    public: bytes,
    algorithm: str,
    message_type: str,
    message: Buffer,
    signature: bytes,
    *,
    allows_any_salt: bool = False,
) -> None:
    """Raise SignatureError unless the signature over this message verifies.

    ``message_type`` is RAW, DIGEST or EXTERNAL_MU, and must suit the algorithm. AWS KMS accepts only a PSS salt as
    long as the digest. With ``allows_any_salt``, every length that RFC 8017 (section 9.1) permits is valid.
    """
    key = _load_public_key(public)
    check = key.verify_mu if message_type == "EXTERNAL_MU" else key.verify
    arguments = get_signing_arguments(algorithm, prehashed=message_type == "DIGEST", allows_any_salt=allows_any_salt)
    try:
        check(signature, message, *arguments)
    except InvalidSignature, ValueError:
        raise SignatureError("the signature does not verify") from None


def normalize_signature(algorithm: str, signature: bytes) -> bytes:
    """Return a signature as AWS KMS encodes it: in DER, if it is ECDSA's two integers side by side (RFC 7518, 3.4)."""
    size = _ECDSA_INTEGER_BYTES.get(algorithm)
    if size is None or len(signature) != 2 * size:
        return signature
    try:
        decode_dss_signature(signature)
    except ValueError:
        return encode_dss_signature(int.from_bytes(signature[:size]), int.from_bytes(signature[size:]))
    return signature


def encrypt(public: bytes, algorithm: str, plaintext: Buffer) -> bytes:
    """Return the plaintext encrypted to an RSA key; raises SealError if it is too long."""
    plaintext_copy = bytes(memoryview(plaintext))  # the library accepts only bytes; erased below
    try:
        sealed: bytes = _load_public_key(public).encrypt(plaintext_copy, get_oaep_padding(algorithm))
    except ValueError:
        raise SealError("the plaintext is too long for this key and algorithm") from None
    finally:
        wipe(move_to_buffer(plaintext_copy))
    return sealed


def encapsulate(public: bytes) -> tuple[bytearray, bytes]:
    """Generate a shared secret for an ML-KEM public key, and return the secret and its ciphertext.

    The caller wipes the secret.
    """
    shared, encapsulated = _load_public_key(public).encapsulate()
    return move_to_buffer(shared), encapsulated


def load_untrusted_public_key(public: bytes, algorithm: bytes) -> object:
    """Return an untrusted public key as the library's object; raises FormatError if it is not of this algorithm."""
    if not has_algorithm_identifier(public, SPKI_PREFIX_PATTERN, algorithm):
        raise FormatError("not a DER-encoded public key (SubjectPublicKeyInfo) for the expected algorithm")
    try:
        return _load_public_key(public)
    except ValueError, TypeError, UnsupportedAlgorithm:
        raise FormatError("not a public key") from None


def _load_public_key(public: bytes) -> Any:  # noqa: ANN401, the library's class depends on the algorithm
    return load_der_public_key(public)
