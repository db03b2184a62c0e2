"""A destruction excuses only what came before it."""

from keystead.core.backup.inventory import WHOLE_KEY, Inventory, Omissions, RestoredKeys, build_token
from keystead.core.journal import Checkpoint

TOKEN = build_token("key", 1, b"domain key", b"material")
EARLIER = Inventory(checkpoint=Checkpoint(0, 1, b"1"), time=1, key_ids=["key"], tokens=[TOKEN])
RESULT = Inventory(checkpoint=Checkpoint(0, 5, b"5"), time=5, key_ids=["key"])
LATER = Inventory(
    checkpoint=Checkpoint(0, 6, b"6"),
    time=6,
    previous=b"5",
    key_ids=["key"],
    records=[("key", b"new")],
    tokens=[build_token("key", 1, b"domain key", b"imported again")],
)


def compare(known, destroyed):
    return RestoredKeys(RESULT, [known], destroyed).find_omissions([known])


def test_earlier_material_is_missing_unless_the_metadata_records_its_deletion():
    assert compare(EARLIER, []).describe() == ["version 1 of key key"]
    assert compare(EARLIER, [("key", 1)]) == Omissions()


def test_without_the_metadata_earlier_material_is_only_uncertain():
    assert compare(EARLIER, None) == Omissions(uncertain={("key", 1)})


def test_material_that_was_imported_again_is_missing():
    assert compare(LATER, [("key", 1)]).describe() == ["version 1 of key key"]


def test_a_later_undeletion_is_missing():
    assert compare(LATER, [("key", WHOLE_KEY)]).describe() == ["a change of key key"]
