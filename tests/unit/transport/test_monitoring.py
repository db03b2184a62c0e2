"""Monitoring sockets: who connects gets a report, whatever he sends."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from keystead.core.common_metrics import PROCESS_READY_METRIC, Sample
from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import PeerUnavailable
from keystead.transport.monitoring import ReportSender, read_report
from keystead.transport.unix import UnixNetwork
from tests.simulators.loop import simulate
from tests.simulators.network import SimNetwork
from tests.simulators.simulated_host import SimProcess

REPORT = MonitoringReport(
    "no module answers",
    (PROCESS_READY_METRIC.sample(0), Sample("keystead_requests_total", ("Encrypt", "success"), 3.0)),
)


class SingleMessageServer(ChannelHandler):
    """Sends one message to whoever connects, or none."""

    def __init__(self, message: bytes | None, *, closes: bool = False) -> None:
        self._message = message
        self._closes = closes

    def on_channel_open(self, channel: Channel) -> None:
        """Talk."""
        if self._message is not None:
            channel.send(self._message)
        if self._closes:
            channel.close()

    def on_channel_message(self, message: Buffer) -> None:
        """Listen."""

    def on_channel_close(self) -> None:
        """End."""


async def _get_report() -> MonitoringReport:
    return REPORT


def test_a_client_gets_the_report_on_connecting(tmp_path: Path) -> None:
    """Again and again, also if he talks."""
    address = f"unix:{tmp_path}/a.monitoring"

    async def script() -> None:
        network = UnixNetwork()
        listener = await network.listen(address, lambda: ReportSender(_get_report))
        talking = await network.connect(address, SingleMessageServer(b"give me your keys"))
        assert [await read_report(network, address) for _ in range(2)] == [REPORT, REPORT]
        talking.close()
        await listener.close()

    asyncio.run(script())


@pytest.mark.parametrize(
    ("peer", "problem"),
    [
        (lambda: SingleMessageServer(None), "does not report"),
        (lambda: SingleMessageServer(None, closes=True), "without a report"),
        (lambda: SingleMessageServer(b"HTTP/1.1 200 OK"), "another version, or no part of Keystead"),
    ],
)
def test_an_invalid_report_counts_as_missing(peer: Callable[[], SingleMessageServer], problem: str) -> None:
    """The reader waits for a limited time, and decodes nothing but reports."""

    async def story() -> None:
        loop = asyncio.get_running_loop()
        network = SimNetwork(loop, 1).make_node(SimProcess("host", loop))
        await network.listen("there", peer)
        with pytest.raises(PeerUnavailable, match=problem):
            await read_report(network, "there")

    simulate(story, 1)
