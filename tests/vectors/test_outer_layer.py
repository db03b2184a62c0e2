"""The vectors of ``spec/ciphertext-blob.md``, section 4."""

import json
from pathlib import Path
from typing import Any

import pytest

from keystead.core.tokens.ciphertext_blob import CiphertextFromKeyStore, KeyStoreCiphertextBlob, decode_any_blob
from keystead.errors import FormatError

VECTORS: list[dict[str, Any]] = json.loads(
    (Path(__file__).parents[2] / "spec" / "vectors" / "outer-layer.json").read_text()
)


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: vector["name"])
def test_each_vector_has_its_outcome(vector: dict[str, Any]) -> None:
    """It is decoded and encodes to the same bytes, or it is refused."""
    encoded = bytes.fromhex(vector["blob"])
    try:
        blob = decode_any_blob(encoded)
        layer = CiphertextFromKeyStore.decode(blob.layer) if isinstance(blob, KeyStoreCiphertextBlob) else None
    except FormatError:
        layer = None
    if vector["outcome"] == "FormatError":
        assert layer is None
    else:
        assert layer is not None
        assert KeyStoreCiphertextBlob(blob.key_id, blob.version, layer.encode()).encode() == encoded
