"""Which repeated log events count as background work that keeps failing."""

import pytest

from keystead.core.failing_work import FailingWork


@pytest.mark.parametrize(
    ("event", "times", "now", "seconds"),
    [
        ("certificate_not_followed", range(61), 61, 61),
        ("certificate_not_followed", range(50), 70, None),
        ("certificate_not_followed", range(600), 640, None),
        ("certificate_not_followed", [*range(50), *range(100, 150)], 150, None),
        ("history_not_pruned", [0, 61], 120, 120),
        ("domain_key_usage_not_stored", range(0, 70, 5), 70, 70),
        ("domain_key_usage_not_stored", [0, 5, 60, 65], 70, None),
        ("domain_key_usage_not_stored", range(0, 70, 5), 100, None),
        ("notice_dropped", [0], 900, None),
        ("notice_dropped", [0, 600], 900, 900),
        ("sweep_failed", [0], 3000, None),
        ("request_failed", range(600), 600, None),
    ],
)
def test_only_uninterrupted_failures_that_still_go_on_count(event, times, now, seconds):
    work = FailingWork()
    for time in times:
        work.observe_event(event, time)
    assert work.measure_failures(now).get(event) == seconds


def test_the_failure_of_a_sweep_lasts_until_a_sweep_does_not_repeat_it():
    work = FailingWork()
    for time in (0, 3600):
        work.observe_event("key_not_ended", time)
        work.end_sweep()
    assert work.measure_failures(7000) == {"key_not_ended": 7000}
    work.end_sweep()
    assert not work.measure_failures(7200)
