"""Protects the files of a command, which root often runs, against other users of the host.

Secrets are written only to directories in which nobody except this user and root could replace them. Symbolic links
created by other users are not followed. Requests, signatures and receipts may be anywhere, because they are verified
when they are read.
"""

import errno
import os
import shlex
import stat
from collections.abc import Collection
from pathlib import Path
from typing import Final

import msgspec

from keystead.errors import ForbiddenError, NotFoundError
from keystead.host.small_files import read_small_stream
from keystead.host.syncing import sync_with_parent
from keystead.primitives import presence

EXCLUSIVE_CREATE_FLAGS: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL
"""Flags that create a new file, and never follow a symbolic link."""
_MAX_SYMLINKS: Final = 40
"""The same limit as the kernel's."""


class TrustedOwners(msgspec.Struct, frozen=True):
    """The users and groups that a command trusts with its files."""

    users: Collection[int]
    groups: Collection[int]

    @classmethod
    def for_current_user(cls) -> TrustedOwners:
        """Return the current user and root, with their groups.

        Trusting the user's primary group is safe, because systems that make new directories group-writable give each
        user a private group. The owner of ``/`` also counts as root: in a user namespace, the host's root user does not
        appear as UID 0.
        """
        root = Path("/").stat()
        return cls({0, root.st_uid, os.geteuid()}, {0, root.st_gid, os.getegid()})

    def explain_why_unsafe(self, directory: os.stat_result) -> str:
        """Return why another user could replace files in a directory; empty if none can."""
        if directory.st_uid not in self.users:
            return "belongs to another user"
        if directory.st_mode & stat.S_ISVTX:  # only the owner of a file can replace it there
            return ""
        if directory.st_mode & stat.S_IWOTH:
            return "can be written by every user"
        if directory.st_mode & stat.S_IWGRP and directory.st_gid not in self.groups:
            return "can be written by a group"
        return ""


def require_own_directory(directory: Path) -> None:
    """Raise ForbiddenError if the directory belongs to another user.

    This applies to root too, which could be misled by the owner's symbolic links, and would create files that the owner
    cannot read.
    """
    if directory.stat().st_uid != os.geteuid():
        how = f" ({prefix}keystead ...)" if (prefix := format_runuser_prefix(directory)) else ""
        raise ForbiddenError(f"{directory} belongs to another user", f"run the command as that user{how}")


def format_runuser_prefix(path: Path) -> str:
    """Return ``runuser -u OWNER -- ``, which lets root run a command as the owner of ``path``.

    Returns an empty string if the current user is the owner, or if the owner has no user name, as in a container.
    """
    try:
        return "" if path.stat().st_uid == os.geteuid() else f"runuser -u {shlex.quote(path.owner())} -- "
    except KeyError, OSError:
        return ""


def resolve_private_directory(directory: Path) -> Path:
    """Return the real path of a directory that no other user can replace or write to.

    Raises ForbiddenError if another user can, and NotFoundError if the directory does not exist.
    """
    resolved = resolve_safely(directory)
    if resolved.risk:
        raise ForbiddenError(
            f"{resolved.real} {resolved.risk}, so someone else could replace the files in {directory}",
            "use a directory that only you can write to; you can copy the file elsewhere afterwards",
        )
    return resolved.real


class ResolvedPath(msgspec.Struct, frozen=True):
    """A path, resolved up to the first directory that another user could modify."""

    real: Path
    """Real path of the directory, or of its first ancestor that another user can change."""
    risk: str = ""
    """Why another user can change ``real``; empty if none can."""
    remaining_names: tuple[str, ...] = ()
    """The path components that lead from ``real`` to the directory."""


def resolve_safely(directory: Path) -> ResolvedPath:
    """Resolve a path, following only symbolic links that belong to a trusted user.

    Raises ForbiddenError for any other link, and NotFoundError if the path cannot be resolved.
    """
    trusted, real, names, links = TrustedOwners.for_current_user(), Path("/"), [*directory.absolute().parts[:0:-1]], 0
    try:
        while names:
            name = names.pop()
            status = (real / name).lstat()
            if not stat.S_ISLNK(status.st_mode):
                real = real.parent if name == ".." else real / name
                if problem := trusted.explain_why_unsafe(status):
                    return ResolvedPath(real, problem, tuple(reversed(names)))
                continue
            _require_trusted_symlink_owner(real / name, status)
            target, links = (real / name).readlink(), links + 1
            if links > _MAX_SYMLINKS:
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
            real = Path("/") if target.is_absolute() else real
            names += [part for part in reversed(target.parts) if part != "/"]
    except OSError as error:
        raise NotFoundError(f"cannot use the directory {directory}: {error.strerror}", "check the path") from None
    return ResolvedPath(real)


def require_trusted_link(path: Path) -> None:
    """Raise ForbiddenError if the path is another user's symbolic link.

    Such a link could trick a command that runs as root into using a file that only root may access.
    """
    if presence.is_symlink(path):
        _require_trusted_symlink_owner(path, path.lstat())


def _require_trusted_symlink_owner(path: Path, link: os.stat_result) -> None:
    if link.st_uid not in TrustedOwners.for_current_user().users:
        raise ForbiddenError(
            f"{path} is a symbolic link that another user made", "remove it, or replace it with its target"
        )


def read_regular_file(path: Path, directory: int | None = None, *, is_small: bool = False) -> bytes:
    """Read a regular file; raises OSError. Raises ForbiddenError if it is a symbolic link owned by another user.

    If other users could replace the parent directory with a link, pass an open descriptor of the parent as
    ``directory``. With ``is_small``, the limits of ``read_small_stream`` apply.
    """
    name = path if directory is None else path.name
    try:
        descriptor = _open_for_reading(name, directory, os.O_NOFOLLOW)
    except OSError:
        status = os.stat(name, dir_fd=directory, follow_symlinks=False)
        if not stat.S_ISLNK(status.st_mode):
            raise
        _require_trusted_symlink_owner(path, status)
        descriptor = _open_for_reading(name, directory)
    return _read_and_close(descriptor, path, is_small=is_small)


def read_shared_file(path: Path) -> bytes:
    """Read a file in a directory that others can write to; raises OSError.

    A named pipe is rejected, because waiting for its writer could block forever.
    """
    return _read_and_close(_open_for_reading(path), path)


def _open_for_reading(name: Path | str, directory: int | None = None, flags: int = 0) -> int:
    # Without O_NONBLOCK, this would block on a named pipe.
    return os.open(name, os.O_RDONLY | os.O_NONBLOCK | flags, dir_fd=directory)


def _read_and_close(descriptor: int, path: Path, *, is_small: bool = False) -> bytes:
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        raise OSError(errno.EINVAL, "the path is not a regular file", str(path))
    with os.fdopen(descriptor, "rb") as file:
        return read_small_stream(file, str(path)) if is_small else file.read()


def write_new_file(path: Path, content: bytes, mode: int = 0o600, *, is_temporary: bool = False) -> None:
    """Write a new file, completely or not at all; raises OSError if the path exists, even as a link.

    Unless the file is temporary, it survives a power cut once this returns.
    """
    descriptor = os.open(path, EXCLUSIVE_CREATE_FLAGS, mode)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
        if not is_temporary:
            sync_with_parent(path)
    except OSError:
        path.unlink()
        raise
