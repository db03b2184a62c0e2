"""AES and RSA for the keys of KMIP clients, which choose the modes and formats themselves.

The modes are ECB and CBC (NIST SP 800-38A) with the padding of RFC 5652, section 6.3, and GCM (NIST SP 800-38D).
Keystead protects none of its own data with these functions.
The library never parses a key of another algorithm, which could stall the service (see ``public_keys``).
"""

from base64 import encodebytes
from typing import Final

from cryptography.exceptions import InvalidTag, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.padding import PKCS7
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from keystead.errors import FormatError, SealError
from keystead.primitives import public_keys

AES_BLOCK_BYTES: Final = 16
AES_KEY_SIZES_BYTES: Final = (16, 24, 32)
_AES_PKCS7_PADDING: Final = PKCS7(AES_BLOCK_BYTES * 8)
_RSA_PUBLIC_EXPONENT: Final = 65_537


def encrypt_blocks(key: bytes, iv: bytes | None, plaintext: bytes, *, padded: bool) -> bytes:
    """Encrypt with CBC, or with ECB if there is no IV. Without padding, the plaintext must be whole blocks."""
    if padded:
        padder = _AES_PKCS7_PADDING.padder()
        plaintext = padder.update(plaintext) + padder.finalize()
    encryptor = _create_block_cipher(key, iv).encryptor()
    return encryptor.update(plaintext) + encryptor.finalize()


def decrypt_blocks(key: bytes, iv: bytes | None, ciphertext: bytes, *, padded: bool) -> bytes:
    """Decrypt whole blocks with CBC, or with ECB if there is no IV; raises SealError for invalid padding."""
    decryptor = _create_block_cipher(key, iv).decryptor()
    plaintext = decryptor.update(ciphertext) + decryptor.finalize()
    if not padded:
        return plaintext
    unpadder = _AES_PKCS7_PADDING.unpadder()
    try:
        return unpadder.update(plaintext) + unpadder.finalize()
    except ValueError:
        raise SealError("the padding is invalid") from None


def encrypt_gcm(key: bytes, iv: bytes, plaintext: bytes, additional_data: bytes) -> tuple[bytes, bytes]:
    """Return the ciphertext and the full tag."""
    encryptor = Cipher(algorithms.AES(key), modes.GCM(iv)).encryptor()
    encryptor.authenticate_additional_data(additional_data)
    return encryptor.update(plaintext) + encryptor.finalize(), encryptor.tag


def decrypt_gcm(key: bytes, iv: bytes, ciphertext: bytes, additional_data: bytes, tag: bytes) -> bytes:
    """Return the plaintext; raises SealError. The caller must have checked that the tag is long enough."""
    decryptor = Cipher(algorithms.AES(key), modes.GCM(iv, tag, min_tag_length=len(tag))).decryptor()
    decryptor.authenticate_additional_data(additional_data)
    try:
        return decryptor.update(ciphertext) + decryptor.finalize()
    except InvalidTag:
        raise SealError("the GCM authentication tag is invalid") from None


def generate_rsa_key_pair(bits: int) -> tuple[bytes, bytes]:
    """Return a new private key and its public key, in PKCS #1 and DER. This can take seconds."""
    key = rsa.generate_private_key(_RSA_PUBLIC_EXPONENT, bits)
    private = key.private_bytes(Encoding.DER, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    return private, key.public_key().public_bytes(Encoding.DER, PublicFormat.PKCS1)


def convert_rsa_private_key(der: bytes, *, pkcs1: bool) -> tuple[bytes, int]:
    """Re-encode a DER RSA private key as PKCS #1 if ``pkcs1`` is true, and otherwise as PKCS #8.

    Returns the encoded key and its size in bits. Raises FormatError.
    """
    is_pkcs8 = public_keys.has_algorithm_identifier(der, public_keys.PKCS8_PREFIX_PATTERN, public_keys.PKCS1_OID_PREFIX)
    # PKCS #1 names no algorithm, and starts like a DSA key. A PEM label keeps the library from trying other formats.
    label = b"PRIVATE KEY" if is_pkcs8 else b"RSA PRIVATE KEY"
    pem = b"-----BEGIN %b-----\n%b-----END %b-----\n" % (label, encodebytes(der), label)
    try:
        # The key is only encoded again, never used, and testing its primes would block the service for too long.
        key = serialization.load_pem_private_key(pem, None, unsafe_skip_rsa_key_validation=True)
        if isinstance(key, rsa.RSAPrivateKey):
            key_format = PrivateFormat.TraditionalOpenSSL if pkcs1 else PrivateFormat.PKCS8
            return key.private_bytes(Encoding.DER, key_format, NoEncryption()), key.key_size
    except ValueError, TypeError, UnsupportedAlgorithm:
        pass
    raise FormatError("not an unencrypted RSA private key in DER")


def convert_rsa_public_key(der: bytes, *, pkcs1: bool) -> tuple[bytes, int]:
    """Return a public key in PKCS #1 or as X.509's SubjectPublicKeyInfo, and its length in bits; raises FormatError."""
    try:
        key = serialization.load_der_public_key(der) if public_keys.is_rsa_public_key(der) else None
        if isinstance(key, rsa.RSAPublicKey):
            key_format = PublicFormat.PKCS1 if pkcs1 else PublicFormat.SubjectPublicKeyInfo
            return key.public_bytes(Encoding.DER, key_format), key.key_size
    except ValueError, UnsupportedAlgorithm:
        pass
    raise FormatError("not an RSA public key in DER")


def _create_block_cipher(key: bytes, iv: bytes | None) -> Cipher[modes.ECB | modes.CBC]:
    mode = modes.ECB() if iv is None else modes.CBC(iv)  # noqa: S305 - KMIP's basic cryptographic profile requires ECB
    return Cipher(algorithms.AES(key), mode)
