"""Tests for the removal of damaged records on a quorum's request."""

import asyncio

import pytest

from keystead.core.domain.change_request import AddDomainKey, DamagedKey, DiscardDamagedKeys
from keystead.core.protocols.coordination import RotationAction
from keystead.errors import QuorumNotMet, StateMismatch
from keystead.identifiers import key_arn
from keystead.services.coordinator.domain_key_rotation.rotator import POLL_INTERVAL_SECONDS
from tests.simulators.coordination import CoordinationWorld, run_coordination_scenario
from tests.simulators.forgery import remove_approvals
from tests.simulators.modules import ACCOUNT, REGION
from tests.unit.services.coordinator.domain_key_rotation.blocked_rotation import BlockedRotation
from tests.unit.services.coordinator.domain_key_rotation.rotation_scenario import (
    start_rotation_scenario,
)


def test_a_blocked_rotation_continues_once_a_quorum_discards_the_damage() -> None:
    """Until then, its status names the keys and the remedy. The request can be repeated."""

    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world)
        old = await rotation.install(AddDomainKey())
        damaged = BlockedRotation(world, rotation)
        token, head = await damaged.store_damaged_key(head=False), await damaged.store_damaged_key(head=True)
        await rotation.send_command(RotationAction.BEGIN)
        await rotation.install(AddDomainKey())
        await rotation.wait_for_stage("resealing")
        await asyncio.sleep(2 * POLL_INTERVAL_SECONDS)
        trouble = (await rotation.handler.read_status()).trouble
        assert "modules refuse 2 records" in trouble
        assert f"discard-damaged {' '.join(sorted((token, head)))}" in trouble
        versions = {token: (1,), head: ()}
        named = tuple([DamagedKey(key_arn(REGION, ACCOUNT, key), versions[key]) for key in sorted(versions)])
        approved = damaged.make_approved_request(DiscardDamagedKeys(named))
        for _ in range(2):
            await damaged.discarding.remove_damaged_key_data(approved)
        assert (await rotation.wait_for_stage("resealed")).trouble == ""
        assert await world.keys.get_record(head) is None
        record = await world.keys.get_record(token)
        assert record is not None
        assert record.tokens == {}
        assert (await world.keys.count_keys_under_domain_key(old)).live == 0

    run_coordination_scenario(scenario)


def test_only_a_quorums_request_to_discard_is_executed() -> None:
    """For any other request no module is contacted."""

    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world)
        await rotation.install(AddDomainKey())
        damaged = BlockedRotation(world, rotation)
        with pytest.raises(StateMismatch):
            await damaged.discarding.remove_damaged_key_data(damaged.make_approved_request(AddDomainKey()))
        assert [module.asked for module in damaged.modules] == [[], []]

    run_coordination_scenario(scenario)


def test_a_request_to_discard_without_a_quorum_reaches_no_module() -> None:
    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world)
        await rotation.install(AddDomainKey())
        damaged = BlockedRotation(world, rotation)
        key = await damaged.store_damaged_key(head=False)
        request = damaged.make_approved_request(DiscardDamagedKeys((DamagedKey(key_arn(REGION, ACCOUNT, key), (1,)),)))
        with pytest.raises(QuorumNotMet):
            await damaged.discarding.remove_damaged_key_data(remove_approvals(request))
        assert [module.asked for module in damaged.modules] == [[], []]

    run_coordination_scenario(scenario)
