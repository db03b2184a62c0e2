"""A destruction excuses only what came before it, and discarding uses changes no answer."""

from hypothesis import given
from hypothesis import strategies as st

from keystead.core import journal
from keystead.core.backup import inventory
from keystead.core.backup.inventory import WHOLE_KEY, Inventory, Omissions, RestoredKeys, build_token
from keystead.core.journal import Checkpoint
from keystead.core.keys.record import KeyChange, KeyTransaction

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


def create_map(*_types):
    return {}


def compare(known, destroyed):
    return RestoredKeys(RESULT, [known], create_map, destroyed).find_omissions([known])


def test_earlier_material_is_missing_unless_the_metadata_records_its_deletion():
    assert compare(EARLIER, []).describe() == ["version 1 of key key"]
    assert compare(EARLIER, [("key", 1)]) == Omissions()


def test_without_the_metadata_earlier_material_is_only_uncertain():
    assert compare(EARLIER, None) == Omissions(uncertain={("key", 1)})


def test_material_that_was_imported_again_is_missing():
    assert compare(LATER, [("key", 1)]).describe() == ["version 1 of key key"]


def test_a_later_undeletion_is_missing():
    assert compare(LATER, [("key", WHOLE_KEY)]).describe() == ["a change of key key"]


def extend_journal(entries, steps):
    """Return the journal with an entry for each step, which is a key ID and the type of its event."""
    entries = list(entries)
    for key_id, event in steps:
        key = KeyChange(key_id, "account", "region", b"earlier", b"head %d" % len(entries), b"domain key")
        change = journal.CHANGE_CODEC.encode(event(KeyTransaction((key,))))
        entries.append(journal.build_entry(entries[-1].checkpoint if entries else None, [change], len(entries)))
    return entries


def summarize(entries):
    return list(inventory.summarize_entries(enumerate(entries), create_map))


def test_only_the_last_use_of_a_key_is_kept_and_still_names_it():
    use = ("key", journal.KeysUsedEvent)
    entries = extend_journal([], [use] * 100 + [("lost", journal.KeysUsedEvent)] + [use] * 100)
    known = summarize(entries)
    assert len(list(inventory.list_parts(known))) == 3
    result = Inventory(checkpoint=entries[-1].checkpoint, time=0, key_ids=["key"])
    assert RestoredKeys(result, known, create_map).find_omissions(known).describe() == ["key lost"]


EVENTS = st.sampled_from([journal.KeysUsedEvent] * 3 + [journal.KeysChangedEvent])
STEPS = st.lists(st.tuples(st.sampled_from("abc"), EVENTS), min_size=1, max_size=12)


@given(shared=STEPS, own=STEPS, foreign=STEPS, lost=st.sets(st.integers(0, 40), max_size=3), data=st.data())
def test_discarding_uses_changes_no_answer_about_forks_and_gaps(shared, own, foreign, lost, data):
    start = extend_journal([], shared)
    entries = extend_journal(start, own) + extend_journal(start, foreign)
    readable = [entry for index, entry in enumerate(entries) if index not in lost]
    end = data.draw(st.sampled_from(entries)).checkpoint
    result = Inventory(checkpoint=end, time=0, key_ids=["a", "b"])
    short = summarize(readable)
    complete = list(map(inventory.summarize_entry, readable))
    keys = RestoredKeys(result, short, create_map)
    expected = RestoredKeys(result, complete, create_map)
    assert keys.find_omissions(short) == expected.find_omissions(complete)

    predecessors = {entry.hash: entry.previous for entry in readable}
    ancestors = [end.hash]
    while ancestors[-1] in predecessors:
        ancestors.append(predecessors[ancestors[-1]])
    lineage = inventory.Lineage(end, short)
    for entry in entries:
        assert lineage.contains(entry.position, entry.hash) == (entry.hash in ancestors)
        assert inventory.has_successor(entry.checkpoint, short) == (entry.hash in predecessors.values())
        other = Inventory(checkpoint=entry.checkpoint, time=entry.time, records=[("a", b"other")])
        assert keys.follows(other) == expected.follows(other)
        assert keys.find_omissions([other]) == expected.find_omissions([other])
