"""Reports installations that take too long, and the members that they wait for."""

import asyncio
from collections.abc import Callable
from typing import Final, Literal, Protocol

import msgspec

from keystead.core.ports import Clock
from keystead.core.protocols.coordination import DomainStatus

DOMAIN_CHANGE_OVERDUE_EVENT: Final = "installation_delayed"
DOMAIN_CHANGE_NO_LONGER_OVERDUE_EVENT: Final = "installation_delay_ended"
POLL_INTERVAL_SECONDS: Final = 1.0


class AwaitedSecurityModule(msgspec.Struct, frozen=True):
    """A member that the installation waits for."""

    name: str
    id: str
    reachable: bool
    trouble: str
    """Why the member does not respond; empty if unknown."""
    since: int | None
    """When the trouble started, in milliseconds since the epoch."""


class OverdueDomainChangeNotice(msgspec.Struct, frozen=True):
    """The notice about a delayed installation, for the log and for webhooks. Contains only names and public IDs."""

    event: Literal["installation_delayed", "installation_delay_ended"]
    domain: str
    version: int
    stage: str
    begun: int
    """When the installation began, in milliseconds since the epoch."""
    waiting_for: tuple[AwaitedSecurityModule, ...]


def detect_overdue_domain_change(
    status: DomainStatus, now: int, delay_threshold_ms: int
) -> OverdueDomainChangeNotice | None:
    """Return a notice if a domain change has been in progress for ``delay_threshold_ms`` or more, else None."""
    if status.in_flight is None or status.begun is None or now - status.begun < delay_threshold_ms:
        return None
    awaited = tuple(
        AwaitedSecurityModule(module.name, module.module.hex(), module.reachable, module.trouble, module.since)
        for module in status.modules
        if module.waited_for
    )
    return OverdueDomainChangeNotice(
        DOMAIN_CHANGE_OVERDUE_EVENT, status.domain.hex(), status.in_flight, status.stage, status.begun, awaited
    )


def build_all_clear_notification(previous: OverdueDomainChangeNotice) -> OverdueDomainChangeNotice:
    """Return the notification that a domain change, which was reported as overdue, is no longer pending."""
    return msgspec.structs.replace(previous, event=DOMAIN_CHANGE_NO_LONGER_OVERDUE_EVENT, waiting_for=())


def is_notification_new(notice: OverdueDomainChangeNotice, previous: OverdueDomainChangeNotice | None) -> bool:
    """Whether a notification about an overdue domain change differs from the last one that was sent.

    The comparison covers the domain version, the installation stage, and the modules that are awaited and their errors.
    """
    return previous is None or _get_comparison_key(notice) != _get_comparison_key(previous)


def _get_comparison_key(notice: OverdueDomainChangeNotice) -> tuple[object, ...]:
    return notice.version, notice.stage, tuple((module.id, module.trouble) for module in notice.waiting_for)


class OverdueDomainChangeMetrics(Protocol):
    """Records the metrics of installations."""

    def observe(self, status: DomainStatus, delayed: OverdueDomainChangeNotice | None) -> None:
        """Update the metrics from the current status."""


class OverdueDomainChangeMonitor:
    """Polls the domain status on the event loop and reports delayed installations. It never blocks an installation."""

    def __init__(
        self,
        status: Callable[[], DomainStatus],
        publish: Callable[[OverdueDomainChangeNotice], None],
        meter: OverdueDomainChangeMetrics,
        clock: Clock,
        delay_threshold_ms: int,
    ) -> None:
        """``publish`` sends a notice and must not block."""
        self._status = status
        self._publish = publish
        self._meter = meter
        self._clock = clock
        self._delay_threshold_ms = delay_threshold_ms
        self._previous: OverdueDomainChangeNotice | None = None

    async def run(self) -> None:
        """Check once a second whether the modules are taking too long to install a domain change, until cancelled."""
        while True:
            self.notify_if_status_changed()
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    def notify_if_status_changed(self) -> None:
        """Notify operators if a domain change has become overdue, has a new status while overdue, or has ended."""
        status = self._status()
        found = detect_overdue_domain_change(status, self._clock.now(), self._delay_threshold_ms)
        self._meter.observe(status, found)
        if found is not None and is_notification_new(found, self._previous):
            self._publish(found)
        elif found is None and self._previous is not None:
            self._publish(build_all_clear_notification(self._previous))
        self._previous = found
