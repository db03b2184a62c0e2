"""Serves the metrics of processes to Prometheus, over HTTP."""

import asyncio
import socket
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager
from http import HTTPStatus
from itertools import accumulate
from typing import Any, Final

from prometheus_client import CollectorRegistry, make_wsgi_app
from prometheus_client.metrics_core import Metric as Family
from prometheus_client.registry import Collector
from prometheus_client.utils import floatToGoString

from keystead.core.common_metrics import PROCESS_READY_METRIC, Metric, Sample
from keystead.core.metrics import BUCKET_BOUNDS_SECONDS, METRICS, PROCESS_UP_METRIC
from keystead.core.ports import Clock
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import OperatorError
from keystead.transport.http.messages import HttpRequest, HttpResponse, Responder, encode_response_head
from keystead.transport.http.parsing import HttpLimits
from keystead.transport.http.server import HttpServer
from keystead.transport.memory_budget import MIB
from keystead.transport.monitoring import REPORT_TIMEOUT_SECONDS

LOOPBACK: Final = "127.0.0.1"
_HTTP_LIMITS: Final = HttpLimits(max_body_bytes=0, max_stranger_bytes=8 * MIB)
_HISTOGRAM_BUCKET_LABELS: Final = (*map(floatToGoString, BUCKET_BOUNDS_SECONDS), "+Inf")

Reports = Mapping[str, MonitoringReport | None]
"""Reports by process name; None for a process that did not respond. An empty name omits the ``process`` label."""


@asynccontextmanager
async def serve_metrics(
    port: int, read: Callable[[], Coroutine[Any, Any, Reports]], clock: Clock, host: str = LOOPBACK
) -> AsyncIterator[None]:
    """Serve metrics on a port while the context is active; raises OperatorError."""
    try:
        family, _, _, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        listener = socket.create_server(address, family=family, dualstack_ipv6=family == socket.AF_INET6)
    except OSError as error:
        raise OperatorError(
            f"cannot serve metrics at port {port}: {error.strerror}", "choose another metrics port"
        ) from None
    server = HttpServer(_MetricsApplication(read), clock, limits=_HTTP_LIMITS)
    async with server.serve_in_background(listener):
        yield


class _MetricsApplication(Collector):
    """Answers scrapes. Concurrent ones share one reading of the reports, so they do not multiply its cost."""

    def __init__(self, read: Callable[[], Coroutine[Any, Any, Reports]]) -> None:
        self._read = read
        self._reading: asyncio.Task[Reports] | None = None
        self._reports: Reports = {}
        registry = CollectorRegistry()
        registry.register(self)
        self._render = make_wsgi_app(registry)

    def __call__(self, request: HttpRequest, client: Responder) -> None:
        if self._reading is None or self._reading.done():
            self._reading = asyncio.create_task(asyncio.wait_for(self._read(), 2 * REPORT_TIMEOUT_SECONDS))
        self._reading.add_done_callback(lambda reading: client.respond(self._build_response(request, reading)))

    def collect(self) -> Iterable[Family]:
        """Return the metrics of the latest reports."""
        return build_metric_families(self._reports)

    def _build_response(self, request: HttpRequest, reading: asyncio.Task[Reports]) -> HttpResponse:
        headers = dict(zip(request.names.text.split(b";"), request.values, strict=False))
        variables = {
            "REQUEST_METHOD": request.method,
            "PATH_INFO": request.path,
            "QUERY_STRING": request.query,
            "HTTP_ACCEPT": headers.get(b"accept", b""),
            "HTTP_ACCEPT_ENCODING": headers.get(b"accept-encoding", b""),
        }
        heads = []

        def start_response(status: str, response_headers: list[tuple[str, str]]) -> None:
            heads.append(encode_response_head(int(status.split(maxsplit=1)[0]), dict(response_headers)))

        try:
            self._reports = reading.result()
            body = self._render({name: value.decode("latin-1") for name, value in variables.items()}, start_response)
        except Exception as error:  # noqa: BLE001 - the scrape fails, and the service continues
            head = encode_response_head(HTTPStatus.INTERNAL_SERVER_ERROR, {})
            return HttpResponse(head, f"cannot collect the metrics: {type(error).__name__}\n".encode())
        return HttpResponse(heads[0], b"".join(body), closes_connection=True)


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
