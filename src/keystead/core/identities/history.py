"""Version history of the identity store (``spec/identity-store.md``, section 6).

If the database loses a commit, two hosts can make different changes to the same version. Comparing their histories
reveals that the copies have diverged (a fork), and shows which copy changed each field.
"""

from collections.abc import Iterable
from typing import Final, TypeAlias

import msgspec

from keystead.core.encoding import Milliseconds, OperatorIdField
from keystead.identifiers import OperatorId

MAX_HISTORY_ITEMS: Final = 1_000
"""Maximum number of versions plus changed fields in a history."""

FieldPath: TypeAlias = tuple[str, str, str]
"""Entry id, field name and item name. An empty field name means that the entry was created or deleted."""


class Version(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One change of the identity store."""

    writer: OperatorIdField
    time: Milliseconds
    """Increases with each version of one writer, even if its clock does not."""
    changed: tuple[FieldPath, ...]


class History(msgspec.Struct, frozen=True, array_like=True):
    """A version of the identity store and all of its predecessors."""

    versions: tuple[Version, ...] = ()
    """The recent versions, sorted by time and writer."""
    compacted: tuple[tuple[OperatorIdField, Milliseconds], ...] = ()
    """For each writer, the time of its latest version that was dropped from ``versions`` to limit the size."""


class ChangedFields(msgspec.Struct, frozen=True):
    """The fields that were changed in one of two diverged copies of the identity store."""

    paths: frozenset[FieldPath] = frozenset()
    is_unknown: bool = False
    """Whether the history does not reach back to the fork, so that any field may have changed."""

    def __contains__(self, path: FieldPath) -> bool:
        return self.is_unknown or path in self.paths or (path[0], "", "") in self.paths


def add_version(history: History, writer: OperatorId, now: int, changed: Iterable[FieldPath]) -> History:
    """Return a copy of the history with one more change, made by the service ``writer``."""
    earlier = [version.time for version in history.versions if version.writer == writer]
    time = max(now, max(earlier, default=dict(history.compacted).get(writer, 0)) + 1)
    return _compact([*history.versions, Version(writer, time, tuple(sorted(changed)))], dict(history.compacted))


def join_histories(first: History, second: History) -> History:
    """Merge two change histories into one that includes every version of either."""
    compacted = dict(sorted([*first.compacted, *second.compacted]))  # the later time of a writer comes last
    listed = {*first.versions, *second.versions}
    return _compact([version for version in listed if version.time > compacted.get(version.writer, -1)], compacted)


def is_superset_of_history(history: History, other: History) -> bool:
    """Whether every change recorded in ``other`` is also recorded in ``history``."""
    return not _find_missing_versions(other, history) and not _is_pruned_change_missing(other, history)


def find_fields_changed_since_fork(history: History, other: History) -> ChangedFields:
    """Return the fields changed by versions that are in ``history`` but not in ``other``."""
    paths = frozenset([path for version in _find_missing_versions(history, other) for path in version.changed])
    return ChangedFields(paths, _is_pruned_change_missing(history, other))


def _find_missing_versions(source: History, target: History) -> list[Version]:
    listed, compacted = set(target.versions), dict(target.compacted)
    return [
        version
        for version in source.versions
        if version not in listed and version.time > compacted.get(version.writer, -1)
    ]


def _is_pruned_change_missing(source: History, target: History) -> bool:
    """Whether the history ``target`` lacks a change that has already been pruned from the history ``source``."""
    listed, compacted = {(version.writer, version.time) for version in target.versions}, dict(target.compacted)
    return any((writer, time) not in listed and time > compacted.get(writer, -1) for writer, time in source.compacted)


def _compact(versions: list[Version], compacted: dict[OperatorId, int]) -> History:
    """Drop the oldest versions until the history is within its limit."""
    versions.sort(key=lambda version: (version.time, version.writer, version.changed))
    excess, dropped = sum([1 + len(version.changed) for version in versions]) - MAX_HISTORY_ITEMS, 0
    while excess > 0:
        oldest = versions[dropped]
        compacted[oldest.writer] = oldest.time
        excess -= 1 + len(oldest.changed)
        dropped += 1
    return History(tuple(versions[dropped:]), tuple(sorted(compacted.items())))
