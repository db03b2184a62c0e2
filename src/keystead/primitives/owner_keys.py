"""Private keys on their owner's computer: those that suspend a key (``spec/suspension.md``), and those to import."""

import re
from collections.abc import Callable
from typing import Final

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.keywrap import aes_key_wrap_with_padding

from keystead.errors import FormatError, SealError
from keystead.primitives.customer_algorithms import get_oaep_padding
from keystead.primitives.public_keys import encrypt
from keystead.primitives.randomness import SystemRandomness

_PEM_MARKER: Final = b"-----BEGIN "
_RSA_WRAPPING_ALGORITHM: Final = "RSAES_OAEP_SHA_256"
_AES_KEY_BYTES: Final = 32
_SPECS_BY_CURVE: Final = {
    "secp256r1": "ECC_NIST_P256",
    "secp384r1": "ECC_NIST_P384",
    "secp521r1": "ECC_NIST_P521",
    "secp256k1": "ECC_SECG_P256K1",
}


def convert_public_key_to_der(encoded: bytes) -> bytes:
    """Convert an RSA public key from PEM or DER to a DER-encoded SubjectPublicKeyInfo; raises FormatError."""
    load = serialization.load_pem_public_key if _PEM_MARKER in encoded else serialization.load_der_public_key
    try:
        key = load(encoded)
    except (ValueError, UnsupportedAlgorithm):
        raise FormatError("the file does not contain a public key in PEM or DER format") from None
    if not isinstance(key, rsa.RSAPublicKey):
        raise FormatError("the key is not an RSA key")
    return key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)


def decrypt_suspension_key(private_key: bytes, wrapped_key: bytes, read_passphrase: Callable[[], bytes]) -> bytes:
    """Decrypt the symmetric key that protects a suspended KMS key, using the owner's RSA private key.

    Raises FormatError if the private key is unusable, and SealError if it does not decrypt ``wrapped_key``.
    """
    key = _load_private_key(private_key, read_passphrase)
    if not isinstance(key, rsa.RSAPrivateKey):
        raise FormatError("the key is not an RSA key")
    try:
        return key.decrypt(wrapped_key, get_oaep_padding(_RSA_WRAPPING_ALGORITHM))
    except ValueError:
        raise SealError("this private key does not match the public key that was used to suspend the KMS key") from None


def convert_private_key_to_der(encoded: bytes, read_passphrase: Callable[[], bytes]) -> tuple[str, bytes]:
    """Return the spec of a private key in PEM or DER, and the key as PKCS #8 in DER; raises FormatError."""
    if len(re.findall(rb"BEGIN [A-Z ]{0,16}PRIVATE KEY", encoded)) > 1:
        raise FormatError("the file contains several private keys")
    key = _load_private_key(encoded, read_passphrase)
    if isinstance(key, rsa.RSAPrivateKey):
        spec = f"RSA_{key.key_size}"
    elif isinstance(key, ec.EllipticCurvePrivateKey):
        spec = _SPECS_BY_CURVE.get(key.curve.name, key.curve.name)
    elif isinstance(key, ed25519.Ed25519PrivateKey):
        spec = "ECC_NIST_EDWARDS25519"
    else:
        raise FormatError("this kind of private key cannot be imported")
    unencrypted = serialization.NoEncryption()
    return spec, key.private_bytes(serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, unencrypted)


def wrap_for_import(material: bytes, public_key: bytes) -> bytes:
    """Wrap material with a new AES key (RFC 5649), and that key with RSAES-OAEP: CKM_RSA_AES_KEY_WRAP of PKCS #11."""
    key = SystemRandomness().generate_bytes(_AES_KEY_BYTES)
    return encrypt(public_key, _RSA_WRAPPING_ALGORITHM, key) + aes_key_wrap_with_padding(key, material)


def _load_private_key(encoded: bytes, read_passphrase: Callable[[], bytes]) -> PrivateKeyTypes:
    load = serialization.load_pem_private_key if _PEM_MARKER in encoded else serialization.load_der_private_key
    try:
        try:
            return load(encoded, None)
        except TypeError:  # the library's error for a missing passphrase
            return load(encoded, read_passphrase())
    except (TypeError, ValueError, UnsupportedAlgorithm):
        raise FormatError(
            "the file does not contain a private key in PEM or DER format, or the passphrase is wrong"
        ) from None
