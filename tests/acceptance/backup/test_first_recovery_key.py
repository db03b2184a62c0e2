"""The first automatic backups get no recovery key by accident that differs from that of the earlier copies."""

import shlex
from pathlib import Path

import pytest

from keystead.host.terminal import ExitStatus
from tests.acceptance.service import run_keystead_command, running_keystead

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("key", ["copy.key", "other.key"])
def test_only_the_key_of_the_copies_is_taken_without_an_option(tmp_path: Path, key: str) -> None:
    def back_up(line: str, status: ExitStatus = ExitStatus.DONE) -> str:
        done = run_keystead_command("backup", *shlex.split(line.replace("./", f"{tmp_path}/")))
        assert done.returncode == status, done.stderr
        return done.stderr

    for name in ("copy", "other"):
        (tmp_path / f"{name}-backups").mkdir()
        back_up(f"keygen --recovery-key ./{name}.key --new-recovery-key --output ./{name}.keys")
    with running_keystead(tmp_path / "data"):
        back_up("--to ./copy-backups --encrypt-with ./copy.keys --data ./data")
        setup = f"setup --to ./other-backups --recovery-key ./{key} --data ./data"
        if key == "other.key":
            assert "add --new-recovery-key" in back_up(setup, ExitStatus.REFUSED)
            assert not any((tmp_path / "other-backups").iterdir())
            setup += " --new-recovery-key"
        back_up(setup)
