"""Growth rates from few readings. ``tests/unit/admin/status/test_volumes.py`` covers whole forecasts."""

from keystead.core.disk_growth import GrowthHistory


def test_one_clean_up_between_daily_readings_does_not_hide_the_growth():
    history = GrowthHistory()
    for day, size in enumerate((0, 86_400, 0, 86_400)):
        history.record(size, day * 86_400_000)
    assert history.estimate_rate() == 1
