"""Writes every file that a command outputs. It appears under its name only when it is complete and durable."""

import errno
import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

from keystead.errors import ForbiddenError, OperatorError
from keystead.host.stop_signals import exit_on_signals, postpone_signals
from keystead.host.syncing import sync_descriptor, sync_path
from keystead.primitives import presence
from keystead.primitives.randomness import SystemRandomness

BINARY_FLAG: Final[int] = getattr(os, "O_BINARY", 0)
"""Without it, Windows changes line ends, and stops reading at the byte 0x1A."""
PRIVATE_FILE_MODE: Final = 0o600
PUBLIC_FILE_MODE: Final = 0o644
_PRIVATE_DIRECTORY_MODE: Final = 0o700
_OPEN_FILES_DIRECTORY: Final = Path("/proc/self/fd")
TEMPORARY_NAME: Final = ".keystead-{}.tmp"
"""A killed command leaves such a file on a file system that has no unnamed files."""
_TEMPORARY_NAME_BYTES: Final = 8
_TEMPORARY_NAME_PATTERN: Final = re.compile(r"(?:^|[/\\])\.keystead-[0-9a-f]{16}\.tmp\Z")
_ATTRIBUTES_NOT_KEPT: Final = ("system.", "security.capability", "security.evm", "security.ima")
"""Access lists would override the mode that the caller asks for, and the others vouch for the old content."""


def require_unused_path(path: Path, advice: str) -> None:
    """Raise ForbiddenError if the path exists, even as a broken link."""
    if os.path.lexists(path):
        raise ForbiddenError(f"{path} already exists", advice)


@contextmanager
def create_output_file(
    path: Path, *, overwrite: bool, advice: str, mode: int = PRIVATE_FILE_MODE, directory: int | None = None
) -> Iterator[BinaryIO]:
    """Yield a temporary file with the permissions ``mode``, and move it to ``path`` if the ``with`` block succeeds.

    On Windows, the file has the permissions of its directory instead. On Linux, ``directory`` may be the descriptor of
    the parent of ``path``. The file then goes there, even if another user replaces a part of the path with a link.

    If the block fails or a signal stops it, nothing remains and an existing file is unchanged. A replaced file keeps
    its extended attributes, and one that changes meanwhile is not replaced. Raises OperatorError. If ``path`` exists
    and ``overwrite`` is false, the error shows ``advice`` to the user as its hint.
    """
    if not overwrite:
        require_unused_path(path, advice)
    elif presence.exists(path) and not presence.is_file(path):
        raise ForbiddenError(f"{path} is not a regular file", "name a file to write")
    place = path if directory is None else _OPEN_FILES_DIRECTORY / str(directory) / path.name
    try:
        replaced = place.stat() if overwrite and presence.exists(place) else None
        with exit_on_signals(), _reserve_temporary_name(place) as temporary:
            with open(_open_temporary_file(temporary, mode), "wb") as file:
                if replaced is not None:
                    _copy_extended_attributes(place, file.fileno())
                yield file
                file.flush()
                sync_descriptor(file.fileno())
                if not presence.exists(temporary):
                    # Python calls linkat(2), which follows the /proc link, only if it gets a directory descriptor. The
                    # descriptor itself is ignored, because the path is absolute.
                    os.link(_OPEN_FILES_DIRECTORY / str(file.fileno()), temporary, src_dir_fd=file.fileno())
            if replaced is not None:
                require_unchanged(str(path), replaced, place.stat())
            _move_into_place(temporary, place, overwrite=overwrite)
    except FileExistsError:
        raise ForbiddenError(f"{path} already exists", advice) from None
    except OSError as error:
        raise OperatorError(f"cannot write {path}: {error.strerror}", advise_on_write_error(error, path)) from None


