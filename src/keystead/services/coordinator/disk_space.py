"""Warns operators before a module's disk fills up. A module that cannot write its audit trail serves no requests."""

import asyncio
from collections.abc import Callable, Iterable
from typing import Final, Literal

import msgspec

from keystead.core.audit.archiving import is_disk_space_low
from keystead.core.protocols.coordination import DomainStatus
from keystead.core.protocols.module_session.messages import DiskSpace, ReadDiskSpace
from keystead.errors import PeerUnavailable, Refusal
from keystead.services.coordinator.key_maintenance import ModuleControlConnection

POLL_INTERVAL_SECONDS: Final = 30.0
_LOW_DISK_SPACE_ADVICE: Final = "archive the audit trail, or enlarge the disk: see docs/how-to/audit-trail.md"


class LowDiskSpaceNotice(msgspec.Struct, frozen=True):
    """The notice about low disk space, for the log and for webhooks."""

    event: Literal["audit_disk_short"]
    member: str
    """The member's name; empty if the module is not a member."""
    id: str
    trail: int
    """Size of the module's audit trail in bytes."""
    free: int
    """Bytes that are free on the same disk."""
    next_step: str


class DiskSpaceMonitor:
    """Polls the modules for their free disk space. Used on the event loop.

    Unreachable modules are skipped, because ``DomainTokenInstaller`` already reports them.
    """

    def __init__(
        self,
        modules: Iterable[ModuleControlConnection],
        status: Callable[[], DomainStatus],
        publish: Callable[[LowDiskSpaceNotice], None],
    ) -> None:
        """``modules`` yields the current modules, ``status`` supplies their names, and ``publish`` sends a notice."""
        self._modules = modules
        self._status = status
        self._publish = publish
        self._reported: dict[bytes, int] = {}
        """Free bytes at the last notice, by module."""

    async def run(self) -> None:
        """Poll until cancelled."""
        while True:
            await asyncio.gather(*(self._read_space(module) for module in self._modules))
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    async def _read_space(self, module: ModuleControlConnection) -> None:
        try:
            response = await module.send_admin_request(ReadDiskSpace())
        except PeerUnavailable, Refusal:
            return
        if isinstance(response, DiskSpace):
            self._notify_if_low(response)

    def _notify_if_low(self, space: DiskSpace) -> None:
        """Publish a notice when disk space becomes low, and again each time the free space halves."""
        if not is_disk_space_low(space.free, space.disk):
            self._reported.pop(space.module, None)
        elif space.free <= self._reported.get(space.module, space.disk) // 2:
            self._reported[space.module] = space.free
            name = next((module.name for module in self._status().modules if module.module == space.module), "")
            notice = LowDiskSpaceNotice(
                "audit_disk_short", name, space.module.hex(), space.trail, space.free, _LOW_DISK_SPACE_ADVICE
            )
            self._publish(notice)
