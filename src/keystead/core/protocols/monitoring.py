"""The report that a process sends to each client of its monitoring socket (``spec/monitoring.md``)."""

from typing import Final

import msgspec

from keystead.core.common_metrics import Metric, Sample
from keystead.core.encoding import StrictCodec

_MAX_TIMESTAMP_SECONDS: Final = 2**43
"""Larger values, including infinity, are not valid timestamps."""


class MonitoringReport(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The health and the metrics of one process."""

    problem: str
    """Why the process is not ready; empty if it is ready."""
    samples: tuple[Sample, ...]

    def get_timestamp(self, metric: Metric) -> float | None:
        """Return a metric's value in seconds since the Unix epoch; None if it is missing or not a valid timestamp."""
        return next(
            (
                sample.value
                for sample in self.samples
                if sample.metric == metric.name and 0 <= sample.value < _MAX_TIMESTAMP_SECONDS
            ),
            None,
        )


REPORT_CODEC: Final[StrictCodec[MonitoringReport]] = StrictCodec(MonitoringReport, "a report for monitoring")
