"""An in-memory key repository for tests, with the same guarantees as the database except durability."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Final

from keystead.core.domain_key_rotation.repository import (
    KeysToRewrapReader,
    KeyToRewrap,
    RemainingKeyCounts,
    RewrapOutcome,
    RewrappedKeyWriter,
    RewrapResult,
)
from keystead.core.keys.kmip import format_owner_index_entry
from keystead.core.keys.record import (
    ALIASES_ATTACHMENT,
    GRANTS_ATTACHMENT,
    KMIP_ATTRIBUTES_ATTACHMENT,
    TAGS_ATTACHMENT,
    UNLIMITED_KEY_QUOTA,
    AliasChange,
    KeyChange,
    KeyOwner,
    KeyRecord,
    KeyTransaction,
    apply_key_change,
)
from keystead.core.keys.repository import KeyReader, KeyWriter, SealedMetadataReader, WriteFenceForDomainKeys
from keystead.core.operations.access.grant_index import list_retiring_principals
from keystead.core.protocols.module_session.rewrapping import WrappedKeyRecord
from keystead.errors import ConflictError, DuplicateError, FencedError, QuotaExceeded
from keystead.identifiers import AccountId, AliasName, DomainKeyId, KeyId, Region
from keystead.primitives.digest import sha256
from tests.simulators.memory_rotations import MemoryRotationRepository

_LIVE: Final = "live"
_LEFT_BEHIND: Final = "left behind"
_ELSEWHERE: Final = "elsewhere"
_METADATA_PSEUDO_VERSION: Final = -1
"""The pseudo-version under which the metadata record's domain key is stored."""


@dataclass(frozen=True, slots=True)
class _State:
    """One immutable state of the repository; each change makes the next from copies, or none if it fails."""

    keys: dict[KeyId, tuple[KeyOwner, KeyRecord]] = field(default_factory=dict)
    aliases: dict[tuple[KeyOwner, AliasName], KeyId] = field(default_factory=dict)
    domain_keys: dict[KeyId, dict[int, DomainKeyId]] = field(default_factory=dict)
    """The domain key that wraps each version's token and, at ``_HEAD``, the metadata record."""
    key_counts: dict[KeyOwner, int] = field(default_factory=dict)
    """The number of keys that are not deleted, by account and region."""
    replication_pending: frozenset[KeyId] = frozenset()


