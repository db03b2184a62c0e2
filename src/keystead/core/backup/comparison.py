"""Compares a listing of a backup target with a host's records (``spec/encrypted-backups.md``, section 10)."""

from collections.abc import Collection, Mapping
from enum import Enum, StrEnum, auto

import msgspec


class Reading(Enum):
    """The result of looking for a recorded file, or of comparing it with its digest."""

    FOUND = auto()
    ABSENT = auto()
    CHANGED = auto()
    ERROR = auto()


class Verdict(StrEnum):
    """What a full backup in the target, or in the records, is to this host."""

    AS_RECORDED = "as-recorded"
    UNRECORDED = "unrecorded"
    MISSING = "missing"
    UNREADABLE = "unreadable"
    OTHER_HISTORY = "other-history"
    UNKNOWN = "unknown"


class Relation(StrEnum):
    """What the writer of a directory is to this host."""

    OWN = "own"
    JOINED_HOST = "joined-host"
    OTHER_DOMAIN = "other-domain"
    ENDED_PREDECESSOR = "ended-predecessor"
    CONTINUED_PREDECESSOR = "continued-predecessor"
    SUCCESSOR = "successor"
    UNRELATED = "unrelated"
    UNKNOWN = "unknown"


class Directory(msgspec.Struct, frozen=True):
    """One stream's directory, as it was last listed. Anyone who can write to the target can forge all of it."""

    backups: tuple[str, ...] = ()
    last_segment: int = 0
    header_name: str = ""
    """The backup whose clear header has supplied the next two fields."""
    domain_prefix: str = ""
    predecessors: tuple[str, ...] = ()
    error: str = ""
    """Why the other fields may be outdated."""
    first_seen: int = 0
    is_unlisted: bool = False
    """Whether ``error`` is that of listing it."""


class Records(msgspec.Struct, frozen=True, kw_only=True):
    """The streams that a host knows of."""

    domain: str
    stream_id: str
    own_streams: Collection[str] = ()
    joined_streams: Collection[str] = ()
    predecessors: Mapping[str, int] = {}
    """The last segment of each stream that the host descends from."""


class Comparison(msgspec.Struct, frozen=True):
    """The verdicts on one target."""

    files: dict[str, Verdict] = {}
    """By path in the target. The files of other domains are left out."""
    relations: dict[str, Relation] = {}
    """By stream ID."""

    @property
    def has_diverged(self) -> bool:
        """Whether a predecessor went on, or a successor exists."""
        return not {Relation.CONTINUED_PREDECESSOR, Relation.SUCCESSOR}.isdisjoint(self.relations.values())

    def list_files(self, *verdicts: Verdict) -> list[str]:
        """Return the paths with any of these verdicts."""
        return sorted(path for path, verdict in self.files.items() if verdict in verdicts)


def compare_with_target(
    directories: Mapping[str, Directory], readings: Mapping[str, Reading], records: Records
) -> Comparison:
    """Judge each listed or recorded backup. ``readings`` has the recorded ones, by path."""
    comparison = Comparison()
    foreign = [one for one in directories.values() if not records.domain.startswith(one.domain_prefix)]
    foreign_predecessors = {stream_id for directory in foreign for stream_id in directory.predecessors}
    for stream_id, directory in directories.items():
        relation = _find_relation(stream_id, directory, records)
        if relation is Relation.UNKNOWN and stream_id in foreign_predecessors:
            relation = Relation.OTHER_DOMAIN
        comparison.relations[stream_id] = relation
        if relation is Relation.OTHER_DOMAIN:
            continue
        verdicts = {Relation.OWN: Verdict.UNRECORDED, Relation.UNKNOWN: Verdict.UNKNOWN}
        for name in directory.backups:
            comparison.files[f"{stream_id}/{name}"] = verdicts.get(relation, Verdict.OTHER_HISTORY)
    for path, reading in readings.items():
        comparison.files[path] = _judge_recorded_file(reading, is_listed=path in comparison.files)
    return comparison


def _judge_recorded_file(reading: Reading, *, is_listed: bool) -> Verdict:
    if reading is Reading.FOUND:
        return Verdict.AS_RECORDED
    if reading is Reading.ERROR:
        return Verdict.UNREADABLE if is_listed else Verdict.UNKNOWN
    if reading is Reading.ABSENT and is_listed:  # the target was away for a moment
        return Verdict.UNKNOWN
    return Verdict.MISSING


def _find_relation(stream_id: str, directory: Directory, records: Records) -> Relation:
    recorded_end = records.predecessors.get(stream_id)
    is_predecessor = recorded_end is not None
    has_gone_on = recorded_end is not None and directory.last_segment > recorded_end
    follows_earlier_stream = not set(directory.predecessors).isdisjoint(records.own_streams)
    rules = [
        (stream_id == records.stream_id, Relation.OWN),
        (not records.domain.startswith(directory.domain_prefix), Relation.OTHER_DOMAIN),
        (has_gone_on, Relation.CONTINUED_PREDECESSOR),
        (stream_id in records.own_streams, Relation.OWN),
        (is_predecessor, Relation.ENDED_PREDECESSOR),
        (records.stream_id in directory.predecessors, Relation.SUCCESSOR),
        # A joined host inherits this host's earlier streams as its predecessors.
        (stream_id in records.joined_streams, Relation.JOINED_HOST),
        (follows_earlier_stream, Relation.SUCCESSOR),
        (bool(directory.domain_prefix), Relation.UNRELATED),
    ]
    return next((relation for applies, relation in rules if applies), Relation.UNKNOWN)
