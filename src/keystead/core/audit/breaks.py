"""Notices *breaks*: audit files that were removed, truncated or replaced (``spec/audit-trail.md``, section 6)."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final, Literal, NamedTuple, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead.core.audit import blocks
from keystead.core.audit.reading import HEADER_READ_BYTES, read_header
from keystead.core.ports import AppendOnlyLog, Disk
from keystead.errors import FormatError

EXTENT_FILE_SUFFIX: Final = ".extent.json"
ACKNOWLEDGED_FILE_SUFFIX: Final = ".acknowledged.json"
RESTORE_TIME_FILE: Final = "restored-at"
"""In a module's directory: when it was restored from a backup, which has no audit trail."""
_MAX_FILES_PER_INSPECTION: Final = 100
"""A month has 43,000 files, and requests wait during an inspection."""

FileRange: TypeAlias = tuple[blocks.NonNegativeInt, blocks.NonNegativeInt]
"""The numbers of a first and a last audit file."""


class Gap(NamedTuple):
    """Missing or damaged files of a local trail or an archive's directory. Without numbers, the whole directory."""

    place: str
    first: int = 0
    last: int = 0


class TrailEnd(msgspec.Struct, frozen=True):
    """The position after the last block of an audit trail."""

    part: blocks.NonNegativeInt = 0
    size: blocks.NonNegativeInt = 0
    uses: blocks.NonNegativeInt = 0
    digest: bytes = blocks.INITIAL_CHAIN_DIGEST
    version: Literal[1, 2] = 1


class Removal(NamedTuple):
    """The last file that the writer has deleted because it was archived."""

    part: blocks.NonNegativeInt = 0
    changed: int = 0
    """When it or an earlier file was last written, in milliseconds since the Unix epoch."""


class TrailExtent(msgspec.Struct, frozen=True):
    """What the writer of an audit trail expects to find in its directory."""

    author: bytes = b""
    first: blocks.NonNegativeInt = 0
    """Number of the oldest file that the writer has neither deleted nor missed."""
    end: TrailEnd = TrailEnd()
    breaks: tuple[FileRange, ...] = ()
    exported: tuple[FileRange, ...] = ()
    """The files that the archiver has fetched intact. Their later loss from this disk excuses no gap in an archive."""
    removed: Removal = Removal()


class AcknowledgedBreaks(msgspec.Struct, frozen=True):
    """The breaks that an operator has acknowledged. Only commands write this file."""

    files: tuple[FileRange, ...] = ()
    lost_digests: tuple[bytes, ...] = ()
    """Blocks that the identity store knows, and that the audit trail has lost."""
    archives: dict[str, tuple[Gap, ...]] = {}
    """The gaps of any writer, by the path or URL of their archive."""


def format_file_name(directory: str, suffix: str) -> str:
    """Return the name of a file that lies beside a trail's directory. Patterns such as ``audit*`` do not match it."""
    return f".{directory}{suffix}"


def read_extent(parent: Disk, directory: str) -> TrailExtent:
    """Return the extent of the trail in a subdirectory of ``parent``; empty if it is unknown. Raises OSError."""
    return _decode(parent.read(format_file_name(directory, EXTENT_FILE_SUFFIX)), TrailExtent)


def has_extent(parent: Disk, directory: str) -> bool:
    """Return whether anything is recorded about the trail in a subdirectory of ``parent``; raises OSError."""
    return parent.read(format_file_name(directory, EXTENT_FILE_SUFFIX)) is not None


def create_empty_extent(parent: Disk, directory: str) -> None:
    """Unless a trail has an extent, record that it has no files, which tells it from a deleted one; raises OSError."""
    if not has_extent(parent, directory):
        parent.write(format_file_name(directory, EXTENT_FILE_SUFFIX), b"{}")


def read_acknowledged_breaks(parent: Disk, directory: str) -> AcknowledgedBreaks:
    """Return the acknowledged breaks of the trail in a subdirectory of ``parent``; raises OSError."""
    return _decode(parent.read(format_file_name(directory, ACKNOWLEDGED_FILE_SUFFIX)), AcknowledgedBreaks)


def read_restore_time(parent: Disk, now: int) -> int:
    """Return when a module was last restored; 0 if never, and ``now`` if the record is damaged. Raises OSError."""
    content = parent.read(RESTORE_TIME_FILE)
    if content is None:
        return 0
    return min(int(content), now) if content.isdigit() else now


def _decode[Document: (TrailExtent, AcknowledgedBreaks)](content: bytes | None, kind: type[Document]) -> Document:
    try:
        return msgspec.json.decode(content or b"{}", type=kind)
    except ValueError:
        return kind()


def merge_ranges(ranges: Iterable[FileRange]) -> tuple[FileRange, ...]:
    """Return the same files as the fewest ranges, in ascending order."""
    merged: list[FileRange] = []
    for first, last in sorted(ranges):
        if merged and first <= merged[-1][1] + 1:
            merged[-1] = (merged[-1][0], max(merged[-1][1], last))
        elif first <= last:
            merged.append((first, last))
    return tuple(merged)


def is_covered(first: int, last: int, merged: Sequence[FileRange]) -> bool:
    """Return whether one of the ranges has all files from ``first`` to ``last``."""
    return any(low <= first and last <= high for low, high in merged)


