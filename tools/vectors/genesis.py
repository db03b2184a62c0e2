"""Generates the vectors of ``spec/genesis.md`` from one real genesis."""

import json
from pathlib import Path
from typing import Any

import cbor2

from tools.sealed_vectors import Vector, compute_edits, flip_bit

_FIXTURE = json.loads((Path(__file__).parent.parent / "domain_fixture.json").read_text())
_GENESIS = bytes.fromhex(_FIXTURE["genesis"])
_PURPOSE, _VERSION, _BODY, _OPERATORS, _MEMBERS = cbor2.loads(_GENESIS)


def generate() -> dict[str, Any]:
    """Return the genesis, and a vector for each valid or invalid case, as edits of it."""
    (operator, signature), (first, second) = _OPERATORS[0], _MEMBERS
    vectors = [
        _make_vector("ok", "ok", _GENESIS),
        _make_vector("empty", "FormatError", b""),
        _make_vector("truncated", "FormatError", _GENESIS[:-1]),
        _make_vector("trailing byte", "FormatError", _GENESIS + b"\x00"),
        _make_vector("next version", "FormatError", _encode_genesis(version=2)),
        _make_vector("other purpose", "FormatError", _encode_genesis(purpose="keystead domain token")),
        _make_vector("version 2 of the body", "FormatError", _encode_genesis(body=_replace_body_field(1, 2))),
        _make_vector("no members", "FormatError", _encode_genesis(body=_replace_body_field(4, []))),
        _make_vector(
            "members out of order",
            "FormatError",
            _encode_genesis(body=_replace_body_field(4, cbor2.loads(_BODY)[4][::-1])),
        ),
        _make_vector(
            "a rule that needs two of one", "UnsatisfiableRule", _encode_genesis(body=_replace_quorum_count(2))
        ),
        _make_vector(
            "flipped bit in the nonce", "SignatureError", _encode_genesis(body=_replace_body_field(2, bytes(32)))
        ),
        _make_vector("no operator signed", "SignatureError", _encode_genesis(operators=[])),
        _make_vector(
            "the operator's signature is edited",
            "SignatureError",
            _encode_genesis(operators=[[operator, flip_bit(signature, -1)]]),
        ),
        _make_vector("a member did not sign", "SignatureError", _encode_genesis(members=[first])),
        _make_vector("a member signed twice", "SignatureError", _encode_genesis(members=[first, first])),
        _make_vector(
            "members' signatures exchanged",
            "SignatureError",
            _encode_genesis(members=[[first[0], second[1]], [second[0], first[1]]]),
        ),
    ]
    return {"genesis": _FIXTURE["genesis"], "vectors": vectors}


def _encode_genesis(
    purpose: str = _PURPOSE,
    version: int = _VERSION,
    body: bytes = _BODY,
    operators: list[Any] = _OPERATORS,
    members: list[Any] = _MEMBERS,
) -> bytes:
    return cbor2.dumps([purpose, version, body, operators, members], canonical=True)


def _replace_body_field(index: int, value: object) -> bytes:
    plain = cbor2.loads(_BODY)
    plain[index] = value
    return cbor2.dumps(plain, canonical=True)


def _replace_quorum_count(count: int) -> bytes:
    plain = cbor2.loads(_BODY)
    plain[6][0][1] = count
    return cbor2.dumps(plain, canonical=True)


def _make_vector(name: str, outcome: str, genesis: bytes) -> Vector:
    return {"name": name, "outcome": outcome, "edits": compute_edits(_GENESIS, genesis)}
