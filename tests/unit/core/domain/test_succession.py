"""Tests for the rules by which one domain token may follow another."""

from collections.abc import Callable, Iterator
from itertools import chain, combinations

import msgspec
import pytest

from keystead.core.domain import change_request, domain_token, succession
from keystead.core.domain.change_request import (
    AddDomainKey,
    AddHost,
    AddMember,
    AddOperator,
    ApprovedRequest,
    DomainChange,
    RemoveHost,
    RemoveMember,
    RemoveOperator,
    ReplaceQuorumRules,
)
from keystead.core.domain.changes import apply_change
from keystead.core.domain.domain_token import DomainToken, TokenBody
from keystead.core.domain.offer import Offer
from keystead.core.domain.quorum import QuorumRules, RequestKind, RuleForRequestKind
from keystead.core.domain.state import DEVICE_KEY_BYTES, DomainKeyEntry, Operator, Permission, RootSlotKind
from keystead.errors import (
    FormatError,
    NotAMember,
    NotPermitted,
    QuorumNotMet,
    Refusal,
    RemovedOperator,
    RequestExpired,
    SignatureError,
    StateMismatch,
    UnknownOperator,
    UnsatisfiableRule,
    WrongDomain,
    WrongPredecessor,
    WrongVersion,
)
from keystead.primitives.labels import DomainSeparationLabel
from tests.simulators.parties import (
    FIXED_NOW_MS,
    ONE_HOUR_LATER_MS,
    Parties,
    approve_request,
    make_domain_member,
    make_module_identity,
    make_person,
    make_quorum_rule,
)

PEOPLE = [make_person(name) for name in ("ada", "ben", "cleo", "dan", "eve")]
FRONT_END = make_person("front-end", Permission.SERVE)
STRANGER = make_person("stranger")
LINK = make_person("host-b", Permission.LINK)
CONSTITUTION = make_quorum_rule(3, *PEOPLE)
RULES = QuorumRules(CONSTITUTION, (RuleForRequestKind(RequestKind.ADD_DOMAIN_KEY, make_quorum_rule(2, *PEOPLE)),))
SUBSETS = list(chain.from_iterable(combinations(PEOPLE, size) for size in range(len(PEOPLE) + 1)))

COMMANDS: dict[str, tuple[DomainChange, int]] = {
    "add a domain key": (AddDomainKey(), 2),
    "add a member": (AddMember(make_domain_member("module-3")), 3),
    "remove a member": (RemoveMember(make_module_identity("module-2").id), 3),
    "add a host": (AddHost(make_domain_member("module-3"), (LINK.operator,)), 3),
    "add a host with several modules": (
        AddHost(make_domain_member("module-3"), (LINK.operator,), (make_domain_member("module-4"),)),
        3,
    ),
    "remove a host": (RemoveHost((make_module_identity("module-2").id,), (FRONT_END.operator.id,)), 3),
    "add an operator": (AddOperator(STRANGER.operator), 3),
    "remove an operator": (RemoveOperator(FRONT_END.operator.id), 3),
    "change the rules to those that ask for less": (ReplaceQuorumRules(QuorumRules(make_quorum_rule(2, *PEOPLE))), 3),
    "change the rules to those that ask for more": (ReplaceQuorumRules(QuorumRules(make_quorum_rule(4, *PEOPLE))), 4),
}


@pytest.fixture
def parties() -> Parties:
    """Create a domain with five governing operators, a front end and two modules.

    Most changes need three signatures, a new domain key two.
    """
    return Parties([*PEOPLE, FRONT_END], ["module-1", "module-2"], RULES)


@pytest.mark.parametrize("name", COMMANDS)
@pytest.mark.slow
def test_exactly_the_quorums_can_change_the_domain(parties: Parties, name: str) -> None:
    """The test tries every subset of five signers."""
    change, needed = COMMANDS[name]
    for signers in SUBSETS:
        request = parties.make_change_request(change)
        if len(signers) < needed:
            with pytest.raises(QuorumNotMet):
                parties.approve_and_issue_token(request, *signers)
        else:
            assert parties.verify_successor(parties.approve_and_issue_token(request, *signers)).state.version == 1


def test_a_duplicate_signature_counts_once(parties: Parties) -> None:
    """Three signatures of one operator are one signer."""
    with pytest.raises(QuorumNotMet):
        parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), PEOPLE[0], PEOPLE[0], PEOPLE[0])
    parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), PEOPLE[0], PEOPLE[0], PEOPLE[1])


