"""Reports installations that take too long, and the members that they wait for."""

import asyncio
from collections.abc import Callable
from typing import Final, Literal, Protocol

import msgspec

from keystead.core.ports import Clock
from keystead.core.protocols.coordination import Status

DELAYED: Final = "installation_delayed"
ENDED: Final = "installation_delay_ended"
INTERVAL: Final = 1.0


class AwaitedMember(msgspec.Struct, frozen=True):
    """A member that the installation waits for."""

    name: str
    id: str
    reachable: bool
    trouble: str
    """Why the member does not respond; empty if unknown."""
    since: int | None
    """When the trouble started, in milliseconds since the epoch."""


class DelayNotice(msgspec.Struct, frozen=True):
    """The notice about a delayed installation, for the log and for webhooks. Contains only names and public IDs."""

    event: Literal["installation_delayed", "installation_delay_ended"]
    domain: str
    version: int
    stage: str
    begun: int
    """When the installation began, in milliseconds since the epoch."""
    waiting_for: tuple[AwaitedMember, ...]


def find_delay(status: Status, now: int, patience: int) -> DelayNotice | None:
    """Return a notice if an installation has taken longer than ``delay_threshold_ms``, else None."""
    if status.in_flight is None or status.begun is None or now - status.begun < patience:
        return None
    awaited = tuple(
        AwaitedMember(module.name, module.module.hex(), module.reachable, module.trouble, module.since)
        for module in status.modules
        if module.waited_for
    )
    return DelayNotice(DELAYED, status.domain.hex(), status.in_flight, status.stage, status.begun, awaited)


def delay_ended(previous: DelayNotice) -> DelayNotice:
    """Return the notice that a reported delay is over."""
    return msgspec.structs.replace(previous, event=ENDED, waiting_for=())


def is_news(notice: DelayNotice, previous: DelayNotice | None) -> bool:
    """Whether the notice differs from the last one in version, stage, members or their problems."""
    return previous is None or _content(notice) != _content(previous)


def _content(notice: DelayNotice) -> tuple[object, ...]:
    return notice.version, notice.stage, tuple((module.id, module.trouble) for module in notice.waiting_for)


class DelayMetrics(Protocol):
    """Records the metrics of installations."""

    def observe(self, status: Status, delayed: DelayNotice | None) -> None:
        """Update the metrics from the current status."""


class DelayMonitor:
    """Polls the domain status on the event loop and reports delayed installations. It never blocks an installation."""

    def __init__(
        self,
        status: Callable[[], Status],
        publish: Callable[[DelayNotice], None],
        meter: DelayMetrics,
        clock: Clock,
        patience: int,
    ) -> None:
        """``publish`` sends a notice and must not block."""
        self._status = status
        self._publish = publish
        self._meter = meter
        self._clock = clock
        self._patience = patience
        self._previous: DelayNotice | None = None

    async def run(self) -> None:
        """Check until cancelled."""
        while True:
            self.check()
            await asyncio.sleep(INTERVAL)

    def check(self) -> None:
        """Publish a notice if a delay started, changed or ended."""
        status = self._status()
        found = find_delay(status, self._clock.now(), self._patience)
        self._meter.observe(status, found)
        if found is not None and is_news(found, self._previous):
            self._publish(found)
        elif found is None and self._previous is not None:
            self._publish(delay_ended(self._previous))
        self._previous = found
