"""The warnings of ``keystead status`` about the KMIP service and its clients' certificates."""

from typing import Final

from keystead.core import metrics
from keystead.core.protocols.monitoring import MonitoringReport

_SECONDS_PER_DAY: Final = 86_400
_EXPIRY_WARNING_SECONDS: Final = 30 * _SECONDS_PER_DAY
"""Longer than for other certificates, because somebody has to install the new one on each appliance."""


def find_client_warnings(authentication: MonitoringReport, now: float) -> list[str]:
    """Return a warning for each client with a certificate that expires within 30 days, or has expired.

    A newer certificate does not end the warning, because the client may not have been given it yet.
    """
    return [
        f"a certificate of the KMIP client {sample.labels[0]} {_describe_expiry(sample.value - now)}: "
        "renew it, and revoke it once it is replaced (docs/how-to/kmip.md)"
        for sample in authentication.samples
        if sample.metric == metrics.KMIP_CERTIFICATE_EXPIRY_METRIC.name
        and sample.value - now <= _EXPIRY_WARNING_SECONDS
    ]


def find_service_warnings(kmip: MonitoringReport, now: float) -> list[str]:
    """Return a warning if the KMIP service's own certificate expires within 30 days, or has expired."""
    return [
        f"the certificate of the KMIP service {_describe_expiry(sample.value - now)}: replace it (docs/how-to/kmip.md)"
        for sample in kmip.samples
        if sample.metric == metrics.CERTIFICATE_EXPIRY_METRIC.name and sample.value - now <= _EXPIRY_WARNING_SECONDS
    ]


def _describe_expiry(seconds_left: float) -> str:
    return f"expires in {seconds_left / _SECONDS_PER_DAY:.0f} days" if seconds_left > 0 else "has expired"
