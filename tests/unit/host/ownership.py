"""Makes a file appear to belong to another user, and subjects root to the permissions of files."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.forking.programs import REAL_KEYSTEAD_COMMAND

BEN, ADA, ROOT = 1001, 1002, 0


def give_to_another_user(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give a file or folder to another user; without root, change the user id that the process sees."""
    if os.geteuid() == ROOT:
        os.chown(path, ADA, ADA, follow_symlinks=False)
    else:
        monkeypatch.setattr(os, "geteuid", lambda: path.lstat().st_uid + 1)


def run_with_closed_directory(directory, *arguments):
    """Run a command of Keystead that may not read this directory, even as root."""
    unprivileged = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.geteuid() == ROOT else []
    directory.chmod(0)
    try:
        command = [*unprivileged, *REAL_KEYSTEAD_COMMAND, *map(str, arguments)]
        return subprocess.run(command, capture_output=True, text=True, check=False)
    finally:
        directory.chmod(0o700)
