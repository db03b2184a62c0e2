"""An in-memory key repository for tests, with the same guarantees as the database except durability."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Final

from keystead.core.domain_key_rotation.repository import (
    ListedKey,
    RemainingKeys,
    RemainingKeysReader,
    RewrapOutcome,
    RewrapResult,
    RewrapWriter,
)
from keystead.core.keys.record import (
    ALIASES,
    GRANTS,
    TAGS,
    UNLIMITED,
    AliasChange,
    Change,
    KeyChange,
    KeyRecord,
    Owner,
    merged,
)
from keystead.core.keys.repository import DomainKeyFence, HeadReader, KeyReader, KeyWriter
from keystead.core.operations.access.grant_index import retiring_principals
from keystead.core.protocols.module_session.rewrapping import RestingKey
from keystead.errors import ConflictError, DuplicateError, FencedError, QuotaExceeded
from keystead.identifiers import AccountId, AliasName, DomainKeyId, KeyId, Region
from keystead.primitives.digest import sha256
from tests.simulators.memory_rotations import MemoryRotationRepository

_LIVE: Final = "live"
_LEFT_BEHIND: Final = "left behind"
_ELSEWHERE: Final = "elsewhere"
_HEAD: Final = -1
"""The pseudo-version under which the metadata record's domain key is stored."""


@dataclass(frozen=True, slots=True)
class _State:
    """One immutable state of the repository; each change makes the next from copies, or none if it fails."""

    keys: dict[KeyId, tuple[Owner, KeyRecord]] = field(default_factory=dict)
    aliases: dict[tuple[Owner, AliasName], KeyId] = field(default_factory=dict)
    homes: dict[KeyId, dict[int, DomainKeyId]] = field(default_factory=dict)
    """The domain key that wraps each version's token and, at ``_HEAD``, the metadata record."""
    living: dict[Owner, int] = field(default_factory=dict)
    """The number of keys that are not deleted, by account and region."""
    replication_pending: frozenset[KeyId] = frozenset()


