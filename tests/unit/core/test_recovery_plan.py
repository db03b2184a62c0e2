"""What a recovery is predicted to do."""

from itertools import permutations

from keystead.core import journal
from keystead.core.keys.record import KeyChange, KeyTransaction
from keystead.core.recovery_plan import RecoveryPlan
from keystead.primitives.digest import sha256


def make_change(key_id, replaces=b"earlier", domain_key=b"held", **fields):
    key = KeyChange(key_id, "account", "region", replaces, b"under " + domain_key, domain_key, **fields)
    return journal.KeysChangedEvent(KeyTransaction((key,)))


def build_plan(*changes):
    plan = RecoveryPlan({b"held"}, {b"dropped"})
    for change in changes:
        plan.add_change(journal.CHANGE_CODEC.encode(change))
    return plan


def test_the_plan_names_every_key_that_loses_material():
    plan = build_plan(
        make_change("new", b""),
        make_change("new", b""),
        make_change("disabled"),
        make_change("shredded", ends=True),
        make_change("suspended", removed=(1,)),
        journal.KeyRemovedEvent("discarded", b"hash"),
    )
    assert (plan.change_count, plan.created_keys, plan.find_missing_domain_keys()) == (5, {"new"}, [])
    assert plan.keys_losing_material == {"shredded", "suspended", "discarded"}


def test_a_plan_with_two_changes_of_the_same_record_is_incomplete():
    assert build_plan(make_change("key"), make_change("key"), make_change("other")).is_complete
    assert not build_plan(make_change("key"), make_change("key", ends=True)).is_complete


def test_a_rewrap_under_an_unknown_domain_key_cannot_be_recovered():
    rewrap = journal.KeysRewrappedEvent(make_change("key", domain_key=b"unknown").change.keys)
    assert build_plan(rewrap).find_missing_domain_keys() == [b"unknown"]


def test_a_record_under_a_dropped_domain_key_is_recovered_only_with_its_rewrap():
    created = make_change("key", b"", b"dropped")
    rewrap = journal.KeysRewrappedEvent(make_change("key", sha256(b"under dropped")).change.keys)
    assert build_plan(created).find_missing_domain_keys() == [b"dropped"]
    for changes in permutations((created, rewrap)):
        assert build_plan(*changes).find_missing_domain_keys() == []
