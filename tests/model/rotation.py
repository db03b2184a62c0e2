"""A model of a domain key rotation: can an acknowledged record become unreadable?

Modules install the domain's versions in order, none before all have the previous one, which ``no_fork`` proves. Front
ends may delay writing what a module sealed for as long as they like.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final, NamedTuple

OLD_DOMAIN_KEY: Final = 0
NEW_DOMAIN_KEY: Final = 1
BEGUN, WITH_NEW, RETIRED, DROPPED = range(4)
"""Versions of the domain: with the old key, with both, with the old one retired, without it."""
PLANNED, FENCED, RESEALED = range(3)
"""The stages that the coordinator stores; it reads the rest of its progress from the domain state."""


@dataclass(frozen=True)
class Guards:
    """The rules of the rotation; tests remove one at a time."""

    fence_closes: bool = True
    fence_before_listing: bool = True
    fence_sees_what_stays: bool = True
    """A live key cannot be written while one of its tokens stays under a fenced domain key."""
    compare_and_swap: bool = True
    count_before_drop: bool = True
    backup_before_drop: bool = True


@dataclass(frozen=True)
class Bounds:
    """The size of the model."""

    modules: int = 3
    writers: int = 2
    """Changes that were sealed and are not written yet."""
    changes: int = 3
    """The number of changes per key."""
    backups: int = 1
    guards: Guards = field(default_factory=Guards)


class Record(NamedTuple):
    """A key, with the domain keys that protect its metadata and its token."""

    head: int
    token: int
    marked: bool
    """Whether the key is marked for shredding."""
    meant: bool
    """The last acknowledged value of ``marked``."""
    change: int


class Write(NamedTuple):
    """A pending write by a front end or by the rotation."""

    replaces: int
    """The change that was read; 0 for a new key."""
    head: int
    token: int
    brings_token: bool
    marked: bool
    """Whether the metadata marks the key for shredding."""
    asked: bool = True
    """Whether a customer requested the write; the rotation changes nothing that a customer sees."""


class Installation(NamedTuple):
    """One state of the model, with a single key."""

    versions: tuple[int, ...] = ()
    """The modules' versions, sorted, because nothing else distinguishes the modules."""
    accepted: int = BEGUN
    """The newest token that the coordinator took for installation."""
    stage: int = PLANNED
    writable: tuple[bool, bool] = (True, False)
    record: Record | None = None
    writes: tuple[Write, ...] = ()
    """Sorted."""
    backup: tuple[Record | None, tuple[bool, bool], int] | None = None
    restored: bool = False


