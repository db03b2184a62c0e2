"""Audit archives: one directory per audit trail, containing its audit files (``spec/audit-archive.md``)."""

import errno
import os
import re
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final, Protocol

from keystead.core.ports import Disk
from keystead.errors import TrailBroken

_TRAIL_NAME_PATTERN: Final = re.compile(r"([0-9a-f]{32})(?:-([1-9][0-9]{0,8}))?")
_AUDIT_FILE_NAME_PATTERN: Final = re.compile(r"([0-9]{1,16})\.log")


class Archive(Protocol):
    """Stores audit files, which the methods call *parts*. All methods block, and raise OSError or PeerUnavailable."""

    name: str
    """The directory or URL, as in the configuration."""

    def list_trails(self) -> list[str]:
        """Return the names of all audit trails. Each module's trails are in the order in which they began."""

    def list_audit_file_numbers(self, trail: str, first: int = 0) -> list[int]:
        """Return the numbers of a trail's audit files in ascending order, starting at ``first``."""

    def has_audit_file(self, trail: str, part: int) -> bool:
        """Return whether the archive has file number ``part`` of this audit trail."""

    def read(self, trail: str, part: int, size: int = -1) -> bytes:
        """Return an audit file, or only its first ``size`` bytes."""

    def store(self, trail: str, part: int, content: bytes) -> None:
        """Store an audit file durably. Raises TrailBroken if file number ``part`` exists with different content."""


class DirectoryArchive:
    """An archive in a directory, such as another disk or a network file system."""

    def __init__(self, directory: Path, disk: Callable[[Path], Disk]) -> None:
        """``disk`` returns a durable writer for a directory."""
        self.name = str(directory)
        self._directory = directory
        self._disk = disk

    def list_trails(self) -> list[str]:
        """Return the names of all audit trails."""
        return filter_valid_trail_names(path.name for path in self._directory.iterdir())

    def list_audit_file_numbers(self, trail: str, first: int = 0) -> list[int]:
        """Return the numbers of a trail's audit files in ascending order, starting at ``first``."""
        return parse_audit_file_numbers((path.name for path in (self._directory / trail).iterdir()), first)

    def has_audit_file(self, trail: str, part: int) -> bool:
        """Return whether the archive has file number ``part`` of this audit trail."""
        self._require_mounted()
        return (self._directory / trail / format_audit_file_name(part)).exists()

    def read(self, trail: str, part: int, size: int = -1) -> bytes:
        """Return an audit file, or only its first ``size`` bytes."""
        with (self._directory / trail / format_audit_file_name(part)).open("rb") as file:
            return file.read(size)

    def store(self, trail: str, part: int, content: bytes) -> None:
        """Store an audit file durably. Raises TrailBroken if file number ``part`` exists with different content."""
        self._require_mounted()
        disk = self._disk(self._directory / trail)
        existing = disk.read(format_audit_file_name(part))
        if existing is None:
            disk.write(format_audit_file_name(part), content)
        else:
            require_identical_audit_files(existing, content, trail, part)

    def _require_mounted(self) -> None:
        """Raise FileNotFoundError if the archive's directory is missing, as it is while its disk is not mounted."""
        if not self._directory.is_dir():
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), self.name)


def format_audit_file_name(part: int) -> str:
    """Return the name of an audit file. Names sort in the same order as numbers."""
    return f"{part:010}.log"


def filter_valid_trail_names(names: Iterable[str]) -> list[str]:
    """Return the directory names that are valid names of audit trails, sorted by module and then oldest first."""
    parsed = [(match[1], int(match[2] or 1), match[0]) for match in map(_TRAIL_NAME_PATTERN.fullmatch, names) if match]
    return [name for _, _, name in sorted(parsed)]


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
