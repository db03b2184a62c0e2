"""Decides when to warn of a certificate's expiry. The Prometheus rules decide in the same way."""

from collections.abc import Iterator
from math import inf
from typing import Final

from keystead.core import metrics
from keystead.core.common_metrics import Metric
from keystead.core.protocols.monitoring import MonitoringReport

_MAX_WARNING_SHARE_OF_LIFETIME: Final = 0.25
"""ACME clients renew with a third of the lifetime left, or more."""
_LIFETIME_METRICS: Final = {
    metrics.CERTIFICATE_EXPIRY_METRIC.name: metrics.CERTIFICATE_LIFETIME_METRIC.name,
    metrics.HOST_CERTIFICATE_EXPIRY_METRIC.name: metrics.HOST_CERTIFICATE_LIFETIME_METRIC.name,
    metrics.KMIP_CERTIFICATE_EXPIRY_METRIC.name: metrics.KMIP_CERTIFICATE_LIFETIME_METRIC.name,
}


def find_expiring_certificates(
    report: MonitoringReport, expiry: Metric, now: float, max_warning_seconds: float
) -> Iterator[tuple[str, float]]:
    """Yield the metric's label, if it has one, and the seconds left of each certificate that is due for a warning."""
    lifetime_metric = _LIFETIME_METRICS[expiry.name]
    lifetimes = {sample.labels: sample.value for sample in report.samples if sample.metric == lifetime_metric}
    for sample in report.samples:
        if sample.metric != expiry.name:
            continue
        warning_seconds = min(max_warning_seconds, lifetimes.get(sample.labels, inf) * _MAX_WARNING_SHARE_OF_LIFETIME)
        if sample.value - now <= warning_seconds:
            yield "".join(sample.labels), sample.value - now
