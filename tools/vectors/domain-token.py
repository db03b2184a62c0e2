"""Generates the vectors of ``spec/domain-token.md`` from a real token for version 1 of a domain with two modules."""

import json
from pathlib import Path
from typing import Any

import cbor2

from tools.sealed_vectors import Vector, compute_edits, flip_bit

_FIXTURE = json.loads((Path(__file__).parent.parent / "domain_fixture.json").read_text())
_TOKEN = bytes.fromhex(_FIXTURE["token"])
_PURPOSE, _VERSION, _BODY, _MAC, _SIGNATURE = cbor2.loads(_TOKEN)
_MODULES = _FIXTURE["modules"]
_OTHER_KEY = "module-1 with another sealing key"
_ED25519_OFFSET = 10
_MLDSA65_OFFSET = 100


def generate() -> dict[str, Any]:
    """Return the domain, and a vector for each valid or invalid case.

    A vector describes its token as edits of the real one.
    """
    return {
        "now": _FIXTURE["now"],
        "genesis": _FIXTURE["genesis"],
        "token": _FIXTURE["token"],
        "promises": _FIXTURE["promises"],
        "modules": _MODULES | {_OTHER_KEY: _MODULES["module-1"] | {"sealing": _MODULES["module-3"]["sealing"]}},
        "domain_keys": _FIXTURE["domain_keys"],
        "vectors": [
            _make_vector("ok: the first member opens it", "ok", _TOKEN),
            _make_vector("ok: the second member opens it", "ok", _TOKEN, "module-2"),
            _make_vector("foreign package: no member opens it", "NotAMember", _TOKEN, "module-3"),
            _make_vector("other key: the member's package is not sealed to it", "SealError", _TOKEN, _OTHER_KEY),
            _make_vector("empty", "FormatError", b""),
            _make_vector("truncated", "FormatError", _TOKEN[:-1]),
            _make_vector("truncated to half", "FormatError", _TOKEN[: len(_TOKEN) // 2]),
            _make_vector("trailing byte", "FormatError", _TOKEN + b"\x00"),
            _make_vector("other purpose", "FormatError", _encode_token(purpose="keystead genesis")),
            _make_vector("next version", "FormatError", _encode_token(version=2)),
            _make_vector("body truncated", "FormatError", _encode_token(body=_BODY[:-1])),
            _make_vector("MAC truncated", "FormatError", _encode_token(mac=_MAC[:-1])),
            _make_vector("flipped bit in the MAC", "SignatureError", _encode_token(mac=flip_bit(_MAC, 0))),
            _make_vector("flipped bit in a package", "SignatureError", _encode_token(body=flip_bit(_BODY, -1))),
            _make_vector(
                "flipped bit in the Ed25519 signature",
                "SignatureError",
                _replace_signature(flip_bit(_SIGNATURE, _ED25519_OFFSET)),
            ),
            _make_vector(
                "flipped bit in the ML-DSA-65 signature",
                "SignatureError",
                _replace_signature(flip_bit(_SIGNATURE, _MLDSA65_OFFSET)),
            ),
            _make_vector("without the ML-DSA-65 signature", "SignatureError", _replace_signature(_SIGNATURE[:64])),
            _make_vector("the token of version 2", "WrongVersion", bytes.fromhex(_FIXTURE["next_token"])),
            _make_vector(
                "the token of another domain", "WrongDomain", bytes.fromhex(_FIXTURE["token_of_another_domain"])
            ),
        ],
    }


def _encode_token(
    purpose: str = _PURPOSE,
    version: int = _VERSION,
    body: bytes = _BODY,
    mac: bytes = _MAC,
    signature: bytes = _SIGNATURE,
) -> bytes:
    return cbor2.dumps([purpose, version, body, mac, signature], canonical=True)


def _replace_signature(signature: bytes) -> bytes:
    return _encode_token(signature=signature)


def _make_vector(name: str, outcome: str, token: bytes, recipient: str = "module-1") -> Vector:
    return {"name": name, "outcome": outcome, "recipient": recipient, "edits": compute_edits(_TOKEN, token)}
