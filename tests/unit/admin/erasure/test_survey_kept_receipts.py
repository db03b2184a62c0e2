"""Which receipt keeps an erasure final, although the modules call it pending after the loss of one of them."""

import pytest
from msgspec.structs import replace

from keystead.admin.domain.shred_receipts import keep_receipt
from keystead.admin.erasure.survey import Erasure
from keystead.core.keys.receipt import RECEIPT_CODEC, decode_receipt_body, encode_receipt
from keystead.primitives.digest import sha256
from tests.simulators.bounded_domain import BoundedDomain


@pytest.fixture
def domain(tmp_path, monkeypatch):
    (tmp_path / "coordinator").mkdir()
    monkeypatch.chdir(tmp_path)
    return BoundedDomain(modules=3).shred_new_key()


def is_proved(domain, receipt, **changes):
    """Keep the receipt, and return whether it counts for the domain's shredded key with these changes."""
    key = decode_receipt_body(RECEIPT_CODEC.decode(receipt).body).key_id
    tokens = frozenset(map(sha256, domain.records[0].tokens.values()))
    erasure = Erasure(key, (), frozenset(), frozenset(), is_complete=False, reversible_until="", tokens=tokens)
    erasure = replace(erasure, **changes)
    keep_receipt(erasure.key, receipt)
    return erasure.find_proof(domain.read_directory()) is not None


def test_only_a_complete_receipt_from_before_the_loss_counts(domain):
    complete = domain.rotate().make_receipt()
    domain.remove(domain.hosts[-1])
    assert is_proved(domain, complete)
    assert not is_proved(domain, domain.make_receipt())


def test_a_receipt_counts_only_for_its_key_and_its_material(domain):
    receipt = domain.rotate().make_receipt()
    assert not is_proved(domain, receipt, key="another")
    assert not is_proved(domain, receipt, tokens=frozenset([sha256(b"of a later replica")]))
    assert not is_proved(domain, receipt, awaited=frozenset([domain.state.newest_key_id]))


def test_a_receipt_without_the_lost_modules_signature_does_not_count(domain):
    receipt = RECEIPT_CODEC.decode(domain.rotate().make_receipt())
    lost = domain.remove(domain.hosts[-1]).module.identity.id
    others = [signature for signature in receipt.signatures if signature.member != lost]
    assert not is_proved(domain, encode_receipt(receipt.body, others))


def test_a_receipt_from_before_a_restore_does_not_count_even_after_another_drop(domain):
    old = domain.retire()
    restored = domain.fork()
    domain.drop(old)
    receipt = domain.make_receipt()
    assert not is_proved(restored, receipt)
    restored.remove(restored.hosts[-1])
    restored.drop(old)
    assert not is_proved(restored, receipt)


def test_a_receipt_of_only_former_members_does_not_count(domain):
    receipt = domain.rotate().make_receipt()
    signers = list(domain.hosts)
    domain.remove(signers.pop())
    domain.add()
    domain.add()
    domain.remove(signers.pop())
    assert is_proved(domain, receipt)
    domain.remove(signers.pop())
    assert not is_proved(domain, receipt)
