"""``keystead status --check`` on a running installation."""

import json
import re
import shlex
import sqlite3
import time
from contextlib import closing
from pathlib import Path

import pytest

from keystead.admin.audit.principal_commands import get_current_trail_name
from keystead.host.terminal import ExitStatus
from tests.acceptance.guides.transcripts import run_in_one_shell
from tests.acceptance.probes import wait_until
from tests.acceptance.service import run_keystead_command, running_keystead
from tests.certificates import create_localhost_certificate

pytestmark = pytest.mark.slow


def test_the_check_needs_backups_and_a_lasting_certificate(tmp_path: Path, other_disk: Path) -> None:
    data = tmp_path / "data"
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

        options = ("--recovery-key", str(tmp_path / "recovery.key"), "--data", str(data))
        setup = run_keystead_command("backup", "setup", "--to", str(other_disk), *options)
        fingerprint = re.findall(r"created the recovery key (\w+)", setup.stderr)[0]
        run_keystead_command("backup", "drill", "--record", fingerprint, "--data", str(data)).check_returncode()
        expected = "keys can be used, but the region us-west-2 fails its check\n"
        wait_until(lambda: run_keystead_command(*status).stdout.startswith(expected))
        run_keystead_command("backup", "drill", *options).check_returncode()
        wait_until(lambda: run_keystead_command(*status, "--check").returncode == ExitStatus.DONE)
        further = ("status", "--data", str(data / "regions" / "us-west-2"))
        assert "nothing needs attention" in run_keystead_command(*further).stdout

        create_localhost_certificate(tmp_path, ends=time.time() + 86_400)
        wait_until(lambda: "the certificate of this host ends" in run_keystead_command(*status, "--check").stdout)
        assert "but the region eu-central-1 fails its check" in run_keystead_command(*further).stdout
    assert run_keystead_command(*status, "--check").returncode == ExitStatus.UNREACHABLE


def list_failing_codes(folder: Path) -> set[str]:
    findings = json.loads(run_keystead_command("status", "--check", "--json", cwd=folder).stdout)["findings"]
    return {finding["code"] for finding in findings if finding["severity"] != "note"}


def test_the_check_needs_automatic_backups_on_another_disk_and_a_drill(tmp_path: Path, other_disk: Path) -> None:
    def run(*commands: str) -> str:
        return "\n".join(run_in_one_shell([" && ".join(commands)], tmp_path)[0])

    with running_keystead(tmp_path / "keystead-data"):
        run(
            "keystead backup keygen --recovery-key recovery.key --output job.keys",
            f"mkdir {other_disk}/files && keystead backup --to {other_disk}/files --encrypt-with job.keys",
            f"keystead backup drill --from {other_disk}/files --recovery-key recovery.key",
        )
        assert list_failing_codes(tmp_path) == {"no-current-backup"}
        assert run("keystead status").startswith("keys can be used, but there are no automatic backups")

        run("mkdir backups && keystead backup setup --to backups --recovery-key new.key --new-recovery-key")
        assert list_failing_codes(tmp_path) == {"backup-target-on-host", "no-drill"}
        run(f"mkdir {other_disk}/target && keystead backup setup --to {other_disk}/target")
        wait_until(lambda: list_failing_codes(tmp_path) == {"no-drill"})
        advised = run("keystead status --check || true").rpartition(": ")[2]
        run(advised.replace("FILE", "new.key"))
        assert run("keystead status --check") == "check passed"


def test_the_check_fails_until_a_copy_of_the_embedded_object_store_is_recorded(
    tmp_path: Path, other_disk: Path
) -> None:
    key = ("--recovery-key", "recovery.key")
    with running_keystead(tmp_path / "keystead-data", "--storage", "--storage-port", "0"):
        run_keystead_command("backup", "setup", "--to", str(other_disk), *key, cwd=tmp_path).check_returncode()
        run_keystead_command("backup", "drill", *key, cwd=tmp_path).check_returncode()
        wait_until(lambda: list_failing_codes(tmp_path) == {"objects-not-backed-up"})
        advised = run_keystead_command("status", "--check", cwd=tmp_path).stdout.rpartition("and run keystead ")[2]
        run_keystead_command(*shlex.split(advised), cwd=tmp_path).check_returncode()
        assert run_keystead_command("status", "--check", cwd=tmp_path).stdout == "check passed\n"


def test_status_says_when_it_relies_on_an_earlier_reading_of_a_large_backup(tmp_path: Path, other_disk: Path) -> None:
    def read_status() -> str:
        return run_keystead_command("status", cwd=tmp_path).stdout

    with running_keystead(tmp_path / "keystead-data") as service:
        setup = ("backup", "setup", "--to", str(other_disk), "--recovery-key", "recovery.key")
        run_keystead_command(*setup, cwd=tmp_path).check_returncode()
        wait_until(lambda: "can be restored" in read_status())
        with closing(sqlite3.connect(service.data / "repository.sqlite")) as database, database:
            database.execute("INSERT INTO registers VALUES ('padding', 0, randomblob(21000000))")
        run_keystead_command("backup", "now", cwd=tmp_path).check_returncode()
        wait_until(lambda: "intact when it was read back" in read_status())


def test_the_check_reads_the_target_as_it_is_now(tmp_path: Path, other_disk: Path) -> None:
    key = ("--recovery-key", "recovery.key")
    with running_keystead(tmp_path / "keystead-data"):
        run_keystead_command("backup", "setup", "--to", str(other_disk), *key, cwd=tmp_path).check_returncode()
        run_keystead_command("backup", "drill", *key, cwd=tmp_path).check_returncode()
        (backup,) = other_disk.glob("*/*.age")
        strays = {
            backup.with_name("full-0000000000000099-000001.age"): "backup-stray-file",
            backup.with_name("0000000000000099.segment"): "backup-stray-file",
            other_disk / ("0" * 32) / backup.name: "backup-directory-unknown",
        }
        for stray, code in strays.items():
            stray.parent.mkdir(exist_ok=True)
            stray.write_bytes(b"stray")
            assert list_failing_codes(tmp_path) == {code}
            assert run_keystead_command("backup", "drill", *key, cwd=tmp_path).returncode == ExitStatus.FAILED
            stray.unlink()
            assert list_failing_codes(tmp_path) == {"drill-failed"}
            run_keystead_command("backup", "drill", *key, cwd=tmp_path).check_returncode()
            assert not list_failing_codes(tmp_path)

        backup.write_bytes(bytes(backup.stat().st_size))
        # The coordinator replaces a damaged backup at once, so the check passes only with another one.
        assert list_failing_codes(tmp_path) or len(list(other_disk.glob("*/*.age"))) > 1
        assert run_keystead_command("backup", "list", cwd=tmp_path).returncode == ExitStatus.FAILED
        wait_until(lambda: not list_failing_codes(tmp_path))


def test_keys_are_not_called_usable_while_no_idle_module_can_write_its_trail(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with running_keystead(data) as service:
        # Unlike the directory of another user, a link that leads nowhere also stops a service that runs as root.
        obstacles = [data / name / "audit" for name in ("module-1", "module-2")]
        for obstacle in obstacles:
            obstacle.symlink_to(obstacle.name)
        result = run_keystead_command("status", "--data", str(data))
        assert result.stdout.startswith("keys cannot be used")
        assert result.returncode == ExitStatus.UNREACHABLE
        for obstacle in obstacles:
            obstacle.unlink()
        wait_until(lambda: run_keystead_command("status", "--data", str(data)).returncode == ExitStatus.DONE)
        service.create_client().create_key()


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
