"""Tests for rotations: orders, stages, and the protection of domain keys that are still needed."""

import asyncio
from collections.abc import Sequence
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from keystead.core.domain.change_request import (
    AddDomainKey,
    RetireDomainKey,
)
from keystead.core.domain_key_rotation.repository import RemainingKeyCounts, RewrapOutcome
from keystead.core.domain_key_rotation.rotation import RotationStage
from keystead.core.protocols.coordination import (
    ROTATION_COMMAND_CODEC,
    ROTATION_SIGNATURE_NAMESPACE,
    RotationAction,
    RotationCommand,
    SignedRotationCommand,
)
from keystead.errors import DropDenied, NotPermitted, RepositoryUnavailable, RotationDenied, SignatureError, WrongDomain
from keystead.identifiers import DomainId, DomainKeyId, KeyId
from keystead.services.coordinator.domain_key_rotation.rewrapping import KEYS_PER_BATCH_WHILE_BUSY
from keystead.services.coordinator.domain_key_rotation.rotator import POLL_INTERVAL_SECONDS
from tests.simulators.coordination import CoordinationWorld, run_coordination_scenario
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.unit.services.coordinator.domain_key_rotation.rotation_scenario import (
    RotationScenario,
    start_rotation_scenario,
)


def test_a_domain_key_in_use_cannot_be_retired() -> None:
    """Customers' keys and earlier sessions still depend on it."""

    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world)
        old = await rotation.install(AddDomainKey())
        await rotation.store_records()
        await rotation.install(AddDomainKey())
        with pytest.raises(DropDenied, match="keys still depend"):
            await rotation.retire(old)
        await rotation.send_command(RotationAction.BEGIN)
        await rotation.install(AddDomainKey())
        await rotation.wait_for_stage("resealed")
        with pytest.raises(DropDenied, match=r"^sessions may depend on the domain key for 1 s more$"):
            await rotation.install(RetireDomainKey(old))
        await rotation.retire(old)

    run_coordination_scenario(scenario)


def test_a_drop_requires_a_backup_after_the_rewrap() -> None:
    """Keys in older backups would become unreadable."""

    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world)
        old = await rotation.install(AddDomainKey())
        await rotation.store_records()
        await rotation.send_command(RotationAction.BEGIN)
        await rotation.install(AddDomainKey())
        await rotation.wait_for_stage("resealed")
        await rotation.retire(old)
        await rotation.wait_for_stage("retired")
        world.domain.clock.time += world.state.parameters.retirement_ms
        with pytest.raises(DropDenied, match=r"^there is no backup"):
            await rotation.drop(old)
        now = world.domain.clock.now()
        rotation.kept.backups.append((now, frozenset({old, world.state.newest_key_id})))
        with pytest.raises(DropDenied, match=r"does not need the old domain keys$"):
            await rotation.drop(old)
        rotation.kept.backups.append((now, frozenset({world.state.newest_key_id})))
        await rotation.drop(old)
        await rotation.wait_for_stage("dropped")

    run_coordination_scenario(scenario)


async def leave_live_key_behind(rotation: RotationScenario) -> DomainKeyId:
    """Rotate past a live key that the database lists as shredded, and return the old domain key."""
    old = await rotation.install(AddDomainKey())
    await rotation.store_records()
    await rotation.install(AddDomainKey())
    keys = rotation.world.keys
    (key,) = await keys.list_keys_under_domain_key(old, KeyId(""), 1)
    await rotation.rewrite_metadata(key.key_id)
    await mark_as_left_behind(keys, old)
    return old


async def mark_as_left_behind(keys: MemoryKeyRepository, old: DomainKeyId) -> None:
    (key,) = await keys.list_keys_under_domain_key(old, KeyId(""), 1)
    await keys.rewrap(1, [RewrapOutcome(key, None, left_behind=True)], 0)


def test_a_live_key_that_is_listed_as_left_behind_is_rewrapped_before_the_retirement() -> None:
    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world)
        old = await leave_live_key_behind(rotation)
        await asyncio.sleep(POLL_INTERVAL_SECONDS)
        with pytest.raises(DropDenied, match="no module confirms"):
            await rotation.retire(old)
        await rotation.send_command(RotationAction.BEGIN)
        await rotation.install(AddDomainKey())
        assert (await rotation.wait_for_stage("resealed")).left_behind == 0
        await rotation.retire(old)

    run_coordination_scenario(scenario)


