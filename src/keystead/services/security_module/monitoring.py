"""The health and metrics that a security module reports on its monitoring socket.

Anyone who may connect learns how often each operation is used, but not by whom or with which key.
"""

from collections.abc import Iterator

from keystead.core import common_metrics, module_metrics
from keystead.core.common_metrics import Sample
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.primitives.secret import get_arena
from keystead.services.security_module.module import SecurityModule


def build_report(module: SecurityModule) -> MonitoringReport:
    """Return the health and the metrics of a module."""
    problem = "" if module.is_in_service else "the module is not an active member of its domain"
    problem = module.device_problem or problem
    return MonitoringReport(problem, tuple(_collect_samples(module)))


def _collect_samples(module: SecurityModule) -> Iterator[Sample]:
    executor = module.executor
    for operation, count in executor.operation_counts.items():
        yield module_metrics.MODULE_REQUESTS_METRIC.sample(count, operation)
    for kind, count in executor.refusal_counts.items():
        yield module_metrics.MODULE_REJECTED_REQUESTS_METRIC.sample(count, kind)
    yield module_metrics.MODULE_ROLLED_BACK_RECORDS_METRIC.sample(executor.rollback_count)
    for cache, size in executor.cache_sizes_in_bytes.items():
        yield module_metrics.MODULE_CACHE_BYTES_METRIC.sample(size, cache)
    yield module_metrics.PROTECTED_MEMORY_BYTES_METRIC.sample(get_arena().mapped_bytes)
    module.inspect_audit_trail()
    breaks = module.trail.breaks
    yield common_metrics.AUDIT_TRAIL_BREAKS_METRIC.sample(breaks.unacknowledged_count, breaks.directory_name)
    usage = module.trail.get_disk_usage()
    yield common_metrics.AUDIT_TRAIL_BYTES_METRIC.sample(usage.size)
    yield common_metrics.AUDIT_DISK_FREE_BYTES_METRIC.sample(usage.free)
    if module.trail_signed_at_ms:
        yield module_metrics.LAST_AUDIT_SIGNATURE_TIME_METRIC.sample(module.trail_signed_at_ms / 1000)
