"""Which of two hosts' histories a restore may take without asking, if their custom key stores differ."""

import pytest

from keystead.core.backup.histories import HostHistory, HostSettings, can_replace, list_differences
from keystead.core.backup.inventory import Inventory, RestoredKeys
from keystead.core.journal import Checkpoint
from keystead.core.protocols.key_store_requests import BackingKeyMapping

KEY_STORE_CHANGE = ["a change of custom key stores"]


def build_history(name, *, after=(), generation=0, last_entry=b"a", backed=(), has_registry=True):
    database = Inventory(checkpoint=Checkpoint(epoch=1, position=5, hash=last_entry * 32), time=1, key_ids=["kept"])
    settings = HostSettings(
        key_stores_digest=name.encode() if has_registry else b"",
        key_stores_generation=generation,
        backing_keys=frozenset(BackingKeyMapping(f"arn:aws:kms:us-east-1:0:key/{key}", "cks", key) for key in backed),
    )
    return HostHistory(name, RestoredKeys(database, [database], lambda *_: {}), settings, ended_predecessors=after)


def test_a_moved_host_replaces_the_original_after_a_change_of_its_unshared_key_stores():
    original = build_history("original", backed=["kept", "deleted"])
    moved = build_history("moved", after=["original"], backed=["kept"])
    assert can_replace(moved, original)
    assert not can_replace(original, moved)


@pytest.mark.parametrize(
    ("original", "copy"),
    [
        pytest.param(build_history("original"), build_history("copy"), id="the original went on"),
        pytest.param(
            build_history("original", last_entry=b"b"),
            build_history("copy", after=["original"]),
            id="the copy lacks the original's last entry",
        ),
        pytest.param(
            build_history("original"),
            build_history("copy", after=["original"], has_registry=False),
            id="the copy has no key stores",
        ),
        pytest.param(
            build_history("original", backed=["kept"]),
            build_history("copy", after=["original"]),
            id="the copy lacks the backing key of one of its keys",
        ),
        pytest.param(
            build_history("original", generation=3),
            build_history("copy", after=["original"], generation=2),
            id="the original's shared key stores are newer",
        ),
    ],
)
def test_an_operator_chooses_if_the_original_can_have_a_later_change(original, copy):
    assert list_differences(copy, original) == KEY_STORE_CHANGE
    assert not can_replace(copy, original)
