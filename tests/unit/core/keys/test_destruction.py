"""A module tells the changes that endanger a key from those that do not."""

import pytest
from msgspec.structs import replace

from keystead.core.keys.destruction import Destruction, find_destruction, find_visible_destruction
from keystead.core.keys.metadata import (
    MARKER_MATERIAL_SENT_TO_OWNER,
    MARKER_OWNER_HAS_ONLY_COPY,
    MultiRegionState,
    Suspension,
)
from keystead.core.keys.record import KeyChange, KeyTokenChange
from keystead.core.protocols.module_session.messages import FindDestruction
from tests.simulators.deleted_keys import OwnedKey


@pytest.fixture
def key():
    return OwnedKey()


def compare(key, before, after):
    (result,) = key.domain.hosts[0].call(FindDestruction(((before, after),))).results
    return result


def judge(key, operation, **members):
    before = key.record.head
    key.call(operation, **members)
    assert key.record.head != before
    return compare(key, before, key.record.head)


def test_only_the_request_that_adds_a_danger_counts(key):
    steps = [
        ("RotateKeyOnDemand", {}, Destruction.NONE),
        ("Keystead.PutShreddingRule", {"AgeInDays": 100}, Destruction.SHREDDING_SCHEDULED),
        ("DisableKey", {}, Destruction.NONE),
        ("ScheduleKeyDeletion", {}, Destruction.DELETION_SCHEDULED),
        ("CancelKeyDeletion", {}, Destruction.NONE),
        ("Keystead.DeleteShreddingRule", {}, Destruction.NONE),
        ("Keystead.ShredKey", {}, Destruction.ENDED),
    ]
    for operation, members, expected in steps:
        assert judge(key, operation, **members) is expected, operation


def test_making_a_deletion_final_counts(key):
    key.delete()
    assert judge(key, "Keystead.ShredKey") is Destruction.ENDED


def test_setting_back_the_last_use_counts_under_a_rule(key):
    key.call("Keystead.PutShreddingRule", UnusedInDays=7)
    unused = key.record.head
    key.pass_days(6)
    assert judge(key, "Encrypt", Plaintext="eA==") is Destruction.NONE
    assert compare(key, key.record.head, unused) is Destruction.SHREDDING_SCHEDULED


def test_a_record_that_does_not_open_is_unknown(key):
    assert compare(key, b"", key.record.head) is Destruction.UNKNOWN


def test_dangers_to_imported_suspended_and_replicated_keys(key):
    plain = key.opened.metadata
    (version,) = plain.versions
    sent = replace(plain, suspended=Suspension(1, bytes(32), MARKER_MATERIAL_SENT_TO_OWNER, bytes(16)))
    primary = replace(plain, multi_region=MultiRegionState(primary=plain.region, replicas=("us-east-1",)))
    waiting = replace(primary, state="PendingReplicaDeletion")
    cases = [
        (plain, {"versions": (replace(version, expires=1),)}, Destruction.EXPIRY_SCHEDULED),
        (plain, {"versions": (replace(version, material_id=bytes(32)),)}, Destruction.MATERIAL_REMOVED),
        (plain, {"suspended": sent.suspended}, Destruction.SUSPENDED),
        (sent, {"suspended": replace(sent.suspended, lock=MARKER_OWNER_HAS_ONLY_COPY)}, Destruction.SUSPENDED),
        (sent, {"suspended": None}, Destruction.NONE),
        (primary, {"state": waiting.state}, Destruction.DELETION_SCHEDULED),
        (waiting, {"multi_region": MultiRegionState(primary=plain.region)}, Destruction.DELETION_SCHEDULED),
        (plain, {"key_id": "another"}, Destruction.UNKNOWN),
    ]
    for before, fields, expected in cases:
        after = replace(before, **fields)
        assert find_destruction(before, after) is expected, fields
        assert find_destruction(after, after) is Destruction.NONE, fields


def test_pending_material_that_becomes_a_version_is_not_destroyed():
    removal = KeyChange("a", "account", "region", b"old", b"new", bytes(16), removed=(0,))
    assert find_visible_destruction(removal) is Destruction.MATERIAL_REMOVED
    assert find_visible_destruction(replace(removal, tokens=(KeyTokenChange(2, bytes(16), b""),))) is Destruction.NONE