async def rotate_until_droppable(rotation: RotationScenario, old: DomainKeyId) -> None:
    world = rotation.world
    await rotation.send_command(RotationAction.BEGIN)
    await rotation.install(AddDomainKey())
    await rotation.wait_for_stage("resealed")
    await rotation.retire(old)
    await rotation.wait_for_stage("retired")
    world.domain.clock.time += world.state.parameters.retirement_ms
    rotation.kept.backups.append((world.domain.clock.now(), frozenset({world.state.newest_key_id})))


def test_a_live_key_that_is_listed_as_left_behind_stops_the_drop() -> None:
    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world)
        old = await rotation.install(AddDomainKey())
        key = await rotation.store_shredded_key()
        await rotate_until_droppable(rotation, old)
        await rotation.rewrite_metadata(key, shredded=False)
        await mark_as_left_behind(world.keys, old)
        with pytest.raises(DropDenied, match=f"no module confirms, such as {key}"):
            await rotation.drop(old)

    run_coordination_scenario(scenario)


def test_a_drop_is_denied_while_no_module_can_confirm_the_keys_left_behind() -> None:
    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world)
        old = await rotation.install(AddDomainKey())
        await rotation.store_shredded_key()
        await rotate_until_droppable(rotation, old)
        for process in world.modules.values():
            process.kill()
        with pytest.raises(DropDenied, match="no module answers"):
            await rotation.drop(old)

    run_coordination_scenario(scenario)


def test_a_shredded_key_does_not_block_a_drop_when_its_record_changes() -> None:
    """Related keys cause such changes even after the retirement. The key is then marked as left behind again."""

    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world)
        old = await rotation.install(AddDomainKey())
        key = await rotation.store_shredded_key()
        await rotation.send_command(RotationAction.BEGIN)
        await rotation.install(AddDomainKey())
        await rotation.wait_for_stage("resealed")
        await rotation.retire(old)
        await rotation.wait_for_stage("retired")
        await rotation.rewrite_metadata(key)
        assert await world.keys.count_keys_under_domain_key(old) == RemainingKeyCounts(1, 0)
        await asyncio.sleep(2 * POLL_INTERVAL_SECONDS)
        assert await world.keys.count_keys_under_domain_key(old) == RemainingKeyCounts(0, 1)
        world.domain.clock.time += world.state.parameters.retirement_ms
        rotation.kept.backups.append((world.domain.clock.now(), frozenset({world.state.newest_key_id})))
        await rotation.drop(old)

    run_coordination_scenario(scenario)


def test_an_event_does_not_apply_to_a_newer_rotation() -> None:
    """Another coordinator ends the rotation in the meantime, and starts the next one."""

    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world)
        keys = [await rotation.install(AddDomainKey())]
        fence, fenced = world.keys.block_writes, list[DomainKeyId]()

        async def fence_slowly(key: DomainKeyId) -> None:
            if not fenced:
                first = await rotation.kept.get_latest()
                assert first is not None
                await rotation.kept.update(replace(first, stage=RotationStage.ABORTED))
                await rotation.kept.begin(replace(first, number=2, revision=0, old=tuple(keys)))
            fenced.append(key)
            await fence(key)

        world.keys.block_writes = fence_slowly
        await rotation.send_command(RotationAction.BEGIN)
        keys.append(await rotation.install(AddDomainKey()))
        await rotation.install(AddDomainKey())
        assert (await rotation.wait_for_stage("resealed")).number == 2
        assert fenced == [keys[0], *keys]

    run_coordination_scenario(scenario)


@pytest.mark.parametrize(
    ("orders", "dropped"),
    [((), 0), ((RotationAction.BEGIN, RotationAction.ABORT), 0), ((RotationAction.BEGIN,), 1)],
    ids=["none was begun", "it was given up", "it moves what is under others"],
)
def test_a_drop_requires_a_rotation(orders: Sequence[RotationAction], dropped: int) -> None:
    """A retirement alone does not prove that a backup contains the rewrapped records."""

    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world)
        keys = [await rotation.install(AddDomainKey())]
        for action in orders:
            await rotation.send_command(action)
        keys += [await rotation.install(AddDomainKey()) for _ in range(2)]
        await rotation.retire(keys[dropped])
        with pytest.raises(DropDenied, match=r"^no rotation has replaced the domain key: begin one$"):
            await rotation.drop(keys[dropped])

    run_coordination_scenario(scenario)


