"""Private keys on their owner's computer: those that suspend a key (``spec/suspension.md``), and those to import."""

import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from importlib.util import find_spec
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.keywrap import aes_key_wrap_with_padding
from cryptography.hazmat.primitives.serialization import pkcs12

from keystead.errors import FormatError, SealError
from keystead.primitives.customer_algorithms import get_oaep_padding
from keystead.primitives.passphrases import list_spellings
from keystead.primitives.public_keys import encrypt
from keystead.primitives.randomness import SystemRandomness

_PEM_MARKER: Final = b"-----BEGIN "
_OPENSSH_MARKER: Final = b"BEGIN OPENSSH PRIVATE KEY"
_PKCS12_PATTERN: Final = re.compile(rb"\x30.{1,5}\x02\x01\x03\x30", re.DOTALL)
"""A sequence that starts with the version 3 (RFC 7292, section 4)."""
_JAVA_KEYSTORE_MARKERS: Final = (b"\xfe\xed\xfe\xed", b"\xce\xce\xce\xce")
_RSA_WRAPPING_ALGORITHM: Final = "RSAES_OAEP_SHA_256"
_AES_KEY_BYTES: Final = 32
_SPECS_BY_CURVE: Final = {
    "secp256r1": "ECC_NIST_P256",
    "secp384r1": "ECC_NIST_P384",
    "secp521r1": "ECC_NIST_P521",
    "secp256k1": "ECC_SECG_P256K1",
}


class EncryptedKeyError(FormatError):
    """A file has a private key, but it could not be decrypted."""


class NoPrivateKeyError(FormatError):
    """A PKCS #12 file has only certificates or symmetric keys."""


def convert_public_key_to_der(encoded: bytes) -> bytes:
    """Convert an RSA public key from PEM or DER to a DER-encoded SubjectPublicKeyInfo; raises FormatError."""
    load = serialization.load_pem_public_key if _PEM_MARKER in encoded else serialization.load_der_public_key
    try:
        key = load(encoded)
    except ValueError, UnsupportedAlgorithm:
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
    """Return the spec of a private key, and the key as PKCS #8 in DER; raises FormatError."""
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
        raise FormatError(f"it has a key of the type {type(key).__name__}, which cannot be imported")
    unencrypted = serialization.NoEncryption()
    return spec, key.private_bytes(serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, unencrypted)


def describe_pkcs12_key(encoded: bytes, read_passphrase: Callable[[], bytes]) -> str | None:
    """Say which key is read from a PKCS #12 file; None for other formats. Raises FormatError.

    The library reads only the first key, and does not tell whether there are others.
    """
    if _PEM_MARKER in encoded or not _PKCS12_PATTERN.match(encoded):
        return None
    spec, _ = convert_private_key_to_der(encoded, read_passphrase)
    try:
        entry = pkcs12.load_pkcs12(encoded, None).cert
    except ValueError:
        entry = _try_spellings(partial(pkcs12.load_pkcs12, encoded), read_passphrase()).cert
    if entry is None:
        return f"a key without a certificate ({spec})"
    if entry.friendly_name:
        return f"the key named {entry.friendly_name.decode(errors='replace')} ({spec})"
    return f"the key of {entry.certificate.subject.rfc4514_string()} ({spec})"


def wrap_for_import(material: bytes, public_key: bytes) -> bytes:
    """Wrap material with a new AES key (RFC 5649), and that key with RSAES-OAEP: CKM_RSA_AES_KEY_WRAP of PKCS #11."""
    key = SystemRandomness().generate_bytes(_AES_KEY_BYTES)
    return encrypt(public_key, _RSA_WRAPPING_ALGORITHM, key) + aes_key_wrap_with_padding(key, material)


def _load_private_key(encoded: bytes, read_passphrase: Callable[[], bytes]) -> object:
    """Return a key of any type that the library reads. Its versions differ in these, so callers check the type."""
    try:
        return _parse_private_key(encoded, None)
    except TypeError:  # the library's error for a missing passphrase
        # bcrypt is not a dependency, because cryptography would also load it into every security module.
        if _OPENSSH_MARKER in encoded and find_spec("bcrypt") is None:
            raise EncryptedKeyError(
                "an OpenSSH key with a passphrase cannot be read; ssh-keygen -p -N '' -f COPY decrypts a copy of it"
            ) from None
    except ValueError:
        if not _PKCS12_PATTERN.match(encoded):  # for which the library has only this error
            raise FormatError(_describe_unreadable_file(encoded)) from None
    return _try_spellings(partial(_parse_private_key, encoded), read_passphrase())


def _try_spellings[T](decrypt: Callable[[bytes], T], passphrase: bytes) -> T:
    for spelling in list_spellings(passphrase):
        with suppress(TypeError, ValueError):
            return decrypt(spelling)
    raise EncryptedKeyError("the key is encrypted, and the passphrase is wrong or the file is damaged")


def _parse_private_key(encoded: bytes, passphrase: bytes | None) -> object:
    try:
        if _OPENSSH_MARKER in encoded:
            return serialization.load_ssh_private_key(encoded, passphrase)
        if _PEM_MARKER in encoded:
            return serialization.load_pem_private_key(encoded, passphrase)
        if not _PKCS12_PATTERN.match(encoded):
            return serialization.load_der_private_key(encoded, passphrase)
        key, _, _ = pkcs12.load_key_and_certificates(encoded, passphrase)
    except UnsupportedAlgorithm as error:
        raise FormatError(f"its algorithm is not supported: {error}") from None
    if key is None:
        raise NoPrivateKeyError(
            "it is a PKCS #12 file without a private key, and symmetric keys cannot be read from that format"
        )
    return key


def _describe_unreadable_file(encoded: bytes) -> str:
    if encoded.startswith(_JAVA_KEYSTORE_MARKERS):
        return "it is a JKS or JCEKS keystore; convert it to PKCS #12 with keytool's -importkeystore first"
    if labels := re.findall(r"-----BEGIN ([A-Z0-9 ]{1,64})-----", encoded.decode("latin-1")):
        return f"it has a PEM block of the type {', '.join(dict.fromkeys(labels))}, but no readable private key"
    for kind, load in (
        ("a public key", serialization.load_der_public_key),
        ("an OpenSSH public key", serialization.load_ssh_public_key),
        ("a certificate", x509.load_der_x509_certificate),
    ):
        with suppress(ValueError, UnsupportedAlgorithm, x509.InvalidVersion):
            load(encoded)
            return f"it is {kind}, and not a private key"
    return "it is not a private key in the formats PEM, DER, OpenSSH or PKCS #12"
