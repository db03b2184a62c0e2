"""Makes a file appear to belong to another user."""

import os
from pathlib import Path

import pytest

BEN, ADA, ROOT = 1001, 1002, 0


def give_to_another_user(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give a file or folder to another user; without root, change the user id that the process sees."""
    if os.geteuid() == ROOT:
        os.chown(path, ADA, ADA, follow_symlinks=False)
    else:
        monkeypatch.setattr(os, "geteuid", lambda: path.lstat().st_uid + 1)
