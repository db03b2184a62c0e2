"""The RSA key pair with which an owner suspends a key (``spec/suspension.md``). It is used on the owner's computer."""

from collections.abc import Callable
from typing import Final

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from keystead.errors import FormatError, SealError
from keystead.primitives.customer_algorithms import get_oaep_padding

_PEM_MARKER: Final = b"-----BEGIN "
_RSA_WRAPPING_ALGORITHM: Final = "RSAES_OAEP_SHA_256"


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
    load = serialization.load_pem_private_key if _PEM_MARKER in private_key else serialization.load_der_private_key
    try:
        try:
            key = load(private_key, None)
        except TypeError:  # the library's error for a missing passphrase
            key = load(private_key, read_passphrase())
    except (TypeError, ValueError, UnsupportedAlgorithm):
        raise FormatError(
            "the file does not contain a private key in PEM or DER format, or the passphrase is wrong"
        ) from None
    if not isinstance(key, rsa.RSAPrivateKey):
        raise FormatError("the key is not an RSA key")
    try:
        return key.decrypt(wrapped_key, get_oaep_padding(_RSA_WRAPPING_ALGORITHM))
    except ValueError:
        raise SealError("this private key does not match the public key that was used to suspend the KMS key") from None
