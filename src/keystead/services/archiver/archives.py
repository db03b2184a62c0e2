"""Audit archives: one directory per audit trail, containing its audit files (``spec/audit-archive.md``)."""

import errno
import gzip
import os
import re
import zlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.core.ports import Disk
from keystead.errors import PeerUnavailable, TrailBroken
from keystead.primitives import presence

_TRAIL_NAME_PATTERN: Final = re.compile(r"([0-9a-f]{32})(?:-([1-9][0-9]{0,8}))?")
_AUDIT_FILE_NAME_PATTERN: Final = re.compile(r"([0-9]{1,16})\.log(\.gz)?")
_MAX_IMPLIED_TRAILS: Final = 1000
"""A planted directory with a huge number must not exhaust a reader's memory."""
_GZIP_SUFFIX: Final = ".gz"
_GZIP_WINDOW_BITS: Final = 16 + zlib.MAX_WBITS
_MAX_DECOMPRESSED_BYTES: Final = 64 * 1024 * 1024
"""Several times the largest audit file. Whoever can write to an archive must not exhaust a reader's memory."""


class Archive(ABC):
    """Stores audit files, which the methods call *parts*. All methods block, and raise OSError or PeerUnavailable."""

    name: str
    """The directory or URL, as in the configuration."""
    _suffixes: tuple[str, str] = ("", _GZIP_SUFFIX)
    """The form that was read last comes first, which saves a request for most files."""
    _lists_in_order = False

    @abstractmethod
    def list_trails(self) -> list[str]:
        """Return the names of all audit trails. Each module's trails are in the order in which they began."""

    def list_audit_file_numbers(self, trail: str, first: int = 0) -> list[int]:
        """Return the numbers of a trail's audit files in ascending order, starting at ``first``."""
        return parse_audit_file_numbers(self._iter_names(trail, first), first)

    def find_first_number(self, trail: str) -> int:
        """Return the number of a trail's oldest audit file; 0 if it has none."""
        if self.has_audit_file(trail, 1):
            return 1
        matches = map(_AUDIT_FILE_NAME_PATTERN.fullmatch, self._iter_names(trail, 0))
        numbers = (int(match[1]) for match in matches if match)
        return next(numbers, 0) if self._lists_in_order else min(numbers, default=0)

    def has_audit_file(self, trail: str, part: int) -> bool:
        """Return whether the archive has file number ``part`` of this audit trail."""
        return any(self._has_file(trail, format_audit_file_name(part) + suffix) for suffix in self._suffixes)

    def is_compressed(self) -> bool | None:
        """Return whether the first listed file of any trail is compressed; None if the archive has no files."""
        suffixes = []
        for trail in self.list_trails():
            with suppress(PermissionError, StopIteration):  # the trail is another host's, or empty
                matches = map(_AUDIT_FILE_NAME_PATTERN.fullmatch, self._iter_names(trail, 0))
                suffixes.append(next(filter(None, matches))[2])
        return any(suffixes) if suffixes else None

    def read(self, trail: str, part: int, size: int = -1) -> bytes:
        """Return an audit file without compression, or at most its first ``size`` bytes."""
        name = format_audit_file_name(part)
        suffix, other = self._suffixes
        try:
            content = self._read_file(trail, name + suffix, size)
        except FileNotFoundError, PeerUnavailable:
            content = self._read_file(trail, name + other, size)
            suffix, other = self._suffixes = other, suffix
        return decompress(content, size) if suffix else content

    def store(self, trail: str, part: int, content: bytes, *, compress: bool = False) -> None:
        """Store an audit file durably. Raises TrailBroken if file number ``part`` exists with different content."""
        name = format_audit_file_name(part)
        if compress:
            name, other_name, stored = name + _GZIP_SUFFIX, name, gzip.compress(content, mtime=0)
        else:
            other_name, stored = name + _GZIP_SUFFIX, content
        if self._has_file(trail, other_name) or not self._create_file(trail, name, stored):
            require_identical_audit_files(self.read(trail, part), content, trail, part)

    @abstractmethod
    def _iter_names(self, trail: str, first: int) -> Iterator[str]:
        """Yield the names in a trail's directory. May omit those of audit files before ``first``."""

    @abstractmethod
    def _has_file(self, trail: str, name: str) -> bool: ...

    @abstractmethod
    def _read_file(self, trail: str, name: str, size: int) -> bytes: ...

    @abstractmethod
    def _create_file(self, trail: str, name: str, content: bytes) -> bool:
        """Create a file; return False instead if its name is taken."""


