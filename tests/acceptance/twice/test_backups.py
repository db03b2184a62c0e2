"""The backup commands can run twice."""

import json
from functools import partial

import pytest

from keystead.host.config.settings_file import read_settings_file
from tests.acceptance.service import read_status_json, run_keystead_command, running_keystead
from tests.twice import run_twice

pytestmark = [pytest.mark.real_processes, pytest.mark.slow, pytest.mark.timeout(600)]


def test_a_repeated_command_takes_no_backup_unless_that_is_its_purpose(tmp_path):
    target, run = tmp_path / "target", partial(run_keystead_command, cwd=tmp_path)
    target.mkdir()
    (tmp_path / "copies").mkdir()
    with running_keystead(tmp_path / "keystead-data"):
        first, again = run_twice(run, "backup setup", "--to", "target", "--recovery-key", "first.key")
        assert again == first | {"changed": False}
        run_twice(run, "backup recipient add", "--recovery-key", "second.key")
        run_twice(run, "backup recipient remove", *first["recipients"])
        _, replaced = run_twice(run, "backup recipient replace", "--recovery-key", "third.key")
        assert len(replaced["recipients"]) == 1
        assert "may already be gone" in run("backup", "recipient", "remove", "0123456789abcdef").stderr
        assert read_status_json(tmp_path / "keystead-data")["problems"] == []

        (tmp_path / replaced["file"]).unlink()
        run_twice(run, "backup setup", "--to", "target")
        limited, _ = run_twice(run, "backup setup", "--to", "target", "--keep", 3)
        (tmp_path / limited["file"]).write_bytes(b"damaged")
        assert json.loads(run("backup", "setup", "--to", "target", "--json").stdout)["file"] != limited["file"]
        run_twice(run, "backup now")
        file = tmp_path / "keystead-data/keystead.toml"
        file.write_text(f"rotation_age = 2592000\n{file.read_text()}")
        run_twice(run, "host apply")
        assert run("restore", "--from", "target", "--recovery-key", "third.key", "--data", "restored").returncode == 0
        assert read_settings_file(tmp_path / "restored/keystead.toml").rotation_age == 2592000
        run_twice(run, "backup keygen", "--recovery-key", "third.key", "--output", "copy.keys")
        run_twice(run, "backup", "--to", "copies", "--encrypt-with", "copy.keys")
        run_twice(run, "backup continuous", "--off")
