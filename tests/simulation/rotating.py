"""The rotation of domain keys beside a simulated coordinator, assembled as in ``keystead.bootstrap.coordinator``."""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from keystead.core.domain_key_rotation.repository import RewrapOutcome, RewrappedKeyWriter, RewrapResult
from keystead.core.domain_key_rotation.rotation import RotationLimits
from keystead.core.keys.record import KeyChange
from keystead.core.ports import Clock, Network
from keystead.identifiers import KeyId
from keystead.services.coordinator.domain_key_rotation.machine_operator import AutomaticChangeSubmitter
from keystead.services.coordinator.domain_key_rotation.orders import RotationCommandHandler
from keystead.services.coordinator.domain_key_rotation.rewrapping import Rewrapper, RewrapRateLimiter
from keystead.services.coordinator.domain_key_rotation.rotator import RotationPolicy, RotationRepositories, Rotator
from keystead.services.coordinator.installation.coordinator import Coordinator, EventLogger
from keystead.services.coordinator.installation.ledger import CurrentDomainState
from keystead.transport.modules.frame_client import ModuleBatchClient
from keystead.transport.modules.session_keeper import OperatorIdentity
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.simulators.memory_rotations import MemoryRotationRepository
from tests.simulators.simulated_host import SeededRandomness, SimProcess

SESSION_RENEWAL_MS = 1000
"""Milliseconds in which sessions under an old domain key are replaced."""


class DelayingProxy:
    """A repository whose calls take time, so that the caller may die during one."""

    def __init__(self, repository: object, latency: Callable[[], float]) -> None:
        """Take the repository and the source of delays."""
        self._repository = repository
        self._latency = latency

    def __getattr__(self, name: str) -> Any:
        """Return the repository's method with a delay."""
        method = getattr(self._repository, name)

        async def slowly(*arguments: Any) -> Any:
            await asyncio.sleep(self._latency())
            try:
                return await method(*arguments)
            finally:
                await asyncio.sleep(self._latency())

        return slowly


class ObservedRewrapWriter(RewrappedKeyWriter):
    """Reports each write."""

    def __init__(self, writer: RewrappedKeyWriter, seen: Callable[[KeyChange], None]) -> None:
        """Take the writer, and the callback for writes."""
        self._writer = writer
        self._seen = seen

    async def unmark_left_behind(self, key_id: KeyId) -> None:
        """Pass the call on."""
        await self._writer.unmark_left_behind(key_id)

    async def rewrap(self, rotation: int, moved: Sequence[RewrapOutcome], now: int) -> RewrapResult:
        """Report the changes, and write them."""
        for outcome in moved:
            if outcome.change is not None:
                self._seen(outcome.change)
        return await self._writer.rewrap(rotation, moved, now)


@dataclass(frozen=True, slots=True, kw_only=True)
class RotationResources:
    """The resources of a coordinator's process."""

    keys: MemoryKeyRepository
    rotations: MemoryRotationRepository
    latency: Callable[[], float]
    seen: Callable[[KeyChange], None]
    """Called with each write to the key repository."""
    modules: Sequence[str]
    limits: RotationLimits = field(default_factory=RotationLimits)


def start_rotation(
    process: SimProcess,
    coordinator: Coordinator,
    world: RotationResources,
    network: Network,
    identity: OperatorIdentity,
    clock: Clock,
    randomness: SeededRandomness,
    report: EventLogger,
) -> RotationCommandHandler:
    """Start the rotation beside a coordinator, in its process; return its request handler."""
    frame_client = ModuleBatchClient(
        network, world.modules, identity, CurrentDomainState(coordinator.ledger), clock, randomness
    )
    slow_keys: Any = DelayingProxy(world.keys, world.latency)
    slow_rotations: Any = DelayingProxy(world.rotations, world.latency)
    rewrapping = Rewrapper(
        slow_keys, ObservedRewrapWriter(slow_keys, world.seen), frame_client, clock, RewrapRateLimiter(clock)
    )
    rotator = Rotator(
        coordinator,
        RotationRepositories(rotations=slow_rotations, remaining_keys=slow_keys, fence=slow_keys),
        rewrapping,
        AutomaticChangeSubmitter(identity, coordinator, frame_client, clock, randomness),
        clock,
        report,
        RotationPolicy(limits=world.limits, retirement_delay_ms=SESSION_RENEWAL_MS),
    )
    coordinator.check_installable = rotator.check_domain_change_is_safe
    handler = RotationCommandHandler(coordinator.ledger, rotator, rewrapping, slow_rotations, frame_client)
    for part in (frame_client.run(), rotator.run(), handler.poll_domain_key_usage(lambda _reason: None)):
        process.start(part)
    return handler