class MemoryKeyRepository(
    KeyReader, SealedMetadataReader, KeyWriter, WriteFenceForDomainKeys, KeysToRewrapReader, RewrappedKeyWriter
):
    """Implements every port of the key repository. Owned by one event loop."""

    def __init__(self, rotations: MemoryRotationRepository | None = None, most_keys: int = UNLIMITED_KEY_QUOTA) -> None:
        """Start empty, with no domain key admitted. An account may have ``most_keys`` in each region."""
        self._most_keys = most_keys
        self._rotations = rotations or MemoryRotationRepository()
        self._left_behind: dict[KeyId, bytes] = {}
        self._state = _State()
        self._writable: dict[DomainKeyId, bool] = {}

    def snapshot(self) -> _State:
        """Return the keys and aliases, to compare them with a later state."""
        return self._state

    async def get_record(self, key_id: KeyId, owner: KeyOwner | None = None) -> KeyRecord | None:
        """Return one key's record."""
        found = self._state.keys.get(key_id)
        return None if found is None or owner not in {None, found[0]} else found[1]

    async def get_durable_record(self, key_id: KeyId, owner: KeyOwner | None = None) -> KeyRecord | None:
        """Return one key's record. Every stored record is durable."""
        return await self.get_record(key_id, owner)

    async def resolve_alias(self, account: AccountId, region: Region, name: AliasName) -> KeyId | None:
        """Return the key that an alias points to."""
        return self._state.aliases.get(((account, region), name))

    async def list_keys(self, account: AccountId, region: Region, after: KeyId, limit: int) -> list[KeyRecord]:
        """Return a page ordered by id."""
        keys = self._state.keys
        ids = (listed_id for listed_id in sorted(keys) if keys[listed_id][0] == (account, region) and listed_id > after)
        return [KeyRecord(keys[listed_id][1].head, {}, {}) for listed_id in islice(ids, limit)]

    async def list_keys_with_aliases_and_tags(
        self, account: AccountId, region: Region, after: KeyId, limit: int, *, with_policies: bool = False
    ) -> list[tuple[KeyId, KeyRecord]]:
        """Return a page ordered by id."""
        keys = self._state.keys
        ids = (listed_id for listed_id in sorted(keys) if keys[listed_id][0] == (account, region) and listed_id > after)
        kinds = [ALIASES_ATTACHMENT, TAGS_ATTACHMENT, *(["policy"] if with_policies else [])]
        return [(listed_id, _trim_for_listing(keys[listed_id][1], *kinds)) for listed_id in islice(ids, limit)]

    async def find_keys_with_tags(
        self, account: AccountId, region: Region, key_ids: Collection[KeyId]
    ) -> list[KeyRecord]:
        """Return the keys ordered by id."""
        found = [self._state.keys[key_id] for key_id in sorted(key_ids) if key_id in self._state.keys]
        return [_trim_for_listing(entry[1], TAGS_ATTACHMENT) for entry in found if entry[0] == (account, region)]

    async def has_lost_changes(self, account: AccountId, region: Region) -> bool:
        """Return False: there is no journal."""
        return False

    async def list_sealed_metadata(self, after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        """Return a page ordered by id."""
        return self._list_heads(self._state.keys, after, limit)

    async def list_keys_awaiting_replication(self, after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        """Return a page ordered by id."""
        return self._list_heads(self._state.replication_pending, after, limit)

    async def list_aliases(
        self, account: AccountId, region: Region, after: AliasName, limit: int
    ) -> list[tuple[AliasName, KeyRecord]]:
        """Return a page ordered by name."""
        names = sorted(
            name for owner, name in self._state.aliases if owner == (account, region) and after < name < "alias0"
        )
        target = self._state.aliases
        return [
            (name, _trim_for_listing(self._state.keys[target[(account, region), name]][1], ALIASES_ATTACHMENT))
            for name in islice(names, limit)
        ]

    async def list_kmip_objects(
        self, account: AccountId, region: Region, owner: str, after: KeyId, limit: int
    ) -> list[KeyRecord]:
        """Return a page ordered by id."""
        ids = sorted(
            key_id
            for place, key_id in self._state.aliases.items()
            if place == ((account, region), format_owner_index_entry(owner, key_id)) and key_id > after
        )
        return [_trim_for_listing(self._state.keys[key_id][1], KMIP_ATTRIBUTES_ATTACHMENT) for key_id in ids[:limit]]

    async def list_keys_with_retirable_grants(
        self, region: Region, principal: str, start: KeyId, limit: int
    ) -> list[KeyRecord]:
        """Return a page ordered by id."""
        keys = self._state.keys
        found = (
            keys[listed_id] for listed_id in sorted(keys) if listed_id >= start and keys[listed_id][0][1] == region
        )
        meant = (
            record
            for _, record in found
            if principal in list_retiring_principals(record.attachments.get(GRANTS_ATTACHMENT, b""))
        )
        return [_trim_for_listing(record, GRANTS_ATTACHMENT) for record in islice(meant, limit)]

    async def count_keys(self) -> int:
        """Return the number of keys that were not deleted."""
        return sum(self._state.key_counts.values())

    async def apply(self, change: KeyTransaction, **_: bool) -> None:
        """Apply a change atomically."""
        next_state = self._copy_state()
        for key in change.keys:
            self._check_fence(key)
            _put_key(next_state, key)
            self._update_key_count(next_state, key)
        for alias in change.aliases:
            _put_alias(next_state, alias)
        settled = self._state.replication_pending - {key.key_id for key in change.keys}
        self._state = replace(
            next_state, replication_pending=settled | {key.key_id for key in change.keys if key.replication_pending}
        )

    async def remove(self, key_id: KeyId, head: bytes) -> None:
        """Remove a key whose metadata no module can open."""
        next_state = self._copy_state()
        found = next_state.keys.pop(key_id, None)
        if found is None or found[1].head != head:
            raise ConflictError("the key is not as it was read")
        del next_state.domain_keys[key_id]
        aliases = {alias_key: target for alias_key, target in next_state.aliases.items() if target != key_id}
        self._state = replace(
            next_state, aliases=aliases, replication_pending=next_state.replication_pending - {key_id}
        )

    async def allow_writes(self, domain_key: DomainKeyId, now: int) -> None:
        """Accept records under a domain key, unless it was closed before."""
        self._writable.setdefault(domain_key, True)
        self._rotations.admitted.setdefault(domain_key, now)

    async def block_writes(self, domain_key: DomainKeyId) -> None:
        """Permanently reject new records under a domain key."""
        if domain_key in self._writable:
            self._writable[domain_key] = False

    async def list_keys_under_domain_key(self, domain_key: DomainKeyId, after: KeyId, limit: int) -> list[KeyToRewrap]:
        """Return a page ordered by id."""
        return self._list_page(_LIVE, domain_key, after, limit)

    async def list_keys_left_behind(self, domain_key: DomainKeyId, after: KeyId, limit: int) -> list[KeyToRewrap]:
        """Return a page ordered by id."""
        return self._list_page(_LEFT_BEHIND, domain_key, after, limit)

    async def unmark_left_behind(self, key_id: KeyId) -> None:
        """List the key for rewrapping again."""
        self._left_behind.pop(key_id, None)

    def _list_page(self, kind: str, domain_key: DomainKeyId, after: KeyId, limit: int) -> list[KeyToRewrap]:
        keys = self._state.keys
        ids = (
            listed_id
            for listed_id in sorted(keys)
            if listed_id > after and self._classify_key(listed_id, domain_key) == kind
        )
        records = [(listed_id, keys[listed_id][1]) for listed_id in islice(ids, limit)]
        return [
            KeyToRewrap(listed_id, WrappedKeyRecord(record.head, dict(record.tokens))) for listed_id, record in records
        ]

    async def filter_used_domain_keys(self, domain_keys):
        return [key for key in domain_keys if await self.count_keys_under_domain_key(key) != RemainingKeyCounts(0, 0)]

    async def count_keys_under_domain_key(self, domain_key: DomainKeyId) -> RemainingKeyCounts:
        """Return how many records are under a domain key."""
        found = [self._classify_key(listed_id, domain_key) for listed_id in self._state.keys]
        return RemainingKeyCounts(found.count(_LIVE), found.count(_LEFT_BEHIND))

    async def rewrap(self, rotation: int, moved: Sequence[RewrapOutcome], now: int) -> RewrapResult:
        """Replace the keys that have not changed since they were listed; an error changes nothing."""
        next_state, left_behind, replaced = self._copy_state(), {}, 0
        for outcome in moved:
            head_hash = sha256(outcome.listed.resting.head)
            if outcome.change is not None:
                self._check_fence(outcome.change)
                head_hash = sha256(outcome.change.head)
                if not _is_as_listed(next_state, outcome):
                    continue
                _put_key(next_state, outcome.change)
                replaced += 1
            if outcome.left_behind:
                left_behind[outcome.listed.key_id] = head_hash
        self._state = next_state
        self._left_behind |= left_behind
        if replaced:
            self._rotations.add_rewrapped_count(rotation, replaced, now)
        return RewrapResult(replaced)

    def _copy_state(self) -> _State:
        state = self._state
        return replace(
            state,
            keys=state.keys.copy(),
            aliases=state.aliases.copy(),
            domain_keys=state.domain_keys.copy(),
            key_counts=state.key_counts.copy(),
        )

    def _list_heads(self, ids: Iterable[KeyId], after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        keys = self._state.keys
        return [
            (listed_id, keys[listed_id][1].head)
            for listed_id in islice((one for one in sorted(ids) if one > after), limit)
        ]

    def _update_key_count(self, state: _State, key: KeyChange) -> None:
        owner = (key.account, key.region)
        is_new = key.revives or not key.replaces
        living = state.key_counts.get(owner, 0) + is_new - key.ends
        if living > self._most_keys:
            raise QuotaExceeded("the account has as many keys as it may have")
        state.key_counts[owner] = living

    def _classify_key(self, key_id: KeyId, domain_key: DomainKeyId) -> str:
        homes = self._state.domain_keys[key_id]
        if homes[_METADATA_PSEUDO_VERSION] == domain_key:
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
        state.keys[key.key_id] = (owner, apply_key_change(KeyRecord(b"", {}, {}), key))
        state.domain_keys[key.key_id] = _get_domain_keys(key)
        return
    found = state.keys.get(key.key_id)
    if found is None or found[0] != owner or sha256(found[1].head) != key.replaces:
        raise ConflictError("the key is not as it was read")
    state.keys[key.key_id] = (owner, apply_key_change(found[1], key))
    homes = state.domain_keys[key.key_id] | _get_domain_keys(key)
    state.domain_keys[key.key_id] = {version: home for version, home in homes.items() if version not in key.removed}


def _is_as_listed(state: _State, moved: RewrapOutcome) -> bool:
    """Whether the key's metadata is unchanged; raises ConflictError if only a token changed."""
    record, listed = state.keys[moved.listed.key_id][1], moved.listed.resting
    if record.head != listed.head:
        return False
    for token in () if moved.change is None else moved.change.tokens:
        if record.tokens.get(token.version) != listed.tokens.get(token.version):
            raise ConflictError("a key token is not as it was read")
    return True


def _get_domain_keys(key: KeyChange) -> dict[int, DomainKeyId]:
    return {_METADATA_PSEUDO_VERSION: key.head_domain_key} | {token.version: token.domain_key for token in key.tokens}


def _put_alias(state: _State, alias: AliasChange) -> None:
    alias_key = ((alias.account, alias.region), alias.name)
    found = state.aliases.get(alias_key)
    if alias.replaces is None and alias.target is not None and found is not None:
        raise DuplicateError("the alias name is taken")
    if found != alias.replaces or (alias.target is None and found is None):
        raise ConflictError("the alias is not as it was read")
    if alias.target is None:
        del state.aliases[alias_key]
    elif alias.target in state.keys:
        state.aliases[alias_key] = alias.target
    else:
        raise ConflictError("there is no key for the alias")


def _trim_for_listing(record: KeyRecord, *kinds: str) -> KeyRecord:
    return KeyRecord(record.head, {}, {kind: content for kind, content in record.attachments.items() if kind in kinds})
