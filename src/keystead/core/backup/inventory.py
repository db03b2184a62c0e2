"""The rule of every restore: name what is known to exist and is not in the result.

It compares IDs and digests, so it needs no domain key (``spec/encrypted-backups.md``, section 5). Whatever has an item
for every key is in a map from a ``MapFactory``, which can keep it on disk.
"""

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, MutableMapping, Sequence
from typing import Any, Final, NamedTuple, TypeAlias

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
MapFactory: TypeAlias = Callable[[Any, Any], MutableMapping[Any, Any]]
"""Returns an empty map for a type of keys and a type of values."""


class Token(NamedTuple):
    """One encryption of a key version."""

    key_id: str
    version: int
    domain_key: bytes
    fingerprint: Fingerprint


class Inventory(msgspec.Struct, frozen=True, kw_only=True):
    """The keys that one database or one run of consecutive journal entries lists. ``list_parts`` yields all parts."""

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
    segment: int = 0
    """The number of the file that the entry came from."""
    further_parts: Collection[Inventory] = ()
    """The other keys of a database, or the other entries of a run, in no order."""


def list_parts(inventories: Iterable[Inventory]) -> Iterator[Inventory]:
    """Yield each journal entry, and each portion of a database, by itself."""
    for inventory in inventories:
        yield replace(inventory, further_parts=())
        yield from inventory.further_parts


def join_parts(parts: Iterable[Inventory], create_map: MapFactory) -> Inventory:
    """Return the first part, with the others attached."""
    remaining = iter(parts)
    first = next(remaining)
    further = create_map(int, Inventory)
    further.update(enumerate(remaining))
    return replace(first, further_parts=further.values())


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


def summarize_entry(entry: JournalEntry, segment: int = 0) -> Inventory:
    """Return the inventory of a journal entry."""
    changes = entry.changes
    keys = [key for content in changes for key in journal.list_key_changes(content)]
    replacements = [found for content in changes for found in current_records.list_replacements(content)]
    return Inventory(
        checkpoint=entry.checkpoint,
        time=entry.time,
        previous=entry.previous,
        segment=segment,
        key_ids=[key.key_id for key in keys],
        records=[(found.key_id, found.new) for found in replacements if not found.keeps_state],
        tokens=[build_token(key.key_id, one.version, one.domain_key, one.token) for key in keys for one in key.tokens],
        destroyed=[
            *((key.key_id, version) for key in keys for version in key.removed),
            *((found.key_id, WHOLE_KEY) for found in replacements if found.new == NO_RECORD),
        ],
    )


def summarize_entries(entries: Iterable[tuple[int, JournalEntry]], create_map: MapFactory) -> Iterator[Inventory]:
    """Yield the inventory of each run of these entries, which come with the numbers of their files.

    Most entries only record uses. Of those, only the last use of each key is kept, which shows that the key exists.
    """
    run = None
    for number, entry in entries:
        if run is not None and run.is_continued_by(entry):
            run.append(number, entry)
            continue
        if run is not None:
            yield run.summarize()
        run = _EntryRun(summarize_entry(entry, number), create_map)
    if run is not None:
        yield run.summarize()


class _EntryRun:
    """Consecutive journal entries of one epoch."""

    def __init__(self, first: Inventory, create_map: MapFactory) -> None:
        self._first = first
        self._end = first.checkpoint
        self._others = create_map(int | str, Inventory)
        """Changes by their position, and last uses by their key's ID."""
        self._later_hashes = bytearray()

    def is_continued_by(self, entry: JournalEntry) -> bool:
        return Checkpoint(entry.epoch, entry.position - 1, entry.previous) == self._end

    def append(self, number: int, entry: JournalEntry) -> None:
        self._end = entry.checkpoint
        self._later_hashes += to_fingerprint(entry.hash)
        used_keys = list_merely_used_keys(entry)
        if not used_keys:
            self._others[entry.position] = summarize_entry(entry, number)
        for key_id in used_keys:
            self._others[key_id] = Inventory(
                checkpoint=self._end, time=entry.time, previous=entry.previous, segment=number, key_ids=(key_id,)
            )

    def summarize(self) -> Inventory:
        return replace(self._first, later_hashes=bytes(self._later_hashes), further_parts=self._others.values())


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
        self._known = [run for run in known if run.previous is not None]
        self._end = end.position
        self._base = (end.position, end.hash)
        """The position and hash that precede the oldest entry."""
        self._runs: list[Inventory] = []
        """Oldest first. Each counts only up to the start of the next, because the journal may have forked there."""
        for run in sorted(self._known, key=_get_position, reverse=True):
            if _is_in_run(run, *self._base):
                self._runs.append(run)
                self._base = (run.checkpoint.position - 1, run.previous or b"")
        self._runs.reverse()
        self.oldest = self._runs[0].checkpoint if self._runs else None

    def list_entries(self) -> Iterator[Inventory]:
        """Yield those that have an inventory, in no order."""
        for entry in list_parts(self._known):
            if self.contains(entry.checkpoint.position, entry.checkpoint.hash):
                yield entry

    def contains(self, position: int, entry_hash: bytes) -> bool:
        """Whether the journal went through this point."""
        count = bisect_right(self._runs, position, key=_get_position)
        if not count:
            return (position, entry_hash) == self._base
        return position <= self._end and _is_in_run(self._runs[count - 1], position, entry_hash)


def _get_position(inventory: Inventory) -> int:
    return inventory.checkpoint.position


class _Trace(NamedTuple):
    """How the known journal entries that led to another database relate to the journal of the restored one."""

    branches_off: bool
    """Whether one of those entries directly follows a point of the restored journal."""
    is_connected: bool
    """Whether they branch off, or the restored journal has passed one of them."""


