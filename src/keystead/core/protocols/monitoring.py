"""The report that a process sends to each client of its monitoring socket (``spec/monitoring.md``)."""

from collections.abc import Iterable
from typing import Final

import msgspec

from keystead.core.common_metrics import Metric, Sample
from keystead.core.encoding import StrictCodec
from keystead.core.failures import FailureCode, parse_code

_MAX_TIMESTAMP_SECONDS: Final = 2**43
"""Larger values, including infinity, are not valid timestamps."""
_PROBLEM_CODE_SAMPLE: Final = "problem_code"
"""A sample, because readers ignore samples that they do not know, but reject a further field."""


class MonitoringReport(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The health and the metrics of one process."""

    problem: str
    """Why the process is not ready; empty if it is ready."""
    samples: tuple[Sample, ...]

    def list_problem_codes(self) -> list[FailureCode]:
        """Return the codes of the problem."""
        if not self.problem:
            return []
        names = [name for sample in self.samples if sample.metric == _PROBLEM_CODE_SAMPLE for name in sample.labels]
        return list(map(parse_code, names))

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


def build_report(problem: str, codes: Iterable[FailureCode], samples: Iterable[Sample] = ()) -> MonitoringReport:
    """Return the report of a process whose problem, if it has one, has these codes."""
    coded = [Sample(_PROBLEM_CODE_SAMPLE, (code.value,), 1.0) for code in codes if problem]
    return MonitoringReport(problem, (*samples, *coded))


REPORT_CODEC: Final[StrictCodec[MonitoringReport]] = StrictCodec(MonitoringReport, "a report for monitoring")
