"""The report that a process sends to each client of its monitoring socket (``spec/monitoring.md``)."""

from typing import Final

import msgspec

from keystead.core.encoding import StrictCodec
from keystead.core.metrics import Metric, Sample

_LATEST: Final = 2**43
"""Larger values, including infinity, are not valid timestamps."""


class Report(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The health and the metrics of one process."""

    problem: str
    """Why the process is not ready; empty if it is ready."""
    samples: tuple[Sample, ...]

    def time(self, metric: Metric) -> float | None:
        """Return a metric's value in seconds since the Unix epoch; None if it is missing or not a valid timestamp."""
        return next((one.value for one in self.samples if one.metric == metric.name and 0 <= one.value < _LATEST), None)


REPORTS: Final[StrictCodec[Report]] = StrictCodec(Report, "a report for monitoring")
