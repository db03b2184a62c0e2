"""Tests for abandoned tokens, and for the tokens that replace them."""

import asyncio

import pytest

from keystead.core.domain import domain_token
from keystead.core.domain.change_request import AddDomainKey, RemoveMember
from keystead.core.domain.installation import SubmissionDecision, TokenInstallationStage
from keystead.core.protocols.coordination import InstallDomainTokenRequest, sign_request_to_install_token
from keystead.errors import InstallationDenied, StateMismatch
from tests.simulators.coordination import CoordinationWorld, run_coordination_scenario
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.simulators.modules import ModuleDomain
from tests.unit.services.coordinator.installation.abandonment import (
    make_abandon_request,
    request_abandonment,
    submit_half_promised_token,
)

STEPS = [
    "record ACCEPTED",
    "save promise",
    "save abandonment",
    "save release",
    "save release",
    "mark abandoned",
    "record ACCEPTED",
    "save promise",
    "save promise",
    "admit",
    "set stage SPREADING",
    "save installation",
    "save installation",
    "set stage INSTALLED",
]


def test_another_token_is_installed_after_an_abandoned_one() -> None:
    """The member that promised the abandoned one gets the proof. Submitting it again is denied."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        first = await submit_half_promised_token(world)
        second = world.make_install_request()
        with pytest.raises(InstallationDenied, match="another token"):
            await world.install(second)
        assert await request_abandonment(world, make_abandon_request(world, first)) == 1
        await world.start_module(1)
        await world.wait_until(lambda: "mark abandoned" in world.steps)
        with pytest.raises(InstallationDenied, match="abandoned"):
            await world.install(first)
        await world.install(second)
        assert world.versions == [1, 1]
        assert world.published_tokens == {1: second.token}
        (buried,) = await world.tokens.list_abandoned_domain_tokens()
        assert buried.token == first.token
        assert world.tokens.submissions[domain_token.hash_token(first.token)].decision is SubmissionDecision.ABANDONED

    run_coordination_scenario(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("moment", ["before", "after"])
@pytest.mark.parametrize("step", range(2, len(STEPS)), ids=[f"{n}: {name}" for n, name in enumerate(STEPS)][2:])
def test_a_killed_coordinator_continues_to_abandon(step: int, moment: str) -> None:
    """It is killed before and after each durable step, and then installs the other token."""

    async def scenario(world: CoordinationWorld) -> None:
        world.fatal = (step, moment)
        coordinator = await world.start_coordinator()
        first = await submit_half_promised_token(world)
        approved, second = make_abandon_request(world, first), world.make_install_request()

        async def operate() -> None:
            await request_abandonment(world, approved)
            await world.start_module(1)
            await world.wait_until(lambda: "mark abandoned" in world.steps)
            await world.install(second)

        operating = asyncio.ensure_future(operate())
        await world.wait_until(lambda: not coordinator.alive)
        operating.cancel()
        world.fatal = None
        world.modules["module-2"].kill()
        await world.start_module(1)
        await world.start_coordinator()
        if (await world.fetch_domain_status()).version == 0:
            if TokenInstallationStage.ACCEPTED in [
                one.stage for one in await world.tokens.list_accepted_domain_tokens() if one.token == first.token
            ]:
                await request_abandonment(world, approved)
            while first.token in [one.token for one in await world.tokens.list_accepted_domain_tokens()]:  # noqa: ASYNC110 - as in ``until``
                await asyncio.sleep(0.1)
            await world.install(second)
        assert world.versions == [1, 1]
        assert world.published_tokens == {1: second.token}

    run_coordination_scenario(scenario)


async def submit_fully_promised_token(world: CoordinationWorld) -> InstallDomainTokenRequest:
    """Return a token that both modules promised and neither has installed, because the coordinator died."""
    world.fatal = (4, "after")  # the step is that to SPREADING
    coordinator = await world.start_coordinator()
    request = world.make_install_request()
    asking = asyncio.ensure_future(world.install(request))
    await world.wait_until(lambda: not coordinator.alive)
    asking.cancel()
    world.fatal = None
    return request


def test_a_token_that_may_be_installed_cannot_be_abandoned() -> None:
    """A module has it, or a lost member may have it, so records may exist under its key."""

    async def scenario(world: CoordinationWorld) -> None:
        request = await submit_fully_promised_token(world)
        for process in world.modules.values():
            process.kill()
        await world.start_coordinator()
        with pytest.raises(InstallationDenied, match="may already have installed"):
            await request_abandonment(world, make_abandon_request(world, request, world.hosts[1].module.identity.id))
        await world.start_module(0)
        await world.wait_until(lambda: "save installation" in world.steps)
        with pytest.raises(InstallationDenied, match="may already have installed"):
            await request_abandonment(world, make_abandon_request(world, request))
        await world.start_module(1)
        await world.wait_until(lambda: world.versions == [1, 1])

    run_coordination_scenario(scenario)


def test_a_token_without_the_promise_of_a_lost_member_can_be_abandoned() -> None:
    """Nobody can have all promises, so no module has installed it."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        first = await submit_half_promised_token(world)
        await request_abandonment(world, make_abandon_request(world, first, world.hosts[1].module.identity.id))
        await world.wait_until(lambda: "mark abandoned" in world.steps)

    run_coordination_scenario(scenario)


