"""Crashes are forgotten by themselves, and a record never gets in the way."""

import pytest

from keystead.host import run_record

MINUTE_MS = 60_000


@pytest.mark.parametrize(("minute", "count"), [(102, 3), (115, 2), (117, 0), (50, 0)])
def test_crashes_count_for_a_quarter_of_an_hour_even_if_the_clock_goes_back(minute, count):
    record = run_record.RunRecord(crash_times_ms=(100 * MINUTE_MS, 101 * MINUTE_MS, 102 * MINUTE_MS))
    assert record.count_recent_crashes(minute * MINUTE_MS) == count


def test_a_record_is_bounded_and_replaces_a_damaged_one(tmp_path):
    file = tmp_path / "record"
    file.write_bytes(bytes(10))
    assert run_record.read_run_record(file) is None
    for _ in range(101):
        run_record.record_crash(file)
    assert len(run_record.read_run_record(file).crash_times_ms) == 100


def test_a_service_starts_although_its_record_cannot_be_written(tmp_path):
    run_record.record_start(tmp_path / "missing/record")
    assert not any(tmp_path.iterdir())
