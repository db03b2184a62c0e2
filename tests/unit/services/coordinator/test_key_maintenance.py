"""Tests for the sweep that deletes and rotates customers' keys that are due."""

import asyncio
import json
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pytest

from keystead.core.domain.change_request import RemoveMember
from keystead.core.keys.metadata import KeyVersion, decode_metadata
from keystead.core.keys.record import KeyRecord, KeyTransaction
from keystead.core.protocols.module_session.messages import (
    AttestDue,
    DomainTokenInstalledResponse,
    EndDue,
    FullSchedulesResponse,
    Ingest,
    KeysDueForDeletionResponse,
    ReadFullSchedules,
    Request,
    Response,
    RotateDue,
    ScheduledRotationResponse,
)
from keystead.errors import ConflictError, FormatError, PeerUnavailable
from keystead.identifiers import KeyId
from keystead.services.coordinator.key_maintenance import KEYS_PER_PAGE, SWEEP_INTERVAL_SECONDS, KeySweeper
from tests.simulators.loop import simulate
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.simulators.modules import ACCOUNT, REGION, FrontEnd, ModuleDomain
from tests.unit.services.coordinator.in_process_connection import InProcessConnection

DAY_MS = 86_400_000
WEEK_MS = 7 * DAY_MS


class World:
    """A domain, its repository and a sweep."""

    def __init__(self, modules: int = 3) -> None:
        self.domain = ModuleDomain(modules).install_domain_key()
        self.repository = MemoryKeyRepository()
        self.modules = [InProcessConnection(host) for host in self.domain.hosts]
        self.events: list[tuple[str, dict[str, Any]]] = []
        self.sweep = KeySweeper(self.repository, self.repository, self.modules, self.report)
        self.front_end = FrontEnd(self.domain)

    def report(self, event: str, **fields: object) -> None:
        """Record an event."""
        self.events.append((event, fields))

    async def allow_writes(self) -> World:
        """Make the repository accept records under the domain key."""
        await self.repository.allow_writes(self.domain.state.newest_key_id, 1)
        return self

    async def execute(self, operation: str, key: KeyId | None, **members: Any) -> dict[str, Any]:
        """Execute an operation and store its changes."""
        record = () if key is None else (await self.read_record(key),)
        outcome = self.front_end.submit_one(operation, json.dumps(members).encode(), *record)
        assert outcome.code == "", (outcome.code, outcome.message)
        assert isinstance(outcome.change, KeyTransaction)
        await self.repository.apply(outcome.change)
        answer: dict[str, Any] = json.loads(bytes(outcome.body) or b"{}")
        return answer

    async def create_key(self, *, scheduled: bool) -> KeyId:
        """Create a key with an alias."""
        key = KeyId((await self.execute("CreateKey", None))["KeyMetadata"]["KeyId"])
        await self.execute("CreateAlias", key, AliasName=f"alias/{key}", TargetKeyId=key)
        if scheduled:
            await self.execute("ScheduleKeyDeletion", key, KeyId=key, PendingWindowInDays=7)
        return key

    async def read_record(self, key: KeyId) -> KeyRecord:
        """Return the key's record."""
        record = await self.repository.get_record(key)
        assert record is not None
        return record

    async def create_rotating_key(self) -> KeyId:
        """Create a key that is rotated every 90 days."""
        key = KeyId((await self.execute("CreateKey", None))["KeyMetadata"]["KeyId"])
        await self.execute("EnableKeyRotation", key, KeyId=key, RotationPeriodInDays=90)
        return key

    async def list_versions(self, key: KeyId) -> tuple[KeyVersion, ...]:
        """Return the versions of a key."""
        return decode_metadata(
            self.domain.hosts[0].module.vault.decrypt_metadata((await self.read_record(key)).head)
        ).versions

    async def is_deleted(self, key: KeyId) -> bool:
        """Whether the key was deleted."""
        return bool(
            decode_metadata(
                self.domain.hosts[0].module.vault.decrypt_metadata((await self.read_record(key)).head)
            ).shredded
        )

    async def list_alias_names(self) -> list[str]:
        """Return the alias names in the index."""
        return [name for name, _ in await self.repository.list_aliases(ACCOUNT, REGION, "alias/", 100)]  # type: ignore[arg-type]


