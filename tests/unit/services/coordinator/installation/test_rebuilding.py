"""Tests for restoring a lost or outdated token database from the published documents."""

import asyncio
from copy import deepcopy

import pytest

from keystead.core.domain import domain_token
from keystead.core.domain.installation import (
    DomainVersionReference,
    SubmissionDecision,
    TokenInstallationStage,
    TokenSubmission,
)
from keystead.identifiers import OperatorId
from keystead.services.security_module.state.root_slot import RootSecretsInFiles
from keystead.services.security_module.state.store import open_state_store
from tests.simulators.coordination import CoordinationWorld, run_coordination_scenario
from tests.simulators.memory_domain_tokens import MemoryTokenRepository
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.simulators.simulated_host import SimProcess


def destroy_coordinator(world: CoordinationWorld, coordinator: SimProcess) -> None:
    """Kill the coordinator and delete its databases."""
    coordinator.kill()
    world.tokens, world.keys = MemoryTokenRepository(), MemoryKeyRepository()


async def reset_module_state(world: CoordinationWorld, module: int) -> None:
    """Delete a module's state except its identity key, so that it must install all tokens again."""
    host = world.hosts[module]
    world.modules[host.name].kill()
    state_store = open_state_store(RootSecretsInFiles(host.disk, host.randomness), host.disk, host.randomness)
    state_store.record = None
    state_store.create()
    await world.start_module(module)


async def assert_next_change_installs(world: CoordinationWorld) -> None:
    """Check that the next change is installed, also at a module that starts without state."""
    version = world.hosts[0].module.membership.installed_domain.state.version
    await reset_module_state(world, 1)
    await world.wait_until(lambda: world.versions == [version, version])
    await world.install(world.make_install_request())
    assert world.versions == [version + 1, version + 1]
    assert world.state.newest_key_id in world.admitted


def test_a_lost_database_is_restored() -> None:
    """It has every token with its promises, and the domain keys of all records."""

    async def scenario(world: CoordinationWorld) -> None:
        coordinator = await world.start_coordinator()
        await world.install(world.make_install_request())
        await world.install(world.make_install_request())
        destroy_coordinator(world, coordinator)
        world.admitted.clear()
        await world.start_coordinator()
        assert [entry.id in world.admitted for entry in world.state.domain_keys] == [True, True]
        assert [one.stage for one in await world.tokens.list_accepted_domain_tokens()] == [
            TokenInstallationStage.INSTALLED
        ] * 2
        assert "documents_refused" not in [event for event, _ in world.events]
        await assert_next_change_installs(world)

    run_coordination_scenario(scenario)


def test_an_outdated_database_is_completed() -> None:
    """A token that was in flight then, and was abandoned since, is marked as abandoned."""

    async def scenario(world: CoordinationWorld) -> None:
        coordinator = await world.start_coordinator()
        await world.install(world.make_install_request())
        early = deepcopy(world.tokens)
        rival = domain_token.hash_token(given_up := world.make_install_request().token)
        await early.save_submitted_domain_token(
            TokenSubmission(
                token=given_up,
                position=DomainVersionReference(2, rival),
                predecessor=world.hosts[0].module.membership.installed_domain.hash,
                submitter=OperatorId(bytes(16)),
                decision=SubmissionDecision.ACCEPTED,
                decided=0,
            )
        )
        await world.install(world.make_install_request())
        coordinator.kill()
        world.tokens = early
        world.documents.remove_pending_token()  # as when the last token was given up
        await world.start_coordinator()
        assert [one.token for one in await early.list_abandoned_domain_tokens()] == [given_up]
        await assert_next_change_installs(world)

    run_coordination_scenario(scenario)


@pytest.mark.parametrize("promised", [False, True])
def test_an_installation_in_progress_continues(*, promised: bool) -> None:
    """Its token is published, because members are bound to it by their promises."""

    async def scenario(world: CoordinationWorld) -> None:
        coordinator = await world.start_coordinator()
        await world.install(world.make_install_request())
        world.modules["module-2"].kill()
        if not promised:
            world.modules["module-1"].kill()
        asking = asyncio.ensure_future(world.install(world.make_install_request()))
        await world.wait_until(lambda: world.steps[-1] == ("save promise" if promised else "record ACCEPTED"))
        await asyncio.sleep(1)
        asking.cancel()
        destroy_coordinator(world, coordinator)
        await world.start_coordinator()
        if not promised:
            await world.start_module(0)
        await world.start_module(1)
        await world.wait_until(lambda: world.versions == [2, 2])
        await world.wait_until(lambda: len(world.published_tokens) == 2)
        await assert_next_change_installs(world)

    run_coordination_scenario(scenario)


def test_a_published_token_without_promises_is_not_installed() -> None:
    """An attacker who can write the documents cannot have an approved token installed that members did not promise."""

    async def scenario(world: CoordinationWorld) -> None:
        request = world.make_install_request()
        world.documents.write_installed_domain_token(1, request.token, {})
        await world.start_coordinator()
        assert [event for event, _ in world.events] == ["documents_refused"]
        assert await world.tokens.list_accepted_domain_tokens() == []

    run_coordination_scenario(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("moment", ["before", "after"])
@pytest.mark.parametrize("step", range(10))
def test_an_interrupted_restore_can_be_repeated(step: int, moment: str) -> None:
    """The coordinator is killed at every step."""

    async def scenario(world: CoordinationWorld) -> None:
        coordinator = await world.start_coordinator()
        await world.install(world.make_install_request())
        await world.install(world.make_install_request())
        destroy_coordinator(world, coordinator)
        world.fatal = (len(world.steps) + step, moment)
        dying = asyncio.ensure_future(world.start_coordinator())
        await asyncio.sleep(1)
        dying.cancel()
        world.fatal = None
        await world.start_coordinator()
        await assert_next_change_installs(world)

    run_coordination_scenario(scenario)
