"""Operators are told early that a module's disk is getting full."""

import asyncio

from keystead.core.protocols.coordination import DomainStatus, ModuleStatus
from keystead.core.protocols.module_session.messages import DiskSpace, ReadDiskSpace, Request, Response
from keystead.errors import PeerUnavailable
from keystead.identifiers import DomainId, ModuleId
from keystead.services.coordinator.disk_space import POLL_INTERVAL_SECONDS, DiskSpaceMonitor, LowDiskSpaceNotice
from tests.simulators.loop import simulate
from tests.simulators.modules import ModuleDomain

MEMBER = ModuleId(bytes(16))
STATUS = DomainStatus(DomainId(bytes(32)), 3, bytes(32), None, "", (ModuleStatus(MEMBER, "module-1", reachable=True),))
DISK_SIZE_BYTES = 1000


class MonitoredModule:
    """A module with a scripted disk, and what the monitor says about it."""

    def __init__(self) -> None:
        self.free: int | None = None
        self.notices: list[LowDiskSpaceNotice] = []

    async def send_admin_request(self, request: Request) -> Response:
        assert request == ReadDiskSpace()
        if self.free is None:
            raise PeerUnavailable("away")
        return DiskSpace(MEMBER, 100, self.free, DISK_SIZE_BYTES)


def collect_notifications(*free: int | None) -> MonitoredModule:
    """Return the notices for a module with this free space, one after another."""
    monitored = MonitoredModule()

    async def scenario() -> None:
        monitor = DiskSpaceMonitor([monitored], lambda: STATUS, monitored.notices.append)
        running = asyncio.create_task(monitor.run())
        for monitored.free in free:
            await asyncio.sleep(POLL_INTERVAL_SECONDS)
        running.cancel()

    simulate(scenario, 1)
    return monitored


def test_low_disk_space_is_reported_early_and_again_when_it_halves() -> None:
    """And after there was room again."""
    monitored = collect_notifications(150, None, 149, 140, 75, 74, 30, 500, 100)
    assert [notice.free for notice in monitored.notices] == [149, 74, 30, 100]
    notice = monitored.notices[0]
    assert (notice.member, notice.trail) == ("module-1", 100)
    assert "archive the audit trail" in notice.next_step


def test_a_module_reports_its_disk_space() -> None:
    host = ModuleDomain(1).hosts[0]
    host.log.files[1] = bytearray(10)
    host.log.disk = DISK_SIZE_BYTES
    assert host.call(ReadDiskSpace()) == DiskSpace(host.module.identity.id, 10, DISK_SIZE_BYTES - 10, DISK_SIZE_BYTES)
