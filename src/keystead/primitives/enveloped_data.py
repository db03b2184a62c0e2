"""Encrypts data to an RSA key: CMS EnvelopedData (RFC 5652, section 6) with AES-256-CBC (RFC 3565).

The content-encryption key is encrypted with RSAES-OAEP and SHA-256 (RFC 4056). AWS KMS uses this format for
attested recipients. The content is encrypted but not authenticated.

The outer structures have indefinite lengths (X.690, section 8.1.3.6) like those of AWS KMS, because AWS's Nitro
Enclaves SDK parses no others. The inner ones are DER.
"""

from typing import Annotated, Final

from cryptography.hazmat.asn1 import Explicit, Implicit, Null, SetOf, encode_der, sequence
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.ciphers import Cipher
from cryptography.hazmat.primitives.ciphers.algorithms import AES256
from cryptography.hazmat.primitives.ciphers.modes import CBC
from cryptography.x509 import ObjectIdentifier, SubjectKeyIdentifier

from keystead.errors import FormatError
from keystead.primitives.public_keys import PKCS1_OID_PREFIX, encrypt, load_untrusted_public_key
from keystead.primitives.secret import Buffer, RandomSource, wipe

KEY_ENCRYPTION_ALGORITHM: Final = "RSAES_OAEP_SHA_256"
MIN_RSA_BITS: Final = 2048
_AES_KEY_BYTES: Final = 32
_AES_BLOCK_BYTES: Final = 16
_CMS_VERSION: Final = 2
"""Version of both structures for a recipient named by key identifier (RFC 5652, sections 6.1 and 6.2.1)."""
_ASN1_SEQUENCE_TAG: Final = 0x30
_ASN1_CONTEXT_SPECIFIC_TAG_0: Final = 0xA0
_ENVELOPED_DATA_OID: Final = ObjectIdentifier("1.2.840.113549.1.7.3")
_DATA_OID: Final = ObjectIdentifier("1.2.840.113549.1.7.1")
_AES256_CBC_OID: Final = ObjectIdentifier("2.16.840.1.101.3.4.1.42")


@sequence
class _Hash:
    algorithm: ObjectIdentifier
    parameters: Null


@sequence
class _MaskGeneration:
    algorithm: ObjectIdentifier
    hash: _Hash


@sequence
class _Oaep:
    hash: Annotated[_Hash, Explicit(0)]
    mask_generation: Annotated[_MaskGeneration, Explicit(1)]


@sequence
class _KeyEncryption:
    algorithm: ObjectIdentifier
    parameters: _Oaep


@sequence
class _KeyTransport:
    version: int
    recipient: Annotated[bytes, Implicit(0)]
    algorithm: _KeyEncryption
    encrypted_key: bytes


@sequence
class _ContentEncryption:
    algorithm: ObjectIdentifier
    initialization_vector: bytes


_SHA256: Final = _Hash(algorithm=ObjectIdentifier("2.16.840.1.101.3.4.2.1"), parameters=Null())
_MGF1: Final = _MaskGeneration(algorithm=ObjectIdentifier("1.2.840.113549.1.1.8"), hash=_SHA256)
_OAEP: Final = _KeyEncryption(
    algorithm=ObjectIdentifier("1.2.840.113549.1.1.7"), parameters=_Oaep(hash=_SHA256, mask_generation=_MGF1)
)


def load_recipient_key(public: bytes) -> RSAPublicKey:
    """Return the RSA key in a SubjectPublicKeyInfo; raises FormatError if it is shorter than 2,048 bits."""
    key = load_untrusted_public_key(public, PKCS1_OID_PREFIX)
    if not isinstance(key, RSAPublicKey) or key.key_size < MIN_RSA_BITS:
        raise FormatError("not an RSA key of at least 2,048 bits")
    return key


def encrypt_enveloped_data(public: bytes, plaintext: Buffer, source: RandomSource) -> bytes:
    """Encrypt ``plaintext`` for the holder of an RSA key, and return it as CMS EnvelopedData.

    ``public`` is the RSA key as a SubjectPublicKeyInfo. Raises FormatError if that key is invalid.
    """
    identifier = SubjectKeyIdentifier.from_public_key(load_recipient_key(public)).digest
    key, iv = bytearray(_AES_KEY_BYTES), bytearray(_AES_BLOCK_BYTES)
    try:
        source.fill(key)
        source.fill(iv)
        content = _encrypt_cbc(key, bytes(iv), plaintext)
        transported = encrypt(public, KEY_ENCRYPTION_ALGORITHM, key)
    finally:
        wipe(key)
    recipient = _KeyTransport(version=_CMS_VERSION, recipient=identifier, algorithm=_OAEP, encrypted_key=transported)
    algorithm = _ContentEncryption(algorithm=_AES256_CBC_OID, initialization_vector=bytes(iv))
    encrypted_content = _encode_indefinite_length_element(
        _ASN1_SEQUENCE_TAG,
        encode_der(_DATA_OID),
        encode_der(algorithm),
        _encode_indefinite_length_element(_ASN1_CONTEXT_SPECIFIC_TAG_0, encode_der(content)),
    )
    data = _encode_indefinite_length_element(
        _ASN1_SEQUENCE_TAG, encode_der(_CMS_VERSION), encode_der(SetOf([recipient])), encrypted_content
    )
    return _encode_indefinite_length_element(
        _ASN1_SEQUENCE_TAG,
        encode_der(_ENVELOPED_DATA_OID),
        _encode_indefinite_length_element(_ASN1_CONTEXT_SPECIFIC_TAG_0, data),
    )


def _encode_indefinite_length_element(tag: int, *elements: bytes) -> bytes:
    """Return a constructed element of indefinite length."""
    return bytes((tag, 0x80)) + b"".join(elements) + bytes(2)


def _encrypt_cbc(key: Buffer, iv: bytes, plaintext: Buffer) -> bytes:
    """Return the ciphertext of the padded plaintext (RFC 5652, section 6.3)."""
    missing = _AES_BLOCK_BYTES - len(plaintext) % _AES_BLOCK_BYTES
    padded = bytearray(len(plaintext) + missing)
    try:
        padded[: len(plaintext)] = plaintext
        padded[len(plaintext) :] = bytes((missing,)) * missing
        encryptor = Cipher(AES256(key), CBC(iv)).encryptor()
        return encryptor.update(padded) + encryptor.finalize()
    finally:
        wipe(padded)