class BreakDetector:
    """Compares an audit trail with its extent, for the trail's writer. Methods that read raise OSError."""

    def __init__(self, log: AppendOnlyLog, author: bytes) -> None:
        """Call ``load`` next."""
        self._log = log
        self.directory_name: Final = log.name
        self.extent = self._saved = TrailExtent(author)
        self._acknowledged: Sequence[FileRange] = ()
        self._next_inspected = 0

    @property
    def unacknowledged_count(self) -> int:
        """The number of breaks that an operator has yet to acknowledge."""
        return sum(not is_covered(first, last, self._acknowledged) for first, last in self.extent.breaks)

    def is_broken(self, part: int) -> bool:
        """Return whether the writer or an operator has found this file missing or damaged."""
        return is_covered(part, part, (*self.extent.breaks, *self._acknowledged))

    def load(self) -> None:
        """Read what commands and other writers have stored."""
        self._acknowledged = read_acknowledged_breaks(self._log.parent, self._log.name).files
        self._saved = read_extent(self._log.parent, self._log.name)
        if self._saved.author == self.extent.author:
            # A full disk may have kept this process from saving what it knows.
            first = max(self._saved.first, self.extent.first)
            earlier, end = sorted((self.extent.end, self._saved.end), key=lambda end: (end.part, end.size))
            removed = max(self._saved.removed, self.extent.removed)
            self.extent = replace(self.extent, first=first, end=end, removed=removed)
            self._add_exported(*self._saved.exported)
            self.add_breaks(*self._saved.breaks)
            self._inspect_position(earlier)  # another process may have continued a truncated file

    def save(self) -> None:
        """Store the extent if it has changed. After a failure, the next call tries again."""
        if self.extent != self._saved and self.extent.end.part:
            name = format_file_name(self._log.name, EXTENT_FILE_SUFFIX)
            with suppress(OSError):
                self._log.parent.write(name, msgspec.json.encode(self.extent))
                self._saved = self.extent

    def set_first(self, first: int) -> None:
        """Expect no files before this one."""
        self.extent = replace(self.extent, first=max(first, self.extent.first))

    def record_removal(self, part: int, changed: int) -> None:
        """Expect neither this file, which was last written at the time ``changed``, nor an earlier one."""
        self.set_first(part + 1)
        self.extent = replace(self.extent, removed=Removal(part, max(changed, self.extent.removed.changed)))

    def set_end(self, end: TrailEnd) -> None:
        """Expect the audit trail to reach this position."""
        self.extent = replace(self.extent, first=self.extent.first or end.part, end=end)

    def add_breaks(self, *ranges: FileRange) -> None:
        """Remember that these files are missing or damaged."""
        self.extent = replace(self.extent, breaks=merge_ranges((*self.extent.breaks, *ranges)))
        if self.extent.breaks != self._saved.breaks:
            self.save()

    def record_export(self, part: int) -> None:
        """Remember that the archiver has fetched a finished file, unless it is damaged."""
        if not self.is_broken(part) and self._has_last_block(part):
            self._add_exported((part, part))

    def _add_exported(self, *ranges: FileRange) -> None:
        self.extent = replace(self.extent, exported=merge_ranges((*self.extent.exported, *ranges)))

    def inspect_ends(self) -> None:
        """Look for a break at the beginning and at the end of the audit trail."""
        end, newest = self.extent.end, self._log.get_newest_file_number()
        oldest = self._log.get_disk_usage().oldest if newest else end.part + 1
        if end.part and newest <= end.part + 1:  # otherwise Keystead 0.6 has written, and deleted archived files
            self.add_breaks((self.extent.first, oldest - 1))
        self.set_first(oldest)
        self._inspect_position(end)

    def _inspect_position(self, end: TrailEnd) -> None:
        is_kept = 0 < self.extent.first <= end.part
        if is_kept and self._read(end.part, end.size - blocks.DIGEST_BYTES, blocks.DIGEST_BYTES) != end.digest:
            first_missing = max(self._log.get_newest_file_number() + 1, self.extent.first)
            self.add_breaks((min(first_missing, end.part), end.part))

    def inspect_finished_files(self) -> None:
        """Look for a break in some finished files. Each call goes further back, until it starts over."""
        first = self.extent.first
        start = self._next_inspected if self._next_inspected >= first else self.extent.end.part - 1
        self._next_inspected = max(start - _MAX_FILES_PER_INSPECTION, first - 1)
        for part in range(start, self._next_inspected, -1):
            self.inspect_file(part)

    def inspect_file(self, part: int) -> None:
        """Look for a break in one finished file."""
        if not self.is_broken(part) and not self._has_last_block(part):
            self.add_breaks((part, part))

    def _has_last_block(self, part: int) -> bool:
        digest = None if self.is_broken(part + 1) else self.read_previous_digest(part + 1)
        if digest is None:
            return self.read_previous_digest(part) is not None
        # After a crash, other data follows the last block.
        return self._read(part, -blocks.DIGEST_BYTES) == digest or digest in self._read(part)

    def read_previous_digest(self, part: int) -> bytes | None:
        """Return the digest of the block that precedes a file; None if the file has no header."""
        try:
            return read_header(self._read(part, 0, HEADER_READ_BYTES)).previous
        except FormatError:
            return None

    def _read(self, part: int, start: int = 0, size: int = -1) -> bytes:
        try:
            return self._log.read(part, start, size)
        except FileNotFoundError, PermissionError:
            return b""
