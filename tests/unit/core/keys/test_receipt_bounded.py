"""Receipts in a bounded history outlive their tokens, and cannot be forged even by all modules together."""

import pytest
from msgspec.structs import replace

from keystead import errors
from keystead.core.domain import lineage
from keystead.core.domain.state import MemberRole, SealingKeyStatus
from keystead.core.keys import receipt as receipts
from tests.simulators.bounded_domain import SWITCH, BoundedDomain


def verify(domain, receipt):
    return receipts.verify_receipt(receipt, domain.read_states())


@pytest.fixture(scope="module")
def erased():
    """A key of three domain keys, whose erasure waits for a recovery member."""
    domain = BoundedDomain(1)
    domain.add(MemberRole.RECOVERY)
    return domain.shred_new_key(age=2).rotate()


def test_a_receipt_names_a_range_and_outlives_its_token_and_its_signers():
    domain = BoundedDomain(1).shred_new_key(age=2).rotate()
    receipt = domain.make_receipt()
    domain.rotate().add()
    domain.remove(domain.hosts[0])
    body = verify(domain.rotate(2), receipt)
    assert lineage.is_pruned(domain.state, body.version)
    assert len(body.materials[0].domain_keys) == 2
    assert receipts.list_destroyed_domain_keys(body, domain.state) == list(domain.state.dropped[:3])
    assert not body.sealing_keys_that_may_still_exist
    with pytest.raises(errors.SignatureError):
        verify(domain, domain.forge_receipt(receipt))


def test_a_key_that_was_erased_before_the_switch_keeps_its_receipt_and_gets_a_new_one():
    domain = BoundedDomain(1, switches=False).shred_new_key().rotate()
    old = domain.make_receipt()
    domain.change(SWITCH)
    new = domain.make_receipt()
    domain.rotate(3)
    assert [type(verify(domain, one)) for one in (old, new)] == [
        receipts.ShreddingReceiptBody,
        receipts.BoundedReceiptBody,
    ]


def test_a_receipt_stays_complete_if_a_signer_is_removed_in_the_next_version():
    domain = BoundedDomain().shred_new_key().rotate()
    receipt = domain.make_receipt()
    domain.remove(domain.hosts[1])
    assert not verify(domain.rotate(2), receipt).sealing_keys_that_may_still_exist
    assert verify(domain, domain.make_receipt()).sealing_keys_that_may_still_exist


def test_a_receipt_does_not_vouch_for_a_restored_domain_that_dropped_the_same_key():
    domain = BoundedDomain(1).shred_new_key()
    old = domain.retire()
    restored = domain.fork()
    domain.drop(old)
    restored.drop(old)
    with pytest.raises(errors.ReceiptRefused, match="another branch"):
        verify(restored.rotate(2), domain.make_receipt())


@pytest.mark.parametrize(
    "fields",
    [{"version": 1}, {"version": 99}, {"domain": bytes(32)}, {"materials": ()}, {"newest_domain_key": bytes(16)}],
)
def test_a_receipt_must_fit_the_history(erased, fields):
    with pytest.raises(errors.ReceiptRefused):
        verify(erased, erased.forge_receipt(erased.make_receipt(), **fields))


def test_a_receipt_cannot_hide_a_sealing_key_that_exists(erased):
    receipt = erased.make_receipt()
    holders = tuple(replace(holder, fate=SealingKeyStatus.DESTROYED) for holder in verify(erased, receipt).holders)
    with pytest.raises(errors.ReceiptRefused, match="may still exist"):
        verify(erased, erased.forge_receipt(receipt, holders=holders))


def test_a_receipt_cannot_omit_a_module(erased):
    receipt = erased.make_receipt()
    holders = verify(erased, receipt).sealing_keys_that_may_still_exist
    with pytest.raises(errors.ReceiptRefused, match="does not list"):
        verify(erased, erased.forge_receipt(receipt, holders=holders))


@pytest.mark.parametrize("is_dropped_later", [False, True])
def test_a_range_cannot_hide_a_domain_key_that_existed(is_dropped_later):
    domain = BoundedDomain(1).shred_new_key().rotate()
    kept = domain.retire()
    receipt = domain.rotate().make_receipt()
    (material,) = verify(domain, receipt).materials
    forged = domain.forge_receipt(receipt, materials=(replace(material, domain_keys=domain.state.dropped),))
    if is_dropped_later:
        domain.drop(kept)
    with pytest.raises(errors.ReceiptRefused, match="range"):
        verify(domain, forged)


def test_a_receipt_cannot_misdate_a_drop(erased):
    receipt = erased.make_receipt()
    (material,) = verify(erased, receipt).materials
    first, last = material.domain_keys
    misdated = replace(material, domain_keys=(first, replace(last, dropped_version=1)))
    with pytest.raises(errors.ReceiptRefused, match="range"):
        verify(erased, erased.forge_receipt(receipt, materials=(misdated,)))
