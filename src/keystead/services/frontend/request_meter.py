"""Records the request metrics of a front end.

This runs for every request, so a successful one updates only two numbers. Derived values are computed when the metrics
are read.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterator
from time import monotonic
from typing import Final

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.metrics import BUCKET_BOUNDS_SECONDS, DurationHistogram
from keystead.core.operations.table import OPERATIONS
from keystead.core.protocols.aws_json.rendering import COMMON_ERROR_STATUSES, INTERNAL_ERROR_STATUS, get_error_status
from keystead.core.protocols.aws_json.shapes import ERRORS

UNKNOWN_LABEL: Final = "unknown"
"""The label for requests that name no operation, and for errors that no service model declares."""
CALLER_IDENTITY_OPERATION: Final = "GetCallerIdentity"
THROTTLING_ERROR_CODE: Final = "ThrottlingException"


class RequestMetrics:
    """Counts requests by operation, duration and error. Owned by one event loop."""

    def __init__(self, now: Callable[[], float] = monotonic) -> None:
        """``now`` returns a monotonic time in seconds."""
        self.now = now
        self._durations = {
            name: DurationHistogram() for name in (*OPERATIONS, CALLER_IDENTITY_OPERATION, UNKNOWN_LABEL)
        }
        self._errors: Counter[tuple[str, str]] = Counter()

    def record_request(self, operation: str, error: str, started: float) -> None:
        """Record a request that has just been answered; ``error`` is empty if it succeeded."""
        elapsed = self.now() - started
        durations = self._durations[operation]
        durations.counts[bisect_left(BUCKET_BOUNDS_SECONDS, elapsed)] += (
            1  # inlines DurationHistogram.add, whose call would cost a third more
        )
        durations.total += elapsed
        if error:
            self._errors[operation, error if error in ERRORS or error in COMMON_ERROR_STATUSES else UNKNOWN_LABEL] += 1

    def collect_samples(self) -> Iterator[Sample]:
        """Return the metric samples about requests."""
        outcomes: Counter[tuple[str, str]] = Counter()
        errors: Counter[str] = Counter()
        for (operation, error), count in self._errors.items():
            outcomes[operation, _classify_error(error)] += count
            errors[error] += count
        for operation, durations in self._durations.items():
            yield from durations.collect_samples(metrics.REQUEST_DURATION_METRIC, operation)
            failed = sum(outcomes[operation, outcome] for outcome in ("client_error", "throttled", "server_error"))
            if succeeded := sum(durations.counts) - failed:
                outcomes[operation, "success"] = succeeded
        for (operation, outcome), count in outcomes.items():
            yield metrics.FRONT_END_REQUESTS_METRIC.sample(count, operation, outcome)
        for error, count in errors.items():
            yield metrics.REQUEST_ERRORS_METRIC.sample(count, error)


def _classify_error(error: str) -> str:
    if error == THROTTLING_ERROR_CODE:
        return "throttled"
    return "server_error" if get_error_status(error) >= INTERNAL_ERROR_STATUS else "client_error"
