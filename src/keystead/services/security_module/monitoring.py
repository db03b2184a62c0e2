"""The health and metrics that a security module reports on its monitoring socket.

Anyone who may connect learns how often each operation is used, but not by whom or with which key.
"""

from collections.abc import Iterator
from math import inf
from typing import Final

from keystead.core import common_metrics, module_metrics
from keystead.core.common_metrics import Sample
from keystead.core.failures import FailureCode
from keystead.core.ports import Clock, Disk
from keystead.core.protocols import monitoring
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import DeviceUnavailable, NotWrittenDown
from keystead.primitives.secret import get_arena
from keystead.services.security_module.event_log import EventLog
from keystead.services.security_module.module import SecurityModule
from keystead.services.security_module.state import module_file
from keystead.services.security_module.state.device_slot import RootSecretsInHsm
from keystead.services.security_module.state.root_slot import RootSlot

MIN_SECONDS_BETWEEN_HSM_CHECKS: Final = 10.0
"""A check delays the module's requests, by two seconds if the HSM hangs."""


class HsmMonitor:
    """Notices the loss of the HSM with the root secret, which a module with domain keys in memory rarely uses."""

    def __init__(self, slot: RootSlot, disk: Disk, clock: Clock, event_log: EventLog) -> None:
        self._slot = slot
        self._disk = disk
        self._clock = clock
        self._event_log = event_log
        self._checked_at = -inf
        self._is_unavailable = False

    def collect_samples(self) -> Iterator[Sample]:
        """Yield whether the module could start again; nothing if it has no HSM."""
        if not isinstance(self._slot, RootSecretsInHsm):
            return
        if self._clock.monotonic() - self._checked_at >= MIN_SECONDS_BETWEEN_HSM_CHECKS:
            self._is_unavailable = False
            try:
                self._slot.check_secret(module_file.read_generation(self._disk))
            except DeviceUnavailable as error:
                self._is_unavailable = True
                self._event_log.log_throttled("root secret unavailable", reason=str(error))
            self._checked_at = self._clock.monotonic()
        yield module_metrics.HSM_UNAVAILABLE_METRIC.sample(self._is_unavailable)


def build_report(module: SecurityModule) -> MonitoringReport:
    """Return the health and the metrics of a module."""
    problem, codes = _find_problem(module)
    return monitoring.build_report(problem, codes, _collect_samples(module))


def _find_problem(module: SecurityModule) -> tuple[str, list[FailureCode]]:
    if module.device_problem:
        return module.device_problem, []
    if not module.is_in_service:
        return "the module is not an active member of its domain", []
    try:
        module.trail.require_writable_disk()  # tries again, because a module that is not ready may get no requests
    except NotWrittenDown as refusal:
        return f"the module refuses all requests until its disk is writable: {refusal}", [FailureCode.TRAIL_UNWRITABLE]
    return "", []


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
