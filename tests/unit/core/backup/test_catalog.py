"""When an automatic backup is due, and when one has expired."""

import pytest
from msgspec.structs import replace

from keystead.core.backup.catalog import (
    DAY_MS,
    BackupEntry,
    BackupPolicy,
    Proof,
    explain_why_due,
    select_expired,
    select_kept,
)
from keystead.core.backup.drills import Drill

NOW = 100 * DAY_MS
POLICY = BackupPolicy("keys", ("a",), keep=2, keep_days=14)


def make_entry(days_old: float, **fields: object) -> BackupEntry:
    entry = BackupEntry(
        id=str(days_old),
        stream_id="stream",
        name=str(days_old),
        segment_number=1,
        taken=int(NOW - days_old * DAY_MS),
        size=1,
        sha256="",
        domain_version=3,
        domain_keys=(),
        has_root_secrets=True,
        keys_digest="keys",
        recipients=("a",),
        proof=Proof.PROVED,
    )
    return replace(entry, **fields)


def test_a_recent_backup_is_enough() -> None:
    assert not explain_why_due(make_entry(0.9), POLICY, 3, NOW)


@pytest.mark.parametrize(
    "last",
    [
        None,
        make_entry(1),
        make_entry(-1),
        make_entry(0, domain_version=2),
        make_entry(0, keys_digest="earlier"),
        make_entry(0, is_damaged=True),
        make_entry(0, proof=Proof.FAILED),
    ],
)
def test_an_insufficient_backup_makes_another_due(last: BackupEntry | None) -> None:
    assert explain_why_due(last, POLICY, 3, NOW)


def test_only_old_backups_expire() -> None:
    entries = [make_entry(days) for days in (15, 13, 3, 2, 1)]
    assert select_expired(entries, POLICY, NOW, ()) == entries[:1]


def test_unusable_backups_do_not_count_towards_the_minimum() -> None:
    entries = [*map(make_entry, (50, 49, 48)), make_entry(47, is_damaged=True), make_entry(46, proof=Proof.FAILED)]
    assert select_expired(entries, POLICY, NOW, ()) == [entries[0], entries[3]]


@pytest.mark.parametrize(("drilled", "is_kept"), [((), True), (("b",), True), (("a",), False)])
def test_the_last_backup_of_a_replaced_key_stays_until_a_drill_with_its_successor(
    drilled: tuple[str, ...], *, is_kept: bool
) -> None:
    earlier = [make_entry(days, recipients=("old", "b")) for days in (50, 49)]
    entries = [*earlier, *(make_entry(days, recipients=("a", "b")) for days in (2, 1))]
    kept = select_kept(entries, [Drill("", 3, NOW, recipient) for recipient in drilled])
    assert select_expired(entries, POLICY, NOW, kept) == (earlier[:1] if is_kept else earlier)


def test_a_read_error_releases_no_backup_of_a_replaced_key() -> None:
    earlier = [make_entry(days, recipients=("old",)) for days in (51, 50)]
    unreadable = make_entry(49, recipients=("old",), is_damaged=True, is_unreadable=True)
    entries = [*earlier, unreadable, make_entry(2), make_entry(1)]
    assert select_expired(entries, POLICY, NOW, select_kept(entries, ())) == earlier[:1]


def test_unreadable_backups_stay_until_a_newer_one_is_intact() -> None:
    entries = [make_entry(50), *(make_entry(days, is_damaged=True, is_unreadable=True) for days in (49, 48, 47))]
    assert select_expired(entries, POLICY, NOW, ()) == []
