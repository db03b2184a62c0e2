"""The types of metrics and samples, and the metrics of every process and every audit trail."""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final, Literal, TypeAlias

import msgspec

MetricType: TypeAlias = Literal["counter", "gauge", "histogram", "summary"]


class Sample(msgspec.Struct, frozen=True, array_like=True):
    """The value of a metric for one combination of labels."""

    metric: str
    labels: tuple[str, ...]
    value: float
    """The sum of all durations, if it is a histogram or a summary."""
    counts: tuple[int, ...] = ()
    """Number of durations in each bucket of a histogram, or their total number in a summary."""


SampleSource: TypeAlias = Callable[[], Iterable[Sample]]
"""Returns the current samples of one component of the process."""


class Metric(msgspec.Struct, frozen=True):
    """A metric that a process exports."""

    process: str
    """The services that export the metric."""
    kind: MetricType
    name: str
    meaning: str
    labels: tuple[str, ...]

    def sample(self, value: float, *labels: str) -> Sample:
        """Return a sample of a counter or gauge."""
        return Sample(self.name, labels, float(value))


def define_metric(process: str, kind: MetricType, name: str, meaning: str, *labels: str) -> Metric:
    """Return a metric; ``core.metrics.METRICS`` collects the constants that hold them."""
    return Metric(process, kind, name, meaning, labels)


_define_common_metric = partial(define_metric, "every process")
PROCESS_READY_METRIC: Final = _define_common_metric(
    "gauge", "keystead_ready", "1 while the process is ready to serve, else 0"
)
CPU_SECONDS_METRIC: Final = _define_common_metric("counter", "process_cpu_seconds_total", "CPU time used")
RESIDENT_MEMORY_BYTES_METRIC: Final = _define_common_metric("gauge", "process_resident_memory_bytes", "Resident memory")
OPEN_FILE_DESCRIPTORS_METRIC: Final = _define_common_metric("gauge", "process_open_fds", "Open file descriptors")
PROCESS_START_TIME_METRIC: Final = _define_common_metric(
    "gauge", "process_start_time_seconds", "Process start time, as Unix time"
)
FAILING_WORK_METRIC: Final = _define_common_metric(
    "gauge", "keystead_work_failing_seconds", "How long background work has kept failing, by its log event", "event"
)
RECENT_CRASHES_METRIC: Final = _define_common_metric(
    "gauge", "keystead_recent_crashes", "Unclean exits of the service's processes within the last 15 minutes"
)
FAILED_SELF_TEST_METRIC: Final = _define_common_metric(
    "gauge", "keystead_self_test_failed", "1 while a directory or the object store is unusable", "target", "reason"
)
OBJECT_STORE_TARGET: Final = "object store"
"""Every other target of a self-test is a directory."""
CACHE_BUDGET_BYTES_METRIC: Final = _define_common_metric(
    "gauge", "keystead_cache_budget_bytes", "Memory that all caches may use together"
)
CACHE_BYTES_METRIC: Final = _define_common_metric(
    "gauge", "keystead_cache_bytes", "Upper estimate of a cache's memory", "cache"
)
CACHE_HITS_METRIC: Final = _define_common_metric(
    "counter", "keystead_cache_hits_total", "Lookups that found an entry", "cache"
)
CACHE_MISSES_METRIC: Final = _define_common_metric(
    "counter", "keystead_cache_misses_total", "Lookups that found no entry", "cache"
)
CACHE_EVICTIONS_METRIC: Final = _define_common_metric(
    "counter", "keystead_cache_evictions_total", "Entries removed because the budget was full", "cache"
)

_define_audit_trail_metric = partial(define_metric, "security module, authentication service")
AUDIT_TRAIL_BYTES_METRIC: Final = _define_audit_trail_metric(
    "gauge", "keystead_audit_trail_bytes", "Size of the audit trail on this disk"
)
AUDIT_TRAIL_BREAKS_METRIC: Final = _define_audit_trail_metric(
    "gauge", "keystead_audit_trail_breaks", "Unacknowledged breaks: removed or damaged audit files", "directory"
)
AUDIT_DISK_FREE_BYTES_METRIC: Final = _define_audit_trail_metric(
    "gauge", "keystead_audit_trail_free_bytes", "Free space on the disk of the audit trail"
)
BLOCKED_AUDIT_CLEANUPS_METRIC: Final = define_metric(
    "archiver",
    "gauge",
    "keystead_audit_trail_blocked_cleanups",
    "Audit trails whose oldest file has expired, but is missing or different in an archive",
)
