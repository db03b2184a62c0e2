"""A restored domain that undeletes a key cannot get the branch ID in that key's receipt."""

from copy import copy, deepcopy

import pytest

from keystead import errors
from keystead.core.domain.change_preview import preview_change
from keystead.core.domain.change_request import (
    APPROVED_REQUEST_CODEC,
    CODEC,
    AbandonPendingDomainToken,
    DropDomainKey,
    ReplaceDomainSettings,
)
from keystead.core.domain.domain_token import decode_body, hash_token
from keystead.core.domain.release import ProofOfAbandonedDomainToken
from keystead.core.domain.state import DomainSettings
from keystead.core.domain.succession import verify_next_domain_token
from keystead.core.domain.token_difference import encode_token_delta, rebuild_token
from keystead.core.keys.receipt import verify_receipt
from keystead.core.protocols.module_session import messages
from keystead.primitives.digest import sha256
from keystead.services.coordinator.installation.ledger import DomainTokenInstallation
from tests.simulators import deleted_keys
from tests.simulators.bounded_domain import SALT_SWITCH, SWITCH, BoundedDomain, copy_host
from tests.simulators.shredded_key import collect_receipt


@pytest.fixture
def key(monkeypatch):
    """Return a deleted key, whose domain key ``key.retired`` is ready to be dropped."""
    domain = BoundedDomain(modules=3)
    monkeypatch.setattr(domain, "install_domain_key", lambda: domain, raising=False)
    monkeypatch.setattr(deleted_keys, "ModuleDomain", lambda: domain)
    key = deleted_keys.OwnedKey()
    key.delete()
    key.retired = key.retire_domain_key()
    return key


def restore(key):
    restored = copy(key)
    restored.domain, restored.repository = key.domain.fork(), deepcopy(key.repository)
    restored.undeleter = deleted_keys.make_undeleter(restored.domain, restored.repository)
    return restored


def approve_drop(key):
    return key.domain.make_approved_request(DropDomainKey(key.retired, key.domain.collect_offers(key.retired), ()))


def issue(host, approved):
    return host.module.membership.build_next_token(approved, host.domain.clock.now())


def test_a_signed_drop_cannot_be_repeated_after_an_undeletion(key):
    approved = approve_drop(key)
    restored = restore(key)
    token = issue(key.domain.hosts[0], approved)
    key.domain.install(token)
    receipt = collect_receipt(key.domain, key.record)
    verify_receipt(receipt, key.domain.read_states())

    restored.undelete()
    for host in restored.domain.hosts:
        host.start()
        with pytest.raises(errors.OfferMissing, match="new request"):
            issue(host, approved)
        with pytest.raises(errors.OfferMissing):
            host.module.membership.install_token(token, tuple(key.domain.promised[-1]), b"", host.domain.clock.now())
    restored.domain.drop(restored.retired)
    for _ in range(3):
        with pytest.raises(errors.ReceiptRefused, match="another branch"):
            verify_receipt(receipt, restored.domain.read_states())
        restored.domain.rotate()


@pytest.mark.parametrize("parks_a_member", [False, True])
def test_a_repeated_drop_is_another_branch_although_the_offers_were_restored(key, parks_a_member):
    key.domain.change(SALT_SWITCH)
    parked = (key.domain.hosts.pop().member.id,) if parks_a_member else ()
    approved = key.domain.make_approved_request(
        DropDomainKey(key.retired, key.domain.collect_offers(key.retired), parked)
    )
    restored = restore(key)
    key.domain.install(issue(key.domain.hosts[0], approved))
    receipt = collect_receipt(key.domain, key.record)

    restored.domain.install(issue(restored.domain.hosts[0], approved))
    for _ in range(3):  # until the drop's token is pruned
        verify_receipt(receipt, key.domain.read_states())
        with pytest.raises(errors.ReceiptRefused, match="another branch"):
            verify_receipt(receipt, restored.domain.read_states())
        key.domain.rotate()
        restored.domain.rotate()


def test_a_receipt_from_before_the_salts_still_verifies(key):
    key.domain.drop(key.retired)
    receipt = collect_receipt(key.domain, key.record)
    key.domain.change(SALT_SWITCH)
    key.domain.rotate(3)
    assert verify_receipt(receipt, key.domain.read_states()).head == sha256(key.record.head)


def test_a_salted_branch_id_is_computed_as_specified(key):
    key.domain.change(SALT_SWITCH)
    body = decode_body(issue(key.domain.hosts[0], approve_drop(key)))
    first, second, third = (package.sealed_random_key for package in body.packages)
    expected = sha256(body.approved.request + first + second + third)[:8]
    assert body.state.lineage.branch_ids == key.domain.state.lineage.branch_ids + expected