WRONG_REQUESTS: dict[str, tuple[type[Refusal], Callable[[Parties], ApprovedRequest]]] = {
    "signed by a stranger": (
        UnknownOperator,
        lambda parties: approve_request(parties.make_change_request(AddDomainKey()), *PEOPLE, STRANGER),
    ),
    "signed by an operator that may not govern": (
        NotPermitted,
        lambda parties: approve_request(parties.make_change_request(AddDomainKey()), *PEOPLE, FRONT_END),
    ),
    "expired": (
        RequestExpired,
        lambda parties: approve_request(parties.make_change_request(AddDomainKey(), expires=FIXED_NOW_MS - 1), *PEOPLE),
    ),
    "of another domain": (
        WrongDomain,
        lambda parties: approve_request(parties.make_change_request(AddDomainKey(), domain=bytes(32)), *PEOPLE),
    ),
    "of another predecessor": (
        WrongPredecessor,
        lambda parties: approve_request(parties.make_change_request(AddDomainKey(), predecessor=bytes(32)), *PEOPLE),
    ),
    "with signatures of another request": (
        SignatureError,
        lambda parties: ApprovedRequest(
            parties.make_change_request(AddDomainKey()),
            approve_request(parties.make_change_request(AddDomainKey()), *PEOPLE).signatures,
        ),
    ),
    "with another's signature": (
        SignatureError,
        lambda parties: _swap_signers(approve_request(parties.make_change_request(AddDomainKey()), *PEOPLE)),
    ),
    "without signatures": (QuorumNotMet, lambda parties: approve_request(parties.make_change_request(AddDomainKey()))),
    "no request": (FormatError, lambda _: approve_request(b"no request", *PEOPLE)),
}


def _swap_signers(approved: ApprovedRequest) -> ApprovedRequest:
    first, second, *others = approved.signatures
    swapped = (
        msgspec.structs.replace(first, operator=second.operator),
        msgspec.structs.replace(second, operator=first.operator),
    )
    return msgspec.structs.replace(approved, signatures=(*swapped, *others))


@pytest.mark.parametrize("name", WRONG_REQUESTS)
def test_invalid_requests_are_refused(parties: Parties, name: str) -> None:
    """Each defect raises its own error."""
    error, make = WRONG_REQUESTS[name]
    with pytest.raises(error) as refused:
        succession.verify_change_request(parties.state, parties.hash, make(parties), FIXED_NOW_MS)
    assert type(refused.value) is error


def test_a_request_is_valid_until_it_expires(parties: Parties) -> None:
    """A request is still valid at its expiry time. If all members promised in time, it can be installed later."""
    request = parties.make_change_request(AddDomainKey())
    token = parties.approve_and_issue_token(request, *PEOPLE)
    parties.verify_successor(token, now=ONE_HOUR_LATER_MS)
    with pytest.raises(RequestExpired):
        parties.verify_successor(token, now=ONE_HOUR_LATER_MS + 1)
    parties.verify_successor(token, now=None)


def test_a_replayed_request_is_refused(parties: Parties) -> None:
    """After its installation, the request and its token belong to an earlier state."""
    request = parties.make_change_request(AddDomainKey())
    token = parties.approve_and_issue_token(request, *PEOPLE)
    parties.advance_to(token)
    with pytest.raises(WrongPredecessor):
        parties.approve_and_issue_token(request, *PEOPLE)
    with pytest.raises(WrongVersion):
        parties.verify_successor(token)


def test_a_removed_operator_cannot_sign_or_be_added_again(parties: Parties) -> None:
    """Its signature raises a different error than a stranger's."""
    everyone = PEOPLE[:4]
    parties.advance_to(
        parties.approve_and_issue_token(
            parties.make_change_request(ReplaceQuorumRules(QuorumRules(make_quorum_rule(3, *everyone)))), *everyone
        )
    )
    parties.advance_to(
        parties.approve_and_issue_token(parties.make_change_request(RemoveOperator(PEOPLE[4].operator.id)), *everyone)
    )
    with pytest.raises(RemovedOperator):
        parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), *PEOPLE)
    with pytest.raises(StateMismatch, match="removed permanently"):
        parties.approve_and_issue_token(parties.make_change_request(AddOperator(PEOPLE[4].operator)), *everyone)


