"""Predicts what the recovery of lost changes will do to the stored keys (``spec/journal.md``, section 5)."""

from collections.abc import Set as AbstractSet

from keystead.core import journal
from keystead.core.keys.destruction import find_visible_destruction
from keystead.identifiers import KeyId
from keystead.primitives.digest import sha256


class RecoveryPlan:
    """The effects of a set of lost changes, which may be added in any order and more than once."""

    def __init__(self, held_domain_keys: AbstractSet[bytes], dropped_domain_keys: AbstractSet[bytes]) -> None:
        self._held = held_domain_keys
        self._dropped = dropped_domain_keys
        self._digests: set[bytes] = set()
        self._replaced_heads: set[bytes] = set()
        self._changed_records: set[tuple[KeyId, bytes]] = set()
        self._dropped_key_by_head: dict[bytes, bytes] = {}
        self._unknown_domain_keys: set[bytes] = set()
        self.changed_keys: set[KeyId] = set()
        """All affected keys, except those that are only rewrapped."""
        self.created_keys: set[KeyId] = set()
        self.keys_losing_material: set[KeyId] = set()
        """The keys that are deleted, shredded or discarded, or whose material is removed."""
        self.is_complete = True
        """False if some changes cannot be applied: they are unknown, or two of them replace the same record."""

    @property
    def change_count(self) -> int:
        """The number of different changes."""
        return len(self._digests)

    def add_change(self, content: bytes) -> None:
        """Add the effects of an encoded change."""
        if sha256(content) in self._digests:
            return
        self._digests.add(sha256(content))
        affected = journal.find_affected_keys(content)
        written = journal.list_key_changes(content)
        # Rewraps do not count, because a recovery skips them if their key has changed.
        records = {(key.key_id, key.replaces) for key in written if key.replaces and key.key_id in affected}
        if not content or records & self._changed_records:
            self.is_complete = False
        self._changed_records |= records
        self.changed_keys |= affected
        self.keys_losing_material |= journal.find_discarded_keys(content)
        for key in written:
            self._replaced_heads.add(key.replaces)
            if not key.replaces:
                self.created_keys.add(key.key_id)
            if find_visible_destruction(key):
                self.keys_losing_material.add(key.key_id)
            if key.head_domain_key in self._dropped:
                self._dropped_key_by_head[sha256(key.head)] = key.head_domain_key
            elif key.head_domain_key not in self._held:
                self._unknown_domain_keys.add(key.head_domain_key)

    def find_missing_domain_keys(self) -> list[bytes]:
        """Return the domain keys that the recovered records would need, but that the host does not have."""
        # A record under a dropped domain key does no harm if another change, such as its rewrap, replaces it.
        dropped = {key for head, key in self._dropped_key_by_head.items() if head not in self._replaced_heads}
        return sorted(self._unknown_domain_keys | dropped)