def test_a_salted_drop_is_rebuilt_from_its_difference(key):
    domain = key.domain
    domain.change(SALT_SWITCH)
    token = issue(domain.hosts[0], approve_drop(key))
    difference = encode_token_delta(verify_next_domain_token(domain.state, domain.hash, token, None))
    assert rebuild_token(domain.state, domain.hash, difference) == token


def test_salts_cannot_be_turned_off():
    domain = BoundedDomain()
    domain.change(SALT_SWITCH)
    with pytest.raises(errors.StateMismatch, match="cannot be undone"):
        issue(domain.hosts[0], domain.make_approved_request(SWITCH))


@pytest.mark.parametrize(("switch", "is_warned"), [(SWITCH, True), (SALT_SWITCH, False)])
def test_operators_are_warned_before_they_bound_a_history_without_salts(switch, is_warned):
    domain = BoundedDomain(1, switches=False)
    approved = APPROVED_REQUEST_CODEC.decode(domain.make_approved_request(switch))
    preview = preview_change(domain.state, CODEC.decode(approved.request))
    assert any("can then count for a restored domain" in warning for warning in preview.warnings) is is_warned


def test_salts_need_a_bounded_history():
    domain = BoundedDomain(switches=False)
    change = ReplaceDomainSettings(DomainSettings(has_salted_branch_ids=True))
    with pytest.raises(errors.StateMismatch, match="--bounded-history"):
        issue(domain.hosts[0], domain.make_approved_request(change))


def test_a_module_withdraws_its_offer_without_the_coordinator(key):
    approved, host = approve_drop(key), key.domain.hosts[0]
    assert isinstance(host.call(messages.UndeleteKey(key.approve(), key.record, ())), messages.UndeletedKeyResponse)
    with pytest.raises(errors.OfferMissing):
        issue(host, approved)


def test_no_key_is_undeleted_while_a_drop_is_being_installed(key):
    host = key.domain.hosts[0]
    token = issue(host, approve_drop(key))
    host.module.membership.promise_to_install_domain_token(token, None, key.domain.clock.now())
    with pytest.raises(errors.PromiseBroken):
        key.undelete()
    key.domain.install(token)


def test_a_drop_that_the_first_module_has_not_promised_yet_keeps_its_offers(key):
    domain, ledger = key.domain, deleted_keys.InstalledDomain(key.domain)
    token = issue(domain.hosts[0], approve_drop(key))
    domain.hosts[1].module.membership.promise_to_install_domain_token(token, None, domain.clock.now())
    successor = verify_next_domain_token(domain.state, domain.hash, token, None)
    ledger.installation_in_progress = DomainTokenInstallation(predecessor=domain.state, successor=successor)
    key.undeleter = deleted_keys.make_undeleter(domain, key.repository, ledger)
    with pytest.raises(errors.StateMismatch, match="abandon"):
        key.undelete()
    domain.install(token)


def promise_and_abandon(domain, token):
    for host in domain.hosts[:-1]:
        host.module.membership.promise_to_install_domain_token(token, None, domain.clock.now())
    approved = domain.make_approved_request(AbandonPendingDomainToken(hash_token(token), ()))
    hosts = sorted(domain.hosts, key=lambda host: host.member.id)
    releases = tuple(host.call(messages.ReleaseSuccessor(approved)).release for host in hosts)
    return ProofOfAbandonedDomainToken(token, approved, releases)


def test_abandoning_a_stuck_drop_saves_the_key(key):
    approved, ledger = approve_drop(key), deleted_keys.InstalledDomain(key.domain)
    token = issue(key.domain.hosts[0], approved)
    ledger.abandonment_proofs[hash_token(token)] = promise_and_abandon(key.domain, token)
    key.undeleter = deleted_keys.make_undeleter(key.domain, key.repository, ledger)
    key.undelete()
    assert key.opened.metadata.state == "Disabled"
    for host in key.domain.hosts:
        with pytest.raises(errors.OfferMissing):
            issue(host, approved)
    key.domain.drop(key.retired)


def test_a_proof_of_abandonment_without_releases_ends_no_promise(key):
    host = key.domain.hosts[0]
    token = issue(host, approve_drop(key))
    proof = promise_and_abandon(key.domain, token)
    incomplete = ProofOfAbandonedDomainToken(token, proof.approved, ())
    assert isinstance(host.call(messages.PromiseSuccessor(token, incomplete)), messages.ErrorResponse)
    assert host.call(messages.ReadPromised()).token == token


def test_a_module_that_is_behind_keeps_the_offer_that_it_needs_to_catch_up(key):
    domain = key.domain
    approved = approve_drop(key)
    reverted = copy_host(domain.hosts[-1])
    domain.install(issue(domain.hosts[0], approved))
    later_key = deleted_keys.OwnedKey()
    later_key.delete()
    domain.hosts[-1] = reverted
    later_key.undeleter = deleted_keys.make_undeleter(domain, later_key.repository)
    later_key.undelete()
    assert domain.catch_up(reverted).installed_domain.hash == domain.hash
