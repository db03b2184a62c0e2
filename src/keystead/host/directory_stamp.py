"""Tells a user's own data directory from one that came with a repository or an archive.

A stranger's directory names the services that commands send secrets to, and holds keys that the stranger knows. It has
the right owner and can have the right mode, so ``keystead up`` and ``keystead restore`` write a stamp into the lock
file. The stamp contains that file's inode number and a time at which it existed. A copy is created later, and
no archive can choose either.
"""

import os
import shlex
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.errors import ForbiddenError
from keystead.host.birth_time import NS_PER_SECOND, read_birth_time_ns
from keystead.host.data_directory import GIT_IGNORE_FILE
from keystead.host.safe_paths import read_shared_file

_LOCK_FILE: Final = "lock"
_LOCK_FILE_MODE: Final = 0o600
_MAX_WRITE_DELAY_SECONDS: Final = 60
"""Writing the stamp sets the change time, so the stamp can only contain a slightly earlier time."""


def write_stamp(data: Path) -> None:
    """Record that this user has chosen ``data``, so that later commands may use it without ``--data``."""
    if has_valid_stamp(data):
        return
    # A full disk must not keep the services from starting. The directory then has to be named.
    with suppress(OSError):
        descriptor = os.open(data / _LOCK_FILE, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, _LOCK_FILE_MODE)
        with os.fdopen(descriptor, "w") as file:
            status = os.fstat(descriptor)
            file.write(f"{os.geteuid()} {status.st_ino} {int(status.st_ctime)}\n")


def hide_from_git(directory: Path, name: str = "") -> None:
    """Keep ``git add`` from staging a directory of secrets, or only the secret file ``name`` in it.

    An existing ignore file is left as it is.
    """
    with suppress(OSError), (directory / GIT_IGNORE_FILE).open("x") as file:
        file.write(f"/{name}\n" if name else "*\n")


def require_stamp(data: Path) -> None:
    """Raise ForbiddenError if a directory that the user did not name has contents that may be a stranger's."""
    if has_valid_stamp(data) or _is_unused(data):
        return
    option = f"--data {shlex.quote(str(data))}"
    raise ForbiddenError(
        f"your 'keystead up' has not run in {data.absolute()}, so it may be someone else's installation",
        f"if the directory is yours, add {option}. After one 'keystead up {option}', you can omit the option again",
    )


def has_valid_stamp(data: Path) -> bool:
    """Return whether this user has chosen this very directory before."""
    try:
        status = (data / _LOCK_FILE).lstat()
        if not _is_own_file(status):
            return False
        user, inode, written = map(int, read_shared_file(data / _LOCK_FILE).split())
        born = read_birth_time_ns(data / _LOCK_FILE) // NS_PER_SECOND
    except OSError, ValueError:
        return False
    delay_seconds = int(status.st_ctime) - written
    # chmod and chown advance the change time, but not the creation time.
    existed_then = delay_seconds >= 0 and (born <= written or delay_seconds <= _MAX_WRITE_DELAY_SECONDS)
    return (user, inode) == (os.geteuid(), status.st_ino) and existed_then


def has_stamp_of_another_directory(data: Path) -> bool:
    """Return whether the directory was copied since it was last started or restored."""
    try:
        return (data / _LOCK_FILE).lstat().st_size > 0 and not has_valid_stamp(data)
    except OSError:
        return False


def _is_unused(data: Path) -> bool:
    """Return whether there is no directory, or one with nothing but the first files of an interrupted start."""
    try:
        names = (_LOCK_FILE, GIT_IGNORE_FILE)
        return all(path.name in names and _is_own_file(path.lstat()) for path in data.iterdir())
    except OSError:
        # presence.is_dir would raise if this user may not search the working directory.
        return not os.path.isdir(data)  # noqa: PTH112


def _is_own_file(status: os.stat_result) -> bool:
    return stat.S_ISREG(status.st_mode) and status.st_uid == os.geteuid()
