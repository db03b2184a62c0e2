"""Tests for a module that joins a running domain and gets the domain keys from another member."""

import asyncio

import pytest

from keystead.core.domain.change_request import AddHost, AddMember
from keystead.core.domain.state import Permission
from tests.simulators.coordination import CoordinationWorld, run_coordination_scenario
from tests.simulators.memory_domain_tokens import MemoryTokenRepository
from tests.simulators.modules import ModuleHost
from tests.simulators.parties import make_person
from tests.simulators.simulated_host import SimProcess

STEPS = (
    "record ACCEPTED",
    "save promise",
    "save promise",
    "set stage SPREADING",
    "save installation",
    "save installation",
    "save installation",
    "set stage INSTALLED",
)
"""The durable steps at the coordinator."""


async def start_with_new_modules(world: CoordinationWorld, count: int) -> tuple[list[ModuleHost], SimProcess]:
    """Return new modules beside the members of a domain with a key, and the coordinator."""
    newcomers = [ModuleHost(f"module-{number}", world.domain, world.seed) for number in range(3, 3 + count)]
    for newcomer in newcomers:
        newcomer.pinned = world.domain.state.domain_id
        world.hosts.append(newcomer)
        await world.start_module(len(world.hosts) - 1)
    coordinator = await world.start_coordinator()
    await world.install(world.make_install_request())
    await world.wait_until(lambda: world.versions == [1] * len(world.hosts))
    assert not any(newcomer.module.is_in_service for newcomer in newcomers)
    return newcomers, coordinator


async def start_with_new_module(world: CoordinationWorld) -> tuple[ModuleHost, SimProcess]:
    """Return a new module beside them, and the coordinator."""
    (newcomer,), coordinator = await start_with_new_modules(world, 1)
    return newcomer, coordinator


def test_a_new_module_serves_once_the_change_is_installed() -> None:
    """An operator can rely on it as soon as the installation is reported."""

    async def scenario(world: CoordinationWorld) -> None:
        newcomer, _ = await start_with_new_module(world)
        before = len(world.steps)
        await world.install(world.make_install_request(AddMember(newcomer.member)))
        assert newcomer.module.is_in_service
        assert tuple(world.steps[before:]) == STEPS
        assert "module_troubled" not in [event for event, _ in world.events]
        world.modules["module-3"].kill()
        await world.start_module(2)
        assert newcomer.module.is_in_service
        await world.install(world.make_install_request())
        assert (
            newcomer.module.membership.installed_domain.keys.keys()
            == world.hosts[0].module.membership.installed_domain.keys.keys()
        )

    run_coordination_scenario(scenario)


