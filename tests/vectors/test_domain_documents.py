"""The vectors for genesis, change requests and domain tokens."""

import json
from pathlib import Path
from typing import Any

import pytest

from keystead.core.domain import change_request, genesis, succession
from keystead.core.domain.promise import require_promises_to_install_domain_token
from keystead.core.domain.state import RootSlotKind
from keystead.errors import Refusal
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.secret import Secret
from keystead.primitives.signatures import IdentityKey
from keystead.services.security_module.membership.tokens import decrypt_domain_keys
from keystead.services.security_module.state.store import ModuleIdentity

Vector = dict[str, Any]
VECTOR_DIRECTORY = Path(__file__).parents[2] / "spec" / "vectors"
REQUESTS: Vector = json.loads((VECTOR_DIRECTORY / "change-request.json").read_text())
TOKENS: Vector = json.loads((VECTOR_DIRECTORY / "domain-token.json").read_text())
GENESES: Vector = json.loads((VECTOR_DIRECTORY / "genesis.json").read_text())


def get_vector_name(vector: Vector) -> str:
    """Return the name of a vector."""
    name: str = vector["name"]
    return name


@pytest.mark.parametrize("vector", GENESES["vectors"], ids=get_vector_name)
def test_each_genesis_has_its_outcome(vector: Vector) -> None:
    """A genesis signed by all operators and members is accepted, any other refused with the vector's error."""
    outcome = "ok"
    try:
        genesis.verify_genesis_document(build_document(GENESES["genesis"], vector))
    except Refusal as refusal:
        outcome = type(refusal).__name__
    assert outcome == vector["outcome"]


@pytest.mark.parametrize("vector", REQUESTS["vectors"], ids=get_vector_name)
def test_each_change_request_has_its_outcome(vector: Vector) -> None:
    """A request signed by a quorum for this state is approved, any other refused."""
    body = bytes.fromhex(REQUESTS["genesis_body"])
    outcome = "ok"
    try:
        approved = change_request.APPROVED_REQUEST_CODEC.decode(bytes.fromhex(vector["approved"]))
        state = genesis.build_initial_state(body)
        succession.verify_change_request(state, state.domain, approved, REQUESTS["now"])
    except Refusal as refusal:
        outcome = type(refusal).__name__
    assert outcome == vector["outcome"]


@pytest.mark.parametrize("vector", TOKENS["vectors"], ids=get_vector_name)
def test_each_domain_token_has_its_outcome(vector: Vector) -> None:
    """A member finds the domain keys in its package; any other token or recipient is refused."""
    token = build_document(TOKENS["token"], vector)
    outcome = "ok"
    try:
        state = genesis.verify_genesis_document(bytes.fromhex(TOKENS["genesis"]))
        successor = succession.verify_next_domain_token(state, state.domain, token, TOKENS["now"])
        recipient = make_module(vector["recipient"])
        opened = decrypt_domain_keys(successor, recipient.id, recipient.sealing)
        assert {key.hex(): secret.view.hex() for key, secret in opened.items()} == TOKENS["domain_keys"]
    except Refusal as refusal:
        outcome = type(refusal).__name__
    assert outcome == vector["outcome"]


def test_the_promises_of_the_vectors_suffice() -> None:
    """Both members have promised the token."""
    state = genesis.verify_genesis_document(bytes.fromhex(TOKENS["genesis"]))
    successor = succession.verify_next_domain_token(state, state.domain, bytes.fromhex(TOKENS["token"]), TOKENS["now"])
    promises = map(bytes.fromhex, TOKENS["promises"].values())
    require_promises_to_install_domain_token(state, state.domain, successor, promises)


def build_document(base: str, vector: Vector) -> bytes:
    """Return the document of a vector."""
    document = bytes.fromhex(base)
    for position, taken, put in vector["edits"]:
        document = document[:position] + bytes.fromhex(put) + document[position + taken :]
    return document


def make_module(name: str) -> ModuleIdentity:
    """Return a module of the vectors, with its private keys."""
    secrets = TOKENS["modules"][name]
    return ModuleIdentity(
        signing=IdentityKey.from_secret(Secret.from_buffer(bytearray.fromhex(secrets["signing"]))),
        sealing=RecipientKey.from_secret(Secret.from_buffer(bytearray.fromhex(secrets["sealing"]))),
        slot=RootSlotKind.FILE,
    )
