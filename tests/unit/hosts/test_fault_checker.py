"""The checker of the random-fault test finds every lost change, and accuses nothing that a correct service may do."""

import pytest

from tests.hosts.random_faults.checker import ABSENT, Change, Checker, Item, Outcome

GRANT = Item("grant", "key-1", "name")
CREATE = Change(GRANT, "present", "create_grant at host-a")
REVOKE = Change(GRANT, ABSENT, "revoke_grant at host-b")


def record(*history: tuple[Change, Outcome]) -> Checker:
    """Return a checker after some changes, with a check before each."""
    checker = Checker()
    for change, outcome in history:
        checker.mark_checked()
        checker.begin(change)
        checker.finish(change, outcome)
    return checker


def list_allowed_values(checker: Checker) -> set[str]:
    return {value for value in ("present", ABSENT, "other") if checker.find_violation(GRANT, value) is None}


@pytest.mark.parametrize(
    ("outcome", "after_creation", "after_revocation"),
    [
        (Outcome.ACKNOWLEDGED, {"present"}, {ABSENT}),
        (Outcome.REJECTED, {ABSENT}, {"present"}),
        (Outcome.INDETERMINATE, {"present", ABSENT}, {"present", ABSENT}),
    ],
)
def test_the_outcome_decides_which_values_are_allowed(
    outcome: Outcome, after_creation: set[str], after_revocation: set[str]
) -> None:
    assert list_allowed_values(record((CREATE, outcome))) == after_creation
    assert list_allowed_values(record((CREATE, Outcome.ACKNOWLEDGED), (REVOKE, outcome))) == after_revocation


def test_a_violation_names_the_change_that_was_lost() -> None:
    checker = record((CREATE, Outcome.ACKNOWLEDGED), (REVOKE, Outcome.ACKNOWLEDGED))
    expected = "grant key-1 name is 'present', expected 'absent' (revoke_grant at host-b)"
    assert checker.find_violation(GRANT, "present") == expected


def test_an_indeterminate_change_does_not_excuse_the_loss_of_an_earlier_one() -> None:
    checker = record((CREATE, Outcome.ACKNOWLEDGED), (Change(GRANT, "other", ""), Outcome.INDETERMINATE))
    assert list_allowed_values(checker) == {"present", "other"}


def test_an_item_is_not_changed_again_before_it_is_checked() -> None:
    checker = record((CREATE, Outcome.ACKNOWLEDGED))
    assert checker.list_unchecked_items() == [GRANT]
    assert checker.list_changeable_items("grant") == {}
    with pytest.raises(AssertionError, match="unchecked or indeterminate"):
        checker.begin(REVOKE)

    checker.mark_checked()
    assert checker.list_unchecked_items() == []
    assert checker.list_items() == [GRANT]
    assert checker.list_changeable_items("grant") == {GRANT: "present"}
    assert checker.list_changeable_items("alias") == {}


def test_an_item_is_never_changed_after_an_indeterminate_change() -> None:
    """A frozen host could still apply that change later, over the new one."""
    checker = record((CREATE, Outcome.INDETERMINATE))
    checker.mark_checked()
    assert not checker.is_changeable(GRANT)
