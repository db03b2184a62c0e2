"""Tells last uses from other changes, and lets a lost change replace them (``spec/journal.md``, section 5)."""

from collections.abc import Container
from contextlib import suppress

from msgspec.structs import replace

from keystead.core import journal
from keystead.core.keys.record import KeyChange
from keystead.errors import FormatError
from keystead.identifiers import KeyId
from keystead.primitives.digest import sha256


class RecordedUses:
    """The last-use updates of some keys in the database's journal."""

    def __init__(self, key_ids: Container[KeyId]) -> None:
        self._key_ids = key_ids
        self._successors: dict[tuple[KeyId, bytes], bytes] = {}
        """For a key and the hash of its metadata, the hash of the metadata that a use replaced it with."""

    def add_change(self, content: bytes) -> None:
        """Note the last-use updates in an encoded change, if it has any."""
        with suppress(FormatError):
            recorded = journal.CHANGE_CODEC.decode(content)
            if isinstance(recorded, journal.KeysUsedEvent):
                for key in recorded.change.keys:
                    if key.key_id in self._key_ids and replaces_only_metadata(key):
                        self._successors[key.key_id, key.replaces] = sha256(key.head)

    def count_uses(self, key: KeyChange) -> int:
        """Return how many uses were recorded on top of the record that a lost change replaces."""
        return len(self._follow_uses(key.key_id, key.replaces)) - 1

    def rebase_change(self, content: bytes) -> bytes:
        """Return a lost change so that it replaces the records that those uses left; raises FormatError.

        If a key was changed in any other way too, the result still conflicts with its stored record.
        """
        recorded = journal.CHANGE_CODEC.decode(content)
        match recorded:
            case journal.KeyRemovedEvent():
                return content
            case journal.KeysRewrappedEvent(keys):
                return journal.CHANGE_CODEC.encode(journal.KeysRewrappedEvent(self._rebase_keys(keys)))
            case _:
                change = replace(recorded.change, keys=self._rebase_keys(recorded.change.keys))
                return journal.CHANGE_CODEC.encode(replace(recorded, change=change))

    def _rebase_keys(self, keys: tuple[KeyChange, ...]) -> tuple[KeyChange, ...]:
        return tuple(replace(key, replaces=self._follow_uses(key.key_id, key.replaces)[-1]) for key in keys)

    def _follow_uses(self, key_id: KeyId, head_hash: bytes) -> list[bytes]:
        """Return this metadata hash, followed by those of the uses after it."""
        hashes = [head_hash]
        # The bound ends a cycle, which anyone who can write to the database could plant.
        while (key_id, hashes[-1]) in self._successors and len(hashes) <= len(self._successors):
            hashes.append(self._successors[key_id, hashes[-1]])
        return hashes


def list_state_changes(content: bytes) -> list[KeyChange]:
    """Return the key records that an encoded change writes, except for rewraps and updates of the last use."""
    with suppress(FormatError):
        match journal.CHANGE_CODEC.decode(content):
            case journal.KeysUsedEvent(change):
                return [key for key in change.keys if not replaces_only_metadata(key)]
            case journal.KeysChangedEvent(change) | journal.GrantsChangedEvent(change):
                return list(change.keys)
            case _:
                pass
    return []


def list_merely_used_keys(entry: journal.JournalEntry) -> list[KeyId]:
    """Return the keys whose last use an entry updates; none if the entry also does anything else."""
    key_ids = []
    for content in entry.changes:
        try:
            recorded = journal.CHANGE_CODEC.decode(content)
        except FormatError:
            return []
        if not isinstance(recorded, journal.KeysUsedEvent) or recorded.change.aliases:
            return []
        for key in recorded.change.keys:
            if not replaces_only_metadata(key):
                return []
            key_ids.append(key.key_id)
    return key_ids


def replaces_only_metadata(key: KeyChange) -> bool:
    """Return whether a change replaces the metadata of an existing key, and nothing else."""
    return bool(key.replaces) and not (key.tokens or key.attachments or key.removed or key.ends or key.revives)
