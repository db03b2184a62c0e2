"""A domain with keys, whose domain key a test rotates."""

import asyncio

from msgspec.structs import replace

from keystead.core.domain.change_request import (
    AddOperator,
    DomainChange,
    DropDomainKey,
    ReplaceQuorumRules,
    RetireDomainKey,
)
from keystead.core.domain.quorum import OperatorThreshold, QuorumRules
from keystead.core.domain.state import Operator, Permission
from keystead.core.domain_key_rotation.rotation import RotationLimits
from keystead.core.keys.metadata import decode_metadata, encode_metadata
from keystead.core.keys.record import KeyChange, KeyTokenChange, KeyTransaction
from keystead.core.protocols.coordination import (
    RotationAction,
    RotationStatus,
    SignedRotationCommand,
    sign_rotation_command,
)
from keystead.identifiers import DomainKeyId, KeyId
from keystead.primitives.digest import sha256
from keystead.primitives.openssh import OperatorKey
from keystead.services.coordinator.domain_key_rotation.orders import RotationCommandHandler
from keystead.transport.modules.session_keeper import OperatorIdentity
from tests.simulation.rotating import SESSION_RENEWAL_MS, RotationResources, start_rotation
from tests.simulators.coordination import CoordinationWorld
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.simulators.memory_rotations import MemoryRotationRepository
from tests.simulators.modules import ACCOUNT, REGION, SHREDDABLE_POLICY, FrontEnd
from tests.simulators.simulated_host import SeededRandomness


class RotationScenario:
    """A coordinator with rotations, and an officer who signs orders."""

    def __init__(
        self, world: CoordinationWorld, kept: MemoryRotationRepository, handler: RotationCommandHandler
    ) -> None:
        self.world = world
        self.kept = kept
        self.handler = handler

    async def make_signed_command(
        self, action: RotationAction, limit: int = 0, **told: object
    ) -> SignedRotationCommand:
        """Return a signed order for the current rotation, or for another status."""
        domain, status = self.world.domain, replace(await self.handler.read_status(), **told)
        return sign_rotation_command(status, action, domain.operators["officer"].id, domain.keys["officer"], limit)

    async def send_command(self, action: RotationAction, limit: int = 0) -> RotationStatus:
        """Send an order and return the new status."""
        return await self.handler.execute_rotation_command(await self.make_signed_command(action, limit))

    async def wait_for_stage(self, stage: str) -> RotationStatus:
        """Wait for a stage and return the status."""
        while (status := await self.handler.read_status()).stage != stage:  # noqa: ASYNC110 - as who asks does
            await asyncio.sleep(0.1)
        return status

    async def install(self, change: DomainChange) -> DomainKeyId:
        """Install a change at every member and return the newest domain key."""
        await self.world.install(self.world.make_install_request(change))
        return self.world.state.newest_key_id

    async def retire(self, key: DomainKeyId) -> None:
        """Retire a domain key once sessions under it have expired."""
        self.wait_for_session_expiry()
        await self.install(RetireDomainKey(key))
        self.world.domain.clock.time += self.world.state.parameters.retirement_ms

    async def drop(self, key: DomainKeyId) -> None:
        """Drop a domain key at every member."""
        await self.install(DropDomainKey(key, self.world.domain.collect_offers(key), ()))

    def wait_for_session_expiry(self) -> None:
        """Wait until sessions under the old domain key have expired."""
        self.world.domain.clock.time += SESSION_RENEWAL_MS

    async def store_records(self, count: int = 1) -> None:
        """Store customers' keys under the newest domain key."""
        front = FrontEnd(self.world.domain)
        for _ in range(count):
            (outcome,) = front.submit(front.make_work_item("CreateKey", b"{}"))
            assert outcome.change is not None
            await self.world.keys.apply(outcome.change)

    async def store_shredded_key(self) -> KeyId:
        """Store a key that is marked for shredding."""
        front = FrontEnd(self.world.domain)
        key = front.create(Policy=SHREDDABLE_POLICY)
        front.call_successfully("Keystead.ShredKey", {"KeyId": key}, front.records[key])
        sealed, state = front.records[key], self.world.state
        tokens = tuple([KeyTokenChange(number, state.newest_key_id, token) for number, token in sealed.tokens.items()])
        change = KeyChange(key, ACCOUNT, REGION, b"", sealed.head, state.newest_key_id, tokens, sealed.attachments)
        await self.world.keys.apply(KeyTransaction((change,)))
        return key

    async def rewrite_metadata(self, key: KeyId, **changes: object) -> None:
        """Have a module write the next generation of a key's metadata record."""
        record = await self.world.keys.get_record(key)
        assert record is not None
        vault = self.world.domain.hosts[0].module.vault
        metadata = replace(decode_metadata(vault.decrypt_metadata(record.head)), **changes)
        sealed = vault.encrypt_metadata(encode_metadata(replace(metadata, generation=metadata.generation + 1)))
        change = KeyChange(key, metadata.account, metadata.region, sha256(record.head), sealed.head, sealed.domain_key)
        await self.world.keys.apply(KeyTransaction((change,)))


async def start_rotation_scenario(
    world: CoordinationWorld, *, alone: bool = False, max_age_ms: int = 0
) -> RotationScenario:
    """Start a coordinator with rotations; with ``alone``, it may change the domain without other signatures."""
    kept = MemoryRotationRepository()
    world.keys = MemoryKeyRepository(kept)
    process = await world.start_coordinator()
    names = [host.name for host in world.hosts]
    around = RotationResources(
        keys=world.keys,
        rotations=kept,
        latency=lambda: 0.001,
        seen=lambda _: None,
        modules=names,
        limits=RotationLimits(max_age_ms),
    )
    network, clock = world.network.make_node(process), world.domain.clock
    identity = OperatorIdentity(operator=world.domain.operators["carrier"].id, key=world.domain.keys["carrier"])
    if alone:
        identity = await add_governing_operator(world)
    dice = SeededRandomness(world.seed, "rotator")
    handler = start_rotation(process, world.coordinator, around, network, identity, clock, dice, world.report)
    return RotationScenario(world, kept, handler)


async def add_governing_operator(world: CoordinationWorld) -> OperatorIdentity:
    """Return a new operator that may carry, and may change the domain alone, like the officer."""
    key = OperatorKey.generate(world.domain.randomness, "machine")
    machine = Operator.from_public_key("machine", key.public_key, frozenset({Permission.GOVERN, Permission.CARRY}))
    either = tuple(sorted((machine.id, world.domain.operators["officer"].id)))
    await world.install(world.make_install_request(AddOperator(machine)))
    await world.install(world.make_install_request(ReplaceQuorumRules(QuorumRules(OperatorThreshold(1, either)))))
    return OperatorIdentity(operator=machine.id, key=key)
