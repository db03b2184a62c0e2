"""Generates the vectors of ``spec/key-token.md``."""

from keystead.core.tokens.envelope import Envelope, SealedContentType
from keystead.core.tokens.key_token import build_key_token_associated_data
from keystead.identifiers import AccountId, DomainKeyId, KeyId, Region
from keystead.primitives.sealing import seal
from tools.sealed_vectors import Vector, derive_bytes, make_damage_vectors, overwrite_bytes

_DOMAIN_KEY = derive_bytes("key token domain key", 32)
_DOMAIN_KEY_ID = DomainKeyId(derive_bytes("key token domain key id", 16))
_MATERIAL = derive_bytes("key token material", 32)
_BOUND = {
    "account": "111122223333",
    "region": "eu-central-1",
    "key_id": "0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0",
    "version": 3,
    "usage": "ENCRYPT_DECRYPT",
}
_OTHERS = {
    "account": "444455556666",
    "region": "us-east-1",
    "key_id": "00000000-4b5a-6978-8796-a5b4c3d2e1f0",
    "version": 4,
    "usage": "GENERATE_VERIFY_MAC",
}
_INVALID_SIZES = {"SYMMETRIC_DEFAULT": 31, "HMAC_512": 63, "ECC_NIST_P521": 65, "ML_KEM_768": 32, "RSA_2048": 1280}
_MIN_SEALED_BYTES = 2 + 16 + 16 + 48


_MATERIAL_SIZES = {
    "HMAC_224": 28,
    "HMAC_256": 32,
    "HMAC_384": 48,
    "HMAC_512": 64,
    "ECC_NIST_P256": 32,
    "ECC_NIST_P384": 48,
    "ECC_NIST_P521": 66,
    "ECC_SECG_P256K1": 32,
    "ECC_NIST_EDWARDS25519": 32,
    "ML_DSA_44": 32,
    "ML_DSA_65": 32,
    "ML_DSA_87": 32,
    "ML_KEM_768": 64,
    "ML_KEM_1024": 64,
    "RSA_2048": 1218,
    "RSA_3072": 1793,
    "RSA_4096": 2374,
}
"""The size of each spec's material in bytes; its content does not matter here."""


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    good = _make_vector(SealedContentType.KEY_TOKEN)
    token = bytes.fromhex(good["token"])
    parts = {"id of the domain key": 2, "nonce": 18, "ciphertext": 40, "tag": -33, "commitment": -1}
    return [
        *(_make_spec_vector(spec, size, "ok") for spec, size in _MATERIAL_SIZES.items()),
        *(_make_spec_vector(spec, size, "FormatError") for spec, size in _INVALID_SIZES.items()),
        *make_damage_vectors(good, "token", _MIN_SEALED_BYTES, parts),
        good | {"name": "other domain key", "outcome": "SealError", "domain_key": derive_bytes("other", 32).hex()},
        *(good | {"name": f"other {field}", "outcome": "SealError", field: other} for field, other in _OTHERS.items()),
        good
        | {"name": "a key head", "outcome": "FormatError", "token": _make_vector(SealedContentType.KEY_HEAD)["token"]},
        good
        | {
            "name": "relabelled as a key head",
            "outcome": "FormatError",
            "token": overwrite_bytes(token, 1, b"\x01").hex(),
        },
        good
        | {"name": "an unknown class", "outcome": "FormatError", "token": overwrite_bytes(token, 1, b"\x00").hex()},
        good
        | {
            "name": "a key head relabelled as a key token",
            "outcome": "SealError",
            "token": overwrite_bytes(
                bytes.fromhex(_make_vector(SealedContentType.KEY_HEAD)["token"]), 1, b"\x02"
            ).hex(),
        },
    ]


def _make_spec_vector(spec: str, size: int, outcome: str) -> Vector:
    vector = _make_vector(SealedContentType.KEY_TOKEN, spec, derive_bytes(f"key token material {spec}", size))
    name = spec if outcome == "ok" else f"{spec}, {size} bytes"
    return vector | {"name": name, "outcome": outcome}


def _make_vector(
    sealed_class: SealedContentType, spec: str = "SYMMETRIC_DEFAULT", material: bytes = _MATERIAL
) -> Vector:
    bound = build_key_token_associated_data(
        AccountId(str(_BOUND["account"])),
        Region(str(_BOUND["region"])),
        KeyId(str(_BOUND["key_id"])),
        int(str(_BOUND["version"])),
        str(_BOUND["usage"]),
    )
    nonce = derive_bytes("key token nonce", 16)
    aad = Envelope(sealed_class, _DOMAIN_KEY_ID, nonce, b"").build_aad(bound)
    sealed = seal(_DOMAIN_KEY, sealed_class.label, nonce, material, aad)
    return {
        "name": "ok",
        "outcome": "ok",
        "domain_key": _DOMAIN_KEY.hex(),
        "domain_key_id": _DOMAIN_KEY_ID.hex(),
        **_BOUND,
        "spec": spec,
        "token": Envelope(sealed_class, _DOMAIN_KEY_ID, nonce, sealed).encode().hex(),
        "material": material.hex(),
    }
