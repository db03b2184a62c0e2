"""The search for erasures asks a real module."""

from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from keystead.admin.erasure.steps import find_spared_keys
from keystead.admin.erasure.survey import _inspect_key, describe_held_keys
from keystead.core.clock_gaps import ClockHistory, Gap
from keystead.core.keys.endings import Endings
from keystead.host.system import HostClock
from keystead.persistence.keys import held_keys
from tests.simulators.deleted_keys import DirectConnection, OwnedKey, run


def test_a_held_key_is_no_erasure_until_it_is_shredded():
    key = OwnedKey()
    module = DirectConnection(key.domain.hosts[0])
    key.call("Keystead.PutShreddingRule", UnusedInDays=7)
    key.pass_days(8)
    assert run(_inspect_key(module, key.id, key.record, [])) is None
    key.call("Keystead.ShredKey")
    assert run(_inspect_key(module, key.id, key.record, [])).key == key.id


def inspect(key):
    return run(_inspect_key(DirectConnection(key.domain.hosts[0]), key.id, key.record, []))


def test_nothing_is_spared_for_a_deletion_that_has_become_final():
    key = OwnedKey()
    key.delete()
    key.pass_days(30)
    assert not find_spared_keys([inspect(key)])


def test_only_the_domain_key_that_an_undeletion_needs_is_spared():
    key = OwnedKey()
    earlier = key.retire_domain_key()
    key.delete()
    needed, later = key.retire_domain_key(), key.retire_domain_key()
    deleted = inspect(key)
    assert find_spared_keys([deleted]) == {needed: deleted}
    assert not find_spared_keys([deleted, replace(deleted, reversible_until="")])
    key.drop_domain_key(earlier)
    key.drop_domain_key(later)
    key.undelete()
    assert inspect(key) is None


@pytest.mark.parametrize(("is_swept", "expected"), [(True, "imported or its"), (False, "wait until the coordinator")])
def test_a_hold_that_the_endings_omit_is_reported(monkeypatch, is_swept, expected):
    now = HostClock().now()
    gaps = (Gap(1, 2, is_restore=True),)
    held = held_keys.HeldKeys(gaps if is_swept else (), 1, {"imported": b""}, Endings(now))
    record = held_keys.ClockRecord(ClockHistory(now, gaps), held)
    monkeypatch.setattr(held_keys, "read_clock_record", AsyncMock(return_value=record))
    (step,) = run(describe_held_keys(None))
    assert step.startswith(expected)
