"""Makes the directories of an audit archive writable for the archiver, whose user may not exist before the setup."""

import os
import shlex
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.admin.backup.common.time_limit import call_in_time
from keystead.admin.common import systemd_units
from keystead.admin.provision import existing_host
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.errors import PeerUnavailable, UnreachableError, UsageError
from keystead.host import safe_paths, service_names, volumes
from keystead.host.config import production
from keystead.host.service_user import list_closed_directories
from keystead.host.terminal import print_message
from keystead.primitives import presence
from keystead.services.archiver.archives import filter_valid_trail_names

_SHARED_GROUP: Final = "keystead-archive"
"""Has the same number on every host, unlike the archiver's user."""
_SHARED_MODE_BITS: Final = stat.S_IRWXG | stat.S_ISVTX
"""Every archiver may add trails, and the sticky bit keeps it from renaming those of another."""


def check_directories(destinations: Iterable[str], root: Path) -> None:
    """Raise OperatorError for a directory that the archiver could not see."""
    for directory in list_archive_directories(destinations, root):
        systemd_units.quote_path(str(directory))
        if root == Path("/") and systemd_units.is_hidden_from_units(directory):
            raise UsageError(f"the archiver cannot see {directory}", "choose another directory, such as /mnt/archive")


def require_mounted(destinations: Iterable[str], root: Path) -> None:
    """Raise UnreachableError for a share that hangs or is missing. A new directory would burn with the host."""
    for directory in [prepend_root_directory(root, Path("/", path)) for path in destinations if "://" not in path]:
        try:
            status = call_in_time(directory.stat)
        except (OSError, PeerUnavailable) as error:
            raise UnreachableError(f"cannot use {directory}: {error}", "mount or create it") from None
        if status.st_uid == 0 and status.st_dev == Path("/").stat().st_dev:
            warning = f"warning: no archiver has used {directory}, which is on the system's disk"
            print_message(warning, "check that it is mounted")


def prepare_directories(destinations: Iterable[str], root: Path) -> None:
    """Create each directory, take over an empty one, or share that of another host's archiver."""
    archiver = production.describe_state_directory(service_names.AUDIT_ARCHIVER_SERVICE)
    for directory in list_archive_directories(destinations, root):
        if not presence.is_dir(directory.parent) or volumes.find_missing_volume(directory) is not None:
            print_message(f"the audit trails stay on this disk until {archiver.user} can write to {directory}")
            continue
        accounts = existing_host.read_accounts(root)
        user, group = accounts.look_up_ids(archiver.user, archiver.group)
        shared_group = accounts.groups.get(_SHARED_GROUP, group)
        # Another user who controls the path could have root hand over any empty directory.
        if not safe_paths.resolve_safely(directory.parent).risk and not presence.is_symlink(directory):
            with suppress(OSError):  # a share may refuse each step; the message below says what to do
                directory.mkdir(mode=0o750, exist_ok=True)
                _grant_access(directory, user, group, shared_group)
        if root == Path("/") and (closed := list_closed_directories(directory.parent, user, shared_group)):
            print_message(
                f"the audit trails stay on this disk until {archiver.user} can reach {directory}",
                f"let that user in with: chmod go+x {shlex.join(closed)}",
            )
        if not presence.is_dir(directory) or not _is_writable(directory.stat(), user, {group, shared_group}):
            quoted = shlex.quote(str(directory))
            print_message(
                f"the audit trails stay on this disk unless {archiver.user} can write to {directory}",
                f"on the computer that stores it: chgrp {shared_group} {quoted} && chmod g+rwx,+t {quoted}",
            )
        elif volumes.is_lost_with(directory, prepend_root_directory(root, production.STATE_DIRECTORY)):
            print_message(
                f"warning: the audit archive {directory} is on the same volume as the audit trails, or in memory"
            )


def _grant_access(directory: Path, user: int, group: int, shared_group: int) -> None:
    status = directory.stat()
    entries = {entry.name for entry in directory.iterdir()} - {"lost+found"}
    if status.st_uid == 0 and not entries:
        os.chown(directory, user, -1 if status.st_gid == shared_group else group)
        return
    is_archive = not entries or filter_valid_trail_names(entries)
    # The owner, and a group that may already write, can be the archivers of hosts that still run.
    if is_archive and status.st_uid != user and not status.st_mode & stat.S_IWGRP:
        os.chown(directory, -1, shared_group)
        directory.chmod(stat.S_IMODE(status.st_mode) | _SHARED_MODE_BITS)
        print_message(f"{directory} belongs to another user, so the group {_SHARED_GROUP} may now write to it")


def _is_writable(status: os.stat_result, user: int, groups: set[int]) -> bool:
    if status.st_uid == user:
        return True
    return bool(status.st_mode & (stat.S_IWGRP if status.st_gid in groups else stat.S_IWOTH))


def list_archive_directories(destinations: Iterable[str], root: Path) -> list[Path]:
    """Return the destinations that are neither buckets nor log collectors."""
    return [prepend_root_directory(root, Path(destination)) for destination in destinations if "://" not in destination]
