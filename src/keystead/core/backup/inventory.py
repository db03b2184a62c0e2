"""The rule of every restore: name what is known to exist and is not in the result.

It compares IDs and digests, so it needs no domain key (``spec/encrypted-backups.md``, section 5).
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead.core import current_records, journal
from keystead.core.current_records import FINGERPRINT_BYTES, NO_RECORD, Fingerprint, to_fingerprint
from keystead.core.journal import Checkpoint, JournalEntry
from keystead.core.keys.metadata import PENDING_KEY_VERSION_NUMBER
from keystead.core.recorded_uses import list_merely_used_keys
from keystead.primitives.digest import sha256

WHOLE_KEY: Final = -1
"""In place of a version number."""
Material: TypeAlias = tuple[str, int]
"""A key ID, and a version number or ``WHOLE_KEY``."""
MaterialIds: TypeAlias = Mapping[Material, bytes]
Record: TypeAlias = tuple[str, Fingerprint]
"""A key ID, and one state of that key."""


class Token(NamedTuple):
    """One encryption of a key version."""

    key_id: str
    version: int
    domain_key: bytes
    fingerprint: Fingerprint


class Inventory(msgspec.Struct, frozen=True, kw_only=True):
    """What one database or one journal entry says about keys."""

    checkpoint: Checkpoint
    time: int
    previous: bytes | None = None
    """The hash of the entry before this one; None for a database."""
    key_ids: Sequence[str] = ()
    records: Sequence[Record] = ()
    """In an entry, only those that change more than a key's last use or domain key."""
    tokens: Sequence[Token] = ()
    destroyed: Sequence[Material] = ()
    blocked: Sequence[str] = ()
    """Keys that a coordinator had found missing from this database, or rolled back."""
    later_hashes: bytes = b""
    """In the first of a run of consecutive entries: the fingerprints of the others' hashes, concatenated."""


class Omissions(msgspec.Struct, frozen=True):
    """What a result lacks."""

    material: set[Material] = set()
    changed_keys: set[str] = set()
    """Keys that it has, but without some change, such as a revocation."""
    uncertain: set[Material] = set()
    """Earlier versions of its keys, whose destruction may be recorded in metadata that was not opened."""
    unidentified: set[Material] = set()
    """Versions that may have other material in a backup or installation whose metadata did not open."""

    def describe(self) -> list[str]:
        """Return a name for each omission."""
        incomplete_keys = {key_id for key_id, _ in self.material}
        return [
            *map(_describe_material, sorted(self.material)),
            *(f"a change of key {key_id}" for key_id in sorted(self.changed_keys - incomplete_keys)),
        ]

    def describe_uncertain(self) -> list[str]:
        """Return a name for each version that may be missing."""
        doubts = dict.fromkeys(self.unidentified - self.material, "if it differs in a copy whose keys do not open")
        doubts |= dict.fromkeys(self.uncertain, "unless its owner deleted it")
        return [f"{_describe_material(material)}, {doubt}" for material, doubt in sorted(doubts.items())]


def _describe_material(material: Material) -> str:
    key_id, version = material
    if version == WHOLE_KEY:
        return f"key {key_id}"
    if version == PENDING_KEY_VERSION_NUMBER:
        return f"the pending material of key {key_id}"
    return f"version {version} of key {key_id}"


def build_token(key_id: str, version: int, domain_key: bytes, token: bytes) -> Token:
    """Identify a key token without keeping its content."""
    return Token(key_id, version, domain_key, to_fingerprint(sha256(token)))


def summarize_entry(entry: JournalEntry) -> Inventory:
    """Return the inventory of a journal entry."""
    changes = entry.changes
    keys = [key for content in changes for key in journal.list_key_changes(content)]
    replacements = [found for content in changes for found in current_records.list_replacements(content)]
    return Inventory(
        checkpoint=entry.checkpoint,
        time=entry.time,
        previous=entry.previous,
        key_ids=[key.key_id for key in keys],
        records=[(found.key_id, found.new) for found in replacements if not found.keeps_state],
        tokens=[build_token(key.key_id, one.version, one.domain_key, one.token) for key in keys for one in key.tokens],
        destroyed=[
            *((key.key_id, version) for key in keys for version in key.removed),
            *((found.key_id, WHOLE_KEY) for found in replacements if found.new == NO_RECORD),
        ],
    )


def summarize_entries(entries: Iterable[tuple[int, JournalEntry]]) -> Iterator[tuple[int, Inventory]]:
    """Yield the inventories of entries, in no order, each with the number of the file that its entry came from.

    Most entries only record uses. Of those, only the last use of each key is kept, which shows that the key exists.
    """
    run = None
    for number, entry in entries:
        if run is not None and run.is_continued_by(entry):
            run.append(number, entry)
            continue
        if run is not None:
            yield from run.list_inventories()
        run = _EntryRun(number, entry)
    if run is not None:
        yield from run.list_inventories()


