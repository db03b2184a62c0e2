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
from keystead.core.metrics import BOUNDS, Durations, Sample
from keystead.core.operations.table import OPERATIONS
from keystead.core.protocols.aws_json.rendering import COMMON_ERRORS, INTERNAL_ERROR, status_of
from keystead.core.protocols.aws_json.shapes import ERRORS

UNKNOWN: Final = "unknown"
"""The label for requests that name no operation, and for errors that no service model declares."""
IDENTITY: Final = "GetCallerIdentity"
THROTTLING: Final = "ThrottlingException"


class RequestMeter:
    """Counts requests by operation, duration and error. Owned by one event loop."""

    def __init__(self, now: Callable[[], float] = monotonic) -> None:
        """``now`` returns a monotonic time in seconds."""
        self.now = now
        self._durations = {name: Durations() for name in (*OPERATIONS, IDENTITY, UNKNOWN)}
        self._errors: Counter[tuple[str, str]] = Counter()

    def count(self, operation: str, error: str, began: float) -> None:
        """Record a request that has just been answered; ``error`` is empty if it succeeded."""
        took = self.now() - began
        durations = self._durations[operation]
        durations.counts[bisect_left(BOUNDS, took)] += 1  # not Durations.add: the call would cost a third more
        durations.total += took
        if error:
            self._errors[operation, error if error in ERRORS or error in COMMON_ERRORS else UNKNOWN] += 1

    def samples(self) -> Iterator[Sample]:
        """Return the metric samples about requests."""
        outcomes: Counter[tuple[str, str]] = Counter()
        errors: Counter[str] = Counter()
        for (operation, error), count in self._errors.items():
            outcomes[operation, _outcome(error)] += count
            errors[error] += count
        for operation, durations in self._durations.items():
            yield from durations.samples(metrics.REQUEST_DURATION, operation)
            failed = sum(outcomes[operation, outcome] for outcome in ("client_error", "throttled", "server_error"))
            if succeeded := sum(durations.counts) - failed:
                outcomes[operation, "success"] = succeeded
        for (operation, outcome), count in outcomes.items():
            yield metrics.REQUESTS.sample(count, operation, outcome)
        for error, count in errors.items():
            yield metrics.REQUEST_ERRORS.sample(count, error)


def _outcome(error: str) -> str:
    if error == THROTTLING:
        return "throttled"
    return "server_error" if status_of(error) >= INTERNAL_ERROR else "client_error"
