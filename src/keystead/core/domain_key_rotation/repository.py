"""Repository interfaces for domain key rotation.

Reading keys, writing rewrapped keys and storing the rotation's own state are separate interfaces, so that each
component can do only its own part.
"""

from collections.abc import Sequence
from typing import Protocol

import msgspec

from keystead.core.domain_key_rotation.rotation import Rotation
from keystead.core.keys.record import KeyChange
from keystead.core.protocols.module_session.rewrapping import DomainKeyUsage, WrappedKeyRecord
from keystead.identifiers import DomainKeyId, KeyId, ModuleId


class KeyToRewrap(msgspec.Struct, frozen=True, gc=False):
    """A key whose record is still encrypted under an old domain key."""

    key_id: KeyId
    resting: WrappedKeyRecord
    is_outdated: bool = False
    """Whether the coordinator knows that this is not the key's current record."""


class RewrapOutcome(msgspec.Struct, frozen=True, gc=False):
    """A key to rewrap, and the rewrapped record that a module returned for it."""

    listed: KeyToRewrap
    change: KeyChange | None
    left_behind: bool


class RewrapResult(msgspec.Struct, frozen=True):
    """The result of writing a batch of rewrapped records."""

    replaced: int
    """The number of keys whose record was replaced."""
    others_wait: bool = False
    """Whether other writers had to wait for the database during this batch."""


class RemainingKeyCounts(msgspec.Struct, frozen=True):
    """How many keys still depend on a domain key."""

    live: int
    left_behind: int
    """The number of keys marked for shredding, whose material deliberately stays under the old domain key."""


class TotalDomainKeyUsage(msgspec.Struct, frozen=True):
    """The number of operations and of rejected requests under one domain key, summed over all modules."""

    operations: int = 0
    refusals: int = 0


class KeysToRewrapReader(Protocol):
    """Finds the keys that depend on a domain key. Every method may raise RepositoryUnavailable."""

    async def list_keys_under_domain_key(self, domain_key: DomainKeyId, after: KeyId, limit: int) -> list[KeyToRewrap]:
        """Return up to ``limit`` keys that still need rewrapping, in order of id, starting after ``after``.

        This includes a key that is marked for shredding, unless the rotation has processed it since its metadata last
        changed. The material of such a key is not rewrapped, so dropping the old domain key destroys it.
        """

    async def list_keys_left_behind(self, domain_key: DomainKeyId, after: KeyId, limit: int) -> list[KeyToRewrap]:
        """Return a page of the keys that ``list_keys_under_domain_key`` omits as marked for shredding."""

    async def filter_used_domain_keys(self, domain_keys: Sequence[DomainKeyId]) -> Sequence[DomainKeyId]:
        """Leave out domain keys under which nothing is stored, as far as that saves queries."""
        return domain_keys

    async def has_keys_under_domain_key(self, domain_key: DomainKeyId) -> bool:
        """Return whether any key under a domain key needs rewrapping."""
        return bool(await self.list_keys_under_domain_key(domain_key, KeyId(""), 1))

    async def count_keys_under_domain_key(self, domain_key: DomainKeyId) -> RemainingKeyCounts:
        """Count the keys that depend on a domain key. Takes time proportional to the result."""


class RewrappedKeyWriter(Protocol):
    """Writes rewrapped key records to the repository."""

    async def unmark_left_behind(self, key_id: KeyId) -> None:
        """Make a key count as needing a rewrap again; raises RepositoryUnavailable."""

    async def rewrap(self, rotation: int, moved: Sequence[RewrapOutcome], now: int) -> RewrapResult:
        """Store a batch of rewrapped records in one transaction, skipping keys whose metadata changed meanwhile.

        Raises:
            ConflictError: a key's encrypted material changed although its metadata did not. Nothing is stored.
            FencedError: the repository does not allow writes under the new domain key.
            RepositoryUnavailable: the database cannot be reached.
        """


class RotationRepository(Protocol):
    """Stores rotations, and the usage counts that trigger them.

    Every change is durable before the method returns. Every method may raise RepositoryUnavailable.
    """

    async def get_latest(self) -> Rotation | None:
        """Return the latest rotation."""

    async def begin(self, rotation: Rotation) -> None:
        """Store a new rotation; raises ConflictError if its number is in use or another rotation is unfinished."""

    async def update(self, rotation: Rotation) -> Rotation:
        """Store a changed rotation, and return it with its new revision.

        Raises ConflictError if another writer has changed the rotation first.
        """

    async def record_usage(self, module: ModuleId, incarnation: bytes, usages: Sequence[DomainKeyUsage]) -> None:
        """Store how often a module has used each domain key since the module started.

        A stored count never decreases.
        """

    async def list_usage(self, domain_keys: Sequence[DomainKeyId]) -> list[TotalDomainKeyUsage]:
        """Return the number of operations and rejected requests under each domain key, summed over all modules.

        The totals include counts from before a module restarted.
        """

    async def get_domain_key_added_time(self, domain_key: DomainKeyId) -> int:
        """Return when the key repository started to accept records under a domain key; 0 if it never did."""

    async def list_lagging_replicas(self) -> Sequence[str]:
        """Describe the database replicas that lack changes made before this call, or are unreachable."""

    async def list_domain_keys_needed_by_backups(self, after: int) -> Sequence[frozenset[DomainKeyId]]:
        """Return the domain keys that each finished backup depends on, for backups started after the time ``after``."""
