"""Tests for the coordinator's decisions by version and predecessor, and for the messages to each module."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from keystead.core.domain.change_request import AddDomainKey, AddMember
from keystead.core.domain.installation import (
    DomainVersionReference,
    SubmissionDecision,
    TokenInstallationEvent,
    TokenInstallationStage,
    decide_whether_to_accept_domain_token,
)
from keystead.core.domain.quorum import QuorumRules
from keystead.core.protocols.module_session.messages import AdoptGenesis, Ingest, PromiseSuccessor
from keystead.errors import NotPinned, PromiseMissing, WrongVersion
from keystead.identifiers import DomainId, ModuleId
from keystead.services.coordinator.installation.ledger import DomainTokenChain
from tests.simulators.parties import Parties, make_domain_member, make_module_identity, make_person, make_quorum_rule

ADA = make_person("ada")
MODULES = ["module-1", "module-2"]
INSTALLED_VERSION = 41
"""The version that is installed in these tests."""


def make_token_hash(version: int, branch: int = 0) -> bytes:
    """Return the token hash of a version, on one branch."""
    return version.to_bytes(31, "big") + bytes([branch])


@pytest.mark.parametrize(
    "requested", [INSTALLED_VERSION - 1, INSTALLED_VERSION, INSTALLED_VERSION + 1, INSTALLED_VERSION + 2]
)
def test_only_newer_versions_are_accepted(requested: int) -> None:
    """The next version and greater ones are accepted, the installed version and lower ones are not."""
    installed = DomainVersionReference(INSTALLED_VERSION, make_token_hash(INSTALLED_VERSION))
    decision = decide_whether_to_accept_domain_token(
        DomainVersionReference(requested, make_token_hash(requested, 1)),
        make_token_hash(INSTALLED_VERSION),
        installed,
        None,
        (installed,),
    )
    assert decision is (
        SubmissionDecision.ACCEPTED if requested > INSTALLED_VERSION else SubmissionDecision.NOT_GREATER
    )


def test_the_installed_token_is_not_installed_again() -> None:
    """If the submitter missed the answer and repeats the request, nothing needs to be done."""
    installed = DomainVersionReference(INSTALLED_VERSION, make_token_hash(INSTALLED_VERSION))
    assert (
        decide_whether_to_accept_domain_token(
            installed, make_token_hash(INSTALLED_VERSION - 1), installed, None, (installed,)
        )
        is SubmissionDecision.ALREADY_ACCEPTED
    )


def test_a_module_creates_the_next_version() -> None:
    """The new token has the version after the module's own."""
    parties = Parties([ADA], MODULES, QuorumRules(make_quorum_rule(1, ADA)))
    parties.state = msgspec.structs.replace(parties.state, version=INSTALLED_VERSION)
    token = parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), ADA)
    assert parties.verify_successor(token).state.version == INSTALLED_VERSION + 1
    parties.state = msgspec.structs.replace(parties.state, version=INSTALLED_VERSION + 1)
    with pytest.raises(WrongVersion):
        parties.verify_successor(token)


def test_no_other_token_is_accepted_during_an_installation() -> None:
    """The same token is accepted again; any other must wait."""
    installed, under_way = (
        DomainVersionReference(INSTALLED_VERSION, make_token_hash(INSTALLED_VERSION)),
        DomainVersionReference(INSTALLED_VERSION + 1, make_token_hash(INSTALLED_VERSION + 1)),
    )
    assert (
        decide_whether_to_accept_domain_token(under_way, installed.hash, installed, under_way, (installed,))
        is SubmissionDecision.ALREADY_ACCEPTED
    )
    for version in (INSTALLED_VERSION + 1, INSTALLED_VERSION + 2):
        rival = DomainVersionReference(version, make_token_hash(version, 1))
        assert (
            decide_whether_to_accept_domain_token(rival, installed.hash, installed, under_way, (installed,))
            is SubmissionDecision.IN_FLIGHT
        )


def test_a_token_must_name_the_installed_one_as_its_predecessor() -> None:
    """A greater version is not enough."""
    installed = DomainVersionReference(INSTALLED_VERSION, make_token_hash(INSTALLED_VERSION))
    requested = DomainVersionReference(INSTALLED_VERSION + 1, make_token_hash(INSTALLED_VERSION + 1, 1))
    assert (
        decide_whether_to_accept_domain_token(
            requested, make_token_hash(INSTALLED_VERSION, 1), installed, None, (installed,)
        )
        is SubmissionDecision.NO_DESCENDANT
    )


