"""Which time counts as skipped."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from keystead.core.clock_gaps import MAX_GAPS, ClockHistory

DAY_MS = 86_400_000
START = 20_000 * DAY_MS


def to_time(day):
    return START + int(day * DAY_MS)


def observe_days(*days, history=None):
    history = history or ClockHistory(START)
    for day in days:
        history = history.observe(to_time(day))
    return history


@pytest.mark.parametrize(
    ("days", "since", "age"),
    [
        pytest.param([1, 2, 3], 0, 3, id="daily readings"),
        pytest.param([1, 366, 367], 0, 2, id="a jump"),
        pytest.param([365, 366, 367], 366, 1, id="made after the jump"),
        pytest.param([365, 0.5, 1], 0, 1, id="corrected"),
        pytest.param([365, 30, 31], 0, 1, id="corrected after downtime"),
        pytest.param([365, 0, 1, 2], 365, 2, id="made while the clock was ahead"),
        pytest.param([-365, 0, 1], -365, 1, id="made while the clock was behind"),
        pytest.param([-365], 0, 0, id="the clock is behind"),
        pytest.param([365, 0, 1, 2], 2.5, -0.5, id="made by another host that is a little ahead"),
        pytest.param([9, 0, 1, 2], 365, -363, id="made by another host that is far ahead"),
    ],
)
def test_only_running_time_counts(days, since, age):
    assert observe_days(*days).measure_running_time(to_time(since)) == age * DAY_MS


def test_a_confirmation_covers_no_later_jump():
    confirmed = observe_days(30).confirm(to_time(30))
    assert observe_days(400, history=confirmed).measure_running_time(START) == 30 * DAY_MS


def test_a_restore_stays_a_gap_when_the_clock_is_corrected():
    restored = ClockHistory(START).observe(to_time(365), is_restore=True)
    assert observe_days(0, 1, history=restored).has_gap_between(to_time(-1), to_time(1))


def test_many_gaps_are_joined_instead_of_forgotten():
    history = observe_days(*range(0, 200, 2))
    assert (len(history.gaps), history.measure_running_time(START)) == (MAX_GAPS, 0)


@given(st.lists(st.integers(-400, 400), max_size=50))
def test_no_reading_adds_more_than_a_day(days):
    assert observe_days(*days).measure_running_time(START) <= len(days) * DAY_MS
