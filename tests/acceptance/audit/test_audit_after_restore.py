"""``keystead audit verify`` tells the trails that a restore leaves behind from truncated ones."""

import shutil
from pathlib import Path

import pytest

from tests.acceptance.service import run_keystead_command, running_keystead
from tests.backup_files import write_copy

pytestmark = pytest.mark.slow


def run(data: Path, *arguments: object, status: int = 0) -> str:
    result = run_keystead_command(*map(str, arguments), "--data", str(data))
    assert result.returncode == status, result.stderr
    return result.stderr


def add_users(data: Path, *names: str) -> None:
    for name in names:
        run(data, "principal", "put", f"user/{name}")


def test_a_restore_is_no_damage_but_a_truncated_trail_is(tmp_path: Path) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    with running_keystead(old):
        add_users(old, "ada")
        (log,) = old.glob("authentication/*/1.log")
        beginning = shutil.copytree(log.parent, tmp_path / "beginning")
        add_users(old, "bob", "eve")
        backup = write_copy(old, tmp_path)
    run(new, "restore", *backup)
    assert "was restored at" in run(new, "audit", "verify")

    trail = shutil.copytree(beginning, new / log.parent.relative_to(old))
    assert "truncated:" in run(new, "audit", "verify", status=1)
    shutil.rmtree(trail)

    run(new, "principal", "session", "user/ada")  # begins the new trail without changing the identity store
    run(new, "audit", "verify")
    add_users(new, "joe", "kim")
    run(new, "audit", "verify")
    shutil.rmtree(trail)
    assert "truncated:" in run(new, "audit", "verify", status=1)
