"""Compares this host's clock with the database's, and with those of the other hosts through the link service.

In the same exchange, hosts report whether they can serve requests and when their certificates expire.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from math import ceil
from typing import Final

from keystead.core import metrics
from keystead.core.clocks import ClockOffset, HostClockReport, estimate_offset, find_skewed_hosts, should_stop_serving
from keystead.core.common_metrics import Sample
from keystead.core.ports import Buffer, Channel, ChannelHandler, Clock, Network
from keystead.core.protocols.monitoring import REPORT_CODEC, MonitoringReport
from keystead.errors import FormatError, PeerUnavailable, RepositoryError
from keystead.transport.monitoring import read_report

COMPARISON_INTERVAL_SECONDS: Final = 2.0


class ClockMonitor:
    """Tracks the offsets of other clocks from this host's. Owned by one event loop."""

    def __init__(self, network: Network, clock: Clock, database_time: Callable[[], Awaitable[int]] | None) -> None:
        """``database_time`` returns milliseconds since the epoch; None if the database has no clock of its own."""
        self._network = network
        self._clock = clock
        self._database_time = database_time
        self._addresses: Mapping[str, str] = {}
        self._own_link = ""
        self._hosts: Mapping[str, HostClockReport | None] = {}
        self._database: ClockOffset | None = None
        self._readiness_connection = _ConnectionToLinkService()

    def set_hosts(self, hosts: Mapping[str, str], own_link: str) -> None:
        """Replace the hosts to compare with; ``hosts`` maps their names to addresses.

        ``own_link`` is the address where this front end reports its readiness to this host's link service; empty if
        there is none.
        """
        self._addresses, self._own_link = hosts, own_link

    def is_clock_acceptable(self) -> bool:
        """Return False if this host's clock is so far off that it should stop serving (see ``core.clocks``)."""
        return not should_stop_serving([self._hosts.get(name) for name in self._addresses], self._database)

    def find_outliers(self) -> frozenset[str]:
        """Return the hosts whose clocks differ too much from this host's.

        Those hosts would reject requests that this host has authenticated.
        """
        return find_skewed_hosts(self._hosts)

    def get_host_reports(self) -> Mapping[str, HostClockReport | None]:
        """Return each other host's latest report, by name; None for a host that did not respond."""
        return self._hosts

    def collect_samples(self) -> Iterator[Sample]:
        """Yield metric samples for each other host's clock offset, readiness and certificate expiry time.

        The database's clock offset is included too. Network latency makes a measured offset a range. The value closest
        to zero is reported, so that latency is not mistaken for clock skew.
        """
        for name, host in self._hosts.items():
            if host is not None:
                yield metrics.HOST_CLOCK_OFFSET_METRIC.sample(host.offset.minimum_offset / 1000, name)
                yield metrics.HOST_READY_METRIC.sample(host.is_ready, name)
                if host.certificate_expires is not None:
                    yield metrics.HOST_CERTIFICATE_EXPIRY_METRIC.sample(host.certificate_expires, name)
                if host.certificate_lifetime is not None:
                    yield metrics.HOST_CERTIFICATE_LIFETIME_METRIC.sample(host.certificate_lifetime, name)
        if self._database is not None:
            yield metrics.DATABASE_CLOCK_OFFSET_METRIC.sample(self._database.minimum_offset / 1000)

    async def run(
        self,
        is_ready: Callable[[], Awaitable[bool]],
        describe_certificate: Callable[[], tuple[Sample, ...]] | None = None,
    ) -> None:
        """Compare clocks until cancelled. ``is_ready`` returns whether this front end can serve requests."""
        while True:
            self._hosts, self._database = await asyncio.gather(self._query_hosts(), self._query_database())
            await self._signal_readiness(is_ready=await is_ready())
            if describe_certificate is not None and self._readiness_connection.channel is not None:
                with suppress(FormatError):  # OpenSSL accepts some certificates that we cannot parse
                    report = MonitoringReport("", describe_certificate())
                    self._readiness_connection.channel.send(REPORT_CODEC.encode(report))
            await asyncio.sleep(COMPARISON_INTERVAL_SECONDS)

    async def _query_hosts(self) -> Mapping[str, HostClockReport | None]:
        addresses = dict(self._addresses)
        reports = await asyncio.gather(*map(self._query_host, addresses.values()))
        return dict(zip(addresses, reports, strict=True))

    async def _query_host(self, address: str) -> HostClockReport | None:
        sent_at_ms, started = self._clock.now(), self._clock.monotonic()
        try:
            report = await read_report(self._network, address)
        except PeerUnavailable:
            return None
        time = report.get_timestamp(metrics.HOST_TIME_METRIC)
        if time is None:
            return None
        ahead = self._compute_offset(sent_at_ms, started, round(time * 1000))
        expires = report.get_timestamp(metrics.CERTIFICATE_EXPIRY_METRIC)
        lifetime = report.get_timestamp(metrics.CERTIFICATE_LIFETIME_METRIC)
        return HostClockReport(ahead, not report.problem, expires, lifetime)

    async def _query_database(self) -> ClockOffset | None:
        if self._database_time is None:
            return None
        sent_at_ms, started = self._clock.now(), self._clock.monotonic()
        try:
            return self._compute_offset(sent_at_ms, started, await self._database_time())
        except RepositoryError:
            return None

    def _compute_offset(self, sent_at_ms: int, started: float, remote_time_ms: int) -> ClockOffset:
        return estimate_offset(sent_at_ms, ceil((self._clock.monotonic() - started) * 1000), remote_time_ms)

    async def _signal_readiness(self, *, is_ready: bool) -> None:
        """Signal whether this front end can serve requests, by opening or closing a connection.

        The connection goes to the local link service, which reports this host's status to the other hosts.
        """
        if not is_ready:
            self._readiness_connection.close()
        elif self._own_link and self._readiness_connection.channel is None:
            with suppress(PeerUnavailable):
                await self._network.connect(self._own_link, self._readiness_connection)


class _ConnectionToLinkService(ChannelHandler):
    """A connection to this host's link service, which reports this front end as ready while it is open."""

    def __init__(self) -> None:
        self.channel: Channel | None = None

    def on_channel_open(self, channel: Channel) -> None:
        """Keep a reference to the newly opened connection, so that it can be used and closed later."""
        self.channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        """Ignore the message; the link service sends none."""

    def on_channel_close(self) -> None:
        """Forget the closed connection. ``ClockMonitor`` reconnects after its next clock comparison."""
        self.channel = None

    def close(self) -> None:
        """Close the connection."""
        if self.channel is not None:
            self.channel.close()
