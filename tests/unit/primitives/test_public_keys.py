"""The algorithm of an untrusted key is checked before the library parses it, which may take minutes."""

from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from keystead.errors import FormatError
from keystead.primitives.enveloped_data import load_recipient_key
from keystead.primitives.private_keys import PrivateKey
from keystead.primitives.public_keys import (
    EC_PUBLIC_KEY_OID,
    ED25519_OID,
    PKCS1_OID_PREFIX,
    PKCS8_PREFIX_PATTERN,
    SPKI_PREFIX_PATTERN,
    has_algorithm_identifier,
)
from keystead.primitives.wrapping import validate_owner_public_key

KEYS: dict[bytes, Any] = {
    EC_PUBLIC_KEY_OID: ec.generate_private_key(ec.SECP521R1()),
    PKCS1_OID_PREFIX: rsa.generate_private_key(65537, 2048),
    ED25519_OID: ed25519.Ed25519PrivateKey.generate(),
}
DIFFIE_HELLMAN = bytes.fromhex("3020301706072a8648ce3e0201300c02020101020102020201010305000202ffff")
"""A public key of X9.42 (RFC 3279, section 2.3.3). Of a longer one the library asks whether its numbers are prime."""


@pytest.mark.parametrize("algorithm", KEYS, ids=["EC", "RSA", "Ed25519"])
def test_the_algorithm_is_found_in_der(algorithm: bytes) -> None:
    """Of public and private keys, but not in truncated ones."""
    key = KEYS[algorithm]
    public = key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    private = key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
    for encoded, form, other in (
        (public, SPKI_PREFIX_PATTERN, PKCS8_PREFIX_PATTERN),
        (memoryview(private), PKCS8_PREFIX_PATTERN, SPKI_PREFIX_PATTERN),
    ):
        assert [one for one in KEYS if has_algorithm_identifier(encoded, form, one)] == [algorithm]
        assert not has_algorithm_identifier(encoded, other, algorithm)
        assert not any(has_algorithm_identifier(encoded[:size], form, algorithm) for size in range(8))


def test_keys_of_other_algorithms_are_not_parsed() -> None:
    """Wherever a public key comes from outside."""
    for read in (
        PrivateKey("ECC_NIST_P256", bytes(31) + b"\x01").derive_shared_secret,
        load_recipient_key,
        validate_owner_public_key,
    ):
        with pytest.raises(FormatError, match="expected algorithm"):
            read(DIFFIE_HELLMAN)
