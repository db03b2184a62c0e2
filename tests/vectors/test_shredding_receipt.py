"""The vectors of ``spec/shredding.md``."""

import json
from pathlib import Path
from typing import Any

import pytest

from keystead.core.keys.receipt import verify_receipt
from keystead.errors import Refusal
from tests.simulators.shredded_key import verify_domain_states

VECTORS: dict[str, Any] = json.loads((Path(__file__).parents[2] / "spec/vectors/shredding-receipt.json").read_text())


@pytest.mark.parametrize("vector", VECTORS["vectors"], ids=lambda vector: vector["name"])
def test_each_receipt_has_its_outcome(vector: dict[str, Any]) -> None:
    """A receipt is accepted only if every member signed it and the domain's documents confirm it."""
    receipt = bytes.fromhex(VECTORS["receipt"])
    for position, taken, put in vector["edits"]:
        receipt = receipt[:position] + bytes.fromhex(put) + receipt[position + taken :]
    states = verify_domain_states(
        bytes.fromhex(VECTORS["genesis"]), [bytes.fromhex(token) for token in VECTORS["tokens"]]
    )
    outcome = "ok"
    try:
        verify_receipt(receipt, states)
    except Refusal as refusal:
        outcome = type(refusal).__name__
    assert outcome == vector["outcome"]
