"""Serves the metrics of processes to Prometheus, over HTTP."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from itertools import accumulate
from typing import Any, Final

from prometheus_client import CollectorRegistry, start_http_server
from prometheus_client.metrics_core import Metric as Family
from prometheus_client.registry import Collector
from prometheus_client.utils import floatToGoString

from keystead.core.common_metrics import PROCESS_READY_METRIC, Metric, Sample
from keystead.core.metrics import BUCKET_BOUNDS_SECONDS, METRICS, PROCESS_UP_METRIC
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import OperatorError
from keystead.transport.monitoring import REPORT_TIMEOUT_SECONDS

LOOPBACK: Final = "127.0.0.1"
_HISTOGRAM_BUCKET_LABELS: Final = (*map(floatToGoString, BUCKET_BOUNDS_SECONDS), "+Inf")

Reports = Mapping[str, MonitoringReport | None]
"""Reports by process name; None for a process that did not respond. An empty name omits the ``process`` label."""


def serve_metrics(
    port: int, read: Callable[[], Coroutine[Any, Any, Reports]], host: str = LOOPBACK
) -> Callable[[], None]:
    """Serve metrics on a port, and return a function that stops the server; raises OperatorError.

    ``read`` runs on the current event loop, which owns the data that it reads.
    """
    registry = CollectorRegistry()
    registry.register(_ReportCollector(read, asyncio.get_running_loop()))
    try:
        server, thread = start_http_server(port, host, registry)
    except OSError as error:
        raise OperatorError(
            f"cannot serve metrics at port {port}: {error.strerror}", "choose another metrics port"
        ) from None

    def stop() -> None:
        server.shutdown()
        server.server_close()
        thread.join()

    return stop


class _ReportCollector(Collector):
    """Collects the metrics from the HTTP server's threads."""

    def __init__(self, read: Callable[[], Coroutine[Any, Any, Reports]], loop: asyncio.AbstractEventLoop) -> None:
        self._read = read
        self._loop = loop

    def collect(self) -> Iterable[Family]:
        """Return the metrics; raises TimeoutError if the event loop is stuck."""
        return build_metric_families(
            asyncio.run_coroutine_threadsafe(self._read(), self._loop).result(2 * REPORT_TIMEOUT_SECONDS)
        )


def build_metric_families(reports: Reports) -> Iterator[Family]:
    """Yield the Prometheus metric families of all processes.

    Reports are not trusted: a sample is dropped if ``METRICS`` does not define its metric, or defines other labels for
    it. Such samples can also come from a process of another version.
    """
    samples_by_metric: dict[str, list[tuple[dict[str, str], Sample]]] = {}
    for process, report in reports.items():
        process_label = {"process": process} if process else {}
        samples = () if report is None else (*report.samples, PROCESS_READY_METRIC.sample(not report.problem))
        for sample in (*samples, *([PROCESS_UP_METRIC.sample(report is not None)] if process else [])):
            metric = METRICS.get(sample.metric)
            if metric is not None and _matches_definition(sample, metric):
                labels = dict(zip(metric.labels, sample.labels, strict=True))
                samples_by_metric.setdefault(metric.name, []).append((labels | process_label, sample))
    for name, labeled_samples in samples_by_metric.items():
        metric = METRICS[name]
        family = Family(name.removesuffix("_total"), metric.meaning, metric.kind)
        for labels, sample in labeled_samples:
            _add_sample(family, name, labels, sample)
        yield family


def _matches_definition(sample: Sample, metric: Metric) -> bool:
    counts = {"histogram": len(_HISTOGRAM_BUCKET_LABELS), "summary": 1}.get(metric.kind, 0)
    return len(sample.labels) == len(metric.labels) and len(sample.counts) == counts


def _add_sample(family: Family, name: str, labels: dict[str, str], sample: Sample) -> None:
    if not sample.counts:
        family.add_sample(name, labels, sample.value)
        return
    if family.type == "histogram":
        for bound, count in zip(_HISTOGRAM_BUCKET_LABELS, accumulate(sample.counts), strict=True):
            family.add_sample(f"{name}_bucket", labels | {"le": bound}, count)
    family.add_sample(f"{name}_count", labels, sum(sample.counts))
    family.add_sample(f"{name}_sum", labels, sample.value)
