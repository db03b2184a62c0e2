"""The waiting that commands share."""

from types import SimpleNamespace

import pytest

from keystead.errors import UnreachableError
from keystead.host import waiting
from tests.simulators.loop import simulate


@pytest.fixture
def clock(monkeypatch):
    def sleep(seconds):
        fake.now += seconds

    fake = SimpleNamespace(now=100.0, monotonic=lambda: fake.now, sleep=sleep)
    monkeypatch.setattr(waiting, "time", fake)
    return fake


@pytest.mark.parametrize(("timeout", "attempts"), [(-1, [0]), (0, [0]), (2, [0, 1, 2]), (2.5, [0, 1, 2, 3])])
def test_there_is_a_first_attempt_and_no_sleep_after_the_last(clock, timeout, attempts):
    async def list_attempts():
        return [waited async for waited in waiting.poll_async(timeout, 1)]

    assert list(waiting.poll(timeout, 1)) == attempts
    assert clock.now == 100 + attempts[-1]
    assert simulate(list_attempts) == pytest.approx(attempts)


def test_the_time_of_an_attempt_counts(clock):
    attempts = []
    for waited in waiting.poll(10, 1):
        attempts.append(waited)
        clock.sleep(6)
    assert attempts == [0, 7]


def test_a_problem_that_is_solved_ends_the_wait_at_once(clock):
    waiting.wait_until_solved(iter(["starting", ""]).__next__, 60, "advice", interval_seconds=1)
    assert clock.now == 101


def test_the_last_problem_is_reported(clock):
    with pytest.raises(UnreachableError) as raised:
        waiting.wait_until_solved(lambda: f"down at {clock.now:.0f}", 2, "read the log", interval_seconds=1)
    assert (raised.value.problem, raised.value.next_step) == ("down at 102", "read the log")