class RotationModel:
    """The model within bounds."""

    def __init__(self, bounds: Bounds) -> None:
        self.bounds = bounds
        self.guards = bounds.guards

    def make_initial_state(self) -> Installation:
        """Return an installation without customer keys."""
        return Installation(versions=(BEGUN,) * self.bounds.modules)

    def list_steps(self, state: Installation) -> Iterator[tuple[str, Installation]]:
        """Return the possible actions."""
        yield from self._list_coordinator_steps(state)
        yield from self._list_operator_steps(state)
        yield from self._list_module_steps(state)
        yield from self._list_front_end_steps(state)
        yield from self._list_repository_steps(state)

    def find_violations(self, state: Installation) -> Iterator[str]:
        """Yield a violation if a change was lost, or if a needed record is under a dropped domain key."""
        record = state.record
        if record is not None and record.marked != record.meant:
            yield "an acknowledged change is undone"
        if record is None or state.versions[-1] < DROPPED:
            return
        if not record.marked and OLD_DOMAIN_KEY in {record.head, record.token}:
            yield "an acknowledged key is unreadable"
        if record.marked and record.head == OLD_DOMAIN_KEY:
            yield "the metadata of a marked key is unreadable"

    def is_complete(self, state: Installation) -> bool:
        """Whether the rotation is complete."""
        return state.versions[0] == DROPPED

    def _list_coordinator_steps(self, state: Installation) -> Iterator[tuple[str, Installation]]:
        everywhere, before = state.versions[0], self.guards.fence_before_listing
        if state.accepted == BEGUN:
            yield "add", state._replace(accepted=WITH_NEW)
        if state.accepted >= WITH_NEW and not state.writable[NEW_DOMAIN_KEY]:
            yield "admit", state._replace(writable=(state.writable[OLD_DOMAIN_KEY], True))
        if (
            everywhere >= WITH_NEW
            and state.stage == (PLANNED if before else RESEALED)
            and state.writable[OLD_DOMAIN_KEY]
        ):
            open_still = not self.guards.fence_closes
            yield (
                "fence",
                state._replace(stage=max(state.stage, FENCED), writable=(open_still, state.writable[NEW_DOMAIN_KEY])),
            )
        listed = FENCED if before else PLANNED
        if everywhere >= WITH_NEW and state.stage == listed and not _needs_rewrap(state.record):
            yield "none-left", state._replace(stage=RESEALED)
        if state.stage == RESEALED and _needs_rewrap(state.record) and state.accepted < DROPPED:
            yield "some-left", state._replace(stage=listed)

    def _list_operator_steps(self, state: Installation) -> Iterator[tuple[str, Installation]]:
        everywhere = state.versions[0]
        fenced = not (state.writable[OLD_DOMAIN_KEY] and self.guards.fence_closes)
        if state.stage == RESEALED and fenced and state.accepted == WITH_NEW and everywhere == WITH_NEW:
            yield "retire", state._replace(accepted=RETIRED)
        if state.accepted == RETIRED and everywhere == RETIRED:
            yield "reinstate", state._replace(accepted=WITH_NEW, versions=(WITH_NEW,) * len(state.versions))
            if self._may_drop(state):
                yield "drop", state._replace(accepted=DROPPED)

    def _may_drop(self, state: Installation) -> bool:
        if self.guards.count_before_drop and (state.stage != RESEALED or _needs_rewrap(state.record)):
            return False
        if not self.guards.backup_before_drop or not self.bounds.backups:
            return True
        return state.backup is not None and not _needs_rewrap(state.backup[0]) and not state.backup[1][OLD_DOMAIN_KEY]

    def _list_module_steps(self, state: Installation) -> Iterator[tuple[str, Installation]]:
        for index, version in enumerate(state.versions):
            ready = version == state.versions[0] and (version >= WITH_NEW or state.writable[NEW_DOMAIN_KEY])
            if version < state.accepted and ready:
                versions = (*state.versions[:index], version + 1, *state.versions[index + 1 :])
                yield f"install {version + 1}", state._replace(versions=tuple(sorted(versions)))

    def _list_front_end_steps(self, state: Installation) -> Iterator[tuple[str, Installation]]:
        if len(state.writes) == self.bounds.writers:
            return
        for version in sorted(set(state.versions)):
            for name, write in self._list_sealed_writes(state.record, version):
                if write not in state.writes:  # a second write of the same kind adds no new behaviour
                    yield f"{name} at {version}", state._replace(writes=tuple(sorted((*state.writes, write))))

    def _list_sealed_writes(self, record: Record | None, version: int) -> Iterator[tuple[str, Write]]:
        """Return the records that a module at this version seals after opening this one."""
        newest = OLD_DOMAIN_KEY if version == BEGUN else NEW_DOMAIN_KEY
        if record is None:
            yield "create", Write(0, newest, newest, brings_token=True, marked=False)
            return
        if version >= WITH_NEW and _can_open(version, record.head):
            yield from self._list_rewrap_writes(record, version)
        if record.change >= self.bounds.changes or not _can_open(version, record.head):
            return
        change = record.change
        if not record.marked:
            yield "mark", Write(change, newest, record.token, brings_token=False, marked=True)
            yield "change", Write(change, newest, record.token, brings_token=False, marked=False)
        elif _can_open(version, record.token):
            yield "spare", Write(change, newest, newest, brings_token=record.token != newest, marked=False)
            yield "spare-head", Write(change, newest, record.token, brings_token=False, marked=False)

    def _list_repository_steps(self, state: Installation) -> Iterator[tuple[str, Installation]]:
        for write in state.writes:
            rest = tuple(pending for pending in state.writes if pending is not write)
            yield "lose", state._replace(writes=rest)
            if (record := self._apply_write(state, write)) is not None:
                yield "write", state._replace(writes=rest, record=record)
        if self.bounds.backups and not state.restored:
            copy = (state.record, state.writable, state.stage)
            if state.backup != copy:
                yield "back-up", state._replace(backup=copy)
            if state.backup is not None:
                kept, writable, stage = state.backup
                known = kept.change if kept else 0
                writes = tuple(
                    pending for pending in state.writes if pending.replaces <= known
                )  # no head is ever made twice
                after = state._replace(record=kept, writable=writable, stage=stage, writes=writes, restored=True)
                yield "restore", after

    def _apply_write(self, state: Installation, write: Write) -> Record | None:
        """Return the repository's record after a write; None if it refuses."""
        before = state.record
        if write.replaces != (before.change if before else 0) and (self.guards.compare_and_swap or before is None):
            return None
        if not state.writable[write.head] or (write.brings_token and not state.writable[write.token]):
            return None
        token = write.token if write.brings_token or before is None else before.token
        if self.guards.fence_sees_what_stays and not write.marked and not state.writable[token]:
            return None
        change = before.change + 1 if before else 1
        meant = write.marked if write.asked or before is None else before.meant
        return Record(write.head, token, write.marked, meant, change)

    def _list_rewrap_writes(self, record: Record, version: int) -> Iterator[tuple[str, Write]]:
        """Return the writes of a module with both domain keys that rewraps the record."""
        moves = record.token == OLD_DOMAIN_KEY and not record.marked and _can_open(version, OLD_DOMAIN_KEY)
        if record.head == OLD_DOMAIN_KEY or moves:
            token = NEW_DOMAIN_KEY if moves else record.token
            yield (
                "reseal",
                Write(record.change, NEW_DOMAIN_KEY, token, brings_token=moves, marked=record.marked, asked=False),
            )


def _can_open(version: int, under: int) -> bool:
    return version == WITH_NEW or under == (OLD_DOMAIN_KEY if version == BEGUN else NEW_DOMAIN_KEY)


def _needs_rewrap(record: Record | None) -> bool:
    """Whether a record still has to be moved off the old domain key."""
    return record is not None and (
        record.head == OLD_DOMAIN_KEY or (record.token == OLD_DOMAIN_KEY and not record.marked)
    )