@pytest.mark.parametrize("is_killed", [False, True])
def test_all_modules_of_a_new_host_get_the_domain_keys(*, is_killed: bool) -> None:
    """One after another, also if another coordinator takes over after the first one."""

    async def scenario(world: CoordinationWorld) -> None:
        (first, second), coordinator = await start_with_new_modules(world, 2)
        link = make_person("host-b", Permission.LINK).operator
        adding = world.make_install_request(AddHost(first.member, (link,), (second.member,)))
        asking = asyncio.ensure_future(world.install(adding))
        await world.wait_until(lambda: first.module.is_in_service or second.module.is_in_service)
        if is_killed:
            coordinator.kill()
            await asyncio.wait([asking])
            asking.exception()
            await world.start_coordinator()
        await world.wait_until(lambda: first.module.is_in_service and second.module.is_in_service)
        held = [host.module.membership.installed_domain.keys.keys() for host in world.hosts]
        assert held == [held[0]] * 4

    run_coordination_scenario(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("moment", ["before", "after"])
@pytest.mark.parametrize("step", range(len(STEPS)), ids=[f"{n}: {name}" for n, name in enumerate(STEPS)])
def test_a_killed_coordinator_continues_the_hand_over(step: int, moment: str) -> None:
    """It asks again for messages that it had not delivered."""

    async def scenario(world: CoordinationWorld) -> None:
        newcomer, coordinator = await start_with_new_module(world)
        request = world.make_install_request(AddMember(newcomer.member))
        world.fatal = (len(world.steps) + step, moment)
        asking = asyncio.ensure_future(world.install(request))
        await world.wait_until(lambda: not coordinator.alive)
        asking.cancel()
        world.fatal = None
        await world.start_coordinator()
        assert (await world.install(request)).version == 2
        assert newcomer.module.is_in_service

    run_coordination_scenario(scenario)


@pytest.mark.parametrize("step", range(1, len(STEPS)))
def test_a_module_joins_although_the_database_is_lost(step: int) -> None:
    """The coordinator of another host continues, which has the documents of installed versions only."""

    async def scenario(world: CoordinationWorld) -> None:
        newcomer, coordinator = await start_with_new_module(world)
        world.fatal = (len(world.steps) + step, "after")
        asking = asyncio.ensure_future(world.install(world.make_install_request(AddMember(newcomer.member))))
        await world.wait_until(lambda: not coordinator.alive)
        asking.cancel()
        world.fatal = None
        world.tokens = MemoryTokenRepository()
        world.documents.remove_pending_token()
        await world.start_coordinator()
        await world.wait_until(lambda: 2 in world.published_tokens)
        assert newcomer.module.is_in_service
        await world.install(world.make_install_request())

    run_coordination_scenario(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("victim", [0, 1, 2])
@pytest.mark.parametrize("step", range(len(STEPS)))
def test_a_killed_module_continues_the_hand_over(step: int, victim: int) -> None:
    """This applies to members and the new module. The installation waits until that has its keys."""

    async def scenario(world: CoordinationWorld) -> None:
        newcomer, _ = await start_with_new_module(world)
        before = len(world.steps)
        asking = asyncio.ensure_future(world.install(world.make_install_request(AddMember(newcomer.member))))
        await world.wait_until(lambda: len(world.steps) > before + step)
        world.modules[world.hosts[victim].name].kill()
        await asyncio.sleep(3)
        await world.start_module(victim)
        assert (await asking).version == 2
        assert newcomer.module.is_in_service

    run_coordination_scenario(scenario)


def test_a_new_module_waits_for_a_member_with_the_keys() -> None:
    """It has no keys until then, and the status names it."""

    async def scenario(world: CoordinationWorld) -> None:
        newcomer, _ = await start_with_new_module(world)
        asking = asyncio.ensure_future(world.install(world.make_install_request(AddMember(newcomer.member))))
        await world.wait_until(lambda: "set stage SPREADING" in world.steps[-1:])
        for name in ("module-1", "module-2"):
            world.modules[name].kill()
        await asyncio.sleep(3)
        assert newcomer.module.membership.installed_domain.keys == {}
        (found,) = [one for one in (await world.fetch_domain_status()).modules if one.name == "module-3"]
        assert found.waited_for
        for number in (0, 1):
            await world.start_module(number)
        await asking
        assert newcomer.module.is_in_service

    run_coordination_scenario(scenario)


def test_a_new_module_with_keys_is_not_waited_for() -> None:
    """The status names only the missing member, and no message is repeated."""

    async def scenario(world: CoordinationWorld) -> None:
        newcomer, _ = await start_with_new_module(world)
        asking = asyncio.ensure_future(world.install(world.make_install_request(AddMember(newcomer.member))))
        await world.wait_until(lambda: "set stage SPREADING" in world.steps[-1:])
        world.modules["module-2"].kill()
        await asyncio.sleep(1)
        assert await world.is_quiet()
        assert newcomer.module.is_in_service
        assert [one.name for one in (await world.fetch_domain_status()).modules if one.waited_for] == ["module-2"]
        await world.start_module(1)
        await asking

    run_coordination_scenario(scenario)


def test_invalid_keys_from_one_member_do_not_block_the_change() -> None:
    """Another member is asked. Otherwise no change could be installed, not even the removal of the faulty member."""

    async def scenario(world: CoordinationWorld) -> None:
        newcomer, _ = await start_with_new_module(world)
        world.hosts[0].module.membership.share_domain_keys_with_new_member = lambda statement: bytes(len(statement))  # type: ignore[method-assign]
        asking = asyncio.ensure_future(world.install(world.make_install_request(AddMember(newcomer.member))))
        await world.wait_until(lambda: "set stage SPREADING" in world.steps[-1:])
        world.modules["module-2"].kill()
        await asyncio.sleep(3)
        assert newcomer.module.membership.installed_domain.keys == {}
        await world.start_module(1)
        await asking
        assert newcomer.module.is_in_service

    run_coordination_scenario(scenario)
