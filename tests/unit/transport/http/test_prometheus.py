"""How metrics reach Prometheus."""

import asyncio
from urllib.request import urlopen

import pytest
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.registry import Collector

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.metrics import BUCKET_BOUNDS_SECONDS, METRICS, DurationHistogram
from keystead.core.operations.table import OPERATIONS
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host.clock import HostClock
from keystead.transport.http.prometheus import Reports, build_metric_families, serve_metrics
from tests.acceptance.service_processes import find_free_port


def render_lines(reports: Reports) -> list[str]:
    """Return the lines that Prometheus reads."""

    class Fixed(Collector):
        def collect(self):
            return build_metric_families(reports)

    registry = CollectorRegistry()
    registry.register(Fixed())
    return generate_latest(registry).decode().splitlines()


def test_each_kind_of_metric_has_its_lines() -> None:
    """Buckets of a histogram add up."""
    durations = DurationHistogram()
    for seconds in (0.0001, 0.02, 0.02, 9.0):
        durations.add(seconds)
    samples = (
        metrics.FRONT_END_REQUESTS_METRIC.sample(4, "Encrypt", "success"),
        *durations.collect_samples(metrics.REQUEST_DURATION_METRIC, "Encrypt"),
        Sample(metrics.QUEUE_WAIT_METRIC.name, ("modules", "eu-west-1"), 0.5, (7,)),
    )
    lines = render_lines({"": MonitoringReport("", samples)})
    assert 'keystead_requests_total{operation="Encrypt",outcome="success"} 4.0' in lines
    assert "# TYPE keystead_requests_total counter" in lines
    buckets = [line for line in lines if line.startswith("keystead_request_duration_seconds_bucket")]
    assert len(buckets) == len(BUCKET_BOUNDS_SECONDS) + 1
    assert [float(line.split()[1]) for line in buckets] == [1, 1, 1, 1, 1, 3, 3, 3, 3, 3, 3, 3, 4]
    assert buckets[-1] == 'keystead_request_duration_seconds_bucket{le="+Inf",operation="Encrypt"} 4.0'
    assert 'keystead_request_duration_seconds_count{operation="Encrypt"} 4.0' in lines
    assert 'keystead_queue_wait_seconds_sum{peer="modules",region="eu-west-1"} 0.5' in lines
    assert 'keystead_queue_wait_seconds_count{peer="modules",region="eu-west-1"} 7.0' in lines
    assert "keystead_ready 1.0" in lines


def test_processes_of_a_host_are_distinguished() -> None:
    """Each metric is described once, and a process that does not answer is shown to be down."""
    lines = render_lines(
        {"module-1": MonitoringReport("", ()), "module-2": MonitoringReport("no domain", ()), "coordinator": None}
    )
    assert [line for line in lines if "ready" in line and line[0] != "#"] == [
        'keystead_ready{process="module-1"} 1.0',
        'keystead_ready{process="module-2"} 0.0',
    ]
    assert [line for line in lines if "keystead_up" in line and line[0] != "#"] == [
        'keystead_up{process="module-1"} 1.0',
        'keystead_up{process="module-2"} 1.0',
        'keystead_up{process="coordinator"} 0.0',
    ]
    assert len([line for line in lines if line.startswith("# HELP")]) == 2


@pytest.mark.parametrize(
    "sample",
    [
        Sample("keystead_secrets", (), 1.0),
        Sample(metrics.FRONT_END_REQUESTS_METRIC.name, ("Encrypt",), 1.0),
        Sample(metrics.FRONT_END_REQUESTS_METRIC.name, ("Encrypt", "success"), 1.0, (1,)),
        Sample(metrics.REQUEST_DURATION_METRIC.name, ("Encrypt",), 1.0, (1, 2)),
    ],
)
def test_metrics_missing_from_the_catalogue_are_omitted(sample: Sample) -> None:
    """A compromised process or another version must not spoil the metrics of the others."""
    assert [line for line in render_lines({"": MonitoringReport("", (sample,))}) if line[0] != "#"] == [
        "keystead_ready 1.0"
    ]


def test_names_follow_the_conventions_of_prometheus() -> None:
    """Counters end in ``_total``; durations and sizes name their unit, and these units have no prefix."""
    for metric in METRICS.values():
        assert metric.name.startswith(("keystead_", "process_"))
        assert metric.name.endswith("_total") == (metric.kind == "counter")
        assert "milliseconds" not in metric.name
        assert metric.name.endswith("_seconds") or metric.kind in {"counter", "gauge"}


@pytest.mark.slow
def test_an_uncompressed_scrape_of_32_front_ends_that_have_served_every_operation_fits() -> None:
    counts = (10**9,) * (len(BUCKET_BOUNDS_SECONDS) + 1)
    samples = tuple(Sample(metrics.REQUEST_DURATION_METRIC.name, (name,), 1.0, counts) for name in OPERATIONS)
    port = find_free_port()

    async def read_reports():
        return {f"cryptography-{number}": MonitoringReport("", samples) for number in range(32)}

    def scrape():
        with urlopen(f"http://127.0.0.1:{port}/metrics") as response:
            return response.read()

    async def main():
        async with serve_metrics(port, read_reports, HostClock()):
            return await asyncio.to_thread(scrape)

    assert asyncio.run(main()).count(b"_seconds_sum{") == 32 * len(OPERATIONS)
