"""The dates of recovery keys are stored on every engine."""

from functools import partial

from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.stores import recovery_key_dates


def test_dates_are_kept_also_when_the_first_setup_has_none(repository):
    for dates in ({}, {"a": 1_800_000_000_000, "unknown": 0}, {"a": 5, "b": 7}):
        run_on_database(repository, partial(recovery_key_dates.write_dates, dates=dates))
    assert run_on_database(repository, recovery_key_dates.read_dates) == {"a": 1_800_000_000_000, "b": 7}
