"""The last backup of a removed way stays until its successors have passed a drill."""

import pytest

from keystead.core.backup.drills import NO_MEMBER, Drill, add_drills
from keystead.core.backup.last_backups import ROOT_SECRETS, BackupSecrets, select_last_backups


def list_kept(history, *drills):
    """Each backup is a list of ways, in which a slash joins the modules with HSMs. Its index is its time."""
    backups = []
    for index, ways in enumerate(history):
        openers = tuple(tuple(way.split("/")) for way in ways.split())
        backups.append(BackupSecrets(str(index), index, bool(openers), ("key",), openers))
    return sorted({int(kept.file) for kept in select_last_backups(backups, drills)})


@pytest.mark.parametrize(
    ("history", "kept", "successor"),
    [
        ([ROOT_SECRETS, ROOT_SECRETS, "medium", "medium"], [1], "medium"),
        (["old", "old new", "new"], [1], "new"),
        (["first", "second", "third"], [0, 1], "third"),
        (["old other", "other new"], [0], "new"),
        (["a/b", "b/c", "c/d"], [0, 1], "d"),
        (["a/b/c/d", "c/d"], [0], "d"),
        (["medium", ROOT_SECRETS], [0], ""),
    ],
)
def test_only_a_real_drill_with_the_successor_releases_a_backup(history, kept, successor):
    useless = [Drill(NO_MEMBER, 1, 9, "key"), Drill(successor, 1, 9, is_declared=True), Drill(successor, 1, 0, "key")]
    assert list_kept(history, *useless) == kept
    assert list_kept(history, Drill(successor, 1, 9, "key")) == []


def test_a_drill_with_a_remaining_way_does_not_stand_for_the_new_one():
    assert list_kept(["old other", "other new"], Drill("other", 1, 9, "key")) == [0]


@pytest.mark.parametrize("history", [["medium", "medium"], ["medium", "medium second"], ["a", "a/b"]])
def test_nothing_stays_unless_a_way_is_removed(history):
    assert list_kept(history) == []


def test_no_drill_releases_the_last_backup_with_a_way_back():
    assert list_kept(["medium", "medium", "", ""], Drill("medium", 1, 9, "key")) == [1]


def test_a_declared_drill_does_not_replace_a_real_one():
    real, declared = Drill("medium", 1, 1), Drill("medium", 1, 2, is_declared=True)
    assert add_drills([real], [declared, declared]) == (real, declared)


def test_a_drill_still_counts_when_the_backup_that_it_opened_has_expired():
    backups = [BackupSecrets(key, taken, has_way_back=True, recipients=(key,)) for key, taken in (("a", 1), ("b", 17))]
    assert select_last_backups(backups, [Drill("", 1, 5, "b")]) == []


def test_a_backup_without_a_way_back_does_not_stand_for_its_removed_recovery_key():
    backups = [
        BackupSecrets("opens", 1, has_way_back=True, recipients=("old",), openers=((ROOT_SECRETS,),)),
        BackupSecrets("closed", 2, has_way_back=False, recipients=("old",)),
        BackupSecrets("newest", 3, has_way_back=True, recipients=("new",), openers=((ROOT_SECRETS,),)),
    ]
    assert "opens" in {kept.file for kept in select_last_backups(backups, [])}
    assert select_last_backups(backups, [Drill("", 1, 4, "new")]) == []