class _EntryRun:
    """Consecutive journal entries of one epoch."""

    def __init__(self, number: int, first: JournalEntry) -> None:
        self._end = first.checkpoint
        self._changes = [(number, summarize_entry(first))]
        self._last_uses: dict[str, tuple[int, Inventory]] = {}
        self._later_hashes = bytearray()

    def is_continued_by(self, entry: JournalEntry) -> bool:
        return Checkpoint(entry.epoch, entry.position - 1, entry.previous) == self._end

    def append(self, number: int, entry: JournalEntry) -> None:
        self._end = entry.checkpoint
        self._later_hashes += to_fingerprint(entry.hash)
        used_keys = list_merely_used_keys(entry)
        if not used_keys:
            self._changes.append((number, summarize_entry(entry)))
        for key_id in used_keys:
            use = Inventory(checkpoint=self._end, time=entry.time, previous=entry.previous, key_ids=(key_id,))
            self._last_uses[key_id] = (number, use)

    def list_inventories(self) -> list[tuple[int, Inventory]]:
        (number, first), *changes = self._changes
        first = replace(first, later_hashes=bytes(self._later_hashes))
        return [(number, first), *changes, *self._last_uses.values()]


def has_successor(point: Checkpoint, entries: Iterable[Inventory]) -> bool:
    """Whether a known journal entry directly follows a checkpoint."""
    return any(
        entry.previous == point.hash
        or (_is_in_run(entry, point.position, point.hash) and _get_fingerprint(entry, point.position + 1))
        for entry in entries
    )


def _is_in_run(first: Inventory, position: int, entry_hash: bytes) -> bool:
    return _get_fingerprint(first, position) == to_fingerprint(entry_hash)


def _get_fingerprint(first: Inventory, position: int) -> Fingerprint:
    """Return the fingerprint of the entry at a position, in the run that begins with ``first``; empty outside of it."""
    end = (position - first.checkpoint.position) * FINGERPRINT_BYTES
    if end == 0:
        return to_fingerprint(first.checkpoint.hash)
    return first.later_hashes[end - FINGERPRINT_BYTES : end] if end > 0 else b""


class Lineage:
    """The journal entries that lead to a checkpoint, as far as they are known."""

    def __init__(self, end: Checkpoint, known: Iterable[Inventory]) -> None:
        entries = sorted((entry for entry in known if entry.previous is not None), key=_get_position, reverse=True)
        self._end = end.position
        self._base = (end.position, end.hash)
        """The position and hash that precede the oldest entry."""
        self._runs: list[Inventory] = []
        """Oldest first. Each counts only up to the start of the next, because the journal may have forked there."""
        for entry in entries:
            if _is_in_run(entry, *self._base):
                self._runs.append(entry)
                self._base = (entry.checkpoint.position - 1, entry.previous or b"")
        self._runs.reverse()
        self.entries = [entry for entry in entries if self.contains(entry.checkpoint.position, entry.checkpoint.hash)]
        """Those that have an inventory, newest first."""

    def contains(self, position: int, entry_hash: bytes) -> bool:
        """Whether the journal went through this point."""
        count = bisect_right(self._runs, position, key=_get_position)
        if not count:
            return (position, entry_hash) == self._base
        return position <= self._end and _is_in_run(self._runs[count - 1], position, entry_hash)


def _get_position(inventory: Inventory) -> int:
    return inventory.checkpoint.position


