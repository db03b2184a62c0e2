"""Tests for tokens that modules promised but no coordinator knows."""

import asyncio

from keystead.core.domain.change_request import AbandonPendingDomainToken, AddDomainKey
from keystead.core.protocols.module_session.messages import PromiseSuccessor, PromiseToInstallResponse
from keystead.primitives.digest import sha256
from keystead.transport.clients.coordinator_client import abandon_pending_domain_token
from tests.simulators.coordination import CoordinationWorld, run_coordination_scenario

TIMEOUT_SECONDS = 60.0
"""Seconds in virtual time."""


def make_hidden_token(world: CoordinationWorld, *numbers: int) -> bytes:
    """Return a token that these modules promised, and that exists nowhere else."""
    token = world.domain.propose(AddDomainKey())
    for number in numbers:
        assert isinstance(world.hosts[number].call(PromiseSuccessor(token)), PromiseToInstallResponse)
    return token


def test_a_token_that_only_modules_know_is_installed() -> None:
    """So neither an attacker nor the loss of a host can block the domain."""

    async def scenario(world: CoordinationWorld) -> None:
        token = make_hidden_token(world, 0, 1)
        await world.start_coordinator()
        async with asyncio.timeout(TIMEOUT_SECONDS):
            await world.wait_until(lambda: world.versions == [1, 1])
            await world.wait_until(lambda: world.published_tokens == {1: token})
            await world.install(world.make_install_request())
        assert world.versions == [2, 2]

    run_coordination_scenario(scenario)


async def abandon_pending_token(world: CoordinationWorld, token: bytes) -> None:
    """Have a quorum abandon the token in flight."""
    approved = world.domain.make_approved_request(AbandonPendingDomainToken(sha256(token), ()))
    await world.operator.start(
        abandon_pending_domain_token(world.network.make_node(world.operator), "coordinator", approved)
    )


def test_a_quorum_resolves_promises_of_two_hidden_tokens() -> None:
    """It abandons one, and the other is installed."""

    async def scenario(world: CoordinationWorld) -> None:
        tokens = {make_hidden_token(world, number) for number in (0, 1)}
        await world.start_coordinator()
        async with asyncio.timeout(TIMEOUT_SECONDS):
            await world.wait_until(lambda: "save promise" in world.steps)
            (first,) = [one.token for one in await world.tokens.list_accepted_domain_tokens()]
            await abandon_pending_token(world, first)
            (second,) = tokens - {first}
            await world.wait_until(lambda: world.published_tokens == {1: second})
        assert world.versions == [1, 1]

    run_coordination_scenario(scenario)


def test_a_competing_token_costs_one_more_quorum() -> None:
    """A malicious front end can create it from the approved request, and reach one module first."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        rival, request = make_hidden_token(world, 1), world.make_install_request()
        async with asyncio.timeout(TIMEOUT_SECONDS):
            asking = asyncio.ensure_future(world.install(request))
            await world.wait_until(lambda: "save promise" in world.steps)
            await abandon_pending_token(world, request.token)
            await world.wait_until(lambda: world.published_tokens == {1: rival})
        asking.cancel()

    run_coordination_scenario(scenario)
