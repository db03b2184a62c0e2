"""Measures how fast a volume fills, and defines the metrics with which services report that."""

from collections import deque
from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple

from keystead.core.common_metrics import define_metric

_HOUR_MS: Final = 3_600_000
READING_INTERVAL_MS: Final = _HOUR_MS // 4
_SHORT_WINDOW_MS: Final = 6 * _HOUR_MS
"""Notices a rise of the load within hours."""
_LONG_WINDOW_MS: Final = 72 * _HOUR_MS
"""Each of its thirds is a whole day, and so includes a nightly job."""
_MIN_READINGS: Final = 4
_MAX_BURST_READINGS: Final = 2 * _HOUR_MS // READING_INTERVAL_MS
"""A copy or download that ends within this time does not count as growth."""

_define_metric = partial(define_metric, "services with a volume", "gauge")
VOLUME_SIZE_METRIC: Final = _define_metric("keystead_volume_size_bytes", "Size of the file system", "device")
VOLUME_FREE_METRIC: Final = _define_metric("keystead_volume_free_bytes", "Free space; 0 without free inodes", "device")
VOLUME_GROWTH_METRIC: Final = _define_metric(
    "keystead_volume_growth_bytes_per_second", "How fast it fills; absent for 45 minutes after a start", "device"
)
INODES_METRIC: Final = _define_metric("keystead_volume_inodes", "Number of inodes; 0 without a limit", "device")
FREE_INODES_METRIC: Final = _define_metric("keystead_volume_free_inodes", "Number of free inodes", "device")
INODE_GROWTH_METRIC: Final = _define_metric(
    "keystead_volume_growth_inodes_per_second", "How fast inodes are used up", "device"
)
EXPIRING_SIZE_METRIC: Final = _define_metric(
    "keystead_volume_expiring_bytes", "Data that this service deletes when space is short", "device"
)
EXPIRING_GROWTH_METRIC: Final = _define_metric(
    "keystead_volume_expiring_growth_bytes_per_second", "How fast that data grows", "device"
)


class _Reading(NamedTuple):
    time: int
    size: int


class GrowthHistory:
    """The recent readings of one quantity, such as bytes or inodes."""

    def __init__(self) -> None:
        self._readings: deque[_Reading] = deque(maxlen=_LONG_WINDOW_MS // READING_INTERVAL_MS + 1)

    def record(self, size: int, now: int) -> None:
        """Add a reading if one is due. After a jump of the clock, the history begins again."""
        if self._readings and not 0 <= now - self._readings[-1].time <= _LONG_WINDOW_MS:
            self._readings.clear()
        if not self._readings or now - self._readings[-1].time >= READING_INTERVAL_MS:
            self._readings.append(_Reading(now, size))

    def estimate_rate(self) -> float | None:
        """Return the higher of the recent and the daily growth per second; None without enough readings."""
        readings = list(self._readings)
        if len(readings) < _MIN_READINGS:
            return None
        return max(_compute_median_rate(readings, window) for window in (_SHORT_WINDOW_MS, _LONG_WINDOW_MS))


def _compute_median_rate(readings: Sequence[_Reading], window_ms: int) -> float:
    """Return the median rate of a window's thirds, so that one large copy or clean-up is not taken for a trend."""
    count = max(_MIN_READINGS, sum(readings[-1].time - reading.time <= window_ms for reading in readings))
    window = readings[-count:]
    start, end = (count - 1) // 3, (count - 1) * 2 // 3
    first, middle, last = window[: start + 1], window[start : end + 1], window[end:]
    # A copy that crosses a border raises two thirds, so the middle one must also grow without either of its ends.
    if end - start <= _MAX_BURST_READINGS:
        lowest, median, _ = sorted(map(_compute_rate, (first, middle, last)))
        # If the readings are days apart, the lowest rate would let one clean-up hide the growth for days.
        return median if middle[-1].time - middle[0].time > _SHORT_WINDOW_MS else lowest
    middle_rate = min(map(_compute_rate, (middle, middle[_MAX_BURST_READINGS:], middle[:-_MAX_BURST_READINGS])))
    return sorted((_compute_rate(first), middle_rate, _compute_rate(last)))[1]


def _compute_rate(readings: Sequence[_Reading]) -> float:
    return 1000 * (readings[-1].size - readings[0].size) / (readings[-1].time - readings[0].time)