class RestoredKeys:
    """The keys in the result of a restore, with all that the result is known to have gone through."""

    def __init__(
        self, database: Inventory, known: Sequence[Inventory], destroyed: Iterable[Material] | None = None
    ) -> None:
        """``destroyed`` is what the result's own metadata records as destroyed; None if that was not opened."""
        self.database = database
        self.key_ids = set(database.key_ids)
        self._known = known
        self._lineage = Lineage(database.checkpoint, known)
        self.entries = self._lineage.entries
        self._domain_keys = {(token.key_id, token.version): token.domain_key for token in database.tokens}
        past = [database, *filter(self.follows, known)]
        self._past_tokens = {token for inventory in past for token in inventory.tokens}
        self._past_records = {record for inventory in past for record in inventory.records}
        self._destroyed = {material for inventory in past for material in inventory.destroyed}.union(destroyed or ())
        self._is_metadata_known = destroyed is not None
        self._is_same_material: dict[Token, bool | None] = dict.fromkeys(database.tokens, True)
        """None for a token that ``identify_tokens`` could not identify."""

    def follows(self, inventory: Inventory) -> bool:
        """Whether the result's journal has passed this point."""
        point = inventory.checkpoint
        if self._lineage.contains(point.position, point.hash) or not point.position:
            return True
        # Entries expire, so what came before all that are left can only be placed by its position and time.
        oldest = (self.entries or [self.database])[-1].checkpoint
        if point.position >= oldest.position - bool(self.entries):
            return False
        return point.epoch == oldest.epoch or max(point.epoch, inventory.time) <= oldest.epoch

    def identify_tokens(
        self,
        history: Sequence[Inventory],
        own: MaterialIds,
        read: Callable[[], MaterialIds],
        *,
        is_own_past: bool = False,
        includes_branches: bool = False,
    ) -> None:
        """Compare by material ID those tokens of a backup, stream or host that the journal does not account for.

        A rewrap changes a token just as a rotation in another history does, and ``follows`` may only be guessing.
        ``own`` is of the result. ``read`` opens the keys at the end of ``history``, and is called only if necessary.
        ``is_own_past`` says that no revert or clone is known in between, so that keys that stay closed raise no doubt.
        ``includes_branches`` also compares the new tokens of a history that the journal shows to have branched off.
        Without it, an import of other first material there counts only as a change of the key.
        """
        doubts = [
            (inventory.checkpoint, token)
            for inventory in history
            for token in self._select_doubtful_tokens(inventory, includes_branches=includes_branches)
            if token[:2] in own and self.is_alive(token.key_id) and self._is_same_material.get(token) is None
        ]
        if not doubts:
            return
        ids = read()
        points = (inventory.checkpoint for inventory in history)
        lineage = Lineage(max(points, key=lambda point: (point.epoch, point.position)), history)
        for point, token in doubts:
            material = (token.key_id, token.version)
            if material in ids and lineage.contains(point.position, point.hash):
                self._is_same_material[token] = ids[material] == own[material]
            else:
                self._is_same_material[token] = True if is_own_past else None

    def _select_doubtful_tokens(self, inventory: Inventory, *, includes_branches: bool) -> Sequence[Token]:
        if inventory.tokens and not self._is_accounted_for(inventory):
            return inventory.tokens
        return [token for token in inventory.tokens if token not in self._past_tokens] if includes_branches else ()

    def _is_accounted_for(self, inventory: Inventory) -> bool:
        """Whether the journal shows, without a guess, all that this inventory has and the result lacks."""
        if self._lineage.contains(inventory.checkpoint.position, inventory.checkpoint.hash):
            return True
        if inventory.previous is not None:
            return not self.follows(inventory)
        return any(map(self._branches_off, Lineage(inventory.checkpoint, self._known).entries))

    def _branches_off(self, entry: Inventory) -> bool:
        return self._lineage.contains(entry.checkpoint.position - 1, entry.previous or b"")

    def find_omissions(self, inventories: Iterable[Inventory]) -> Omissions:
        """Return what these inventories have and the result lacks, unless its destruction is on record."""
        found = Omissions()
        rolled_back = self.key_ids.intersection(self.database.blocked)
        for inventory in inventories:
            absent = {
                (key_id, WHOLE_KEY) for key_id in (*inventory.key_ids, *inventory.blocked) if key_id not in self.key_ids
            }
            # A key can come back after its destruction, as a new replica or by a quorum.
            found.material.update(absent - self._destroyed if self.follows(inventory) else absent)
            changed = {key_id for key_id, _ in self._list_foreign_records(inventory) if key_id in self.key_ids}
            found.changed_keys.update(changed, rolled_back.intersection(inventory.key_ids))
            for token in inventory.tokens:
                if self.is_alive(token.key_id):
                    is_new = inventory.previous is not None and token.key_id in changed
                    self._add_if_missing(token, found, is_new=is_new)
        return found

    def is_alive(self, key_id: str) -> bool:
        """Whether the result has this key, and is not known to have destroyed it."""
        return key_id in self.key_ids and (key_id, WHOLE_KEY) not in self._destroyed

    def _list_foreign_records(self, inventory: Inventory) -> set[Record]:
        if self.follows(inventory):
            return set()
        # A database does not tell a use of a key from a change, so the entries that led to it count instead.
        if inventory.previous is None:
            for entry in Lineage(inventory.checkpoint, self._known).entries:
                if self.follows(entry) or self._branches_off(entry):
                    return set()
        return set(inventory.records) - self._past_records

    def _add_if_missing(self, token: Token, found: Omissions, *, is_new: bool) -> None:
        material = (token.key_id, token.version)
        domain_key = self._domain_keys.get(material)
        if not (is_same := self._is_same_material.get(token, True)):
            (found.unidentified if is_same is None else found.material).add(material)
        if token not in self._past_tokens:
            # Two hosts that each rotate a key give the same number to different material.
            is_other_material = token.version != 1 and (is_new or token.domain_key == domain_key)
            if domain_key is None or is_other_material:
                found.material.add(material)
        elif domain_key is None and material not in self._destroyed and token.version != PENDING_KEY_VERSION_NUMBER:
            (found.material if self._is_metadata_known else found.uncertain).add(material)
