"""Reports this host's time and the readiness of its front ends to other hosts (``spec/links.md``, section 4)."""

from contextlib import suppress

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.ports import Buffer, Channel, ChannelHandler, Clock
from keystead.core.protocols.monitoring import REPORT_CODEC, MonitoringReport
from keystead.errors import FormatError


class ReadinessTracker:
    """Tracks the front ends on this host that can serve requests. Each keeps a connection open while it can.

    If a front end exits for any reason, the kernel closes its connection.
    """

    def __init__(self, clock: Clock) -> None:
        """Start with no ready front end."""
        self._clock = clock
        self._ready: set[FrontEndReadinessHandler] = set()

    def accept_front_end_connection(self) -> ChannelHandler:
        """Return the handler for a new connection from a front end. An open connection signals readiness."""
        return FrontEndReadinessHandler(self._ready)

    async def build_report(self) -> MonitoringReport:
        """Build this host's status report for other hosts.

        The report has the current time, whether any front end is ready, and the earliest expiry of the ready front
        ends' TLS certificates.
        """
        problem = "" if self._ready else "no front end can serve requests"
        samples = [metrics.HOST_TIME_METRIC.sample(self._clock.now() / 1000)]
        if with_tls := [front_end for front_end in self._ready if front_end.certificate_expires is not None]:
            first = min(with_tls, key=lambda front_end: front_end.certificate_expires or 0)
            samples += first.certificate_samples
        return MonitoringReport(problem, tuple(samples))


class FrontEndReadinessHandler(ChannelHandler):
    """The connection of a front end that can serve requests."""

    def __init__(self, ready: set[FrontEndReadinessHandler]) -> None:
        self._ready = ready
        self.certificate_expires: float | None = None
        """When the front end's TLS certificate expires, in Unix seconds, as it last reported."""
        self.certificate_samples: list[Sample] = []

    def on_channel_open(self, channel: Channel) -> None:  # noqa: ARG002 - there is nothing to send
        """Count the front end as ready."""
        self._ready.add(self)

    def on_channel_message(self, message: Buffer) -> None:
        """Record when the front end's certificate expires."""
        with suppress(FormatError):
            report = REPORT_CODEC.decode(message)
            self.certificate_expires = report.get_timestamp(metrics.CERTIFICATE_EXPIRY_METRIC)
            self.certificate_samples = [
                metric.sample(value)
                for metric in (metrics.CERTIFICATE_EXPIRY_METRIC, metrics.CERTIFICATE_LIFETIME_METRIC)
                if (value := report.get_timestamp(metric)) is not None
            ]

    def on_channel_close(self) -> None:
        """Stop counting the front end as ready."""
        self._ready.discard(self)