WRONG_CHANGES: dict[str, tuple[type[Refusal], DomainChange]] = {
    "a member that is one already": (StateMismatch, AddMember(make_domain_member("module-1"))),
    "a host whose service is an operator already": (
        StateMismatch,
        AddHost(make_domain_member("module-3"), (FRONT_END.operator,)),
    ),
    "a host whose module is a member already": (
        StateMismatch,
        AddHost(make_domain_member("module-1"), (LINK.operator,)),
    ),
    "removing a module that is no member": (StateMismatch, RemoveMember(make_module_identity("module-3").id)),
    "an operator that is listed so already": (StateMismatch, AddOperator(PEOPLE[0].operator)),
    "removing an operator that is none": (StateMismatch, RemoveOperator(STRANGER.operator.id)),
    "removing an operator that a rule names": (UnsatisfiableRule, RemoveOperator(PEOPLE[0].operator.id)),
    "taking from an operator the permission that a rule needs": (
        UnsatisfiableRule,
        AddOperator(Operator.from_public_key("ada", PEOPLE[0].key.public_key, frozenset({Permission.SERVE}))),
    ),
    "the rules that are there": (StateMismatch, ReplaceQuorumRules(RULES)),
    "rules that name a stranger": (UnsatisfiableRule, ReplaceQuorumRules(QuorumRules(make_quorum_rule(1, STRANGER)))),
    "a constitution weaker than another rule": (
        UnsatisfiableRule,
        ReplaceQuorumRules(
            QuorumRules(
                make_quorum_rule(1, *PEOPLE),
                (RuleForRequestKind(RequestKind.ADD_DOMAIN_KEY, make_quorum_rule(2, *PEOPLE)),),
            )
        ),
    ),
}


@pytest.mark.parametrize("name", WRONG_CHANGES)
def test_changes_that_do_not_apply_are_refused(parties: Parties, name: str) -> None:
    """These change nothing, name something that does not exist, or lead to unsatisfiable rules."""
    error, change = WRONG_CHANGES[name]
    with pytest.raises(error):
        parties.approve_and_issue_token(parties.make_change_request(change), *PEOPLE)


def test_the_last_member_cannot_be_removed() -> None:
    """Otherwise nobody could ever change the domain again."""
    parties = Parties([PEOPLE[0]], ["module-1"], QuorumRules(make_quorum_rule(1, PEOPLE[0])))
    with pytest.raises(StateMismatch, match="no active member"):
        parties.approve_and_issue_token(
            parties.make_change_request(RemoveMember(make_module_identity("module-1").id)), PEOPLE[0]
        )


def test_new_rules_need_the_signatures_of_the_new_quorum() -> None:
    """The old quorum must sign as well."""
    ada, ben = PEOPLE[:2]
    parties = Parties([ada, ben], ["module-1"], QuorumRules(make_quorum_rule(1, ada)))
    handover = ReplaceQuorumRules(QuorumRules(make_quorum_rule(1, ben)))
    with pytest.raises(QuorumNotMet):
        parties.approve_and_issue_token(parties.make_change_request(handover), ada)
    with pytest.raises(QuorumNotMet):
        parties.approve_and_issue_token(parties.make_change_request(handover), ben)
    parties.advance_to(parties.approve_and_issue_token(parties.make_change_request(handover), ada, ben))
    with pytest.raises(QuorumNotMet):
        parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), ada)


@pytest.mark.parametrize("issuer", ["module-1", "module-2"])
def test_any_member_can_create_tokens(parties: Parties, issuer: str) -> None:
    """The token names its version, its signers and its issuer."""
    successor = parties.verify_successor(
        parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), *PEOPLE[:2], by=issuer)
    )
    assert successor.state.version == parties.state.version + 1
    assert successor.body.issuer == make_module_identity(issuer).id
    assert [one.operator for one in successor.body.approved.signatures] == [one.operator.id for one in PEOPLE[:2]]


def test_a_token_from_a_non_member_is_refused(parties: Parties) -> None:
    """The token is refused even if a quorum signed its request."""
    with pytest.raises(NotAMember):
        parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), *PEOPLE, by="module-3")


def test_a_token_has_the_complete_state(parties: Parties) -> None:
    """This includes members, operators, rules and all domain keys."""
    parties.advance_to(parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), *PEOPLE))
    kept = parties.state.domain_keys
    successor = parties.verify_successor(
        parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), *PEOPLE)
    )
    assert successor.state.members == parties.state.members
    assert successor.state.operators == parties.state.operators
    assert successor.state.rules == RULES
    assert successor.state.domain_keys[:1] == kept
    assert [sealed.id for sealed in successor.body.sealed_keys] == [key.id for key in successor.state.domain_keys]
    assert [package.member for package in successor.body.packages] == [one.id for one in successor.state.members]


def _tamper_with_token(parties: Parties, token: bytes, **changed: object) -> bytes:
    """Return the token with another body, signed by its issuer."""
    decoded = domain_token.CODEC.decode(token)
    body = msgspec.structs.replace(domain_token.BODY_CODEC.decode(decoded.body), **changed)
    return _sign_token_as(parties.modules[0], domain_token.BODY_CODEC.encode(body))


def _sign_token_as(name: str, body: bytes) -> bytes:
    mac = bytes(32)
    signature = make_module_identity(name).signing.sign(
        DomainSeparationLabel.DOMAIN_TOKEN, domain_token.build_signed_content(body, mac)
    )
    return domain_token.CODEC.encode(DomainToken(body, mac, signature))


