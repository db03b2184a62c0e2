"""Generates the vectors of a series in ``spec/ciphertext-blob.md``."""

from keystead.core.tokens.ciphertext_blob import BATCH_BLOB_FORMAT, CiphertextBlob, build_ciphertext_associated_data
from keystead.identifiers import KeyId
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import MessageKey
from tools.sealed_vectors import Vector, derive_bytes, make_damage_vectors, overwrite_bytes

_MATERIAL = derive_bytes("series material", 32)
_NONCE = derive_bytes("series nonce", 16)
_KEY = KeyId("0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0")
_VERSION = 3
_MIN_SEALED_BYTES = 2 + 16 + 4 + 16 + 2 + 48
_NUMBER_OFFSET = 38


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    good = _make_vector("ok", 1, b"sixteen and more bytes", {"purpose": "example"})
    blob = bytes.fromhex(good["blob"])
    parts = {
        "kind and id of the key": 2,
        "version of the key": 21,
        "nonce": 22,
        "number": 39,
        "ciphertext": 42,
        "tag": -33,
        "commitment": -1,
    }
    alone = b"\x01" + blob[1:_NUMBER_OFFSET] + blob[_NUMBER_OFFSET + 2 :]
    return [
        *make_damage_vectors(good, "blob", _MIN_SEALED_BYTES, parts),
        _make_vector("ok: the first one, nothing, without encryption context", 0, b"", {}),
        _make_vector("ok: the last one that there can be", 2**16 - 1, b"plaintext", {}),
        good | {"name": "without its encryption context", "outcome": "SealError", "encryption_context": {}},
        good | {"name": "as if it were in no series", "outcome": "SealError", "blob": alone.hex()},
        good
        | {"name": "version 0 of the key", "outcome": "FormatError", "blob": overwrite_bytes(blob, 18, bytes(4)).hex()},
    ]


def _make_vector(name: str, number: int, plaintext: bytes, context: dict[str, str]) -> Vector:
    bound = build_ciphertext_associated_data(_KEY, _VERSION, context, BATCH_BLOB_FORMAT)
    sealed = MessageKey(_MATERIAL, DomainSeparationLabel.CIPHERTEXT_SERIES, _NONCE).seal(plaintext, bound, number)
    return {
        "name": name,
        "outcome": "ok",
        "material": _MATERIAL.hex(),
        "encryption_context": context,
        "blob": CiphertextBlob(_KEY, _VERSION, _NONCE, sealed, number).encode().hex(),
        "key_id": _KEY,
        "version": _VERSION,
        "plaintext": plaintext.hex(),
    }