def test_each_command_is_executed_once_and_only_for_its_rotation() -> None:
    """A replayed order, or one for another domain, changes nothing."""

    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world)
        with pytest.raises(RotationDenied, match="no domain key yet"):
            await rotation.send_command(RotationAction.BEGIN)
        await rotation.install(AddDomainKey())
        begin = await rotation.make_signed_command(RotationAction.BEGIN)
        await rotation.handler.execute_rotation_command(begin)
        with pytest.raises(RotationDenied, match="has not ended"):
            await rotation.send_command(RotationAction.BEGIN)
        with pytest.raises(WrongDomain):
            await rotation.handler.execute_rotation_command(
                await rotation.make_signed_command(RotationAction.ABORT, domain=DomainId(bytes(32)))
            )
        pause = await rotation.make_signed_command(RotationAction.PAUSE)
        assert (await rotation.handler.execute_rotation_command(pause)).paused
        assert not (await rotation.send_command(RotationAction.RESUME)).paused
        with pytest.raises(RotationDenied, match="has changed since"):
            await rotation.handler.execute_rotation_command(pause)
        aborted = await rotation.send_command(RotationAction.ABORT)
        assert (aborted.stage, aborted.obstacles) == ("aborted", ())
        with pytest.raises(RotationDenied, match="is not the next one"):
            await rotation.handler.execute_rotation_command(begin)
        with pytest.raises(RotationDenied, match="no domain key rotation is in progress"):
            await rotation.send_command(RotationAction.PAUSE)
        assert (await rotation.send_command(RotationAction.BEGIN)).number == 2

    run_coordination_scenario(scenario)


@pytest.mark.parametrize(("action", "stage"), [(RotationAction.PAUSE, "resealing"), (RotationAction.ABORT, "aborted")])
@pytest.mark.slow
def test_a_paused_or_aborted_rotation_stops_immediately(action: RotationAction, stage: str) -> None:
    """Frames in progress are stored before the answer, and those that wait for the rate limit never start."""

    async def scenario(world: CoordinationWorld) -> None:
        rotation, keys = await start_rotation_scenario(world), 10 * KEYS_PER_BATCH_WHILE_BUSY
        await rotation.install(AddDomainKey())
        await rotation.store_records(keys)
        assert (await rotation.send_command(RotationAction.BEGIN)).left == keys
        await rotation.send_command(RotationAction.THROTTLE, limit=KEYS_PER_BATCH_WHILE_BUSY)
        await rotation.install(AddDomainKey())
        await rotation.wait_for_stage("resealing")
        await asyncio.sleep(0.5)
        answer = await rotation.send_command(action)
        await asyncio.sleep(60)
        status = await rotation.handler.read_status()
        assert (status.stage, status.done, status.left) == (stage, answer.done, answer.left)
        assert 0 < status.done == keys - status.left < keys

    run_coordination_scenario(scenario)


def test_a_pause_ends_with_its_rotation() -> None:
    """Otherwise ``keystead status --check`` would fail, and no command could resume the rotation."""

    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world)
        await rotation.install(AddDomainKey())
        await rotation.send_command(RotationAction.BEGIN)
        assert (await rotation.send_command(RotationAction.PAUSE)).paused
        assert not (await rotation.send_command(RotationAction.ABORT)).paused

    run_coordination_scenario(scenario)


def test_a_coordinator_that_may_govern_alone_completes_rotations() -> None:
    """It waits only until sessions have expired. The next rotation takes over the old domain keys."""

    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world, alone=True)
        await rotation.install(AddDomainKey())
        await rotation.store_records()
        for number in (1, 2):
            assert (await rotation.send_command(RotationAction.BEGIN)).number == number
            await rotation.wait_for_stage("resealed")
            await asyncio.sleep(5)
            assert (await rotation.handler.read_status()).stage == "resealed"
            rotation.wait_for_session_expiry()
            assert set((await rotation.wait_for_stage("retired")).old) == world.state.retired_key_ids

    run_coordination_scenario(scenario)


def test_a_rotation_reports_that_it_waits_for_modules() -> None:
    """It continues once a module can create the token."""

    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world, alone=True)
        await rotation.install(AddDomainKey())
        for process in world.modules.values():
            process.kill()
        await rotation.send_command(RotationAction.BEGIN)
        await asyncio.sleep(5)
        assert (await rotation.handler.read_status()).trouble == "no module is connected"
        assert read_rotation_metrics(rotation) == {
            "open": 1,
            "stuck": 1,
            "remaining_keys": 0,
            "active": 1,
            "retired": 0,
        }
        for number in range(len(world.hosts)):
            await world.start_module(number)
        assert (await rotation.wait_for_stage("resealed")).trouble == ""
        assert read_rotation_metrics(rotation) == {
            "open": 1,
            "stuck": 0,
            "remaining_keys": 0,
            "active": 2,
            "retired": 0,
        }

    run_coordination_scenario(scenario)