class RestoredKeys:
    """The keys in the result of a restore, with all that the result is known to have gone through."""

    def __init__(
        self,
        database: Inventory,
        known: Sequence[Inventory],
        create_map: MapFactory,
        destroyed: Iterable[Material] | None = None,
    ) -> None:
        """``destroyed`` is what the result's own metadata records as destroyed; None if that was not opened."""
        self.database = database
        self.lineage = Lineage(database.checkpoint, known)
        self._known = known
        self._create_map = create_map
        self._traces: dict[Checkpoint, _Trace] = {}
        self._is_metadata_known = destroyed is not None
        self._is_same_material: MutableMapping[Token, bool | None] = create_map(Token, bool | None)
        """None for a token that ``identify_tokens`` could not identify."""
        self._past_tokens: MutableMapping[Token, bool] = create_map(Token, bool)
        """Whether the result still has each."""
        self._domain_keys: MutableMapping[Material, bytes] = create_map(Material, bytes)
        # The others are sets.
        self.key_ids: MutableMapping[str, None] = create_map(str, None)
        self._past_records: MutableMapping[Record, None] = create_map(Record, None)
        self._destroyed: MutableMapping[Material, None] = create_map(Material, None)
        self._destroyed.update((material, None) for material in destroyed or ())
        for part in filter(self.follows, list_parts(known)):
            self._add_to_past(part, is_own=False)
        for part in list_parts([database]):
            self._add_to_past(part, is_own=True)
            self.key_ids.update(dict.fromkeys(part.key_ids))
            self._domain_keys.update({(token.key_id, token.version): token.domain_key for token in part.tokens})

    def _add_to_past(self, part: Inventory, *, is_own: bool) -> None:
        self._past_tokens.update(dict.fromkeys(part.tokens, is_own))
        self._past_records.update(dict.fromkeys(part.records))
        self._destroyed.update(dict.fromkeys(part.destroyed))

    def follows(self, inventory: Inventory) -> bool:
        """Whether the result's journal has passed this point."""
        point = inventory.checkpoint
        if self.lineage.contains(point.position, point.hash) or not point.position:
            return True
        # Entries expire, so what came before all that are left can only be placed by its position and time.
        oldest = self.lineage.oldest or self.database.checkpoint
        if point.position >= oldest.position - (self.lineage.oldest is not None):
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
        doubts: MutableMapping[Token, Checkpoint] = self._create_map(Token, Checkpoint)
        doubts.update(
            (token, inventory.checkpoint)
            for inventory in list_parts(history if own else ())
            for token in self._select_doubtful_tokens(inventory, includes_branches=includes_branches)
            if token[:2] in own and self.is_alive(token.key_id) and not self._is_identified(token)
        )
        if not doubts:
            return
        ids = read()
        points = (inventory.checkpoint for inventory in list_parts(history))
        lineage = Lineage(max(points, key=lambda point: (point.epoch, point.position)), history)
        for token, point in doubts.items():
            material = (token.key_id, token.version)
            if material in ids and lineage.contains(point.position, point.hash):
                self._is_same_material[token] = ids[material] == own[material]
            else:
                self._is_same_material[token] = True if is_own_past else None

    def _is_identified(self, token: Token) -> bool:
        return self._past_tokens.get(token, False) or self._is_same_material.get(token) is not None

    def _select_doubtful_tokens(self, inventory: Inventory, *, includes_branches: bool) -> Sequence[Token]:
        if inventory.tokens and not self._is_accounted_for(inventory):
            return inventory.tokens
        return [token for token in inventory.tokens if token not in self._past_tokens] if includes_branches else ()

    def _is_accounted_for(self, inventory: Inventory) -> bool:
        """Whether the journal shows, without a guess, all that this inventory has and the result lacks."""
        if self.lineage.contains(inventory.checkpoint.position, inventory.checkpoint.hash):
            return True
        if inventory.previous is not None:
            return not self.follows(inventory)
        return self._trace(inventory.checkpoint).branches_off

    def _trace(self, database: Checkpoint) -> _Trace:
        if database not in self._traces:
            lineage = Lineage(database, self._known)
            branches_off = any(map(self._branches_off, lineage.list_entries()))
            self._traces[database] = _Trace(
                branches_off, branches_off or any(map(self.follows, lineage.list_entries()))
            )
        return self._traces[database]

    def _branches_off(self, entry: Inventory) -> bool:
        return self.lineage.contains(entry.checkpoint.position - 1, entry.previous or b"")

    def find_omissions(self, inventories: Iterable[Inventory]) -> Omissions:
        """Return what these inventories have and the result lacks, unless its destruction is on record."""
        found = Omissions()
        rolled_back = {key_id for key_id in self.database.blocked if key_id in self.key_ids}
        for inventory in list_parts(inventories):
            absent = {
                (key_id, WHOLE_KEY) for key_id in (*inventory.key_ids, *inventory.blocked) if key_id not in self.key_ids
            }
            # A key can come back after its destruction, as a new replica or by a quorum.
            is_past = self.follows(inventory)
            found.material.update(key for key in absent if not (is_past and key in self._destroyed))
            changed = {key_id for key_id, _ in self._list_foreign_records(inventory) if key_id in self.key_ids}
            found.changed_keys.update(changed, rolled_back.intersection(inventory.key_ids))
            for token in inventory.tokens:
                if not self._past_tokens.get(token) and self.is_alive(token.key_id):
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
        if inventory.previous is None and self._trace(inventory.checkpoint).is_connected:
            return set()
        return {record for record in inventory.records if record not in self._past_records}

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
