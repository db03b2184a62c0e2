"""Generates the vectors of ``spec/operator-key-token.md``."""

from keystead.core.tokens.envelope import Envelope, SealedContentType
from keystead.identifiers import DomainId, DomainKeyId, OperatorId
from keystead.primitives.sealing import seal
from keystead.services.security_module.requests.sessions import (
    SessionTokenClaims,
    build_associated_data,
    encode_session_token_plaintext,
)
from tools.sealed_vectors import Vector, derive_bytes, make_damage_vectors, overwrite_bytes

_DOMAIN_KEY = derive_bytes("operator key token domain key", 32)
_DOMAIN_KEY_ID = DomainKeyId(derive_bytes("operator key token domain key id", 16))
_DOMAIN = DomainId(derive_bytes("operator key token domain", 32))
_SESSION_KEY = derive_bytes("session key", 32)
_CLAIMS = SessionTokenClaims(OperatorId(derive_bytes("operator", 16)), 1_790_000_000_000, 1_790_000_600_000)
_MIN_SEALED_BYTES = 2 + 16 + 16 + 48


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    packed = bytes(encode_session_token_plaintext(_SESSION_KEY, _CLAIMS))
    good = _make_vector("ok", packed)
    token = bytes.fromhex(good["token"])
    parts = {"id of the domain key": 2, "nonce": 18, "session key": 40, "claims": 70, "tag": -33, "commitment": -1}
    return [
        *make_damage_vectors(good, "token", _MIN_SEALED_BYTES, parts),
        good | {"name": "other domain key", "outcome": "SealError", "domain_key": derive_bytes("other", 32).hex()},
        good | {"name": "other domain", "outcome": "SealError", "domain": bytes(32).hex()},
        good
        | {
            "name": "relabelled as a key token",
            "outcome": "FormatError",
            "token": overwrite_bytes(token, 1, b"\x02").hex(),
        },
        _make_vector("no claims", packed[:32], "FormatError"),
        _make_vector("claims truncated", packed[:-1], "FormatError"),
        _make_vector("a byte after the claims", packed + b"\x00", "FormatError"),
        _make_vector("claims with an element more", _SESSION_KEY + b"\x94" + packed[33:] + b"\x00", "FormatError"),
        _make_vector("claims with a shorter operator id", _SESSION_KEY + b"\x93\xc4\x01\x00\x00\x00", "FormatError"),
    ]


def _make_vector(name: str, packed: bytes, outcome: str = "ok") -> Vector:
    nonce = derive_bytes("operator key token nonce", 16)
    aad = Envelope(SealedContentType.OPERATOR_KEY_TOKEN, _DOMAIN_KEY_ID, nonce, b"").build_aad(
        build_associated_data(_DOMAIN)
    )
    sealed = seal(_DOMAIN_KEY, SealedContentType.OPERATOR_KEY_TOKEN.label, nonce, packed, aad)
    return {
        "name": name,
        "outcome": outcome,
        "domain_key": _DOMAIN_KEY.hex(),
        "domain_key_id": _DOMAIN_KEY_ID.hex(),
        "domain": _DOMAIN.hex(),
        "token": Envelope(SealedContentType.OPERATOR_KEY_TOKEN, _DOMAIN_KEY_ID, nonce, sealed).encode().hex(),
        "session_key": _SESSION_KEY.hex(),
        "operator": _CLAIMS.operator.hex(),
        "issued": _CLAIMS.issued,
        "expires": _CLAIMS.expires,
    }
