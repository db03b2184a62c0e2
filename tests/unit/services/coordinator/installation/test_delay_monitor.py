"""Tests for the notices about installations that take too long."""

import asyncio

import msgspec
import pytest

from keystead.core.domain.change_request import AddDomainKey
from keystead.core.protocols.coordination import DomainStatus, ModuleStatus
from keystead.identifiers import DomainId, ModuleId
from keystead.services.coordinator.installation.delay_monitor import (
    DOMAIN_CHANGE_NO_LONGER_OVERDUE_EVENT,
    DOMAIN_CHANGE_OVERDUE_EVENT,
    OverdueDomainChangeMonitor,
    OverdueDomainChangeNotice,
    detect_overdue_domain_change,
    is_notification_new,
)
from tests.simulators.coordination import CoordinationWorld, run_coordination_scenario

DELAY_THRESHOLD_MS = 30_000
START_TIME_MS = 1_000_000


def make_module_status(number: int, *, waited_for: bool = False, trouble: str = "") -> ModuleStatus:
    """Return the status of a module."""
    return ModuleStatus(
        ModuleId(bytes([number]) * 16),
        f"module-{number}",
        reachable=not trouble,
        trouble=trouble,
        waited_for=waited_for,
    )


WAITING_STATUS = DomainStatus(
    DomainId(bytes(32)),
    3,
    bytes(32),
    4,
    "accepted",
    (make_module_status(1), make_module_status(2, waited_for=True, trouble="no answer")),
    START_TIME_MS,
)


def test_an_installation_is_delayed_after_the_set_time() -> None:
    """The notice names each missing member and its trouble."""
    assert (
        detect_overdue_domain_change(WAITING_STATUS, START_TIME_MS + DELAY_THRESHOLD_MS - 1, DELAY_THRESHOLD_MS) is None
    )
    notice = detect_overdue_domain_change(WAITING_STATUS, START_TIME_MS + DELAY_THRESHOLD_MS, DELAY_THRESHOLD_MS)
    assert notice is not None
    assert (notice.event, notice.version, notice.stage, notice.begun) == (
        DOMAIN_CHANGE_OVERDUE_EVENT,
        4,
        "accepted",
        START_TIME_MS,
    )
    assert [(one.name, one.trouble) for one in notice.waiting_for] == [("module-2", "no answer")]
    quiet = msgspec.structs.replace(WAITING_STATUS, in_flight=None, stage="", begun=None)
    assert detect_overdue_domain_change(quiet, START_TIME_MS + 10 * DELAY_THRESHOLD_MS, DELAY_THRESHOLD_MS) is None


@pytest.mark.parametrize(
    ("later", "new"),
    [
        (WAITING_STATUS, False),
        (msgspec.structs.replace(WAITING_STATUS, stage="spreading"), True),
        (msgspec.structs.replace(WAITING_STATUS, in_flight=5), True),
        (msgspec.structs.replace(WAITING_STATUS, modules=(make_module_status(1, waited_for=True),)), True),
        (
            msgspec.structs.replace(
                WAITING_STATUS, modules=(make_module_status(2, waited_for=True, trouble="refused"),)
            ),
            True,
        ),
        (msgspec.structs.replace(WAITING_STATUS, modules=WAITING_STATUS.modules[::-1]), False),
    ],
)
def test_the_same_delay_is_reported_once(later: DomainStatus, *, new: bool) -> None:
    """A change of version, stage, members or trouble is reported again."""
    first, second = (
        detect_overdue_domain_change(one, START_TIME_MS + DELAY_THRESHOLD_MS, DELAY_THRESHOLD_MS)
        for one in (WAITING_STATUS, later)
    )
    assert second is not None
    assert is_notification_new(second, None)
    assert is_notification_new(second, first) is new


class NotificationRecorder:
    """Records notices and figures."""

    def __init__(self) -> None:
        self.notices: list[OverdueDomainChangeNotice] = []
        self.observed: list[list[object]] = []

    def observe(self, status: DomainStatus, delayed: OverdueDomainChangeNotice | None) -> None:
        """Record the status."""
        self.observed.append([status.in_flight, delayed is not None])


async def start_monitored_coordinator(world: CoordinationWorld) -> NotificationRecorder:
    """Start a coordinator with a delay monitor."""
    notified = NotificationRecorder()
    await world.start_coordinator()
    watch = OverdueDomainChangeMonitor(
        world.handler.build_domain_status, notified.notices.append, notified, world.domain.clock, DELAY_THRESHOLD_MS
    )
    world.operator.start(watch.run())
    return notified


def test_a_failing_installation_is_reported_and_retried() -> None:
    """Status and notices name the missing member. When it is back, the change is installed."""

    async def scenario(world: CoordinationWorld) -> None:
        world.modules["module-2"].kill()
        notified = await start_monitored_coordinator(world)
        asking = asyncio.ensure_future(world.install(world.make_install_request()))
        await asyncio.sleep(5)
        assert not notified.notices
        world.domain.clock.time += DELAY_THRESHOLD_MS
        await asyncio.sleep(5)

        (delayed,) = notified.notices
        missing = world.hosts[1].module.identity.id.hex()
        assert (delayed.event, delayed.version, [one.id for one in delayed.waiting_for]) == (
            DOMAIN_CHANGE_OVERDUE_EVENT,
            1,
            [missing],
        )
        assert notified.observed[-1] == [1, True]
        first, second = (await world.fetch_domain_status()).modules
        assert (first.promised, first.waited_for, first.since) == (True, False, None)
        assert (second.promised, second.waited_for) == (False, True)

        await world.start_module(1)
        assert (await asking).version == 1
        await asyncio.sleep(2)
        assert [one.event for one in notified.notices] == [
            DOMAIN_CHANGE_OVERDUE_EVENT,
            DOMAIN_CHANGE_NO_LONGER_OVERDUE_EVENT,
        ]
        assert notified.observed[-1] == [None, False]
        assert world.versions == [1, 1]

    run_coordination_scenario(scenario)


def test_a_member_that_fails_later_is_reported_with_times() -> None:
    """The status says since when it fails, and when the next attempt starts."""

    async def scenario(world: CoordinationWorld) -> None:
        await start_monitored_coordinator(world)
        await asyncio.sleep(1)
        world.modules["module-2"].kill()
        died = world.domain.clock.time
        asking = asyncio.ensure_future(world.install(world.make_install_request(AddDomainKey())))
        await world.wait_until(lambda: get_second_module_retry_time(world) is not None)
        world.domain.clock.time += 60_000
        await asyncio.sleep(0.6)
        (second,) = [one for one in (await world.fetch_domain_status()).modules if one.name == "module-2"]
        assert second.trouble
        assert (second.since, second.waited_for, second.reachable) == (died, True, False)
        await world.start_module(1)
        await asking
        (second,) = [one for one in (await world.fetch_domain_status()).modules if one.name == "module-2"]
        assert (second.trouble, second.since, second.retry) == ("", None, None)

    run_coordination_scenario(scenario)


def get_second_module_retry_time(world: CoordinationWorld) -> int | None:
    """Return when the coordinator tries module-2 again."""
    (second,) = [one for one in world.handler.build_domain_status().modules if one.name == "module-2"]
    return second.retry