def test_only_keys_that_are_due_are_deleted() -> None:
    """This covers several pages. Their aliases become free, and a second sweep changes nothing."""

    async def scenario() -> None:
        world = await World().allow_writes()
        kept = [await world.create_key(scheduled=False) for _ in range(KEYS_PER_PAGE)]
        due = [await world.create_key(scheduled=True) for _ in range(3)]
        assert await world.sweep.sweep() == 0
        world.domain.clock.time += WEEK_MS
        assert await world.sweep.sweep() == len(due)
        assert [await world.is_deleted(key) for key in due] == [True] * len(due)
        assert not any([await world.is_deleted(key) for key in kept])
        assert set(await world.list_alias_names()) == {f"alias/{key}" for key in kept}
        assert await world.sweep.sweep() == 0
        assert world.events == [("keys_ended", {"count": len(due)})]

    simulate(scenario, seed=1)


@pytest.mark.parametrize(("down", "ended"), [((0,), 1), ((1,), 1), ((0, 1), 0), ((0, 1, 2), 0)])
def test_a_deletion_needs_two_members(down: tuple[int, ...], ended: int) -> None:
    """Any two of three are enough. With only one, the next sweep retries."""

    async def scenario() -> None:
        world = await World().allow_writes()
        key = await world.create_key(scheduled=True)
        world.domain.clock.time += WEEK_MS
        for number in down:
            world.modules[number].up = False
        if len(down) == len(world.modules):
            with pytest.raises(PeerUnavailable):
                await world.sweep.sweep()
        else:
            assert await world.sweep.sweep() == ended
        assert await world.is_deleted(key) is bool(ended)
        for module in world.modules:
            module.up = True
        assert await world.sweep.sweep() == 1 - ended
        assert await world.is_deleted(key)

    simulate(scenario, seed=1)


def test_a_removed_module_does_not_block_deletions() -> None:
    """It may still run, and be the first one that is asked."""

    async def scenario() -> None:
        world = await World().allow_writes()
        key = await world.create_key(scheduled=True)
        world.domain.clock.time += WEEK_MS
        leaving = world.domain.hosts.pop()
        token = world.domain.propose(RemoveMember(leaving.member.id))
        assert isinstance(
            leaving.call(Ingest(token, world.domain.collect_install_promises(token))), DomainTokenInstalledResponse
        )
        world.domain.install(token)
        world.modules.reverse()
        assert await world.sweep.sweep() == 1
        assert await world.is_deleted(key)

    simulate(scenario, seed=1)


def test_the_only_member_deletes_keys_alone() -> None:
    """No second member can confirm."""

    async def scenario() -> None:
        world = await World(1).allow_writes()
        key = await world.create_key(scheduled=True)
        world.domain.clock.time += WEEK_MS
        assert await world.sweep.sweep() == 1
        assert await world.is_deleted(key)

    simulate(scenario, seed=1)


def test_a_key_that_changed_since_is_left_for_the_next_sweep() -> None:
    """The change applies only to the record that was read, so two coordinators delete a key once."""

    async def scenario() -> None:
        world = await World().allow_writes()
        key = await world.create_key(scheduled=True)
        world.domain.clock.time += WEEK_MS
        other = KeySweeper(world.repository, world.repository, world.modules, world.report)
        assert sorted(await asyncio.gather(world.sweep.sweep(), other.sweep())) == [0, 1]
        assert await world.is_deleted(key)
        assert sum(isinstance(one, EndDue) for module in world.modules for one in module.asked) >= 1

    simulate(scenario, seed=1)


