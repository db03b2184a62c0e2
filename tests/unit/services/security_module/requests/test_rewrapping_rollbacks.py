"""A rotation must not put material under a domain key that its receipt will not cover."""

import json

import pytest

from keystead.core.domain.change_request import AddDomainKey
from keystead.core.keys.record import apply_key_change
from keystead.core.operations.lifecycle.last_usage import LAST_USED_RESOLUTION_MS
from keystead.errors import OutdatedRecord
from keystead.services.security_module.requests import records
from tests.simulators.modules import SHREDDABLE_POLICY, FrontEnd, ModuleDomain


class RotatingKey:
    """A key that is still under the old domain key."""

    def __init__(self):
        self.domain = ModuleDomain(1).install_domain_key()
        self.front_end = FrontEnd(self.domain)
        self.id = self.front_end.create(Policy=SHREDDABLE_POLICY)
        self.first = self.front_end.records[self.id]
        self.domain.change(AddDomainKey())

    def call(self, action, record, **members):
        self.front_end.records[self.id] = record
        outcome = self.front_end.submit_one(action, json.dumps({"KeyId": self.id, **members}).encode(), record)
        assert not outcome.code
        self.response = json.loads(bytes(outcome.body) or b"{}")
        return self.front_end.records[self.id]

    def commit(self, action, record, **members):
        changed = self.call(action, record, **members)
        assert changed != record
        self.front_end.announce_written_metadata(changed.head)
        return changed

    def is_refused(self, record):
        outcome = self.domain.rewrap_record(record)
        return outcome.change is None and outcome.refusal_number == OutdatedRecord.number


@pytest.mark.parametrize("action", ["Keystead.ShredKey", "DisableKey", "ScheduleKeyDeletion", "RotateKeyOnDemand"])
def test_a_record_from_before_a_change_is_not_rewrapped(action):
    key = RotatingKey()
    current = key.commit(action, key.first)
    assert key.is_refused(key.first)
    assert not key.domain.rewrap_record(current).refusal_number


def test_a_record_that_lacks_only_a_rewrap_and_uses_is_rewrapped():
    key = RotatingKey()
    record = apply_key_change(key.first, key.domain.rewrap_record(key.first).change)
    for _ in range(2):
        key.domain.clock.time += LAST_USED_RESOLUTION_MS
        key.front_end = FrontEnd(key.domain)
        record = key.commit("Encrypt", record, Plaintext="eA==")
    assert key.domain.rewrap_record(key.first).change.tokens


def test_a_change_that_lost_the_race_against_the_shredding_is_not_rewrapped():
    key = RotatingKey()
    rival = key.call("UpdateKeyDescription", key.first, Description="same generation")
    key.commit("Keystead.ShredKey", key.first)
    assert key.is_refused(rival)


def test_unknown_keys_are_rewrapped_and_evict_no_shredding(monkeypatch):
    monkeypatch.setattr(records, "MAX_KEYS_IN_ROLLBACK_GUARD", 1)
    key = RotatingKey()
    other = key.front_end.create()
    key.domain.change(AddDomainKey())
    key.commit("Keystead.ShredKey", key.first)
    key.domain.clock.time += LAST_USED_RESOLUTION_MS
    assert key.domain.rewrap_record(key.front_end.records[other]).change.tokens
    assert key.is_refused(key.first)


def test_a_shredding_covers_a_rewrapped_copy_that_the_database_withholds():
    key = RotatingKey()
    (withheld,) = key.domain.rewrap_record(key.first).change.tokens
    key.call("Keystead.DescribeShredding", key.commit("Keystead.ShredKey", key.first))
    assert withheld.domain_key.hex() in key.response["AwaitedDomainKeys"]
