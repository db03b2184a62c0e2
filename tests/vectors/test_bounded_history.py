"""The vectors of ``spec/bounded-history.md``."""

import json
from pathlib import Path

import pytest

from keystead.core.keys.receipt import verify_receipt
from keystead.errors import Refusal
from keystead.persistence.domain.domain_directory import DomainDirectory
from tests.simulators.bounded_domain import make_disk

VECTORS = json.loads((Path(__file__).parents[2] / "spec/vectors/bounded-history.json").read_text())


@pytest.mark.parametrize("vector", VECTORS["vectors"], ids=lambda vector: vector["name"])
def test_each_directory_has_its_outcome(vector):
    files = {name: bytes.fromhex(file) for name, file in VECTORS["files"].items() if name not in vector["without"]}
    outcome = "ok"
    try:
        directory = DomainDirectory(make_disk(files), bytes.fromhex(VECTORS["domain"]))
        states = {token.hash: token.state for _, token in directory.iter_verified_tokens()}
        verify_receipt(bytes.fromhex(VECTORS["receipt"]), states)
    except Refusal as refusal:
        outcome = type(refusal).__name__
    assert outcome == vector["outcome"]
