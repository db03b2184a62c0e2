"""``keystead key list``: which keys are overdue, and what it knows from a response of SearchKeys."""

import pytest

from keystead.client.key_list import _build_listed_key, is_overdue, select_unused

DAY_SECONDS = 86_400
NOW_SECONDS = 1_800_000_000
NEVER_ROTATED = {"Count": 0, "PeriodInDays": 0}


def days_ago(days: int) -> int:
    return NOW_SECONDS - days * DAY_SECONDS


def list_key(rotation, **members):
    """Return the entry of a key that is 400 days old. Without ``rotation``, the response is that of version 0.8."""
    metadata = {
        **dict.fromkeys(("KeyId", "Arn", "KeyUsage", "Origin"), ""),
        "KeyState": "Enabled",
        "KeySpec": "SYMMETRIC_DEFAULT",
        "CreationDate": days_ago(400),
    }
    found = {"KeyMetadata": metadata | members, "Aliases": [], "Tags": []}
    return _build_listed_key(found | ({"Rotation": rotation} if rotation else {}), NOW_SECONDS * 1000)


@pytest.mark.parametrize(
    ("rotation", "members", "expected"),
    [
        (NEVER_ROTATED, {}, True),
        (NEVER_ROTATED, {"CreationDate": days_ago(364)}, False),
        (NEVER_ROTATED | {"FirstDate": days_ago(365)}, {"CreationDate": days_ago(1)}, True),  # a new replica
        ({"FirstDate": days_ago(365)}, {"CreationDate": days_ago(1), "KeySpec": "RSA_2048"}, True),
        (NEVER_ROTATED, {"KeyState": "PendingDeletion"}, False),
        ({"Count": 1, "LastDate": days_ago(365), "PeriodInDays": 730, "NextDate": days_ago(-365)}, {}, True),
        ({"Count": 1, "LastDate": days_ago(89), "PeriodInDays": 90, "NextDate": days_ago(-1)}, {}, False),
        ({"Count": 1, "LastDate": days_ago(91), "PeriodInDays": 90, "NextDate": days_ago(1)}, {}, True),
        ({"PeriodInDays": 90, "NextDate": days_ago(1)}, {}, True),
        ({"PeriodInDays": 0}, {}, None),
        ({"Count": 0}, {}, True),
        ({"Count": 1, "LastDate": days_ago(100)}, {}, None),
        (None, {}, None),
        (None, {"KeySpec": "RSA_2048"}, True),
    ],
)
def test_a_key_is_overdue_if_its_material_is_old_or_its_schedule_has_passed(rotation, members, expected) -> None:
    assert is_overdue(list_key(rotation, **members), 365, NOW_SECONDS * 1000) is expected


def test_a_key_has_its_age_and_the_expiry_of_its_material() -> None:
    key = list_key(NEVER_ROTATED, ValidTo=days_ago(-1))
    assert (key.age_days, key.expires) == (400, "2027-01-16T08:00:00+00:00")


@pytest.mark.parametrize(("days", "is_open"), [(30, True), (5, False)])
def test_a_restore_within_the_period_leaves_open_whether_a_key_is_unused(days, is_open) -> None:
    key, unjudged = {"KeyMetadata": {"CreationDate": days_ago(400)}, "RestoreDate": days_ago(10)}, []
    assert list(select_unused([key], days_ago(days) * 1000, unjudged)) == [key]
    assert bool(unjudged) == is_open
