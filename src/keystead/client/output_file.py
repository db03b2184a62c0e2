"""Writes a file that appears under its name only when it is complete and durable."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Final

from keystead.errors import ForbiddenError, OperatorError
from keystead.host.system import fsync_directory
from keystead.primitives.randomness import SystemRandomness

_FILE_MODE: Final = 0o600
_TEMPORARY_NAME_BYTES: Final = 8


def require_unused_path(path: Path, advice: str) -> None:
    """Raise ForbiddenError if the path exists, even as a broken link."""
    if os.path.lexists(path):
        raise ForbiddenError(f"{path} already exists", advice)


@contextmanager
def create_output_file(path: Path, *, overwrite: bool, advice: str) -> Iterator[BinaryIO]:
    """Yield a temporary file that only this user can read, and move it to ``path`` if the ``with`` block succeeds.

    If the block fails, nothing remains and an existing file is unchanged. Raises OperatorError. If ``path`` exists and
    ``overwrite`` is false, the error shows ``advice`` to the user as its hint.
    """
    if not overwrite:
        require_unused_path(path, advice)
    elif path.exists() and not path.is_file():
        raise ForbiddenError(f"{path} is not a regular file", "name a file to write")
    temporary = path.with_name(f".keystead-{SystemRandomness().generate_bytes(_TEMPORARY_NAME_BYTES).hex()}.tmp")
    try:
        with open(_open_temporary_file(temporary), "wb") as file:
            yield file
            file.flush()
            os.fsync(file.fileno())
            if not temporary.exists():
                # Python calls linkat(2), which follows the /proc link, only if it gets a directory descriptor. The
                # descriptor itself is ignored, because the path is absolute.
                os.link(f"/proc/self/fd/{file.fileno()}", temporary, src_dir_fd=file.fileno())
        if not overwrite:
            # Fails if the file has appeared meanwhile. Unlike a hard link, this works on every file system.
            path.touch(_FILE_MODE, exist_ok=False)
        temporary.replace(path)
        fsync_directory(path.parent)
    except FileExistsError:
        raise ForbiddenError(f"{path} already exists", advice) from None
    except OSError as error:
        raise OperatorError(
            f"cannot write {path}: {error.strerror}", "check the directory, its permissions and the free space"
        ) from None
    finally:
        if os.path.lexists(temporary):
            temporary.unlink()


def _open_temporary_file(temporary: Path) -> int:
    """Open an unnamed file (``O_TMPFILE``), which vanishes even if this process is killed.

    If the file system does not support that, create the file ``temporary`` instead.
    """
    try:
        return os.open(temporary.parent, os.O_TMPFILE | os.O_WRONLY, _FILE_MODE)
    except OSError:  # NFS and FAT do not support such files
        return os.open(temporary, os.O_CREAT | os.O_EXCL | os.O_WRONLY, _FILE_MODE)
