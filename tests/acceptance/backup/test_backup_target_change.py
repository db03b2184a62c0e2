"""A host has one backup target, so a command that sets another one says which target it gives up."""

from pathlib import Path

import pytest

from tests.acceptance.service import run_keystead_command, running_keystead

pytestmark = [pytest.mark.slow, pytest.mark.soak]


def test_commands_name_the_target_that_they_replace(tmp_path: Path) -> None:
    first, second = tmp_path / "first", tmp_path / "second"
    first.mkdir()
    second.mkdir()
    setup = ("setup", "--recovery-key", str(tmp_path / "recovery.key"))
    with running_keystead(tmp_path / "data") as service:

        def set_target(target: Path, *command: str) -> str:
            result = run_keystead_command("backup", *command, "--to", str(target), "--data", str(service.data))
            assert result.returncode == 0, result.stderr
            return result.stderr

        assert "previous target" not in set_target(first, *setup)
        assert f"the previous target {first} gets no more backups" in set_target(second, *setup)
        assert f"the previous target {second} gets no more backups" in set_target(first, "setup")
