"""Targets that root has made."""

import os
import subprocess
from pathlib import Path

import pytest

from keystead.admin.backup.settings.stream_directory import create_stream_directory, suggest_permissions
from tests.programs import require_root

USER = 54321


def test_a_target_made_under_umask_027_is_refused_with_a_command_that_opens_it(tmp_path, monkeypatch):
    require_root()
    tmp_path.chmod(0o755)
    monkeypatch.chdir(tmp_path)  # the user cannot enter its parents
    coordinator, target = Path("coordinator"), Path("the share/backup")
    subprocess.run(["mkdir", "-p", coordinator, target], umask=0o027, check=True)
    os.chown(coordinator, USER, USER)

    with pytest.raises(PermissionError, match=r"cannot enter the share, the share/backup$"):
        create_stream_directory(target, "stream", coordinator)
    assert not list(target.iterdir())

    subprocess.run(["sh", "-c", suggest_permissions(target, coordinator).partition(": ")[2]], check=True)
    create_stream_directory(target, "stream", coordinator)
    subprocess.run(["touch", target / "stream/file"], user=USER, group=USER, extra_groups=[], check=True)
