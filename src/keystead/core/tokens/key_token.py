"""Key tokens, which hold one key version's material, encrypted under a domain key (``spec/key-token.md``).

This file defines the data that a token is bound to, the sizes of key material, and material ids.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from keystead.core.ports import Buffer
from keystead.core.tokens.envelope import join_length_prefixed
from keystead.identifiers import AccountId, KeyId, Region
from keystead.primitives.digest import sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import HsmBackedKey, derive_key_material

SECRET_KEY_BYTES_BY_SPEC: Final[Mapping[str, int]] = MappingProxyType(
    {"SYMMETRIC_DEFAULT": 32, "HMAC_224": 28, "HMAC_256": 32, "HMAC_384": 48, "HMAC_512": 64}
)
"""Size of generated material for symmetric and HMAC keys, in bytes."""
MAX_HMAC_KEY_BYTES: Final = 128
"""Size limit for the imported material of HMAC keys."""
PRIVATE_KEY_SIZES_BY_SPEC: Final[Mapping[str, range]] = MappingProxyType(
    {
        "ECC_NIST_P256": range(32, 33),
        "ECC_NIST_P384": range(48, 49),
        "ECC_NIST_P521": range(66, 67),
        "ECC_SECG_P256K1": range(32, 33),
        "ECC_NIST_EDWARDS25519": range(32, 33),
        "RSA_2048": range(1152, 1280),
        "RSA_3072": range(1728, 1920),
        "RSA_4096": range(2304, 2560),
        "ML_DSA_44": range(32, 33),
        "ML_DSA_65": range(32, 33),
        "ML_DSA_87": range(32, 33),
        "ML_KEM_768": range(64, 65),
        "ML_KEM_1024": range(64, 65),
    }
)
"""Possible sizes of private keys, in bytes. The PKCS #8 encoding of RSA keys varies by a few bytes."""
_MATERIAL_ID_BYTES: Final = 32


def build_key_token_associated_data(
    account: AccountId, region: Region, key_id: KeyId, version: int, usage: str
) -> bytes:
    """Return the associated data that ties encrypted key material to its account, region, key, version and usage.

    ``version`` is 0 for material that is still pending.
    """
    return join_length_prefixed(
        account.encode(), region.encode(), key_id.encode(), version.to_bytes(4, "big"), usage.encode()
    )


def get_material_sizes(spec: str) -> range:
    """Return the possible sizes of material for this key spec, in bytes."""
    if spec in SECRET_KEY_BYTES_BY_SPEC:
        size = SECRET_KEY_BYTES_BY_SPEC[spec]
        return range(size, 1 + (MAX_HMAC_KEY_BYTES if spec.startswith("HMAC") else size))
    return PRIVATE_KEY_SIZES_BY_SPEC[spec]


def compute_material_id(key_id: KeyId, material: Buffer | HsmBackedKey, public_key: bytes) -> bytes:
    """Return the ID of key material: the SHA-256 of the public key, or for a symmetric key a derived value."""
    if public_key:
        return sha256(public_key)
    derived = bytearray(_MATERIAL_ID_BYTES)
    derive_key_material(material, DomainSeparationLabel.KEY_MATERIAL_ID, key_id.encode(), derived)
    return bytes(derived)
