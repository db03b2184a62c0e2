"""The RSA key pair with which an owner suspends a key (``spec/suspension.md``). It is used on the owner's computer."""

from collections.abc import Callable
from typing import Final

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from keystead.errors import FormatError, SealError
from keystead.primitives.customer_algorithms import get_oaep_padding

_PEM_MARKER: Final = b"-----BEGIN "
_SUSPENSION_WRAPPING_ALGORITHM: Final = "RSAES_OAEP_SHA_256"


def convert_public_key_to_der(encoded: bytes) -> bytes:
    """Return an RSA public key in PEM or DER as a SubjectPublicKeyInfo in DER; raises FormatError."""
    load = serialization.load_pem_public_key if _PEM_MARKER in encoded else serialization.load_der_public_key
    try:
        key = load(encoded)
    except (ValueError, UnsupportedAlgorithm):
        raise FormatError("it is not a public key in PEM or DER") from None
    if not isinstance(key, rsa.RSAPublicKey):
        raise FormatError("it is not an RSA key")
    return key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)


def decrypt_suspension_key(private_key: bytes, lock: bytes, read_passphrase: Callable[[], bytes]) -> bytes:
    """Use the owner's RSA private key to decrypt ``lock``, the wrapped key that protects a suspended KMS key.

    The result decrypts the suspended key's material. Raises FormatError for an unusable private key, and SealError for
    the wrong one.
    """
    load = serialization.load_pem_private_key if _PEM_MARKER in private_key else serialization.load_der_private_key
    try:
        try:
            key = load(private_key, None)
        except TypeError:  # the library's error for a missing passphrase
            key = load(private_key, read_passphrase())
    except (TypeError, ValueError, UnsupportedAlgorithm):
        raise FormatError("it is not a private key in PEM or DER, or the passphrase is wrong") from None
    if not isinstance(key, rsa.RSAPrivateKey):
        raise FormatError("it is not an RSA key")
    try:
        return key.decrypt(lock, get_oaep_padding(_SUSPENSION_WRAPPING_ALGORITHM))
    except ValueError:
        raise SealError("the key was suspended with another key pair") from None
