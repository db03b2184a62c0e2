"""An in-memory repository of rotations, with the same guarantees as the database except durability."""

from collections.abc import Sequence

from msgspec.structs import replace

from keystead.core.domain_key_rotation.repository import RotationRepository, TotalDomainKeyUsage
from keystead.core.domain_key_rotation.rotation import Rotation
from keystead.core.protocols.module_session.rewrapping import DomainKeyUsage
from keystead.errors import ConflictError
from keystead.identifiers import DomainKeyId, ModuleId


class MemoryRotationRepository(RotationRepository):
    """Stores domain key rotations in memory. Owned by one event loop."""

    def __init__(self) -> None:
        """Start empty; tests set ``backups`` and ``admitted``."""
        self.backups: list[tuple[int, frozenset[DomainKeyId]]] = []
        self.admitted: dict[DomainKeyId, int] = {}
        self._rotations: list[Rotation] = []
        self._usages: dict[tuple[ModuleId, bytes, DomainKeyId], TotalDomainKeyUsage] = {}

    async def get_latest(self) -> Rotation | None:
        """Return the latest rotation."""
        return self._rotations[-1] if self._rotations else None

    async def begin(self, rotation: Rotation) -> None:
        """Store a new rotation."""
        last = self._rotations[-1] if self._rotations else None
        if last is not None and (last.is_unfinished or last.number >= rotation.number):
            raise ConflictError("another rotation was begun")
        self._rotations.append(rotation)

    async def update(self, rotation: Rotation) -> Rotation:
        """Store the rotation's state, except for the count of rewrapped keys, which ``rewrapped`` adds up."""
        last = self._rotations[-1]
        if (last.number, last.revision) != (rotation.number, rotation.revision):
            raise ConflictError("the rotation is not as it was read")
        stored = replace(
            rotation, revision=rotation.revision + 1, rewrapped=last.rewrapped, last_rewrap=last.last_rewrap
        )
        self._rotations[-1] = stored
        return stored

    def add_rewrapped_count(self, rotation: int, count: int, now: int) -> None:
        """Add to the count of rewrapped keys."""
        last = self._rotations[-1]
        if last.number == rotation:
            self._rotations[-1] = replace(last, rewrapped=last.rewrapped + count, last_rewrap=now)

    async def record_usage(self, module: ModuleId, incarnation: bytes, usages: Sequence[DomainKeyUsage]) -> None:
        """Store a module's usage counts since its start."""
        for reported in usages:
            usage_key = (module, incarnation, DomainKeyId(reported.domain_key))
            before = self._usages.get(usage_key, TotalDomainKeyUsage())
            if reported.operations >= before.operations and reported.refusals >= before.refusals:
                self._usages[usage_key] = TotalDomainKeyUsage(reported.operations, reported.refusals)

    async def list_usage(self, domain_keys: Sequence[DomainKeyId]) -> list[TotalDomainKeyUsage]:
        """Return the usage counts of all modules."""
        return list(map(self._sum_usage, domain_keys))

    def _sum_usage(self, domain_key: DomainKeyId) -> TotalDomainKeyUsage:
        usages = [usage for (_, _, key), usage in self._usages.items() if key == domain_key]
        return TotalDomainKeyUsage(sum(one.operations for one in usages), sum(one.refusals for one in usages))

    async def get_domain_key_added_time(self, domain_key: DomainKeyId) -> int:
        """Return when the repository first accepted records under a domain key."""
        return self.admitted.get(domain_key, 0)

    async def list_lagging_replicas(self) -> Sequence[str]:
        """Return nothing: memory has no replicas."""
        return ()

    async def list_domain_keys_needed_by_backups(self, after: int) -> Sequence[frozenset[DomainKeyId]]:
        """Return the domain keys that each backup since then needs."""
        return [needed for begun, needed in self.backups if begun > after]
