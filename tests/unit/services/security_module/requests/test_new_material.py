"""Modules use new key material only after a front end has confirmed that it is stored durably."""

import json

import pytest
from msgspec.structs import replace

from keystead.core.operations.quotas import MAX_KEYS_PER_ACCOUNT
from keystead.core.protocols.module_session.work import UNCONFIRMED_MATERIAL_ERROR_CODE
from keystead.services.security_module.requests import new_material
from tests.simulators.modules import FrontEnd, ModuleDomain


def connect_front_end(domain, host=0):
    front_end = FrontEnd(domain, host)
    front_end.confirms_new_material = False
    return front_end


@pytest.fixture
def front_end():
    return connect_front_end(ModuleDomain(2).install_domain_key())


def try_encrypt(front_end, key, record=None):
    """Return the module's error code; empty on success."""
    body = json.dumps({"KeyId": key, "Plaintext": "eA=="}).encode()
    return front_end.submit_one("Encrypt", body, record or front_end.records[key]).code


def rotate(front_end, key, record):
    front_end.call_successfully("RotateKeyOnDemand", {"KeyId": key}, record)
    return front_end.records[key]


def test_a_new_key_encrypts_only_after_its_confirmation(front_end):
    key = front_end.create()
    audit_files = front_end.domain.hosts[0].log.files
    audit_bytes = sum(map(len, audit_files.values()))
    assert try_encrypt(front_end, key) == UNCONFIRMED_MATERIAL_ERROR_CODE
    assert sum(map(len, audit_files.values())) == audit_bytes
    front_end.announce_written_metadata(front_end.records[key].head)
    assert try_encrypt(front_end, key) == ""


def test_a_confirmed_rotation_does_not_confirm_another_one_with_the_same_version_number(front_end):
    """A failover discarded the first rotation, and the client repeated it on the new primary."""
    key = front_end.create_confirmed()
    original = front_end.records[key]
    discarded, stored = rotate(front_end, key, original), rotate(front_end, key, original)
    assert try_encrypt(front_end, key, stored) == UNCONFIRMED_MATERIAL_ERROR_CODE
    front_end.announce_written_metadata(stored.head)
    assert try_encrypt(front_end, key, discarded) == UNCONFIRMED_MATERIAL_ERROR_CODE
    assert try_encrypt(front_end, key, stored) == ""


def test_a_module_that_missed_the_confirmation_still_decrypts(front_end):
    key = front_end.create_confirmed()
    ciphertext = front_end.call_successfully("Encrypt", {"KeyId": key, "Plaintext": "eA=="}, front_end.records[key])
    other, record = connect_front_end(front_end.domain, 1), front_end.records[key]
    assert try_encrypt(other, key, record) == UNCONFIRMED_MATERIAL_ERROR_CODE
    assert (
        other.call_successfully("Decrypt", {"CiphertextBlob": ciphertext["CiphertextBlob"]}, record)["Plaintext"]
        == "eA=="
    )


def test_old_material_needs_no_confirmation(front_end):
    """Otherwise a module that has restarted could not encrypt while the database has no primary."""
    key = front_end.create()
    front_end.domain.clock.time += new_material.UNCOMMITTED_CHANGE_WINDOW_MS
    assert try_encrypt(connect_front_end(front_end.domain), key, front_end.records[key]) == ""


def test_the_oldest_confirmation_is_evicted(front_end, monkeypatch):
    monkeypatch.setattr(new_material, "CONFIRMATION_BUCKETS", 1)
    monkeypatch.setattr(new_material, "MAX_CONFIRMATIONS_PER_BUCKET", 2)
    keys = [front_end.create_confirmed() for _ in range(3)]
    assert [try_encrypt(front_end, key) for key in keys] == [UNCONFIRMED_MATERIAL_ERROR_CODE, "", ""]


def test_a_bulk_import_of_an_accounts_whole_quota_keeps_all_confirmations(front_end):
    key = front_end.domain.hosts[0].module.vault.open_record(front_end.records[front_end.create()])
    now = key.metadata.created
    keys = [replace(key, metadata=replace(key.metadata, key_id=str(number))) for number in range(MAX_KEYS_PER_ACCOUNT)]
    tracker = new_material.KeyMaterialCommitTracker()
    for imported in keys:
        tracker.mark_material_committed(imported.metadata, now)
    assert not any(tracker.must_wait_for_commit("Encrypt", imported, now) for imported in keys)
    assert tracker.must_wait_for_commit("Encrypt", key, now)


def test_a_new_public_key_is_returned_only_after_its_confirmation(front_end):
    """Clients encrypt to it without asking the service again."""
    key = front_end.create(KeySpec="ECC_NIST_P256", KeyUsage="KEY_AGREEMENT")
    record, body = replace(front_end.records[key], tokens={}), json.dumps({"KeyId": key}).encode()
    assert front_end.submit_one("GetPublicKey", body, record).code == UNCONFIRMED_MATERIAL_ERROR_CODE
    assert front_end.submit_one("DescribeKey", body, record).code == ""
    front_end.announce_written_metadata(record.head)
    assert front_end.submit_one("GetPublicKey", body, record).code == ""
