"""Reports this host's time and the readiness of its front ends to other hosts (``spec/links.md``, section 4)."""

from contextlib import suppress

from keystead.core import metrics
from keystead.core.ports import Buffer, Channel, ChannelHandler, Clock
from keystead.core.protocols.monitoring import REPORTS, Report
from keystead.errors import FormatError


class Readiness:
    """Tracks the front ends on this host that can serve requests. Each keeps a connection open while it can.

    If a front end exits for any reason, the kernel closes its connection.
    """

    def __init__(self, clock: Clock) -> None:
        """Start with no ready front end."""
        self._clock = clock
        self._ready: set[FrontEndPresence] = set()

    def accept(self) -> ChannelHandler:
        """Return the handler of a front end's connection."""
        return FrontEndPresence(self._ready)

    async def report(self) -> Report:
        """Return the report for other hosts: time, readiness, and the earliest certificate expiry."""
        problem = "" if self._ready else "no front end can serve requests"
        samples = [metrics.HOST_TIME.sample(self._clock.now() / 1000)]
        if ends := [one.certificate_expires for one in self._ready if one.certificate_expires is not None]:
            samples.append(metrics.CERTIFICATE_EXPIRES.sample(min(ends)))
        return Report(problem, tuple(samples))


class FrontEndPresence(ChannelHandler):
    """The connection of a front end that can serve requests."""

    def __init__(self, ready: "set[FrontEndPresence]") -> None:
        self._ready = ready
        self.certificate_expires: float | None = None
        """The Unix time in seconds that the front end last reported."""

    def opened(self, channel: Channel) -> None:  # noqa: ARG002 - there is nothing to send
        """Count the front end as ready."""
        self._ready.add(self)

    def received(self, message: Buffer) -> None:
        """Record when the front end's certificate expires."""
        with suppress(FormatError):
            self.certificate_expires = REPORTS.decode(message).time(metrics.CERTIFICATE_EXPIRES)

    def closed(self) -> None:
        """Stop counting the front end as ready."""
        self._ready.discard(self)