Requests = st.lists(
    st.tuples(st.integers(0, 6), st.integers(0, 2), st.integers(0, 6), st.integers(0, 2), st.booleans()), max_size=40
)


@given(Requests)
def test_versions_only_increase(requests: list[tuple[int, int, int, int, bool]]) -> None:
    """This holds for every sequence of tokens and completed installations."""
    installed, under_way = DomainVersionReference(0, make_token_hash(0)), None
    sent = {0: make_token_hash(0)}
    for version, branch, predecessor, its_branch, completes in requests:
        requested = DomainVersionReference(version, make_token_hash(version, branch))
        decision = decide_whether_to_accept_domain_token(
            requested, make_token_hash(predecessor, its_branch), installed, under_way, (installed,)
        )
        if decision is SubmissionDecision.ACCEPTED:
            assert version > max(sent)
            assert make_token_hash(predecessor, its_branch) == installed.hash
            sent[version] = requested.hash
            under_way = requested
        if completes and under_way is not None:
            installed, under_way = under_way, None
        assert sent[installed.version] == installed.hash


@given(st.integers(0, 9), st.integers(0, 9), st.integers(0, 9))
def test_a_version_that_a_module_reports_is_never_replaced(requested: int, installed: int, reported: int) -> None:
    """The coordinator's own memory does not matter."""
    decision = decide_whether_to_accept_domain_token(
        DomainVersionReference(requested, make_token_hash(requested, 1)),
        make_token_hash(installed),
        DomainVersionReference(installed, make_token_hash(installed)),
        None,
        (DomainVersionReference(reported, make_token_hash(reported)),),
    )
    assert (decision is SubmissionDecision.ACCEPTED) == (requested > max(installed, reported))


def test_a_restored_coordinator_accepts_a_token_that_a_module_reports() -> None:
    """It refuses any other token of that version."""
    installed, ahead = (
        DomainVersionReference(INSTALLED_VERSION, make_token_hash(INSTALLED_VERSION)),
        DomainVersionReference(INSTALLED_VERSION + 1, make_token_hash(INSTALLED_VERSION + 1)),
    )
    assert (
        decide_whether_to_accept_domain_token(ahead, installed.hash, installed, None, (installed, ahead))
        is SubmissionDecision.ACCEPTED
    )
    rival = DomainVersionReference(INSTALLED_VERSION + 1, make_token_hash(INSTALLED_VERSION + 1, 1))
    assert (
        decide_whether_to_accept_domain_token(rival, installed.hash, installed, None, (installed, ahead))
        is SubmissionDecision.NOT_GREATER
    )


def make_position(version: int, token_hash: bytes) -> DomainVersionReference:
    """Return a position."""
    return DomainVersionReference(version, token_hash)


@pytest.fixture
def parties() -> Parties:
    """Return one operator and two modules."""
    return Parties([ADA], MODULES, QuorumRules(make_quorum_rule(1, ADA)))


def make_ledger(parties: Parties) -> DomainTokenChain:
    """Return a ledger for this domain."""
    return DomainTokenChain(parties.genesis, parties.state.domain_id)


def test_a_ledger_accepts_only_the_pinned_genesis(parties: Parties) -> None:
    """The genesis of another domain is refused even if it is valid."""
    with pytest.raises(NotPinned):
        DomainTokenChain(parties.genesis, DomainId(bytes(32)))


def test_a_new_module_gets_the_genesis(parties: Parties) -> None:
    """It need not be a member yet."""
    ledger = make_ledger(parties)
    assert ledger.choose_next_message_for_module(make_module_identity("module-1").id, None) == AdoptGenesis(
        parties.genesis
    )
    assert ledger.choose_next_message_for_module(ModuleId(bytes(16)), None) == AdoptGenesis(parties.genesis)


