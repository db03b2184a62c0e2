"""Remembers that a restore into a production host's staging directory has not succeeded.

The ``keystead init`` that follows a restore would otherwise create a new, empty domain that looks healthy.
"""

import shlex
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.errors import ForbiddenError
from keystead.host.config import production
from keystead.host.data_directory import INSTALLATION_FILE

_MARKER_FILE: Final = "restore-unfinished"
_STAGING_PATH_PARTS: Final = (production.STATE_DIRECTORY / production.INSTALL_STAGING_DIRECTORY).parts[1:]
"""Without the root directory, because ``init --root`` can name another."""


def mark_restore_begun(data: Path) -> None:
    """Leave the marker if ``data`` is the staging directory of a host that is not set up yet."""
    data = data.resolve()
    if data.parts[-len(_STAGING_PATH_PARTS) :] != _STAGING_PATH_PARTS:
        return
    with suppress(OSError):  # the restore itself reports a directory that it cannot write
        if not (data.parent / INSTALLATION_FILE).exists():
            data.parent.mkdir(parents=True, exist_ok=True)
            data.with_name(_MARKER_FILE).touch(exist_ok=False)  # which follows no symbolic link


def remove_restore_marker(data: Path) -> None:
    """Remove the marker of a staging directory, if there is one."""
    if data.name == production.INSTALL_STAGING_DIRECTORY:
        data.with_name(_MARKER_FILE).unlink(missing_ok=True)


def require_no_unfinished_restore(staging: Path) -> None:
    """Raise ForbiddenError if the last restore into the staging directory has not succeeded."""
    marker = staging.with_name(_MARKER_FILE)
    if marker.exists():
        raise ForbiddenError(
            f"the restore into {staging} did not succeed, so this host would get a new domain without your keys",
            f"run keystead restore again. To set up an empty host instead, run: rm {shlex.quote(str(marker))}",
        )
