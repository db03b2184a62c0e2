"""Which times a restore distrusts. All times are in minutes, and the restore is up to minute 110."""

import pytest

from keystead.core.backup.clock_steps import review_times

MINUTE_MS = 60_000
CASES = {
    "steady": ([100, 109, 111, 112], [], None),
    "switched off": ([100, 500, 501], [], None),
    "ahead twice": ([100, 221, 222, 103, 300, 105, 111], [221, 222, 300], None),
    "ahead only later": ([109, 111, 232, 113], [], None),
    "ahead only earlier": ([10, 100, 12, 109, 111], [], None),
    "ahead at that time": ([100, 221, 240, 121], [], 100),
    "showed that time too early": ([10, 109, 111, 14], [], 10),
    "behind later, or ahead from the start": ([109, 111, 112, 52], [], 50),
}


@pytest.mark.parametrize(("times", "wrong", "reached"), CASES.values(), ids=CASES)
def test_only_a_jump_and_its_return_are_passed_over(times, wrong, reached):
    found, step = review_times([time * MINUTE_MS for time in times], 110 * MINUTE_MS)
    assert found == {time * MINUTE_MS for time in wrong}
    assert (step and step.reached // MINUTE_MS) == reached
