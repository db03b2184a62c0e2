"""Unwraps imported key material, and wraps keys for devices and for the owners of suspended keys.

Only the security module may import this file. Imports use RSAES-OAEP (RFC 8017), or CKM_RSA_AES_KEY_WRAP of PKCS #11,
which wraps the material with a 256-bit AES key (RFC 5649) and that key with RSAES-OAEP.
"""

from collections.abc import Callable
from math import factorial, gcd
from typing import Final

from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey, RSAPublicNumbers
from cryptography.hazmat.primitives.keywrap import InvalidUnwrap, aes_key_unwrap_with_padding
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from keystead.errors import FormatError, SealError
from keystead.primitives.digest import sha256
from keystead.primitives.private_keys import (
    RSA_BITS,
    RSA_PUBLIC_EXPONENT,
    PrivateKey,
    derive_public_key,
    validate_material,
)
from keystead.primitives.public_keys import PKCS1_OID_PREFIX, encrypt, load_untrusted_public_key
from keystead.primitives.secret import Buffer, RandomSource, Secret, move_to_buffer, wipe

SUSPENSION_WRAPPING_ALGORITHM: Final = "RSAES_OAEP_SHA_256"
RSA_SPECS_FOR_SUSPENDING_KEYS: Final = ("RSA_3072", "RSA_4096")
"""RSA_2048 is excluded, because an owner's key has to protect the material for years."""
_SUSPENSION_KEY_BYTES: Final = 32
_MULTIPLE_OF_ALL_SMALL_PRIMES: Final = factorial(751)
"""A multiple of every factor that a modulus must not have (SP 800-89, section 5.3.3)."""
_HSM_WRAPPING_ALGORITHM: Final = "RSAES_OAEP_SHA_1"
"""The only algorithm that every device supports. OAEP does not rely on collision resistance."""
_HSM_HMAC_KEY_BYTES: Final = 64
"""Keys are padded with zeros to this size, as HMAC-SHA-512 does anyway. Some devices reject shorter keys."""
_AES_KEY_WRAP_PREFIX: Final = "RSA_AES_KEY_WRAP"
_AES_KEY_BYTES: Final = 32


def validate_owner_public_key(public: bytes) -> bytes:
    """Validate the RSA public key under which an owner suspends a KMS key, and return its SHA-256 fingerprint.

    The fingerprint tells the owner which private key is needed later. Raises FormatError unless the key has one of
    ``RSA_SPECS_FOR_SUSPENDING_KEYS`` and the exponent 65,537, and is canonically encoded as SubjectPublicKeyInfo.
    """
    key = load_untrusted_public_key(public, PKCS1_OID_PREFIX)
    sizes = {RSA_BITS[spec] for spec in RSA_SPECS_FOR_SUSPENDING_KEYS}
    if not isinstance(key, RSAPublicKey) or key.key_size not in sizes or key.public_numbers().e != RSA_PUBLIC_EXPONENT:
        raise FormatError("not an RSA key of 3,072 or 4,096 bits with the exponent 65,537")
    # A modulus with a small factor is damaged or weak: the suspended key would be lost or unprotected.
    if gcd(key.public_numbers().n, _MULTIPLE_OF_ALL_SMALL_PRIMES) != 1:
        raise FormatError("not an RSA key: its modulus has a small factor")
    if key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo) != public:
        raise FormatError(
            "not a canonically encoded RSA public key (SubjectPublicKeyInfo with the algorithm rsaEncryption)"
        )
    return sha256(public)


def generate_suspension_key(public: bytes, source: RandomSource) -> tuple[Secret, bytes]:
    """Generate a 32-byte key for suspending a KMS key; return it in plaintext and wrapped under the owner's RSA key.

    ``validate_owner_public_key`` must have accepted the public key.
    """
    key = Secret.random(_SUSPENSION_KEY_BYTES, source)
    return key, encrypt(public, SUSPENSION_WRAPPING_ALGORITHM, key.view)


def wrap_key_for_hsm(modulus: bytes, key: Buffer) -> bytes:
    """Wrap an HMAC-SHA-512 key with the RSA public key of a hardware security module.

    Raises FormatError if ``modulus`` is not a valid RSA modulus.
    """
    try:
        numbers = RSAPublicNumbers(RSA_PUBLIC_EXPONENT, int.from_bytes(modulus, "big"))
        public = numbers.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    except ValueError:
        raise FormatError("not the modulus of an RSA key") from None
    with Secret.zeros(_HSM_HMAC_KEY_BYTES) as padded:
        padded.view[: len(key)] = key
        return encrypt(public, _HSM_WRAPPING_ALGORITHM, padded.view)


def unwrap_suspension_key(
    private: Buffer, lock: bytes, owner: bytes, validate: Callable[[str, Buffer], None] = validate_material
) -> Secret:
    """Unwrap the key that protects a suspended KMS key, with the RSA private key of the owner who suspended it.

    ``private`` is the owner's private key as PKCS #8 in DER, and ``owner`` is the digest of the public key.
    ``validate`` raises unless the private key is valid, which takes up to a second. Raises FormatError if the private
    key is invalid or belongs to another owner, and SealError if it does not unwrap the key.
    """
    spec = next(
        (spec for spec in RSA_SPECS_FOR_SUSPENDING_KEYS if RSA_BITS[spec] == 8 * len(lock)),
        RSA_SPECS_FOR_SUSPENDING_KEYS[0],
    )
    validate(spec, private)
    if sha256(derive_public_key(spec, private)) != owner:
        raise FormatError("not the private key of the owner who suspended the KMS key")
    return Secret.from_buffer(PrivateKey(spec, private).decrypt(SUSPENSION_WRAPPING_ALGORITHM, lock))


def unwrap_imported_material(spec: str, private_key: Buffer, algorithm: str, wrapped: bytes) -> bytearray:
    """Return material that was wrapped for this RSA key, in a buffer that the caller wipes; raises SealError."""
    opener = PrivateKey(spec, private_key)
    if not algorithm.startswith(_AES_KEY_WRAP_PREFIX):
        return opener.decrypt(algorithm, wrapped)
    size = RSA_BITS[spec] // 8
    key = opener.decrypt(algorithm, wrapped[:size])
    try:
        if len(key) != _AES_KEY_BYTES:
            raise SealError("the wrapping key is not a 256-bit AES key")
        return move_to_buffer(aes_key_unwrap_with_padding(key, wrapped[size:]))
    except InvalidUnwrap, ValueError:
        raise SealError("cannot unwrap the key material") from None
    finally:
        wipe(key)
