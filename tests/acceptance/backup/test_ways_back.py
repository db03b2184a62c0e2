"""What a running installation says when something that a restore needs is gone."""

import shlex
import shutil
from pathlib import Path

import pytest

from tests.acceptance.probes import wait_until
from tests.acceptance.service import read_status_json, run_keystead_command, running_keystead
from tests.simulators.soft_hsm import LIBRARY, PASSWORD, make_tokens

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


def list_findings(data: Path, code: str) -> list[dict]:
    return [finding for finding in read_status_json(data)["findings"] if finding["code"] == code]


def test_status_follows_the_target_and_the_hsm_that_a_restore_needs(tmp_path: Path) -> None:
    environment = make_tokens(tmp_path, "modules")
    (tmp_path / "pin").write_text(PASSWORD)
    device, data, target, key = (tmp_path / name for name in ("device.toml", "data", "target", "recovery.key"))
    device.write_text(f'library = "{LIBRARY}"\ntoken = "modules"\npin_file = "pin"\ndomain_keys = false\n')
    target.mkdir()
    selection = ("--data", str(data))

    with running_keystead(data, *("--device", str(device)) * 2, environment=environment) as service:
        setup = run_keystead_command("backup", "setup", "--to", str(target), "--recovery-key", str(key), *selection)
        assert "the root secrets are left out" in setup.stderr

        signing = ("--sign-with", str(data / "operator" / "operator_key"))
        module = f"unix:{data}/run/module-1.sock"
        renewal = run_keystead_command("domain", "request", *selection, *signing, "renew-holder", module)
        assert "back up the HSMs of module-1 again" in renewal.stdout + renewal.stderr
        run_keystead_command("backup", "now", *selection).check_returncode()
        (way,) = read_status_json(data)["automatic_backup"]["ways_back"]
        assert (way["kind"], way["since_version"], bool(way["since"]), way["tried"]) == ("hsm", 2, True, None)
        restore = ("restore", "--from", str(target), "--recovery-key", str(key), "--dry-run")
        assert "a backup of it must be from after domain version 2 at 2" in run_keystead_command(*restore).stdout

        key.unlink()  # as advised, it is no longer on the host
        shutil.rmtree(target)
        service.create_client().create_key()
        wait_until(lambda: list_findings(data, "continuous-backup-failing"))
        (finding,) = list_findings(data, "continuous-backup-failing")
        advised = finding["next_step"].partition("create it again and run: keystead ")[2].rpartition(" (")[0]
        target.mkdir()
        run_keystead_command(*shlex.split(advised)).check_returncode()
        wait_until(lambda: not read_status_json(data)["problems"])

        (token,) = (tmp_path / "tokens").iterdir()
        token.rename(tmp_path / "lost")
        wait_until(lambda: len(list_findings(data, "hsm-unavailable")) == 2)
        assert "the HSM of module-1 is unavailable" in run_keystead_command("status", "--check", *selection).stdout
