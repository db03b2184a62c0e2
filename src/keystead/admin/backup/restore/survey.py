"""Finds the authentic backups in a target, and the host whose backups reach furthest."""

import re
from collections.abc import Callable, Iterator
from functools import cache, partial
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.backup.progress import show_progress
from keystead.admin.backup.restore.replay import MAX_S3_ATTEMPTS, ReplayOptions
from keystead.backup.full import encrypted_file
from keystead.backup.full.encrypted_file import Description, OpenedHeader
from keystead.backup.state import full_files
from keystead.backup.target.locations import open_target
from keystead.backup.target.notices import read_latest_notice
from keystead.backup.target.targets import (
    BackupTarget,
    SegmentStore,
    StoredSegment,
    parse_segment_number,
)
from keystead.core.backup.notices import derive_notice_key
from keystead.core.backup.segments import derive_stream_id
from keystead.errors import Refusal
from keystead.primitives import age

_STREAM_ID_PATTERN: Final = re.compile(r"[0-9a-f]{32}")


class FoundBackup(msgspec.Struct, frozen=True):
    """A file with an authentic header."""

    directory: BackupTarget
    stream_id: str
    file_name: str
    opened: OpenedHeader

    @property
    def path(self) -> str:
        """The file's path inside the target."""
        return f"{self.stream_id}/{self.file_name}".lstrip("/")


class Stream(msgspec.Struct, frozen=True):
    """The backups that one host has written with one stream key, or that a job has written in one epoch."""

    id: str
    backups: list[FoundBackup]
    """Newest first."""
    last_segment: StoredSegment | None
    is_continued: bool
    """Whether the host says that it has switched to another stream."""
    last_number: int = 0
    """The highest number of any file that is named like a segment, even a damaged one."""

    @property
    def path(self) -> str:
        """The value of ``--backup`` that chooses this stream."""
        return self.id or self.backups[0].path

    def has_continued_beside(self, successor: "Stream") -> bool:
        """Whether this host went on after the other one was restored or copied from it."""
        if not self.id:
            return _has_job_continued(self.backups[0].opened.description, successor.backups[-1].opened.description)
        known = successor.backups[0].opened.description.predecessors.get(self.id)
        return known is not None and self.last_segment is not None and self.last_segment.link.number > known

    @property
    def rank(self) -> tuple[int, ...]:
        """A value that is greater for a stream that reaches further. The clock only decides between equal ones."""
        newest = self.backups[0].opened.description
        reached = (newest.checkpoint.epoch, newest.checkpoint.position, newest.domain_version, 0)
        time = newest.taken
        if self.last_segment is not None:
            segment = self.last_segment.segment
            position = (segment.checkpoint.epoch, segment.checkpoint.position)
            reached = max(reached, (*position, segment.domain_version, sum(segment.generations.values())))
            time = segment.time
        return (*reached, not self.is_continued, time)


def _has_job_continued(last: Description, first_of_successor: Description) -> bool:
    """Whether a job took a backup after a later epoch began, which is the time of a restore, or wrote to its target."""
    epoch = first_of_successor.checkpoint.epoch
    is_written_later = first_of_successor.start is None and last.name > first_of_successor.name
    return last.checkpoint.epoch < epoch and (is_written_later or last.taken > epoch)


class Survey(msgspec.Struct, frozen=True):
    """The backups in a target, as one recovery key sees them."""

    streams: list[Stream]
    """The one that reaches furthest is first."""
    rejected: dict[str, str]
    """Why each other file that is named like a backup cannot be used, by path."""
    predecessors: dict[str, dict[str, int]]
    """The streams that each directory claims to follow, whether or not the key opens it. This is not authentic."""
    last_numbers: dict[str, int]
    """The highest number of any file in each directory that is named like a segment."""
    orphans: list[str]
    """The directories that have segments, but no full backup that says whose they are."""

    def find_followers(self, stream_id: str, last_number: int = 0) -> list[str]:
        """Return the directories of hosts that took over from a stream at this segment or later."""
        return [name for name, known in self.predecessors.items() if known.get(stream_id, -1) >= last_number]

    def find_unreadable_successors(self, stream: Stream) -> list[str]:
        """Return the directories that the key does not open, and that may have later changes than this stream."""
        reached = 0 if stream.last_segment is None else stream.last_segment.link.number
        known = stream.backups[0].opened.description.predecessors
        resumed = [name for name, number in known.items() if self.last_numbers.get(name, 0) > number]
        return sorted({*self.find_followers(stream.id, reached), *resumed} - {opened.id for opened in self.streams})


