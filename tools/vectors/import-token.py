"""Generates the vectors of ``spec/imported-material.md``, section 2."""

from keystead.core.tokens.envelope import Envelope, SealedContentType
from keystead.core.tokens.import_token import KeyImportParameters, build_import_associated_data, encode_content
from keystead.identifiers import AccountId, DomainKeyId, KeyId, Region
from keystead.primitives.sealing import seal
from tools.sealed_vectors import Vector, derive_bytes, make_damage_vectors, overwrite_bytes

_DOMAIN_KEY = derive_bytes("import token domain key", 32)
_DOMAIN_KEY_ID = DomainKeyId(derive_bytes("import token domain key id", 16))
_PRIVATE_KEY = derive_bytes("wrapping key", 64)
_CLAIMS = KeyImportParameters("RSA_3072", "RSAES_OAEP_SHA_256", 1_790_086_400_000)
_KEY = ("111122223333", "eu-central-1", "1234abcd-12ab-34cd-56ef-1234567890ab")
_MIN_SEALED_BYTES = 2 + 16 + 16 + 48


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    packed = bytes(encode_content(_CLAIMS, _PRIVATE_KEY))
    good = _make_vector("ok", packed)
    token = bytes.fromhex(good["token"])
    claims = packed[2 : -len(_PRIVATE_KEY)]
    parts = {"id of the domain key": 2, "nonce": 18, "claims": 40, "private key": 100, "tag": -33, "commitment": -1}
    other = {
        "domain key": {"domain_key": derive_bytes("other", 32).hex()},
        "account": {"account": "444455556666"},
        "region": {"region": "eu-central-2"},
        "key": {"key_id": "1234abcd-12ab-34cd-56ef-1234567890ac"},
    }
    return [
        *make_damage_vectors(good, "token", _MIN_SEALED_BYTES, parts),
        *(good | {"name": f"other {what}", "outcome": "SealError"} | members for what, members in other.items()),
        good
        | {
            "name": "relabelled as a key token",
            "outcome": "FormatError",
            "token": overwrite_bytes(token, 1, b"\x02").hex(),
        },
        _make_vector("no private key", packed[: -len(_PRIVATE_KEY)], "FormatError"),
        _make_vector("length of the claims beyond the end", b"\xff\xff" + packed[2:], "FormatError"),
        _make_vector("a byte after the claims", _pack_claims(claims + b"\x00"), "FormatError"),
        _make_vector("claims with an element more", _pack_claims(b"\x94" + claims[1:] + b"\x00"), "FormatError"),
        _make_vector(
            "an algorithm that is not offered", _pack_claims(claims.replace(b"SHA_256", b"SHA_512")), "FormatError"
        ),
        _make_vector(
            "a spec that is not offered", _pack_claims(claims.replace(b"RSA_3072", b"RSA_1024")), "FormatError"
        ),
        _make_vector("never valid", _pack_claims(claims[:-9] + b"\x00"), "FormatError"),
    ]


def _pack_claims(claims: bytes) -> bytes:
    return len(claims).to_bytes(2, "big") + claims + _PRIVATE_KEY


def _make_vector(name: str, packed: bytes, outcome: str = "ok") -> Vector:
    account, region, key_id = _KEY
    nonce = derive_bytes("import token nonce", 16)
    bound = build_import_associated_data(AccountId(account), Region(region), KeyId(key_id))
    aad = Envelope(SealedContentType.IMPORT_TOKEN, _DOMAIN_KEY_ID, nonce, b"").build_aad(bound)
    sealed = seal(_DOMAIN_KEY, SealedContentType.IMPORT_TOKEN.label, nonce, packed, aad)
    return {
        "name": name,
        "outcome": outcome,
        "domain_key": _DOMAIN_KEY.hex(),
        "domain_key_id": _DOMAIN_KEY_ID.hex(),
        "account": account,
        "region": region,
        "key_id": key_id,
        "token": Envelope(SealedContentType.IMPORT_TOKEN, _DOMAIN_KEY_ID, nonce, sealed).encode().hex(),
        "spec": _CLAIMS.spec,
        "algorithm": _CLAIMS.algorithm,
        "expires": _CLAIMS.expires,
        "private_key": _PRIVATE_KEY.hex(),
    }
