"""The vectors of ``spec/proof.md``."""

import json
from pathlib import Path
from typing import Any

import pytest

from keystead.core.protocols.proof import verify_proof
from keystead.errors import Refusal
from keystead.identifiers import OperatorId
from keystead.primitives.digest import Mac

VECTORS: list[dict[str, Any]] = json.loads(
    (Path(__file__).parent.parent.parent / "spec" / "vectors" / "proof.json").read_text()
)


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: vector["name"])
def test_each_vector_has_its_outcome(vector: dict[str, Any]) -> None:
    """The verifier accepts it, or refuses it with the vector's error."""
    assert compute_outcome(vector) == vector["outcome"]


def compute_outcome(vector: dict[str, Any]) -> str:
    """Return ``ok`` or the name of the error."""
    try:
        verify_proof(
            Mac(bytes.fromhex(vector["proof_key"])),
            bytes.fromhex(vector["proof"]),
            OperatorId(bytes.fromhex(vector["audience"])),
            vector["body"].encode(),
            vector["now"],
        )
    except Refusal as refusal:
        return type(refusal).__name__
    return "ok"
