"""The vectors of ``spec/attested-recipients.md``."""

import json
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey
from cryptography.hazmat.primitives.serialization import load_der_private_key

from keystead.errors import Refusal
from keystead.primitives.certificates import load_root_certificates
from keystead.primitives.randomness import SystemRandomness
from keystead.services.security_module.attestation import AttestationVerifier
from tests.simulators.attestation import Platform

VECTORS: dict[str, Any] = json.loads((Path(__file__).parents[2] / "spec/vectors/attested-recipients.json").read_text())
ATTESTATION = AttestationVerifier(load_root_certificates(VECTORS["root"].encode()), SystemRandomness())


@pytest.mark.parametrize("vector", VECTORS["vectors"], ids=lambda vector: vector["name"])
def test_each_document_has_its_outcome(vector: dict[str, Any]) -> None:
    """Only documents with a valid chain to the root are accepted."""
    document = bytes.fromhex(VECTORS["document"])
    for position, taken, put in vector["edits"]:
        document = document[:position] + bytes.fromhex(put) + document[position + taken :]
    outcome = "ok"
    try:
        ATTESTATION.verify_document(document, vector["now"])
    except Refusal as refusal:
        outcome = type(refusal).__name__
    assert outcome == vector["outcome"]


def test_the_envelope_decrypts_to_the_plaintext() -> None:
    """With the environment's key."""
    key = load_der_private_key(bytes.fromhex(VECTORS["private_key"]), None)
    assert isinstance(key, RSAPrivateKey)
    opened = Platform(environment=key).decrypt_envelope(bytes.fromhex(VECTORS["enveloped"]))
    assert opened == bytes.fromhex(VECTORS["plaintext"])
