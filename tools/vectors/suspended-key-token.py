"""Generates the vectors of ``spec/suspension.md``, section 2, for the tokens of suspended keys."""

from keystead.core.tokens.envelope import Envelope, SealedContentType
from keystead.core.tokens.key_token import build_key_token_associated_data
from keystead.identifiers import AccountId, DomainKeyId, KeyId, Region
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import seal
from tools.sealed_vectors import Vector, derive_bytes, make_damage_vectors, overwrite_bytes

_DOMAIN_KEY = derive_bytes("suspended key token domain key", 32)
_DOMAIN_KEY_ID = DomainKeyId(derive_bytes("suspended key token domain key id", 16))
_LOCK_KEY = derive_bytes("suspended key token lock key", 32)
_MATERIAL = derive_bytes("suspended key token material", 32)
_KEY = ("111122223333", "eu-central-1", "1234abcd-12ab-34cd-56ef-1234567890ab", 3, "ENCRYPT_DECRYPT")
_OTHERS = {
    "account": "444455556666",
    "region": "us-east-1",
    "key_id": "1234abcd-12ab-34cd-56ef-1234567890ac",
    "version": 4,
    "usage": "GENERATE_VERIFY_MAC",
}
_MIN_SEALED_BYTES = 2 + 16 + 16 + 48


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    good = _make_vector()
    token = bytes.fromhex(good["token"])
    parts = {"id of the domain key": 2, "nonce": 18, "ciphertext": 40, "tag": -33, "commitment": -1}
    return [
        *make_damage_vectors(good, "token", _MIN_SEALED_BYTES, parts),
        good | {"name": "other domain key", "outcome": "SealError", "domain_key": derive_bytes("other", 32).hex()},
        good | {"name": "other lock key", "outcome": "SealError", "lock_key": derive_bytes("other", 32).hex()},
        *(good | {"name": f"other {field}", "outcome": "SealError", field: other} for field, other in _OTHERS.items()),
        good
        | {
            "name": "relabelled as a key token",
            "outcome": "FormatError",
            "token": overwrite_bytes(token, 1, b"\x02").hex(),
        },
        _make_vector("material that is not locked", "SealError", locked=_MATERIAL),
    ]


def _make_vector(name: str = "ok", outcome: str = "ok", locked: bytes = b"") -> Vector:
    account, region, key_id, version, usage = _KEY
    bound = build_key_token_associated_data(AccountId(account), Region(region), KeyId(key_id), version, usage)
    inner, outer = (derive_bytes(f"suspended key token {which} nonce", 16) for which in ("inner", "outer"))
    content = locked or inner + seal(_LOCK_KEY, DomainSeparationLabel.SUSPENDED_MATERIAL, inner, _MATERIAL, bound)
    aad = Envelope(SealedContentType.SUSPENDED_KEY_TOKEN, _DOMAIN_KEY_ID, outer, b"").build_aad(bound)
    sealed = seal(_DOMAIN_KEY, DomainSeparationLabel.SUSPENDED_KEY_TOKEN, outer, content, aad)
    return {
        "name": name,
        "outcome": outcome,
        "domain_key": _DOMAIN_KEY.hex(),
        "lock_key": _LOCK_KEY.hex(),
        "account": account,
        "region": region,
        "key_id": key_id,
        "version": version,
        "usage": usage,
        "token": Envelope(SealedContentType.SUSPENDED_KEY_TOKEN, _DOMAIN_KEY_ID, outer, sealed).encode().hex(),
        "material": _MATERIAL.hex(),
    }
