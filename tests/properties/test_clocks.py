"""Whatever clocks say, one of them alone takes no host out of service, and all of them never take out every host."""

from typing import NamedTuple

from hypothesis import example, given
from hypothesis import strategies as st

from keystead.core.clocks import (
    MAX_TOLERATED_CLOCK_OFFSET_MS,
    ClockOffset,
    HostClockReport,
    estimate_offset,
    should_stop_serving,
)

MINUTE_MS = 60_000
NOW_MS = 1_800_000_000_000
MAX_RESPONSE_DELAY_MS = 3_000
"""Milliseconds that an answer takes at most."""
errors = st.integers(-15 * MINUTE_MS, 15 * MINUTE_MS) | st.sampled_from(
    [0, MAX_TOLERATED_CLOCK_OFFSET_MS, -MAX_TOLERATED_CLOCK_OFFSET_MS, 2 * MAX_TOLERATED_CLOCK_OFFSET_MS]
)
"""By how much a clock is wrong."""
small_errors = st.integers(-1_000, 1_000)
claims = st.builds(
    lambda ahead, ready: HostClockReport(ClockOffset(ahead, ahead), ready),
    st.integers(-(2**62), 2**62) | errors,
    st.booleans(),
)
"""What a liar answers."""


class Delay(NamedTuple):
    """How long an answer took, and the part of it that passed before the other clock was read."""

    whole: int
    before: int


delays = st.integers(0, MAX_RESPONSE_DELAY_MS).flatmap(
    lambda whole: st.builds(Delay, st.just(whole), st.integers(0, whole))
)


def measure_offset(own: int, other: int, delay: Delay) -> ClockOffset:
    """Return what a host measures whose clock and the other one are wrong by this much."""
    return estimate_offset(NOW_MS + own, delay.whole, NOW_MS + delay.before + other)


@given(errors, errors, delays)
def test_the_true_offset_is_within_what_was_measured(own: int, other: int, delay: Delay) -> None:
    """However slow the answer was."""
    found = measure_offset(own, other, delay)
    assert found.least <= other - own <= found.most
    assert abs(found.minimum_offset) <= abs(other - own)


@given(errors, st.lists(st.tuples(errors, st.booleans()), min_size=1, max_size=6), st.data())
@example(10 * MINUTE_MS, [(0, True), (20 * MINUTE_MS, True), (10 * MINUTE_MS, False)], None)
def test_at_least_one_ready_host_keeps_serving(
    database: int, hosts: list[tuple[int, bool]], data: st.DataObject | None
) -> None:
    """Even if all judge in the same moment, each by what it has measured itself."""
    delay = (lambda: Delay(0, 0)) if data is None else (lambda: data.draw(delays))
    leaving = []
    for place, (own, _) in enumerate(hosts):
        others = [
            HostClockReport(measure_offset(own, other, delay()), is_ready)
            for number, (other, is_ready) in enumerate(hosts)
            if number != place
        ]
        leaving.append(should_stop_serving(others, measure_offset(own, database, delay())))
    ready = [left for left, (_, is_ready) in zip(leaving, hosts, strict=True) if is_ready]
    assert not any(leaving) or not all(ready)


@given(st.lists(st.tuples(small_errors, st.booleans()), max_size=5), claims, small_errors, st.data())
def test_one_false_clock_report_takes_no_host_out_of_service(
    hosts: list[tuple[int, bool]], liar: HostClockReport, own: int, data: st.DataObject
) -> None:
    """Not even if it is another host and the database at once."""
    others = [HostClockReport(measure_offset(own, other, data.draw(delays)), is_ready) for other, is_ready in hosts]
    assert not should_stop_serving([*others, liar], liar.offset)
    assert not should_stop_serving([*others, liar], measure_offset(own, 0, data.draw(delays)))
    assert not should_stop_serving([*others, None], liar.offset)


@given(
    st.sampled_from([-1, 1]),
    st.integers(MAX_TOLERATED_CLOCK_OFFSET_MS + MAX_RESPONSE_DELAY_MS + 2_000, 2**40),
    st.lists(small_errors, min_size=2, max_size=5),
    st.data(),
)
def test_a_host_with_a_wrong_clock_stops_serving(side: int, wrong: int, hosts: list[int], data: st.DataObject) -> None:
    """If one of the others can serve; and fewer than half may be silent."""
    own = side * wrong
    others = [HostClockReport(measure_offset(own, other, data.draw(delays)), is_ready=False) for other in hosts]
    database = measure_offset(own, 0, data.draw(delays))
    assert not should_stop_serving(others, database)
    ready = HostClockReport(others[0].offset, is_ready=True)
    silent = [None] * (len(hosts) - 1)
    assert should_stop_serving([ready, *others[1:], *silent], database)
    assert not should_stop_serving([ready, *others[1:], *silent, None], database)
