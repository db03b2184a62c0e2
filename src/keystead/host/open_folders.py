"""File operations in directories that other users own, which root often performs for them.

The owner could replace any part of a path with a symbolic link at any moment. Such a directory is therefore opened
once, and its files are addressed relative to that descriptor.
"""

import errno
import os
import shutil
import stat
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from keystead.errors import ForbiddenError
from keystead.host.folders import WRITE_NEW, follow
from keystead.host.system import HostDisk


@contextmanager
def reached(folder: Path) -> Iterator[int]:
    """Yield a directory's descriptor; raises ForbiddenError for a link that another user could have planted."""
    way = follow(folder)
    with ExitStack() as stack:
        descriptor = stack.enter_context(_opened(way.real))
        for name in way.rest:
            descriptor = stack.enter_context(_opened(name, descriptor))
        yield descriptor


@contextmanager
def made(name: Path | str, within: int | None = None) -> Iterator[int]:
    """Yield the descriptor of a directory, optionally inside an open one, and create it if necessary.

    Raises ForbiddenError if it is a symbolic link.
    """
    with suppress(FileExistsError):
        os.mkdir(name, 0o700, dir_fd=within)
    with _opened(name, within) as descriptor:
        yield descriptor


@contextmanager
def _opened(name: Path | str, within: int | None = None) -> Iterator[int]:
    try:
        descriptor = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=within)
    except NotADirectoryError:
        raise ForbiddenError(f"{name} is a link or a file, not a directory", "give the directory itself") from None
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def move_into(folder: int, source: Path, name: str) -> None:
    """Move one of this user's files into an open directory, even across file systems, replacing any existing file."""
    try:
        os.rename(source, name, dst_dir_fd=folder)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        _copy_into(folder, source, name)
        HostDisk(source.parent).remove(source.name)


def write_for_owner(folder: int, name: str, content: bytes) -> None:
    """Replace a file in an open directory, atomically and durably. Only the directory's owner can read it."""
    unfinished, owner = f".keystead-{name}.new", os.fstat(folder)
    with suppress(FileNotFoundError):
        os.unlink(unfinished, dir_fd=folder)
    with os.fdopen(os.open(unfinished, WRITE_NEW, 0o600, dir_fd=folder), "wb") as file:
        if owner.st_uid != os.geteuid():
            os.fchown(file.fileno(), owner.st_uid, owner.st_gid)
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    os.rename(unfinished, name, src_dir_fd=folder, dst_dir_fd=folder)
    os.fsync(folder)


def remove_files(folder: int, names: Iterable[str]) -> None:
    """Durably remove these files from an open directory, ignoring missing ones."""
    for name in names:
        with suppress(FileNotFoundError):
            os.unlink(name, dir_fd=folder)
    os.fsync(folder)


def _copy_into(folder: int, source: Path, name: str) -> None:
    """Copy a file with its owner and mode, completely or not at all."""
    unfinished, found = f".keystead-{name}.new", source.stat()
    with suppress(FileNotFoundError):
        os.unlink(unfinished, dir_fd=folder)
    with source.open("rb") as reading, os.fdopen(os.open(unfinished, WRITE_NEW, 0o600, dir_fd=folder), "wb") as writing:
        shutil.copyfileobj(reading, writing)
        os.fchown(writing.fileno(), found.st_uid, found.st_gid)
        os.fchmod(writing.fileno(), stat.S_IMODE(found.st_mode))
        writing.flush()
        os.fsync(writing.fileno())
    os.rename(unfinished, name, src_dir_fd=folder, dst_dir_fd=folder)