def decompress(content: bytes, size: int) -> bytes:
    """Decompress a file, or its first ``size`` bytes. A damaged file is returned as it is, for readers to report."""
    decompressor = zlib.decompressobj(_GZIP_WINDOW_BITS)
    try:
        plain = decompressor.decompress(content, size if size > 0 else _MAX_DECOMPRESSED_BYTES)
    except zlib.error:
        return content
    is_whole = decompressor.eof and not decompressor.unused_data
    return plain if is_whole or size > 0 else content


class DirectoryArchive(Archive):
    """An archive in a directory, such as another disk or a network file system."""

    def __init__(
        self, directory: Path, disk: Callable[[Path], Disk], find_missing_volume: Callable[[Path], Path | None]
    ) -> None:
        """``disk`` returns a durable writer for a directory, and ``find_missing_volume`` its unused mount point."""
        self._find_missing_volume = find_missing_volume
        self.name = str(directory)
        self._directory = directory
        self._disk = disk

    def list_trails(self) -> list[str]:
        """Return the names of all audit trails."""
        self._require_mounted()
        return filter_valid_trail_names(path.name for path in self._directory.iterdir())

    def _iter_names(self, trail: str, _first: int) -> Iterator[str]:
        with os.scandir(self._directory / trail) as entries:
            yield from (entry.name for entry in entries)

    def _has_file(self, trail: str, name: str) -> bool:
        self._require_mounted()
        return presence.exists(self._directory / trail / name)

    def _read_file(self, trail: str, name: str, size: int) -> bytes:
        with (self._directory / trail / name).open("rb") as file:
            return file.read(size)

    def _create_file(self, trail: str, name: str, content: bytes) -> bool:
        if self._has_file(trail, name):
            return False
        self._disk(self._directory / trail).write(name, content)
        return True

    def _require_mounted(self) -> None:
        """Raise FileNotFoundError while the archive's disk is not mounted. Files below its mount point would vanish."""
        if (point := self._find_missing_volume(self._directory)) is not None:
            raise FileNotFoundError(errno.ENOENT, "the volume that /etc/fstab lists is not mounted", str(point))
        if not presence.is_dir(self._directory):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), self.name)


def format_audit_file_name(part: int) -> str:
    """Return the name of an audit file. Names sort in the same order as numbers."""
    return f"{part:010}.log"


def filter_valid_trail_names(names: Iterable[str]) -> list[str]:
    """Return the directory names that are valid names of audit trails, sorted by module and then oldest first."""
    parsed = [(match[1], int(match[2] or 1), match[0]) for match in map(_TRAIL_NAME_PATTERN.fullmatch, names) if match]
    return [name for _, _, name in sorted(parsed)]


def list_expected_trail_names(trails: Iterable[str]) -> list[str]:
    """Return these valid names in order, with those that the archiver must have used before them."""
    expected: set[str] = set()
    for trail in trails:
        writer, _, suffix = trail.partition("-")
        earlier = range(2, int(suffix or 1))[-_MAX_IMPLIED_TRAILS:]
        expected.update([writer, trail], (f"{writer}-{number}" for number in earlier))
    return filter_valid_trail_names(expected)


def parse_audit_file_numbers(names: Iterable[str], first: int) -> list[int]:
    """Return the sorted file numbers from a list of audit file names, leaving out numbers below ``first``."""
    numbers = (int(match[1]) for match in map(_AUDIT_FILE_NAME_PATTERN.fullmatch, names) if match)
    return sorted(number for number in numbers if number >= first)


def choose_next_trail_name(module: bytes, trails: Iterable[str]) -> str:
    """Return the name for a module's next audit trail, given the names of all existing trails."""
    taken = [name for name in filter_valid_trail_names(trails) if name.startswith(module.hex())]
    if not taken:
        return module.hex()
    return f"{module.hex()}-{int(taken[-1].partition('-')[2] or 1) + 1}"


def require_identical_audit_files(existing: bytes, content: bytes, trail: str, part: int) -> None:
    """Raise TrailBroken unless the archived file is identical to the one being stored."""
    if existing != content:
        raise TrailBroken(
            f"audit file {part} of the trail {trail} was not archived: "
            "the archive already has a file with that number and different content"
        )
