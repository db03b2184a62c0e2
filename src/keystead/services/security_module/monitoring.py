"""The health and metrics that a security module reports on its monitoring socket.

Anyone who may connect learns how often each operation is used, but not by whom or with which key.
"""

from collections.abc import Iterator

from keystead.core import metrics
from keystead.core.metrics import Sample
from keystead.core.protocols.monitoring import Report
from keystead.primitives.secret import memory
from keystead.services.security_module.module import SecurityModule


def report(module: SecurityModule) -> Report:
    """Return the health and the metrics of a module."""
    problem = "" if module.in_service else "the module is not an active member of its domain"
    problem = module.device_problem or problem
    return Report(problem, tuple(_samples(module)))


def _samples(module: SecurityModule) -> Iterator[Sample]:
    executor = module.executor
    for operation, count in executor.operations.items():
        yield metrics.MODULE_REQUESTS.sample(count, operation)
    for kind, count in executor.refusals.items():
        yield metrics.MODULE_REFUSALS.sample(count, kind)
    for cache, size in executor.cached_bytes.items():
        yield metrics.MODULE_CACHE.sample(size, cache)
    yield metrics.SECRET_MEMORY.sample(memory().size)
    usage = module.trail.usage()
    yield metrics.TRAIL_SIZE.sample(usage.size)
    yield metrics.TRAIL_FREE.sample(usage.free)
    if module.trail_signed:
        yield metrics.TRAIL_SIGNED.sample(module.trail_signed / 1000)
