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
from typing import IO

from keystead.errors import ForbiddenError
from keystead.host.access_lists import copy_access_list
from keystead.host.safe_paths import EXCLUSIVE_CREATE_FLAGS, resolve_safely
from keystead.host.system import HostDisk


@contextmanager
def open_directory(directory: Path) -> Iterator[int]:
    """Yield a directory's descriptor; raises ForbiddenError for a link that another user could have planted."""
    resolved = resolve_safely(directory)
    with ExitStack() as stack:
        descriptor = stack.enter_context(_open_without_following(resolved.real))
        for name in resolved.remaining_names:
            descriptor = stack.enter_context(_open_without_following(name, descriptor))
        yield descriptor


@contextmanager
def open_or_create_directory(name: Path | str, parent: int | None = None) -> Iterator[int]:
    """Yield the descriptor of a directory, optionally inside an open one, and create it if necessary.

    Raises ForbiddenError if it is a symbolic link.
    """
    with suppress(FileExistsError):
        os.mkdir(name, 0o700, dir_fd=parent)
    with _open_without_following(name, parent) as descriptor:
        yield descriptor


@contextmanager
def _open_without_following(name: Path | str, parent: int | None = None) -> Iterator[int]:
    try:
        descriptor = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
    except NotADirectoryError:
        raise ForbiddenError(
            f"{name} is a symbolic link or a file, not a directory",
            "use a real directory; symbolic links are not followed",
        ) from None
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def move_file_into_directory(directory: int, source: Path, name: str) -> None:
    """Move one of this user's files into an open directory, even across file systems; raises OSError."""
    try:
        os.rename(source, name, dst_dir_fd=directory)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        _copy_into_directory(directory, source, name)
        HostDisk(source.parent).remove(source.name)


def write_owner_only_file(directory: int, name: str, content: bytes) -> None:
    """Replace a file in an open directory, atomically and durably. Only the directory's owner can read it."""
    owner = os.fstat(directory)
    with _replace_file(directory, name) as file:
        if owner.st_uid != os.geteuid():
            os.fchown(file.fileno(), owner.st_uid, owner.st_gid)
        file.write(content)
    os.fsync(directory)


def remove_files(directory: int, names: Iterable[str]) -> None:
    """Durably remove these files from an open directory, ignoring missing ones."""
    for name in names:
        with suppress(FileNotFoundError):
            os.unlink(name, dir_fd=directory)
    os.fsync(directory)


def _copy_into_directory(directory: int, source: Path, name: str) -> None:
    """Copy a file with its owner and permissions, completely or not at all."""
    status = source.stat()
    with source.open("rb") as reading, _replace_file(directory, name) as writing:
        shutil.copyfileobj(reading, writing)
        # A private file needs none of these calls, and may be a backup for a share that refuses them.
        if (status.st_uid, stat.S_IMODE(status.st_mode)) != (os.geteuid(), 0o600):
            os.fchown(writing.fileno(), status.st_uid, status.st_gid)
            copy_access_list(reading.fileno(), writing.fileno())
            os.fchmod(writing.fileno(), stat.S_IMODE(status.st_mode))


@contextmanager
def _replace_file(directory: int, name: str) -> Iterator[IO[bytes]]:
    """Yield a private temporary file, which gets the name if the block succeeds, and is removed otherwise."""
    temporary_name = f".keystead-{name}.new"
    with suppress(FileNotFoundError):
        os.unlink(temporary_name, dir_fd=directory)  # left by a killed process
    descriptor = os.open(temporary_name, EXCLUSIVE_CREATE_FLAGS, 0o600, dir_fd=directory)
    try:
        with os.fdopen(descriptor, "wb") as file:
            yield file
            file.flush()
            os.fsync(descriptor)
        os.rename(temporary_name, name, src_dir_fd=directory, dst_dir_fd=directory)
    except BaseException:
        with suppress(OSError):  # the first error is the one to report
            os.unlink(temporary_name, dir_fd=directory)
        raise
