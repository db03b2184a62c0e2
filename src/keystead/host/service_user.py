"""Lets a command that root runs change a service's files as that service's user."""

import os
import pwd
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def act_as_owner(directory: Path) -> Iterator[None]:
    """If this process is root, take the user and groups of a directory's owner until the block ends.

    New files then belong to the service, and a symbolic link that a compromised service has placed there leads only to
    files that the service could change anyway. Import modules before the block, and start no thread that outlives it.
    """
    owner = directory.stat().st_uid
    if os.geteuid() != 0 or owner == 0:
        yield
        return
    user, group, groups = pwd.getpwuid(owner), os.getegid(), os.getgroups()
    try:
        os.initgroups(user.pw_name, user.pw_gid)
        os.setegid(user.pw_gid)
        os.seteuid(owner)
        yield
    finally:
        os.seteuid(0)
        os.setegid(group)
        os.setgroups(groups)
