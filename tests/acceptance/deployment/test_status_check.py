"""``keystead status --check`` on a running installation with two regions."""

import json
import shlex
import time
from pathlib import Path

import pytest

from keystead.admin.audit.principal_commands import get_current_trail_name
from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until
from tests.acceptance.service import run_keystead_command, running_keystead
from tests.certificates import create_localhost_certificate

pytestmark = pytest.mark.slow


def test_the_check_needs_backups_and_a_lasting_certificate(tmp_path: Path) -> None:
    data, target = tmp_path / "data", tmp_path / "target"
    target.mkdir()
    status = ("status", "--data", str(data))
    certificate, key = create_localhost_certificate(tmp_path)
    regions = ("--region", "eu-central-1", "--region", "us-west-2")
    with running_keystead(data, *regions, "--tls-cert", str(certificate), "--tls-key", str(key)):
        assert run_keystead_command(*status).returncode == ExitStatus.DONE
        result = run_keystead_command(*status, "--check", "--json")
        assert result.returncode == ExitStatus.FAILED
        failures = json.loads(result.stdout)["failed_checks"]
        assert any("there is no backup" in failure for failure in failures)
        advised = shlex.split(failures[-1].partition("us-west-2 fails its check; next: keystead")[2])
        assert "there is no backup" in run_keystead_command(*advised).stdout

        recovery_key = str(tmp_path / "recovery.key")
        run_keystead_command(
            "backup", "setup", "--to", str(target), "--recovery-key", recovery_key, "--data", str(data)
        )
        wait_until(lambda: run_keystead_command(*status, "--check").returncode == ExitStatus.DONE)

        create_localhost_certificate(tmp_path, ends=time.time() + 86_400)
        wait_until(lambda: "the certificate of this host ends" in run_keystead_command(*status, "--check").stdout)
    assert run_keystead_command(*status, "--check").returncode == ExitStatus.UNREACHABLE


def test_the_check_fails_while_the_identity_trail_cannot_be_opened(tmp_path: Path) -> None:
    data = tmp_path / "data"

    def is_reported():
        report = json.loads(run_keystead_command("status", "--data", str(data), "--check", "--json").stdout)
        return any("cannot write its audit trail" in failure for failure in report["failed_checks"])

    with running_keystead(data):
        trail = data / "authentication" / get_current_trail_name(data)
        # Unlike a file of another user, a directory also stops a service that runs as root.
        obstacle = trail / f"{len(list(trail.glob('*.log'))) + 1}.log"
        obstacle.mkdir(parents=True)
        assert is_reported()
        obstacle.rmdir()
        assert not is_reported()
