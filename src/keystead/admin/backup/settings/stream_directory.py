"""Creates a host's directory in a backup target, which may be a share on which root has no privileges."""

import os
import shlex
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.host.open_directories import open_or_create_directory
from keystead.host.service_user import act_as_owner, list_closed_directories

_READABLE_MODE: Final = 0o755


def create_stream_directory(target: Path, stream_id: str, coordinator: Path) -> None:
    """Create a directory that this user can read, and that the owner of ``coordinator`` can write; raises OSError."""
    if closed := _list_obstacles(target, coordinator):
        raise PermissionError(f"the coordinator's user cannot enter {', '.join(closed)}")
    owner = coordinator.stat().st_uid
    with open_or_create_directory(target) as parent:
        try:
            with open_or_create_directory(stream_id, parent) as directory_fd:
                if owner not in {os.fstat(directory_fd).st_uid, os.geteuid()}:
                    os.fchown(directory_fd, owner, -1)
        except OSError:
            if os.geteuid() == owner:
                raise
            _create_as_coordinator(parent, stream_id, coordinator)


def suggest_permissions(target: Path, coordinator: Path) -> str:
    """Return the preparation that a target needs so that a host can create its directory there."""
    if closed := _list_obstacles(target, coordinator):
        return f"let that user in with: chmod go+x {shlex.join(closed)}"
    return (
        f"on a share, give the directory to the coordinator's user ID {coordinator.stat().st_uid}, with mode 755, "
        "or give it mode 1777 if hosts with other user IDs use it too"
    )


def _list_obstacles(target: Path, coordinator: Path) -> list[str]:
    owner = coordinator.stat()
    return list_closed_directories(target, owner.st_uid, owner.st_gid)


def _create_as_coordinator(parent: int, stream_id: str, coordinator: Path) -> None:
    with suppress(OSError):  # fails unless the directory is empty
        os.rmdir(stream_id, dir_fd=parent)
    # NFS treats root as a stranger, who must still read the encrypted files for a restore. SMB may refuse chmod.
    with act_as_owner(coordinator), open_or_create_directory(stream_id, parent) as directory_fd, suppress(OSError):
        os.fchmod(directory_fd, _READABLE_MODE)