def read_rotation_metrics(rotation: RotationScenario) -> dict[str, float]:
    """Return the metrics of the rotation."""
    return {
        "".join(sample.labels) or sample.metric.removeprefix("keystead_rotation_"): sample.value
        for sample in vars(rotation.handler)["_rotator"].collect_samples()
    }


def test_a_rotation_reports_missing_signatures_once() -> None:
    """This applies to the addition of a domain key and to the retirement of the old one."""

    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world)
        await rotation.install(AddDomainKey())
        assert (await rotation.send_command(RotationAction.BEGIN)).new is None
        (old,) = (await rotation.handler.read_status()).old
        await asyncio.sleep(5)
        new = await rotation.install(AddDomainKey())
        assert (await rotation.wait_for_stage("resealed")).new == new
        rotation.wait_for_session_expiry()
        await asyncio.sleep(5)
        assert [fields["why"] for event, fields in world.events if event == "rotation_waits"] == [
            "the addition of a domain key requires a quorum's signatures: `keystead domain request add-domain-key`",
            (
                "the retirement of the old domain key requires a quorum's signatures: "
                f"`keystead domain request retire-domain-key {old.hex()}`"
            ),
        ]

    run_coordination_scenario(scenario)


@pytest.mark.parametrize(
    ("named", "signer", "orders", "error"),
    [
        ("front-end", "front-end", 0, NotPermitted),
        ("officer", "front-end", 0, SignatureError),
        ("officer", "officer", 1, RotationDenied),
    ],
    ids=["no permission", "another's signature", "not the first command"],
)
def test_a_faulty_command_starts_no_rotation(named, signer, orders, error) -> None:
    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world)
        await rotation.install(AddDomainKey())
        order = ROTATION_COMMAND_CODEC.encode(
            RotationCommand(1, world.state.domain_id, 1, orders, RotationAction.BEGIN, 0)
        )
        signature = world.domain.keys[signer].sign(ROTATION_SIGNATURE_NAMESPACE, order)
        command = SignedRotationCommand(order, world.domain.operators[named].id, signature)
        with pytest.raises(error):
            await rotation.handler.execute_rotation_command(command)

    run_coordination_scenario(scenario)


def test_a_rotation_proposes_nothing_that_would_wait_for_a_lost_module() -> None:
    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world, alone=True)
        await rotation.install(AddDomainKey())
        list(world.modules.values())[1].kill()
        await asyncio.sleep(5)
        await rotation.send_command(RotationAction.BEGIN)
        await asyncio.sleep(5)
        assert world.coordinator.ledger.installation_in_progress is None
        assert "reachable or removed" in (await rotation.handler.read_status()).trouble
        await world.start_module(1)
        await rotation.wait_for_stage("resealed")

    run_coordination_scenario(scenario)


def test_a_rotation_names_the_module_for_which_another_change_waits() -> None:
    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world, alone=True)
        await rotation.install(AddDomainKey())
        list(world.modules.values())[1].kill()
        installing = asyncio.ensure_future(rotation.install(AddDomainKey()))
        await asyncio.sleep(1)
        await rotation.send_command(RotationAction.BEGIN)
        await asyncio.sleep(1)
        assert world.coordinator.ledger.installation_in_progress is not None
        assert "reachable or removed" in (await rotation.handler.read_status()).trouble
        await world.start_module(1)
        await installing

    run_coordination_scenario(scenario)


def test_a_failure_to_store_the_usage_is_reported(monkeypatch) -> None:
    async def scenario(world: CoordinationWorld) -> None:
        rotation = await start_rotation_scenario(world, alone=True)
        await rotation.install(AddDomainKey())
        failure = AsyncMock(side_effect=RepositoryUnavailable("read-only"))
        monkeypatch.setattr(rotation.handler._rotations, "record_usage", failure)  # noqa: SLF001
        reasons = []
        polling = asyncio.ensure_future(rotation.handler.poll_domain_key_usage(reasons.append))
        await asyncio.sleep(20)
        polling.cancel()
        assert set(reasons) == {"read-only"}

    run_coordination_scenario(scenario)