def test_only_keys_that_are_due_are_rotated_and_only_once() -> None:
    """Any single module can do it. If two coordinators sweep at once, the repository accepts one change."""

    async def scenario() -> None:
        world = await World().allow_writes()
        kept, *due = [await world.create_key(scheduled=False), *[await world.create_rotating_key() for _ in range(3)]]
        assert await world.sweep.sweep() == 0
        world.domain.clock.time += 90 * DAY_MS
        world.modules[0].up = world.modules[1].up = False
        other = KeySweeper(world.repository, world.repository, world.modules, world.report)
        assert sum(await asyncio.gather(world.sweep.sweep(), other.sweep())) == len(due)
        assert [[version.kind for version in await world.list_versions(key)] for key in due] == [
            ["CREATED", "AUTOMATIC"]
        ] * 3
        assert len(await world.list_versions(kept)) == 1
        assert await world.sweep.sweep() == 0
        told = [fields["count"] for event, fields in world.events if event == "keys_rotated"]
        refused = [event for event, _ in world.events if event == "key_not_rotated"]
        assert (sum(told), len(refused)) == (len(due), len(due))

    simulate(scenario, seed=1)


def test_a_rotation_that_was_not_stored_is_repeated() -> None:
    """Until then, the key keeps its newest version."""

    async def scenario() -> None:
        world = await World().allow_writes()
        key = await world.create_rotating_key()
        world.domain.clock.time += 90 * DAY_MS
        fenced = KeySweeper(world.repository, RejectingRepository(), world.modules, world.report)
        assert await fenced.sweep() == 0
        assert len(await world.list_versions(key)) == 1
        assert await world.sweep.sweep() == 1
        assert len(await world.list_versions(key)) == 2

    simulate(scenario, seed=1)


@dataclass
class FixedResponseConnection:
    """A connection that returns the same answer to every request."""

    answers: dict[type[Request], Response]

    async def send_admin_request(self, request: Request) -> Response:
        """Return the answer."""
        return self.answers[type(request)]


@pytest.mark.parametrize("asked", [AttestDue, ReadFullSchedules, RotateDue])
@pytest.mark.parametrize(
    "answer", [ScheduledRotationResponse(()), KeysDueForDeletionResponse(()), FullSchedulesResponse(())]
)
def test_an_unexpected_response_is_rejected(asked: type[Request], answer: Response) -> None:
    """It has another type, or a wrong number of results."""

    async def scenario() -> None:
        world = await World().allow_writes()
        await world.create_key(scheduled=False)
        module = FixedResponseConnection(
            {
                AttestDue: KeysDueForDeletionResponse((b"",)),
                ReadFullSchedules: FullSchedulesResponse((None,)),
                asked: answer,
            }
        )
        with pytest.raises(FormatError, match=r"unexpected response|an answer of the wrong type"):
            await KeySweeper(world.repository, world.repository, [module], world.report).sweep()

    simulate(scenario, seed=1)


def test_a_sweep_begins_every_hour_and_backs_off_on_a_slow_module() -> None:
    """On a slow module it takes longer, and rests for longer."""

    async def scenario() -> None:
        world = await World().allow_writes()
        for _ in range(KEYS_PER_PAGE + 1):
            await world.create_key(scheduled=False)
        times: list[float] = []
        now = asyncio.get_running_loop().time

        class Slow(InProcessConnection):
            async def send_admin_request(self, request: Request) -> Response:
                times.append(now())
                await asyncio.sleep(1)
                return await super().send_admin_request(request)

        sweeper = KeySweeper(world.repository, world.repository, [Slow(world.domain.hosts[0])], world.report)
        with suppress(TimeoutError):
            await asyncio.wait_for(sweeper.run(), SWEEP_INTERVAL_SECONDS + 100)
        assert [round(one - times[0]) for one in times] == [0, 1, 2, 9, 10, 11, 3600, 3601, 3602, 3609, 3610, 3611]

    simulate(scenario, seed=1, horizon=2 * SWEEP_INTERVAL_SECONDS)


class RejectingRepository:
    """A repository that refuses every change."""

    async def apply(self, change: KeyTransaction) -> None:
        """Refuse the change."""
        raise ConflictError(change.keys[0].key_id)
