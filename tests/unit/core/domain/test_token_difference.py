"""Tests for difference tokens."""

import msgspec
import pytest

from keystead.core.domain.change_request import AddDomainKey, AddMember, DomainChange, RemoveMember, RetireDomainKey
from keystead.core.domain.quorum import QuorumRules
from keystead.core.domain.token_difference import TOKEN_DELTA_CODEC, encode_token_delta, rebuild_token
from keystead.errors import FormatError, Refusal, SignatureError, StateMismatch, WrongPredecessor
from tests.simulators.parties import Parties, make_domain_member, make_module_identity, make_person, make_quorum_rule

ADA = make_person("ada")


@pytest.fixture(scope="module")
def template_parties() -> Parties:
    """Create a domain with eight modules and two domain keys."""
    parties = Parties([ADA], [f"module-{number}" for number in range(1, 9)], QuorumRules(make_quorum_rule(1, ADA)))
    for _ in range(2):
        parties.advance_to(parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), ADA))
    return parties


@pytest.fixture
def parties(template_parties: Parties) -> Parties:
    """Return a fresh copy of the domain."""
    return template_parties.copy()


def make_token_for_change(parties: Parties, change: DomainChange) -> bytes:
    """Return the token of a change."""
    return parties.approve_and_issue_token(parties.make_change_request(change), ADA)


@pytest.mark.parametrize("what", ["add a key", "retire a key", "add a member", "remove a member"])
def test_a_token_is_rebuilt_exactly_from_its_delta(parties: Parties, what: str) -> None:
    """The difference is much shorter, and the result is identical to the token."""
    changes: dict[str, DomainChange] = {
        "add a key": AddDomainKey(),
        "retire a key": RetireDomainKey(parties.state.domain_keys[0].id),
        "add a member": AddMember(make_domain_member("module-9")),
        "remove a member": RemoveMember(make_module_identity("module-8").id),
    }
    token = make_token_for_change(parties, changes[what])
    sent = encode_token_delta(parties.verify_successor(token))
    assert len(sent) < len(token) * 2 // 3
    assert rebuild_token(parties.state, parties.hash, sent) == token
    assert rebuild_token(parties.state, parties.hash, token) == token


def test_a_delta_from_another_state_is_rejected(parties: Parties) -> None:
    """It names the token on which it is based."""
    sent = encode_token_delta(parties.verify_successor(make_token_for_change(parties, AddDomainKey())))
    parties.advance_to(make_token_for_change(parties, AddDomainKey()))
    with pytest.raises(WrongPredecessor):
        rebuild_token(parties.state, parties.hash, sent)


def test_an_altered_delta_does_not_yield_a_valid_token(parties: Parties) -> None:
    """The rebuilt token is verified like any other."""
    sent = encode_token_delta(parties.verify_successor(make_token_for_change(parties, AddDomainKey())))
    given = TOKEN_DELTA_CODEC.decode(sent)
    for changed in (
        msgspec.structs.replace(given, commitment=bytes(32)),
        msgspec.structs.replace(given, packages=given.packages[::-1]),
        msgspec.structs.replace(given, mac=bytes(32)),
        msgspec.structs.replace(given, issuer=make_module_identity("module-2").id),
    ):
        with pytest.raises(SignatureError):
            parties.verify_successor(rebuild_token(parties.state, parties.hash, TOKEN_DELTA_CODEC.encode(changed)))
    for position in range(0, len(sent), 61):
        flipped = bytearray(sent)
        flipped[position] ^= 1
        with pytest.raises(Refusal):
            parties.verify_successor(rebuild_token(parties.state, parties.hash, bytes(flipped)))


def test_an_invalid_delta_is_rejected(parties: Parties) -> None:
    """Either its request does not apply, or the rest is malformed."""
    sent = encode_token_delta(
        parties.verify_successor(make_token_for_change(parties, AddMember(make_domain_member("module-9"))))
    )
    with pytest.raises(StateMismatch):
        rebuild_token(
            msgspec.structs.replace(parties.state, members=(make_domain_member("module-9"),)), parties.hash, sent
        )
    for wrong in (sent[:-1], sent + b"\x00"):
        with pytest.raises(FormatError):
            rebuild_token(parties.state, parties.hash, wrong)