def _generate_manipulations(
    parties: Parties, body: TokenBody
) -> Iterator[tuple[str, type[Refusal], dict[str, object]]]:
    """Yield every manipulation that a malicious issuer could try."""
    state = body.state
    replace = msgspec.structs.replace
    approved = approve_request(parties.make_change_request(AddDomainKey(), domain=bytes(32)), *PEOPLE)
    kept = DomainKeyEntry(state.domain_keys[0].id, bytes(32), state.domain_keys[0].added_version)
    yield "another domain", WrongDomain, {"state": replace(state, domain=bytes(32))}
    yield "a later version", WrongVersion, {"state": replace(state, version=state.version + 1)}
    yield "the same version", WrongVersion, {"state": replace(state, version=state.version - 1)}
    yield "another predecessor", WrongPredecessor, {"predecessor": bytes(32)}
    yield "no member made it", NotAMember, {"issuer": bytes(16)}
    yield "another member made it", SignatureError, {"issuer": make_module_identity("module-2").id}
    yield "a request for another domain", WrongDomain, {"approved": approved}
    yield "an operator more", StateMismatch, {"state": replace(state, operators=(*state.operators, STRANGER.operator))}
    yield "a member less", StateMismatch, {"state": replace(state, members=state.members[:1])}
    yield "other rules", StateMismatch, {"state": replace(state, rules=QuorumRules(make_quorum_rule(1, *PEOPLE)))}
    yield (
        "another commitment of a kept key",
        StateMismatch,
        {"state": replace(state, domain_keys=(kept, *state.domain_keys[1:]))},
    )
    yield "not the key that was asked for", StateMismatch, {"state": replace(state, domain_keys=state.domain_keys[:-1])}
    yield "a key less", StateMismatch, {"state": replace(state, domain_keys=state.domain_keys[1:])}
    yield "a key more", StateMismatch, {"state": replace(state, domain_keys=(*state.domain_keys, kept))}
    yield "a removed operator more", StateMismatch, {"state": replace(state, removed_operators=(bytes(16),))}
    yield "a package less", StateMismatch, {"packages": body.packages[:1]}
    yield "a sealed key less", StateMismatch, {"sealed_keys": body.sealed_keys[:1]}


def test_a_malicious_issuer_cannot_change_the_state(parties: Parties) -> None:
    """The state must be exactly the result of the request."""
    parties.advance_to(parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), *PEOPLE))
    token = parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), *PEOPLE)
    body = domain_token.BODY_CODEC.decode(domain_token.CODEC.decode(token).body)
    for name, error, changed in _generate_manipulations(parties, body):
        with pytest.raises(Refusal) as refused:
            parties.verify_successor(_tamper_with_token(parties, token, **changed))
        assert type(refused.value) is error, name


def test_every_flipped_bit_is_refused(parties: Parties) -> None:
    """Tries every 97th bit, and every bit of the first hundred bytes."""
    token = parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), *PEOPLE[:2])
    for position in chain(range(100), range(100, len(token), 97)):
        changed = bytearray(token)
        changed[position] ^= 1 << position % 8
        with pytest.raises(Refusal):
            parties.verify_successor(bytes(changed))


def test_a_joining_host_cannot_change_an_existing_operator() -> None:
    owner = make_person("ada")
    service = make_person("front-end", Permission.SERVE)
    parties = Parties([owner, service], ["module-1"], QuorumRules(make_quorum_rule(1, owner)))
    promoted = make_person("front-end", Permission.VOUCH).operator
    request = parties.make_change_request(AddHost(make_domain_member("module-2"), (promoted,)))
    with pytest.raises(StateMismatch, match="each host needs its own keys"):
        parties.approve_and_issue_token(request, owner)


def test_a_change_cannot_leave_a_member_without_a_source_of_domain_keys() -> None:
    owner = make_person("ada")
    parties = Parties([owner], ["module-1"], QuorumRules(make_quorum_rule(1, owner)))
    (member,) = parties.state.members
    in_device = msgspec.structs.replace(
        member, sealing=member.sealing + bytes(DEVICE_KEY_BYTES), slot=RootSlotKind.PKCS11
    )
    state = msgspec.structs.replace(parties.state, members=(in_device,))
    request = change_request.CODEC.decode(parties.make_change_request(AddMember(make_domain_member("module-2"))))
    with pytest.raises(StateMismatch):
        apply_change(state, request, {})


def test_an_offer_with_an_rsa_key_needs_a_device() -> None:
    member = make_domain_member("module-1")
    sealing = member.sealing + bytes(DEVICE_KEY_BYTES)
    with pytest.raises(ValueError, match="wrong size"):
        Offer(bytes(32), bytes(32), b"", 1, member.id, sealing, RootSlotKind.FILE, b"")
