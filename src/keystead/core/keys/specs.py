"""The key usages and algorithms of each key spec (AWS KMS Developer Guide, "Key spec reference").

The table omits SM2, ML_KEM_512 and prehashed Ed25519, which the cryptography library does not support.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, Literal, TypeAlias

if TYPE_CHECKING:  # slow to import, and the client commands need only the table
    from keystead.core.protocols.aws_json.shapes import KeySpec, KeyUsageType

MaterialKind: TypeAlias = Literal["symmetric", "mac", "pair"]
"""Kind of key material: an encryption key, a MAC key, or a private key."""

SYMMETRIC_DEFAULT: Final = "SYMMETRIC_DEFAULT"
ENCRYPT_DECRYPT: Final = "ENCRYPT_DECRYPT"
SIGN_VERIFY: Final = "SIGN_VERIFY"
GENERATE_VERIFY_MAC: Final = "GENERATE_VERIFY_MAC"
KEY_AGREEMENT: Final = "KEY_AGREEMENT"
ENCAPSULATE_DECAPSULATE: Final = "ENCAPSULATE_DECAPSULATE"

_RSA_ALGORITHMS: Final[dict[str, tuple[str, ...]]] = {
    ENCRYPT_DECRYPT: ("RSAES_OAEP_SHA_1", "RSAES_OAEP_SHA_256"),
    SIGN_VERIFY: tuple(f"RSASSA_{padding}_SHA_{bits}" for padding in ("PKCS1_V1_5", "PSS") for bits in (256, 384, 512)),
}
_ML_DSA_ALGORITHMS: Final[dict[str, tuple[str, ...]]] = {SIGN_VERIFY: ("ML_DSA_SHAKE_256",)}
_ML_KEM_ALGORITHMS: Final[dict[str, tuple[str, ...]]] = {ENCAPSULATE_DECAPSULATE: ("ML_KEM",)}
UNSUPPORTED_KEY_SPECS: Final[Mapping[str, tuple[str, ...]]] = MappingProxyType(
    {"ML_KEM_512": (ENCAPSULATE_DECAPSULATE,), "SM2": (ENCRYPT_DECRYPT, SIGN_VERIFY, KEY_AGREEMENT)}
)
"""Key specs that the service model has and Keystead does not support, with their usages."""
NON_IMPORTABLE_KEY_SPECS: Final = frozenset(("ML_DSA_44", "ML_DSA_65", "ML_DSA_87", "ML_KEM_768", "ML_KEM_1024"))


def _build_nist_algorithms(bits: int) -> dict[str, tuple[str, ...]]:
    return {SIGN_VERIFY: (f"ECDSA_SHA_{bits}",), KEY_AGREEMENT: ("ECDH",)}


ALGORITHMS: Final[Mapping[str, Mapping[str, tuple[str, ...]]]] = MappingProxyType(
    {
        SYMMETRIC_DEFAULT: {ENCRYPT_DECRYPT: (SYMMETRIC_DEFAULT,)},
        "RSA_2048": _RSA_ALGORITHMS,
        "RSA_3072": _RSA_ALGORITHMS,
        "RSA_4096": _RSA_ALGORITHMS,
        "ECC_NIST_P256": _build_nist_algorithms(256),
        "ECC_NIST_P384": _build_nist_algorithms(384),
        "ECC_NIST_P521": _build_nist_algorithms(512),
        "ECC_SECG_P256K1": {SIGN_VERIFY: ("ECDSA_SHA_256",)},
        "ECC_NIST_EDWARDS25519": {SIGN_VERIFY: ("ED25519_SHA_512",)},
        "HMAC_224": {GENERATE_VERIFY_MAC: ("HMAC_SHA_224",)},
        "HMAC_256": {GENERATE_VERIFY_MAC: ("HMAC_SHA_256",)},
        "HMAC_384": {GENERATE_VERIFY_MAC: ("HMAC_SHA_384",)},
        "HMAC_512": {GENERATE_VERIFY_MAC: ("HMAC_SHA_512",)},
        "ML_DSA_44": _ML_DSA_ALGORITHMS,
        "ML_DSA_65": _ML_DSA_ALGORITHMS,
        "ML_DSA_87": _ML_DSA_ALGORITHMS,
        "ML_KEM_768": _ML_KEM_ALGORITHMS,
        "ML_KEM_1024": _ML_KEM_ALGORITHMS,
    }
)
"""Algorithms by spec and usage. Each key has one usage."""


def get_key_usages(spec: KeySpec) -> tuple[str, ...]:
    """Return the usages that keys of this spec can have."""
    return UNSUPPORTED_KEY_SPECS.get(spec) or tuple(ALGORITHMS[spec])


def get_algorithms(spec: KeySpec, usage: KeyUsageType) -> tuple[str, ...]:
    """Return the algorithms that a key with this key spec and key usage supports."""
    return ALGORITHMS[spec][usage]


def get_material_kind(spec: KeySpec) -> MaterialKind:
    """Return whether keys of this spec are symmetric encryption keys, MAC keys or key pairs."""
    if spec == SYMMETRIC_DEFAULT:
        return "symmetric"
    return "mac" if spec.startswith("HMAC") else "pair"
