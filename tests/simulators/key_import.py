"""The customer's side of a key import: wraps key material for the service's public key."""

import os
from typing import Any

from cryptography.hazmat.primitives.asymmetric.padding import MGF1, OAEP
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.hashes import SHA1, SHA256
from cryptography.hazmat.primitives.keywrap import aes_key_wrap_with_padding
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_der_public_key

OAEP_256 = "RSAES_OAEP_SHA_256"
HYBRID_256 = "RSA_AES_KEY_WRAP_SHA_256"


def wrap_key_material(public_key: bytes, algorithm: str, material: bytes, bits: int = 256) -> bytes:
    """Return the wrapped material; ``bits`` is the size of the AES key that wraps it, if the algorithm uses one."""
    key = load_der_public_key(public_key)
    assert isinstance(key, RSAPublicKey)
    chosen = SHA1() if algorithm.endswith("SHA_1") else SHA256()  # noqa: S303 - the algorithm requires SHA-1
    padding = OAEP(MGF1(chosen), chosen, None)
    if algorithm.startswith("RSAES"):
        return key.encrypt(material, padding)
    aes = os.urandom(bits // 8)
    return key.encrypt(aes, padding) + aes_key_wrap_with_padding(aes, material)


def encode_pkcs8(key: Any) -> bytes:
    """Return a private key in the format in which it is wrapped."""
    return bytes(key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption()))
