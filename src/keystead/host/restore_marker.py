"""Remembers that a restore has not succeeded.

The ``keystead up`` or ``keystead init`` that follows would otherwise create a new, empty domain that looks healthy.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.errors import ForbiddenError
from keystead.host.advice import get_layout
from keystead.host.config import production
from keystead.host.data_directory import INSTALLATION_FILE
from keystead.host.safe_paths import write_new_file
from keystead.primitives import presence

MARKER_FILE: Final = "restore-unfinished"
_STAGING_PATH_PARTS: Final = (production.STATE_DIRECTORY / production.INSTALL_STAGING_DIRECTORY).parts[1:]
"""Without the root directory, because ``init --root`` can name another."""


def find_work_directory(data: Path) -> Path:
    """Return the existing directory in which a restore prepares ``data``: a parent, unless it cannot replace it."""
    if presence.exists(data / presence.LOST_AND_FOUND_DIRECTORY):
        return data
    if presence.is_dir(data) and (
        presence.is_symlink(data) or _is_mount_point(data) or not os.access(data.parent, os.W_OK)
    ):
        return data
    return next(parent for parent in data.parents if presence.is_dir(parent))


def _is_mount_point(directory: Path) -> bool:
    # A bind mount can be on the device of its parent, so only the kernel's list shows it.
    name = os.fsencode(directory.resolve()).replace(b"\\", b"\\134").replace(b" ", b"\\040")
    with suppress(OSError):
        return name in [line.split()[1] for line in Path("/proc/self/mounts").read_bytes().splitlines()]
    return directory.is_mount()


def mark_restore_begun(data: Path) -> None:
    """Leave the marker, unless there is an installation already."""
    data = data.resolve()
    with suppress(OSError):  # the restore itself reports a directory that it cannot write
        if presence.exists(data / INSTALLATION_FILE) or (
            is_staging_directory(data) and presence.exists(data.parent / INSTALLATION_FILE)
        ):
            return
        data.parent.mkdir(parents=True, exist_ok=True)
        beside, inside = _list_markers(data)
        marker = inside if find_work_directory(data) == data else beside
        write_new_file(marker, b"")


def remove_restore_marker(data: Path) -> None:
    """Remove the marker of a directory, if there is one."""
    for marker in filter(presence.exists, _list_markers(data.resolve())):
        marker.unlink()


def require_no_unfinished_restore(data: Path) -> None:
    """Raise ForbiddenError if the last restore into a directory has not succeeded, and it has no installation."""
    # presence.exists would raise for a directory that this user may not search, which the caller reports.
    markers = list(filter(os.path.exists, _list_markers(data.resolve())))
    if markers and not presence.exists(data / INSTALLATION_FILE):
        removal = get_layout().format_removal(*markers)
        raise ForbiddenError(
            f"the restore into {data} did not succeed, so this host would get a new domain without your keys",
            f"run keystead restore again. To set up an empty host instead, run: {removal}",
        )


def _list_markers(data: Path) -> tuple[Path, Path]:
    name = MARKER_FILE if is_staging_directory(data) else f"{data.name}.{MARKER_FILE}"
    return data.parent / name, data / MARKER_FILE


def is_staging_directory(data: Path) -> bool:
    """Return whether ``keystead init`` installs the data in an absolute directory."""
    return data.parts[-len(_STAGING_PATH_PARTS) :] == _STAGING_PATH_PARTS