class MemoryKeyRepository(KeyReader, HeadReader, KeyWriter, DomainKeyFence, RemainingKeysReader, RewrapWriter):
    """Implements every port of the key repository. Owned by one event loop."""

    def __init__(self, rotations: MemoryRotationRepository | None = None, most_keys: int = UNLIMITED) -> None:
        """Start empty, with no domain key admitted. An account may have ``most_keys`` in each region."""
        self._most_keys = most_keys
        self._rotations = rotations or MemoryRotationRepository()
        self._left_behind: dict[KeyId, bytes] = {}
        self._state = _State()
        self._writable: dict[DomainKeyId, bool] = {}

    async def record(self, key_id: KeyId, owner: Owner | None = None) -> KeyRecord | None:
        """Return one key's record."""
        found = self._state.keys.get(key_id)
        return None if found is None or owner not in {None, found[0]} else found[1]

    async def alias(self, account: AccountId, region: Region, name: AliasName) -> KeyId | None:
        """Return the key that an alias points to."""
        return self._state.aliases.get(((account, region), name))

    async def page_of_keys(self, account: AccountId, region: Region, after: KeyId, limit: int) -> list[KeyRecord]:
        """Return a page ordered by id."""
        keys = self._state.keys
        ids = (each for each in sorted(keys) if keys[each][0] == (account, region) and each > after)
        return [KeyRecord(keys[each][1].head, {}, {}) for each in islice(ids, limit)]

    async def page_with_labels(
        self, account: AccountId, region: Region, after: KeyId, limit: int
    ) -> list[tuple[KeyId, KeyRecord]]:
        """Return a page ordered by id."""
        keys = self._state.keys
        ids = (each for each in sorted(keys) if keys[each][0] == (account, region) and each > after)
        return [(each, _listed(keys[each][1], ALIASES, TAGS)) for each in islice(ids, limit)]

    async def page_of_heads(self, after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        """Return a page ordered by id."""
        return self._heads(self._state.keys, after, limit)

    async def page_of_pending_replication(self, after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        """Return a page ordered by id."""
        return self._heads(self._state.replication_pending, after, limit)

    async def page_of_aliases(
        self, account: AccountId, region: Region, after: AliasName, limit: int
    ) -> list[tuple[AliasName, KeyRecord]]:
        """Return a page ordered by name."""
        names = sorted(name for owner, name in self._state.aliases if owner == (account, region) and name > after)
        target = self._state.aliases
        return [
            (name, _listed(self._state.keys[target[(account, region), name]][1], ALIASES))
            for name in islice(names, limit)
        ]

    async def page_of_retirable(self, region: Region, principal: str, start: KeyId, limit: int) -> list[KeyRecord]:
        """Return a page ordered by id."""
        keys = self._state.keys
        found = (keys[each] for each in sorted(keys) if each >= start and keys[each][0][1] == region)
        meant = (record for _, record in found if principal in retiring_principals(record.attachments.get(GRANTS, b"")))
        return [_listed(record, GRANTS) for record in islice(meant, limit)]

    async def count(self) -> int:
        """Return the number of keys that were not deleted."""
        return sum(self._state.living.values())

    async def apply(self, change: Change, **_: bool) -> None:
        """Apply a change atomically."""
        following = self._following()
        for key in change.keys:
            self._check_fence(key)
            _put_key(following, key)
            self._count(following, key)
        for alias in change.aliases:
            _put_alias(following, alias)
        settled = self._state.replication_pending - {key.key_id for key in change.keys}
        self._state = replace(
            following, replication_pending=settled | {key.key_id for key in change.keys if key.replication_pending}
        )

    async def remove(self, key_id: KeyId, head: bytes) -> None:
        """Remove a key whose metadata no module can open."""
        following = self._following()
        found = following.keys.pop(key_id, None)
        if found is None or found[1].head != head:
            raise ConflictError("the key is not as it was read")
        del following.homes[key_id]
        aliases = {place: target for place, target in following.aliases.items() if target != key_id}
        self._state = replace(following, aliases=aliases, replication_pending=following.replication_pending - {key_id})

    async def admit(self, domain_key: DomainKeyId, now: int) -> None:
        """Accept records under a domain key, unless it was closed before."""
        self._writable.setdefault(domain_key, True)
        self._rotations.admitted.setdefault(domain_key, now)

    async def fence(self, domain_key: DomainKeyId) -> None:
        """Permanently reject new records under a domain key."""
        if domain_key in self._writable:
            self._writable[domain_key] = False

    async def page_under(self, domain_key: DomainKeyId, after: KeyId, limit: int) -> list[ListedKey]:
        """Return a page ordered by id."""
        keys = self._state.keys
        ids = (each for each in sorted(keys) if each > after and self._rests(each, domain_key) == _LIVE)
        records = [(each, keys[each][1]) for each in islice(ids, limit)]
        return [ListedKey(each, RestingKey(record.head, dict(record.tokens))) for each, record in records]

    async def count_under(self, domain_key: DomainKeyId) -> RemainingKeys:
        """Return how many records are under a domain key."""
        found = [self._rests(each, domain_key) for each in self._state.keys]
        return RemainingKeys(found.count(_LIVE), found.count(_LEFT_BEHIND))

    async def rewrap(self, rotation: int, moved: Sequence[RewrapOutcome], now: int) -> RewrapResult:
        """Replace the keys that have not changed since they were listed; an error changes nothing."""
        following, left_behind, replaced = self._following(), {}, 0
        for one in moved:
            head_hash = sha256(one.listed.resting.head)
            if one.change is not None:
                self._check_fence(one.change)
                head_hash = sha256(one.change.head)
                if not _is_as_listed(following, one):
                    continue
                _put_key(following, one.change)
                replaced += 1
            if one.left_behind:
                left_behind[one.listed.key_id] = head_hash
        self._state = following
        self._left_behind |= left_behind
        if replaced:
            self._rotations.rewrapped(rotation, replaced, now)
        return RewrapResult(replaced)

    def _following(self) -> _State:
        state = self._state
        return replace(
            state,
            keys=state.keys.copy(),
            aliases=state.aliases.copy(),
            homes=state.homes.copy(),
            living=state.living.copy(),
        )

    def _heads(self, ids: Iterable[KeyId], after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        keys = self._state.keys
        return [(each, keys[each][1].head) for each in islice((one for one in sorted(ids) if one > after), limit)]

    def _count(self, state: _State, key: KeyChange) -> None:
        owner = (key.account, key.region)
        is_new = key.revives or not key.replaces
        living = state.living.get(owner, 0) + is_new - key.ends
        if living > self._most_keys:
            raise QuotaExceeded("the account has as many keys as it may have")
        state.living[owner] = living

    def _rests(self, key_id: KeyId, domain_key: DomainKeyId) -> str:
        homes = self._state.homes[key_id]
        if homes[_HEAD] == domain_key:
            return _LIVE
        if domain_key not in homes.values():
            return _ELSEWHERE
        head = self._state.keys[key_id][1].head
        return _LEFT_BEHIND if self._left_behind.get(key_id) == sha256(head) else _LIVE

    def _check_fence(self, key: KeyChange) -> None:
        for domain_key in {key.head_domain_key, *(token.domain_key for token in key.tokens)}:
            if not self._writable.get(domain_key, False):
                raise FencedError("the domain key takes no new records")


def _put_key(state: _State, key: KeyChange) -> None:
    owner = (key.account, key.region)
    if not key.replaces:
        if key.key_id in state.keys:
            raise DuplicateError("there is a key with this id")
        state.keys[key.key_id] = (owner, merged(KeyRecord(b"", {}, {}), key))
        state.homes[key.key_id] = _homes(key)
        return
    found = state.keys.get(key.key_id)
    if found is None or found[0] != owner or sha256(found[1].head) != key.replaces:
        raise ConflictError("the key is not as it was read")
    state.keys[key.key_id] = (owner, merged(found[1], key))
    homes = state.homes[key.key_id] | _homes(key)
    state.homes[key.key_id] = {version: home for version, home in homes.items() if version not in key.removed}


def _is_as_listed(state: _State, moved: RewrapOutcome) -> bool:
    """Whether the key's metadata is unchanged; raises ConflictError if only a token changed."""
    record, listed = state.keys[moved.listed.key_id][1], moved.listed.resting
    if record.head != listed.head:
        return False
    for token in () if moved.change is None else moved.change.tokens:
        if record.tokens.get(token.version) != listed.tokens.get(token.version):
            raise ConflictError("a key token is not as it was read")
    return True


def _homes(key: KeyChange) -> dict[int, DomainKeyId]:
    return {_HEAD: key.head_domain_key} | {token.version: token.domain_key for token in key.tokens}


def _put_alias(state: _State, alias: AliasChange) -> None:
    place = ((alias.account, alias.region), alias.name)
    found = state.aliases.get(place)
    if alias.replaces is None and alias.target is not None and found is not None:
        raise DuplicateError("the alias name is taken")
    if found != alias.replaces or (alias.target is None and found is None):
        raise ConflictError("the alias is not as it was read")
    if alias.target is None:
        del state.aliases[place]
    elif alias.target in state.keys:
        state.aliases[place] = alias.target
    else:
        raise ConflictError("there is no key for the alias")


def _listed(record: KeyRecord, *kinds: str) -> KeyRecord:
    return KeyRecord(record.head, {}, {one: content for one, content in record.attachments.items() if one in kinds})