def advise_on_write_error(error: OSError, path: Path | str) -> str:
    """Say what to do about a file that cannot be written."""
    if error.errno in {errno.ENOSPC, errno.EDQUOT}:
        return f"free some space in {Path(path).parent}"
    if error.errno in {errno.ENAMETOOLONG, errno.EILSEQ}:
        return "the file system does not take this name, so choose a shorter or simpler one"
    if error.errno in {errno.EEXIST, errno.ENOTDIR}:
        return "a file has the name of a directory on that path, so move it away"
    return "check the directory and its permissions"


def is_temporary_name(path: str) -> bool:
    """Return whether a file is named like an output that is not complete yet."""
    return _TEMPORARY_NAME_PATTERN.search(path) is not None


def create_output_directory(path: Path) -> None:
    """Durably create a directory and its parents for this user alone, unless they exist; raises OSError."""
    if not presence.is_dir(path) and path != path.parent:
        create_output_directory(path.parent)
        path.mkdir(_PRIVATE_DIRECTORY_MODE, exist_ok=True)
        _sync_parent(path)


def require_unchanged(name: str, before: os.stat_result, now: os.stat_result) -> None:
    """Raise ForbiddenError if a file was written or replaced between two looks at it."""
    if _get_version(before) != _get_version(now):
        raise ForbiddenError(
            f"another program has changed {name} meanwhile, and it stays as it is",
            "discard any output, and repeat the command when that program has finished",
        )


def _get_version(status: os.stat_result) -> tuple[int, ...]:
    # Programs such as rsync set the time of modification back, but none can set that of the last change.
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


@contextmanager
def _reserve_temporary_name(path: Path) -> Iterator[Path]:
    temporary = path.with_name(TEMPORARY_NAME.format(SystemRandomness().generate_bytes(_TEMPORARY_NAME_BYTES).hex()))
    try:
        yield temporary
    finally:
        with postpone_signals():
            if os.path.lexists(temporary):
                temporary.unlink()


def _move_into_place(temporary: Path, path: Path, *, overwrite: bool) -> None:
    with postpone_signals():
        if overwrite:
            temporary.replace(path)
        else:
            _take_unused_name(temporary, path)
        _sync_parent(path)


def _sync_parent(path: Path) -> None:
    if sys.platform != "win32":  # Windows cannot open a directory like a file
        sync_path(path.parent)


def _take_unused_name(temporary: Path, path: Path) -> None:
    """Rename a file; raises FileExistsError if ``path`` has appeared meanwhile."""
    try:
        os.link(temporary, path)
    except OSError:
        # FAT and some shares have no hard links. There, a power cut can leave this empty file.
        path.touch(PRIVATE_FILE_MODE, exist_ok=False)
        temporary.replace(path)
    else:
        temporary.unlink()


def _copy_extended_attributes(source: Path, target: int) -> None:
    if sys.platform == "linux":  # elsewhere, Python cannot read them
        present = _read_extended_attributes(target)
        for name, value in _read_extended_attributes(source).items():
            if present.get(name) != value:  # setting an SELinux label needs a permission, even if it stays the same
                os.setxattr(target, name, value)


def _read_extended_attributes(file: Path | int) -> dict[str, bytes]:
    if sys.platform == "linux":
        try:
            names = [name for name in os.listxattr(file) if not name.startswith(_ATTRIBUTES_NOT_KEPT)]
            return {name: os.getxattr(file, name) for name in names}
        except OSError as error:
            if error.errno not in {errno.ENOENT, errno.ENOTSUP}:
                raise
    return {}


def _open_temporary_file(temporary: Path, mode: int) -> int:
    """Open an unnamed file (``O_TMPFILE``), which vanishes even if this process is killed.

    Only Linux has such files, and not on NFS or FAT. Elsewhere, create the file ``temporary`` instead.
    """
    unnamed = getattr(os, "O_TMPFILE", None)
    if unnamed and presence.is_dir(_OPEN_FILES_DIRECTORY):
        with suppress(OSError):
            return os.open(temporary.parent, unnamed | os.O_WRONLY, mode)
    return os.open(temporary, os.O_CREAT | os.O_EXCL | os.O_WRONLY | BINARY_FLAG, mode)
