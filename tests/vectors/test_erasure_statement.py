"""The vectors of ``spec/erasure-statement.md``. They also keep the words of format 3 from changing."""

import hashlib
import json
from pathlib import Path

import pytest

from keystead.client.receipts import parse_fingerprint
from keystead.core.domain.genesis import verify_genesis_document
from keystead.core.keys.short_statement import verify_statement
from keystead.errors import Refusal

VECTORS = json.loads((Path(__file__).parents[2] / "spec/vectors/erasure-statement.json").read_text())


@pytest.mark.parametrize("vector", VECTORS["vectors"], ids=lambda vector: vector["name"])
def test_each_statement_has_its_outcome(vector):
    content = VECTORS["statement"].encode()
    for position, taken, put in vector["edits"]:
        content = content[:position] + bytes.fromhex(put) + content[position + taken :]
    outcome = "ok"
    try:
        verify_statement(content, [parse_fingerprint(vector["fingerprint"])])
    except Refusal as refusal:
        outcome = type(refusal).__name__
    assert outcome == vector["outcome"]


def test_the_fingerprint_follows_from_the_genesis_as_specified():
    state = verify_genesis_document(bytes.fromhex(VECTORS["genesis"]))
    parts = [state.domain, *(key for member in state.members for key in (member.ed25519, member.mldsa65))]
    hashed = b"keystead/v1/statement-fingerprint\x00" + b"".join(len(part).to_bytes(4) + part for part in parts)
    assert hashlib.sha256(hashed).digest() == parse_fingerprint(VECTORS["fingerprint"])