def test_a_member_gets_each_message_of_an_installation_in_turn(parties: Parties) -> None:
    """It is asked for its promise, waits for the others, and gets the token with all promises."""
    ledger = make_ledger(parties)
    one, other = (make_module_identity(name).id for name in MODULES)
    origin = make_position(0, parties.hash)
    assert ledger.choose_next_message_for_module(one, origin) is None
    entry = ledger.verify(parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), ADA), None)
    ledger.append(entry)
    token = entry.successor.encoded
    assert (
        ledger.choose_next_message_for_module(one, origin)
        == ledger.choose_next_message_for_module(other, origin)
        == PromiseSuccessor(token)
    )
    entry.promises[one] = parties.make_install_promise("module-1", entry.position.hash)
    assert ledger.choose_next_message_for_module(one, origin) is None
    assert entry.detect_stage_completion() is None
    entry.promises[other] = parties.make_install_promise("module-2", entry.position.hash)
    assert entry.detect_stage_completion() is TokenInstallationEvent.PROMISED_BY_ALL
    assert ledger.choose_next_message_for_module(one, origin) is None
    entry.stage = TokenInstallationStage.SPREADING
    promises = tuple(entry.promises[key] for key in sorted(entry.promises))
    assert (
        ledger.choose_next_message_for_module(one, origin)
        == ledger.choose_next_message_for_module(other, origin)
        == Ingest(token, promises)
    )
    assert ledger.choose_next_message_for_module(one, entry.position) is None
    entry.installed.add(one)
    assert (entry.detect_stage_completion(), ledger.installed[1]) == (None, origin)
    entry.installed.add(other)
    assert entry.detect_stage_completion() is TokenInstallationEvent.INSTALLED_BY_ALL
    entry.stage = TokenInstallationStage.INSTALLED
    assert (ledger.installation_in_progress, ledger.installed[1], entry.detect_stage_completion()) == (
        None,
        entry.position,
        None,
    )
    assert ledger.choose_next_message_for_module(other, origin) == Ingest(token, promises)


def test_a_non_member_gets_only_installed_tokens(parties: Parties) -> None:
    """It cannot release a token, so it must not install one that can still be abandoned."""
    ledger = make_ledger(parties)
    entry = ledger.verify(parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), ADA), None)
    ledger.append(entry)
    entry.promises = {
        make_module_identity(name).id: parties.make_install_promise(name, entry.position.hash) for name in MODULES
    }
    entry.stage = TokenInstallationStage.SPREADING
    outside, origin = make_module_identity("module-3").id, make_position(0, parties.hash)
    assert ledger.choose_next_message_for_module(outside, origin) is None
    assert ledger.choose_next_message_for_module(make_module_identity("module-1").id, origin) is not None
    entry.stage = TokenInstallationStage.INSTALLED
    assert ledger.choose_next_message_for_module(outside, origin) == ledger.choose_next_message_for_module(
        make_module_identity("module-1").id, origin
    )


def test_a_module_outside_the_chain_gets_nothing(parties: Parties) -> None:
    """The coordinator does not extend another branch."""
    ledger = make_ledger(parties)
    ledger.append(
        ledger.verify(parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), ADA), None)
    )
    for position in (make_position(0, bytes(32)), make_position(1, bytes(32)), make_position(7, bytes(32))):
        assert ledger.choose_next_message_for_module(make_module_identity("module-1").id, position) is None


def test_a_new_member_need_not_promise(parties: Parties) -> None:
    """It waits for the promises of the remaining members."""
    ledger = make_ledger(parties)
    entry = ledger.verify(
        parties.approve_and_issue_token(parties.make_change_request(AddMember(make_domain_member("module-3"))), ADA),
        None,
    )
    ledger.append(entry)
    assert (
        ledger.choose_next_message_for_module(make_module_identity("module-3").id, make_position(0, parties.hash))
        is None
    )
    assert list(ledger.list_members()) == sorted(make_module_identity(name).id for name in (*MODULES, "module-3"))
    assert entry.added_keys == ()


def test_a_member_cannot_send_another_members_promise(parties: Parties) -> None:
    """The ledger refuses it."""
    entry = make_ledger(parties).verify(
        parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), ADA), None
    )
    entry.verify_promise_to_install_token(
        make_module_identity("module-1").id, parties.make_install_promise("module-1", entry.position.hash)
    )
    with pytest.raises(PromiseMissing):
        entry.verify_promise_to_install_token(
            make_module_identity("module-1").id, parties.make_install_promise("module-2", entry.position.hash)
        )
