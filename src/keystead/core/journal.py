"""The change journal: a hash chain of every committed change of key records (``spec/journal.md``).

A recorded change holds only sealed records and data that the database stores in plaintext anyway.
Hosts keep copies of the chain outside the database. If the database's chain lacks entries that a host's copy has, the
database was rolled back.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead.core.array_patches import ArrayPatch
from keystead.core.encoding import StrictCodec
from keystead.core.keys.record import KeyChange, KeyTransaction
from keystead.errors import FormatError
from keystead.identifiers import KeyId
from keystead.primitives.digest import sha256

MAX_BATCH_BYTES: Final = 1024 * 1024
"""Size limit for an entry, and for other batches. A single larger item forms a batch of its own."""
RETENTION_MS: Final = 7 * 86_400_000
MAX_RETAINED_BYTES: Final = 512 * 1024 * 1024
_HASH_DOMAIN_SEPARATOR: Final = "keystead.journal-entry"
_HASH_FORMAT_VERSION: Final = 1


class KeysChangedEvent(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The changes of one request, or of one step of key maintenance."""

    change: KeyTransaction


class KeysRewrappedEvent(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Keys that a domain key rotation re-encrypted. Their state is unchanged."""

    keys: tuple[KeyChange, ...]


class KeyRemovedEvent(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A damaged key that a quorum discarded."""

    key_id: KeyId
    head_hash: bytes


class KeysUsedEvent(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The changes of a request that used keys. Those that replace only metadata record nothing but the last use."""

    change: KeyTransaction


class GrantsChangedEvent(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """The change of one key, with a patch in place of its grants."""

    change: KeyTransaction
    patch: ArrayPatch


RecordedChange: TypeAlias = KeysChangedEvent | KeysRewrappedEvent | KeyRemovedEvent | KeysUsedEvent | GrantsChangedEvent
CHANGE_CODEC: Final[StrictCodec[RecordedChange]] = StrictCodec(RecordedChange, "a change in the journal")
_CONTENT_CODEC: Final[StrictCodec[tuple[bytes, ...]]] = StrictCodec(tuple[bytes, ...], "the content of an entry")


class Checkpoint(msgspec.Struct, frozen=True, array_like=True):
    """Identifies a journal entry by its hash, which also covers all earlier entries through the hash chain."""

    epoch: int
    position: int
    hash: bytes


class JournalEntry(msgspec.Struct, frozen=True, array_like=True):
    """A batch of changes, in an order in which they can be replayed."""

    epoch: int
    """Increases whenever a backup is restored or an operator accepts a loss of changes. Copies of the journal from an
    older epoch are then no longer treated as evidence of a rollback.
    """
    position: int
    """Counts entries from 1, across epochs."""
    time: int
    """When the entry was made, in milliseconds since the Unix epoch. Its changes were committed before that."""
    previous: bytes
    """Hash of the entry before; empty for the first one."""
    content: bytes
    hash: bytes

    @property
    def checkpoint(self) -> Checkpoint:
        """The checkpoint that uniquely identifies this journal entry."""
        return Checkpoint(self.epoch, self.position, self.hash)

    @property
    def changes(self) -> tuple[bytes, ...]:
        """The encoded changes; none if the content is damaged or was trimmed."""
        try:
            return _CONTENT_CODEC.decode(self.content)
        except FormatError:
            return ()


def hash_entry(entry: JournalEntry) -> bytes:
    """Compute the expected hash of a journal entry."""
    fields = (entry.epoch, entry.position, entry.time, entry.previous, sha256(entry.content))
    return sha256(msgspec.msgpack.encode((_HASH_DOMAIN_SEPARATOR, _HASH_FORMAT_VERSION, *fields)))


def build_entry(newest: Checkpoint | None, changes: Sequence[bytes], now: int) -> JournalEntry:
    """Build the next journal entry, chained to the newest one."""
    newest = newest or Checkpoint(0, 0, b"")
    entry = JournalEntry(newest.epoch, newest.position + 1, now, newest.hash, _CONTENT_CODEC.encode((*changes,)), b"")
    return replace(entry, hash=hash_entry(entry))


def build_journal_reset_entry(newest: Checkpoint | None, now: int) -> JournalEntry:
    """Return the journal entry that starts a new epoch, after a restore or an accepted loss of changes.

    The new epoch number is the current time rather than the old number plus one. A restored database does not know the
    epochs that began after its backup, and could otherwise reuse one of their numbers.
    """
    newest = newest or Checkpoint(0, 0, b"")
    return build_entry(replace(newest, epoch=max(newest.epoch + 1, now)), (), now)


def list_key_changes(content: bytes) -> tuple[KeyChange, ...]:
    """Return the key records that an encoded change writes; none if it is malformed."""
    try:
        recorded = CHANGE_CODEC.decode(content)
    except FormatError:
        return ()
    match recorded:
        case KeysChangedEvent(change) | KeysUsedEvent(change) | GrantsChangedEvent(change):
            return change.keys
        case KeysRewrappedEvent(keys):
            return keys
        case KeyRemovedEvent():
            return ()


def find_affected_keys(content: bytes) -> frozenset[KeyId]:
    """Return the ids of the KMS keys that would be out of date if the database lost this journal change."""
    try:
        recorded = CHANGE_CODEC.decode(content)
    except FormatError:
        return frozenset()
    match recorded:
        case KeysChangedEvent(change) | KeysUsedEvent(change) | GrantsChangedEvent(change):
            return frozenset(key.key_id for key in change.keys)
        case KeyRemovedEvent(key_id):
            return frozenset({key_id})
        case KeysRewrappedEvent():
            return frozenset()


def find_discarded_keys(content: bytes) -> frozenset[KeyId]:
    """Return the ids of the keys whose rows an encoded change deletes."""
    return find_affected_keys(content) - {key.key_id for key in list_key_changes(content)}


def compute_next_batch_length(sizes: Iterable[int]) -> int:
    """Return how many leading items fit into one batch, given their sizes in bytes."""
    count = total = 0
    for size in sizes:
        total += size
        if count and total > MAX_BATCH_BYTES:
            break
        count += 1
    return count


def encode_rewrapped_key_changes(keys: Sequence[KeyChange]) -> Iterator[bytes]:
    """Yield the encoded changes for rewrapped keys, split so that each fits into an entry."""
    while keys:
        count = compute_next_batch_length(len(key.head) + sum(len(token.token) for token in key.tokens) for key in keys)
        yield CHANGE_CODEC.encode(KeysRewrappedEvent(tuple(keys[:count])))
        keys = keys[count:]
