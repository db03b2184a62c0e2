"""Generates the vectors of ``spec/shredding.md``, section 6, from one real receipt."""

import json
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from keystead.core.keys.receipt import RECEIPT_BODY_CODEC, RECEIPT_CODEC, KeyShreddingReceipt
from tools.sealed_vectors import Vector, compute_edits, flip_bit

_FIXTURE = json.loads((Path(__file__).parent.parent / "receipt_fixture.json").read_text())
_RECEIPT = bytes.fromhex(_FIXTURE["receipt"])
_DECODED = RECEIPT_CODEC.decode(_RECEIPT)
_BODY = RECEIPT_BODY_CODEC.decode(_DECODED.body)


def generate() -> dict[str, Any]:
    """Return the domain's documents, and a vector for each valid or invalid case."""
    return {
        "genesis": _FIXTURE["genesis"],
        "tokens": _FIXTURE["tokens"],
        "receipt": _FIXTURE["receipt"],
        "vectors": [
            _make_vector("ok", "ok", _RECEIPT),
            _make_vector("empty", "FormatError", b""),
            _make_vector("truncated", "FormatError", _RECEIPT[:-1]),
            _make_vector("trailing byte", "FormatError", _RECEIPT + b"\x00"),
            _make_vector("flipped bit in a signature", "SignatureError", flip_bit(_RECEIPT, -1)),
            _make_vector(
                "one signature missing", "SignatureError", _replace_fields(signatures=_DECODED.signatures[:1])
            ),
            _make_vector(
                "signatures exchanged", "SignatureError", _replace_fields(signatures=_DECODED.signatures[::-1])
            ),
            _make_vector(
                "other key", "SignatureError", _replace_body_fields(key_id="12345678-1234-1234-1234-123456789012")
            ),
            _make_vector("other time", "SignatureError", _replace_body_fields(marked=_BODY.marked + 1)),
            _make_vector("a region given up", "SignatureError", _replace_body_fields(given_up="us-west-2")),
            _make_vector("other domain", "ReceiptRefused", _replace_body_fields(domain=bytes(32))),
            _make_vector(
                "other version of the domain", "ReceiptRefused", _replace_body_fields(version=_BODY.version + 1)
            ),
            _make_vector("no material", "ReceiptRefused", _replace_body_fields(materials=())),
            _make_vector("a holder left out", "ReceiptRefused", _replace_body_fields(holders=_BODY.holders[1:])),
        ],
    }


def _replace_fields(**changed: Any) -> bytes:  # noqa: ANN401, fields of Receipt by name
    return RECEIPT_CODEC.encode(replace(_DECODED, **changed))


def _replace_body_fields(**changed: Any) -> bytes:  # noqa: ANN401, fields of ShreddingReceiptBody by name
    return RECEIPT_CODEC.encode(
        KeyShreddingReceipt(RECEIPT_BODY_CODEC.encode(replace(_BODY, **changed)), _DECODED.signatures)
    )


def _make_vector(name: str, outcome: str, receipt: bytes) -> Vector:
    return {"name": name, "outcome": outcome, "edits": compute_edits(_RECEIPT, receipt)}
