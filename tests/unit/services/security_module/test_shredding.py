"""Shredding in real modules, against an attacker with copies of everything from every earlier time."""

import base64

import pytest

from keystead.core.domain.change_request import RetireDomainKey
from keystead.core.domain.state import RootSecretStorageKind
from keystead.core.tokens.envelope import read_domain_key_id
from tests.simulators.attacker import Attacker
from tests.simulators.copied_domain import SECRET_PLAINTEXT, CopiedDomain
from tests.simulators.memory_root_slots import MemorySlotDomain


@pytest.fixture
def life() -> CopiedDomain:
    """Two keys, one of them shredded, after the drop of the domain key that both were created under."""
    life = CopiedDomain()
    life.shred()
    life.rotate()
    life.drop(life.old)
    return life


def test_a_shredded_key_cannot_be_recovered_from_any_copies(life: CopiedDomain) -> None:
    """Of databases, tokens, disks and logs of all times, and present memory. They do open the other key."""
    attacker = life.attacker()
    attacker.attack()
    assert attacker.decrypts(life.ciphertexts[life.kept]) == SECRET_PLAINTEXT
    assert attacker.decrypts(life.ciphertexts[life.closed]) is None
    assert life.closed not in attacker.materials
    assert life.old not in attacker.domain_keys
    assert life.status() == "SHRED_COMPLETE"


def test_an_old_disk_with_its_root_slot_recovers_the_key(life: CopiedDomain) -> None:
    """As the receipt warns for slots of the kind FILE. It also shows that the attacker is effective."""
    attacker = life.attacker()
    attacker.take_disk(life.disks[0], with_root_slots=True)
    attacker.attack()
    assert attacker.decrypts(life.ciphertexts[life.closed]) == SECRET_PLAINTEXT
    assert life.old in attacker.domain_keys


def test_with_slots_in_memory_no_disk_image_recovers_the_key() -> None:
    """Not even with recorded escrow messages.

    With the secrets that one escrow held before the drop, the same attack succeeds.
    """
    domain, kept_before = MemorySlotDomain(), Attacker()
    life = CopiedDomain(domain.with_key())
    life.shred()
    life.rotate()
    domain.hosts[1].start()  # so that its root secret was on its way once more
    kept_before.take_memory(domain.keepers["module-2"])
    life.drop(life.old)
    attacker = life.attacker()
    for image in life.disks:
        attacker.take_disk(image, with_root_slots=True)
    attacker.attack()
    assert attacker.decrypts(life.ciphertexts[life.kept]) == SECRET_PLAINTEXT
    assert attacker.decrypts(life.ciphertexts[life.closed]) is None
    assert life.old not in attacker.domain_keys
    assert life.status() == "SHRED_COMPLETE"
    assert {holder.slot for holder in life.domain.state.list_recipients_of_domain_key(life.old)} == {
        RootSecretStorageKind.MEMORY
    }
    attacker.keys |= kept_before.keys
    attacker.attack()
    assert attacker.decrypts(life.ciphertexts[life.closed]) == SECRET_PLAINTEXT


def test_with_slots_in_memory_disks_alone_recover_nothing() -> None:
    """Not even keys that were not shredded."""
    life = CopiedDomain(MemorySlotDomain().with_key())
    attacker = Attacker()
    for image in life.disks:
        attacker.take_disk(image, with_root_slots=True)
    for token in life.tokens:
        attacker.take_token(token)
    attacker.take_records(life.records)
    attacker.attack()
    assert attacker.sealing.keys() | attacker.materials.keys() == set()


def test_a_member_s_memory_opens_active_keys(life: CopiedDomain) -> None:
    """Without any disk."""
    attacker = Attacker()
    attacker.take_memory(life.domain.hosts[1].module)
    attacker.take_records(life.records)
    attacker.attack()
    assert set(attacker.materials) == {life.kept}


def test_before_the_drop_a_member_s_disks_recover_the_key() -> None:
    """Marking it is not enough."""
    life = CopiedDomain()
    life.shred()
    life.rotate()
    life.change(RetireDomainKey(life.old))
    attacker = life.attacker()
    attacker.attack()
    assert attacker.decrypts(life.ciphertexts[life.closed]) == SECRET_PLAINTEXT


def test_only_the_tokens_of_marked_keys_are_left_behind(life: CopiedDomain) -> None:
    """The other key is rewrapped and works."""
    shredded, kept = (life.front_end.records[key] for key in (life.closed, life.kept))
    assert read_domain_key_id(shredded.head) == read_domain_key_id(kept.head) == life.domain.state.newest_key_id
    assert {read_domain_key_id(token) for token in shredded.tokens.values()} == {life.old}
    assert {read_domain_key_id(token) for token in kept.tokens.values()} == {life.domain.state.newest_key_id}
    answer = life.execute("Decrypt", life.kept, CiphertextBlob=base64.b64encode(life.ciphertexts[life.kept]).decode())
    assert base64.b64decode(answer["Plaintext"]) == SECRET_PLAINTEXT


def test_shredding_awaits_every_domain_key_of_the_key() -> None:
    """Copies from before a rewrap open with the first one."""
    life = CopiedDomain()
    life.rotate()
    second = life.domain.state.newest_key_id
    life.shred()
    life.rotate()
    life.drop(second)
    attacker = life.attacker()
    attacker.attack()
    assert (attacker.decrypts(life.ciphertexts[life.closed]), life.status()) == (SECRET_PLAINTEXT, "SHRED_PENDING")
    life.drop(life.old)
    attacker = life.attacker()
    attacker.attack()
    assert (attacker.decrypts(life.ciphertexts[life.closed]), life.status()) == (None, "SHRED_COMPLETE")
