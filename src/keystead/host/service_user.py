"""Lets a command that root runs change a service's files as that service's user."""

import os
import pwd
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path


@contextmanager
def act_as_owner(directory: Path) -> Iterator[None]:
    """If this process is root, take the user and groups of a directory's owner until the block ends.

    New files then belong to the service, and a symbolic link that a compromised service has placed there leads only to
    files that the service could change anyway. Import modules before the block, and start no thread that outlives it.
    Raises PermissionError in a container that may not change its user.
    """
    status = directory.stat()
    with _act_as(status.st_uid, status.st_gid):
        yield


@contextmanager
def act_as_user(name: str) -> Iterator[None]:
    """Like ``act_as_owner``, for the user with this name."""
    user = pwd.getpwnam(name)
    with _act_as(user.pw_uid, user.pw_gid):
        yield


def list_closed_directories(path: Path, user_id: int, group_id: int) -> list[str]:
    """Return the directories that a user cannot enter, from the root down to this one."""
    closed = []
    for directory in (*reversed(path.parents), path):
        # A share may keep root out, and a container may not change its user. Neither says anything about the user.
        with suppress(OSError), ExitStack() as stack:
            descriptor = os.open(directory, os.O_PATH)
            stack.callback(os.close, descriptor)
            stack.enter_context(_act_as(user_id, group_id))
            if not os.access(".", os.X_OK, dir_fd=descriptor, effective_ids=True):
                closed.append(str(directory))
    return closed


@contextmanager
def _act_as(user_id: int, group_id: int) -> Iterator[None]:
    if os.geteuid() != 0 or user_id == 0:
        yield
        return
    groups = [group_id]
    with suppress(KeyError):  # the users of containers have no names
        user = pwd.getpwuid(user_id)
        groups = [group_id, *os.getgrouplist(user.pw_name, user.pw_gid)]
    with ExitStack() as undo:
        # PostgreSQL's client looks for files in the home directory, and fails if it may not enter that of root.
        if (previous_home := os.environ.get("HOME")) is None:
            undo.callback(os.environ.pop, "HOME")
        else:
            undo.callback(os.environ.update, HOME=previous_home)
        os.environ["HOME"] = "/"
        previous_groups, previous_group = os.getgroups(), os.getegid()
        os.setgroups(groups)
        undo.callback(os.setgroups, previous_groups)
        os.setegid(group_id)
        undo.callback(os.setegid, previous_group)
        os.seteuid(user_id)
        undo.callback(os.seteuid, 0)
        yield