def survey_target(source: ReplayOptions, identity: age.Identity) -> Survey:
    """Read the header of every backup in a target, or of one file; raises OperatorError, OSError, PeerUnavailable."""
    is_file = source.s3 is None and Path(source.target).is_file()
    root = str(Path(source.target).resolve().parent) if is_file else source.target
    open_directory = cache(partial(open_target, root, source.s3, max_s3_attempts=MAX_S3_ATTEMPTS))
    files = [("", Path(source.target).resolve().name)] if is_file else _list_files(open_directory)
    found: dict[tuple[str, str, int], list[FoundBackup]] = {}
    rejected = {}
    predecessors: dict[str, dict[str, int]] = {}
    for stream_id, name in show_progress(files, "found {} backups".format):
        directory = open_directory(stream_id)
        header = directory.read(name, age.MAX_HEADER_BYTES) or b""
        if stream_id and (claimed := encrypted_file.read_claimed_predecessors(header)) is not None:
            predecessors.setdefault(stream_id, {}).update(claimed)
        try:
            opened = encrypted_file.open_header(header, identity)
        except Refusal as refusal:
            rejected[f"{stream_id}/{name}".lstrip("/")] = str(refusal)
            continue
        start = opened.description.start
        own_stream = "" if start is None or is_file else derive_stream_id(start.stream_key)
        job_epoch = 0 if own_stream else opened.description.checkpoint.epoch
        found.setdefault((own_stream, opened.description.domain, job_epoch), []).append(
            FoundBackup(directory, stream_id, name, opened)
        )
    streams = [
        _read_stream(open_directory(stream_id), stream_id, backups) for (stream_id, *_), backups in found.items()
    ]
    streams.sort(key=lambda stream: stream.rank, reverse=True)
    last_numbers = {stream.id: stream.last_number for stream in streams}
    orphans = []
    children = [] if is_file else filter(_STREAM_ID_PATTERN.fullmatch, open_directory("").list_children())
    for stream_id in sorted(set(children) - last_numbers.keys()):
        numbers = map(parse_segment_number, open_directory(stream_id).list_names(""))
        last_number = max(filter(None, numbers), default=0)
        if stream_id in predecessors:
            last_numbers[stream_id] = last_number
        elif last_number:
            orphans.append(stream_id)
    return Survey(streams, rejected, predecessors, last_numbers, orphans)


def _list_files(open_directory: Callable[[str], BackupTarget]) -> Iterator[tuple[str, str]]:
    for child in sorted(open_directory("").list_children()):
        if child.endswith(full_files.CIPHERTEXT_SUFFIX):
            yield "", child
        elif _STREAM_ID_PATTERN.fullmatch(child):
            names = open_directory(child).list_names(full_files.NAME_PREFIX)
            yield from ((child, name) for name in sorted(names) if full_files.NAME_PATTERN.fullmatch(name))


def _read_stream(directory: BackupTarget, stream_id: str, backups: list[FoundBackup]) -> Stream:
    # The names in the descriptions are authentic, so renaming files cannot make an old backup the newest.
    backups.sort(key=lambda backup: backup.opened.description.name, reverse=True)
    start = backups[0].opened.description.start
    if start is None or not stream_id:
        return Stream("", backups, None, is_continued=False)
    store = SegmentStore(directory, start.stream_key)
    try:
        numbers = store.list_numbers(0)
        notice = read_latest_notice(directory, derive_notice_key(start.stream_key))
        is_continued = notice is not None and notice.end is not None
        return Stream(stream_id, backups, store.read_newest(numbers), is_continued, max(numbers, default=0))
    except FileNotFoundError:  # the backup was moved out of its directory
        return Stream(stream_id, backups, None, is_continued=False)
