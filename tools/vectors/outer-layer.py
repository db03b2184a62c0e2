"""Generates the vectors of ``spec/ciphertext-blob.md``, section 4."""

from typing import Any

from keystead.core.tokens.ciphertext_blob import CiphertextFromKeyStore, KeyStoreCiphertextBlob
from keystead.identifiers import KeyId

Vector = dict[str, Any]
_KEY = KeyId("1234abcd-12ab-34cd-56ef-1234567890ab")
_PARTS = {"vector": bytes(range(12)), "tag": bytes(range(16)), "ciphertext": bytes(range(86))}


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    layer = CiphertextFromKeyStore(**_PARTS).encode()
    about = CiphertextFromKeyStore(**_PARTS, metadata=bytes(range(20))).encode()
    blob = KeyStoreCiphertextBlob(_KEY, 1, layer).encode()
    return [
        _make_vector("ok", "ok", blob),
        _make_vector("ok: metadata of 20 bytes", "ok", KeyStoreCiphertextBlob(_KEY, 1, about).encode()),
        _make_vector("other format", "FormatError", b"\x03" + blob[1:]),
        _make_vector("unknown kind of key id", "FormatError", blob[:1] + b"\x02" + blob[2:]),
        _make_vector("version 0", "FormatError", KeyStoreCiphertextBlob(_KEY, 0, layer).encode()),
        _make_vector(
            "a vector of 13 bytes", "FormatError", KeyStoreCiphertextBlob(_KEY, 1, b"\x0d" + layer[1:]).encode()
        ),
        _make_vector(
            "a vector that goes beyond the end",
            "FormatError",
            KeyStoreCiphertextBlob(_KEY, 1, b"\xff" + layer[1:]).encode(),
        ),
        _make_vector(
            "metadata of 21 bytes",
            "FormatError",
            KeyStoreCiphertextBlob(_KEY, 1, layer[:13] + b"\x15" + layer[14:]).encode(),
        ),
        _make_vector("empty", "FormatError", b""),
        _make_vector("nothing but a key", "FormatError", blob[:22]),
    ]


def _make_vector(name: str, outcome: str, blob: bytes) -> Vector:
    return {"name": name, "outcome": outcome, "blob": blob.hex()}
