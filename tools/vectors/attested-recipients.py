"""Generates the vectors of ``spec/attested-recipients.md`` from one real document and one envelope."""

import json
from pathlib import Path
from typing import Any

from tools.sealed_vectors import Vector, compute_edits, flip_bit

_FIXTURE = json.loads((Path(__file__).parent.parent / "attestation_fixture.json").read_text())
_DOCUMENT = bytes.fromhex(_FIXTURE["document"])
_NOW = _FIXTURE["now"]
_FIVE_MINUTES_MS = 300_000


def generate() -> dict[str, Any]:
    """Return root, document and envelope, and a vector for each valid or invalid case."""
    return {
        **_FIXTURE,
        "vectors": [
            _make_vector("ok", "ok", _DOCUMENT),
            _make_vector("five minutes old", "ok", _DOCUMENT, _FIVE_MINUTES_MS),
            _make_vector("older", "SignatureError", _DOCUMENT, _FIVE_MINUTES_MS + 1),
            _make_vector("of the future", "SignatureError", _DOCUMENT, -_FIVE_MINUTES_MS - 1),
            _make_vector("empty", "FormatError", b""),
            _make_vector("truncated", "FormatError", _DOCUMENT[:-1]),
            _make_vector("trailing byte", "FormatError", _DOCUMENT + b"\x00"),
            _make_vector("tagged", "FormatError", b"\xd2" + _DOCUMENT),
            _make_vector("other algorithm", "FormatError", _replace_once(b"\xa1\x01\x38\x22", b"\xa1\x01\x38\x23")),
            _make_vector("other digest", "FormatError", _replace_once(b"SHA384", b"SHA512")),
            _make_vector("unknown member", "FormatError", _replace_once(b"module_id", b"module_ID")),
            _make_vector("other measurement", "SignatureError", _replace_once(bytes(range(48)), bytes(range(1, 49)))),
            _make_vector("flipped bit in the signature", "SignatureError", flip_bit(_DOCUMENT, -1)),
        ],
    }


def _replace_once(old: bytes, new: bytes) -> bytes:
    assert _DOCUMENT.count(old) == 1  # noqa: S101 - the vector would be another
    return _DOCUMENT.replace(old, new)


def _make_vector(name: str, outcome: str, document: bytes, later: int = 0) -> Vector:
    return {"name": name, "outcome": outcome, "now": _NOW + later, "edits": compute_edits(_DOCUMENT, document)}