def test_a_token_that_turns_out_to_be_installed_is_installed_everywhere() -> None:
    """Modules that released it accept the other module's statement."""

    async def scenario(world: CoordinationWorld) -> None:
        request = await submit_fully_promised_token(world)
        world.modules["module-1"].kill()
        promises = world.domain.collect_install_promises(request.token)
        world.hosts[0].module.membership.install_token(request.token, promises, b"", world.domain.clock.now())
        await world.start_coordinator()
        await request_abandonment(world, make_abandon_request(world, request))
        await world.wait_until(lambda: "save release" in world.steps)
        assert await world.is_quiet()
        world.modules["module-2"].kill()
        await world.start_module(0)
        await asyncio.sleep(1)
        assert await world.is_quiet()
        await world.start_module(1)
        await world.wait_until(lambda: world.versions == [1, 1])
        await world.wait_until(lambda: world.published_tokens == {1: request.token})

    run_coordination_scenario(scenario)


def test_a_token_that_an_outdated_coordinator_abandoned_is_installed_everywhere() -> None:
    """Members repeat promises that the backup lacks, even after a release, because records may exist under its key."""

    async def scenario(world: CoordinationWorld) -> None:
        request = world.make_install_request()
        promises = world.domain.collect_install_promises(request.token)
        world.hosts[0].module.membership.install_token(request.token, promises, b"", world.domain.clock.now())
        for process in world.modules.values():
            process.kill()
        await world.start_coordinator()
        asking = asyncio.ensure_future(world.install(request))
        await world.wait_until(lambda: "record ACCEPTED" in world.steps)
        await request_abandonment(world, make_abandon_request(world, request))
        await world.start_module(1)
        await world.wait_until(lambda: "save release" in world.steps)
        await world.start_module(0)
        await asking
        assert world.versions == [1, 1]
        assert world.state.newest_key_id in world.admitted

    run_coordination_scenario(scenario)


def test_a_coordinator_finds_what_another_one_abandoned() -> None:
    """It continues with the token that was installed instead."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        first = await submit_half_promised_token(world)
        other = await world.start_coordinator("other")
        assert (await world.fetch_domain_status("other")).in_flight == 1
        other.pause()
        await request_abandonment(world, make_abandon_request(world, first))
        await world.start_module(1)
        await world.wait_until(lambda: "mark abandoned" in world.steps)
        await world.install(world.make_install_request())
        other.resume()
        await asyncio.sleep(5)
        status = await world.fetch_domain_status("other")
        assert (status.version, status.in_flight) == (1, None)

    run_coordination_scenario(scenario)


def test_only_the_token_in_flight_can_be_abandoned() -> None:
    """Requests for another token, or of another kind, change nothing."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        other = world.make_install_request()
        with pytest.raises(InstallationDenied, match="no token"):
            await request_abandonment(world, make_abandon_request(world, other))
        await submit_half_promised_token(world)
        with pytest.raises(InstallationDenied, match="a different domain change"):
            await request_abandonment(world, make_abandon_request(world, other))
        with pytest.raises(StateMismatch):
            await request_abandonment(world, world.domain.make_approved_request(AddDomainKey()))
        assert "save abandonment" not in world.steps

    run_coordination_scenario(scenario)


def test_a_restored_coordinator_completes_a_forgotten_token() -> None:
    """It gets the token and their promises from the members that have it."""

    async def scenario(world: CoordinationWorld) -> None:
        coordinator = await world.start_coordinator()
        first = world.make_install_request()
        await world.install(first)
        coordinator.kill()
        world.reset_repositories()
        world.keys = MemoryKeyRepository()
        await world.start_coordinator()
        with pytest.raises(InstallationDenied):
            await world.install(_make_competing_token(world))
        await world.wait_until(lambda: world.published_tokens == {1: first.token})
        await world.install(world.make_install_request())
        assert world.versions == [2, 2]

    run_coordination_scenario(scenario)


def _make_competing_token(world: CoordinationWorld) -> InstallDomainTokenRequest:
    """Return a token of version 1 that no module has."""
    other = ModuleDomain(1, seed=77).install_genesis()
    token = other.propose(AddDomainKey())
    return sign_request_to_install_token(token, world.domain.operators["officer"].id, world.domain.keys["officer"])


def test_a_backup_from_the_middle_of_an_installation_is_completed() -> None:
    """The member that has the token repeats its promise, so that the other can install it."""

    async def scenario(world: CoordinationWorld) -> None:
        request = world.make_install_request()
        promises = world.domain.collect_install_promises(request.token)
        world.hosts[0].module.membership.install_token(request.token, promises, b"", world.domain.clock.now())
        await world.start_coordinator()
        await asyncio.sleep(1)
        await world.install(request)
        assert world.versions == [1, 1]

    run_coordination_scenario(scenario)


def test_a_member_that_is_destroyed_during_an_installation_can_be_removed() -> None:
    """The token that removes it is accepted once all remaining members have the previous one."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        first = world.make_install_request()
        asking = asyncio.ensure_future(world.install(first))
        await world.wait_until(lambda: world.steps.count("save promise") == 3)
        world.modules["module-3"].kill()
        await asyncio.sleep(3)
        asking.cancel()
        assert world.versions == [1, 1, 0]
        await world.install(world.make_install_request(RemoveMember(world.hosts[2].module.identity.id, lost=True)))
        assert world.versions == [2, 2, 0]
        assert sorted(world.published_tokens) == [1, 2]
        assert (await world.fetch_domain_status()).in_flight is None

    run_coordination_scenario(scenario, modules=3)
