"""Monitoring sockets: a process sends its status report to any client that connects, and reads nothing."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Final, TypeAlias

from keystead.core.ports import Buffer, Channel, ChannelHandler, Network
from keystead.core.protocols.monitoring import REPORT_CODEC, MonitoringReport
from keystead.errors import FormatError, PeerUnavailable

REPORT_TIMEOUT_SECONDS: Final = 3.0
"""Long enough for a front end, whose health checks can take up to two seconds."""

ReadReport: TypeAlias = Callable[[], Awaitable[MonitoringReport]]


class ReportSender(ChannelHandler):
    """Sends one report, and closes the channel."""

    def __init__(self, read: ReadReport) -> None:
        """``read`` returns the current report."""
        self._read = read
        self._sending: asyncio.Task[None] | None = None

    def on_channel_open(self, channel: Channel) -> None:
        """Collect this process's health status and metrics, and send them to the client that has connected."""
        self._sending = asyncio.get_running_loop().create_task(self._send(channel))

    def on_channel_message(self, message: Buffer) -> None:
        """Ignore the message, because monitoring sockets take no requests."""

    def on_channel_close(self) -> None:
        """Stop collecting the health status and metrics, because the client has disconnected."""
        if self._sending is not None:
            self._sending.cancel()

    async def _send(self, channel: Channel) -> None:
        try:
            channel.send(REPORT_CODEC.encode(await self._read()))
        finally:
            channel.close()


async def read_report(network: Network, address: str, timeout_seconds: float | None = None) -> MonitoringReport:
    """Return the report of the process at an address; raises PeerUnavailable if none arrives in time."""
    receiver = _ReportReceiver()
    try:
        async with asyncio.timeout(timeout_seconds or REPORT_TIMEOUT_SECONDS):
            channel = await network.connect(address, receiver)
            try:
                return await receiver.report
            finally:
                channel.close()
    except TimeoutError:
        raise PeerUnavailable(f"the process at {address} does not report") from None
    except FormatError:
        raise PeerUnavailable(f"the process at {address} is of another version, or no part of Keystead") from None


async def read_reports_from_processes(
    network: Network, addresses: Mapping[str, str]
) -> dict[str, MonitoringReport | None]:
    """Return each named process's report, or None for a process that does not respond."""

    async def read(address: str) -> MonitoringReport | None:
        try:
            return await read_report(network, address)
        except PeerUnavailable:
            return None

    return dict(zip(addresses, await asyncio.gather(*map(read, addresses.values())), strict=True))


class _ReportReceiver(ChannelHandler):
    def __init__(self) -> None:
        self.report: asyncio.Future[MonitoringReport] = asyncio.get_running_loop().create_future()

    def on_channel_open(self, channel: Channel) -> None:
        """Do nothing: the monitored process sends its status report without being asked."""

    def on_channel_message(self, message: Buffer) -> None:
        """Decode the report."""
        if self.report.done():
            return
        try:
            self.report.set_result(REPORT_CODEC.decode(message))
        except FormatError as error:
            self.report.set_exception(error)

    def on_channel_close(self) -> None:
        """Fail the waiting caller with PeerUnavailable if the process disconnected before it sent its status."""
        if not self.report.done():
            self.report.set_exception(PeerUnavailable("the process closed the connection without a report"))
            self.report.exception()  # marks it as retrieved, in case nobody awaits it
