"""This version's ``upgrade status`` runs beside the services of older ones, and each command that it advises works."""

import json
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from keystead.admin.provision.upgrade.cluster_upgrade import FLOOR_ANNOTATION
from keystead.admin.provision.upgrade.forecast import UpgradeFacts, forecast_restart
from keystead.host.terminal import ExitStatus
from tests.acceptance.namespace import Namespace
from tests.acceptance.probes import wait_until
from tests.acceptance.released import ReleasedInstallation, run_successfully
from tests.acceptance.service import get_keystead_command, only_sqlite, run_keystead_command, running_keystead
from tests.release_files import RELEASES, unpack_program
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), only_sqlite("the releases' data is in SQLite")]


def install_release(release: int, folder: Path) -> list[str]:
    """Return the words that run a released program."""
    unpack_program(RELEASES / str(release) / "program.tar.xz", folder / "program")
    return ["/usr/bin/env", f"PYTHONPATH={folder / 'program'}", sys.executable, "-m", "keystead"]


@contextmanager
def run_release(program: list[str], data: Path) -> Iterator[None]:
    command = [*program, "up", "--data", data, "--port", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            assert any("ready" in line for line in process.stdout)
            yield
        finally:
            process.terminate()
            process.communicate()


def read_advice(ended: subprocess.CompletedProcess[str]) -> list[list[str]]:
    """Return the commands at the ends of the next steps of an unfinished upgrade."""
    assert ended.returncode == ExitStatus.WAITING, ended.stderr
    return list(map(shlex.split, re.findall(r"^ *next\b.*?: ((?:keystead|kubectl) .*)$", ended.stdout, re.MULTILINE)))


def show_status(data: Path, *options: str) -> subprocess.CompletedProcess[str]:
    return run_keystead_command("upgrade", "status", "--data", str(data), *options)


def list_codes(ended: subprocess.CompletedProcess[str]) -> list[str]:
    return [finding["code"] for finding in json.loads(ended.stdout)["findings"]]


def test_the_advice_leads_from_an_older_version_to_a_finished_upgrade(tmp_path: Path, other_disk: Path) -> None:
    data = tmp_path / "data"
    with run_release(install_release(3, tmp_path), data):
        wait_until((data / "domain/format-level").exists)
        assert list_codes(show_status(data, "--json")) == [
            "migration-needed",
            "backup-job-fails",
            "no-automatic-backups",
            "history-not-bounded",
        ]
        advice = read_advice(show_status(data))
        setting_up, *_, starting = advice
        assert run_keystead_command("upgrade", "finish", "--yes", "--data", str(data)).returncode == ExitStatus.REFUSED
    assert read_advice(show_status(data)) == advice, "stopped services make no difference"
    assert "formats of 0.3.0" in show_status(data).stdout

    assert starting == ["keystead", "up", "--data", str(data)]
    with running_keystead(data):
        chosen = {"TARGET": other_disk, "recovery.key": tmp_path / "recovery.key"}
        run_successfully(*(chosen.get(word, word) for word in setting_up[1:]))
        wait_until(lambda: "not in this version" not in show_status(data).stdout)
        *_, finishing = read_advice(show_status(data))
        run_successfully(*finishing[1:], "--yes")
        assert show_status(data).returncode == ExitStatus.DONE


def test_an_older_release_is_told_what_a_restart_would_end(tmp_path: Path) -> None:
    data, old = tmp_path / "data", install_release(11, tmp_path)
    issuer = ("--url", "https://id.example", "--audience", "keystead", "--subject-claim", "email")
    with run_release(old, data):
        adding = [*old, "module", "add", "--root-slot", "memory", f"--sign-with={data}/operator/operator_key"]
        refused = subprocess.run([*adding, "--data", data], input="", capture_output=True, text=True, check=False)
        subprocess.run([*adding, "--data", data, "--fingerprint", refused.stderr.split()[-1]], check=True)
        subprocess.run([*old, "principal", "issuer", "put", "id.example", *issuer, "--data", data], check=True)
        status = show_status(data, "--json")
        assert list_codes(status) == [
            "root-secrets-in-memory",
            "migration-needed",
            "no-automatic-backups",
            "email-unverified",
            "issuer-keys-not-fetched",
        ]
        showing, _, accepting, *_ = read_advice(show_status(data))
        assert "module-3  active  root secret in memory" in run_successfully(*showing[1:])
    with running_keystead(data):
        run_successfully(*accepting[1:], *issuer)


def test_each_kind_of_backup_of_an_older_release_is_told_what_ends(tmp_path: Path, other_disk: Path) -> None:
    """One installation adds one kind after the other. Then the advice repairs its job, whose files get new names."""
    data, files, key = tmp_path / "data", tmp_path / "files", tmp_path / "recovery.key"
    old = ["/usr/bin/env", f"KEYSTEAD_DATA={data}", *install_release(11, tmp_path)]
    files.mkdir()
    job = ("backup", "--to", files, "--keep", "14", "--with-root-slots", "--data", data)

    def list_codes_after(*arguments: str | Path) -> list[str]:
        subprocess.run([*old, *arguments], check=True)
        migration, *others = list_codes(show_status(data, "--json"))
        assert migration == "migration-needed"
        return others

    with run_release(old, data):
        subprocess.run([*old, "backup", "keygen", "--recovery-key", key, "--output", tmp_path / "keys"], check=True)
        assert list_codes_after(*job, "--encrypt-with", tmp_path / "keys") == ["no-automatic-backups"]
        assert list_codes_after(*job) == ["backup-job-fails", "no-automatic-backups"]
        codes = list_codes_after("backup", "continuous", "--to", other_disk)
        assert codes == ["backup-job-fails", "continuous-backup-ends", "no-automatic-backups"]
        setting_up, *_ = read_advice(show_status(data))
    with running_keystead(data):
        assert run_keystead_command(*map(str, job)).returncode == ExitStatus.REFUSED
        run_successfully(*(key if word in {"FILE", "recovery.key"} else word for word in setting_up[1:]))
        run_successfully(*job)
        assert "their names end in .age" in run_keystead_command("upgrade", "finish", "--yes", f"--data={data}").stderr
    assert [file.suffix for file in sorted(files.iterdir())] == [".age", ".backup", ".age"]


def test_automatic_backups_of_the_last_release_raise_no_false_alarm(tmp_path: Path, other_disk: Path) -> None:
    """Monitoring runs the new command from its installation on."""
    data, old = tmp_path / "data", install_release(12, tmp_path)
    with run_release(old, data):
        setup = ("backup", "setup", "--to", other_disk, "--recovery-key", tmp_path / "recovery.key")
        subprocess.run([*old, *setup, "--data", data], check=True)
        assert list_codes(show_status(data, "--json")) == ["backup-target-on-host", "no-drill"]
        assert "can be restored" in run_successfully("status", "--data", data)
        granting = ("access", "grant", "shop", "--key=tenant/*", "--job=erase")
        subprocess.run([*old, *granting, "--data", data], cwd=tmp_path, check=True)
        forecast = list_codes(show_status(data, "--json"))
        assert "key-eraser-too-wide" in forecast, "only this version has that rule"
    with running_keystead(data):

        def list_failures() -> list[str]:
            findings = json.loads(run_keystead_command("status", "--check", "--json", f"--data={data}").stdout)[
                "findings"
            ]
            return [finding["code"] for finding in findings if finding["severity"] != "note"]

        # Only the last release takes the test's second disk for memory, and the migration orders a new backup.
        wait_until(lambda: list_failures() == [code for code in forecast if code != "backup-target-on-host"])
    run_twice(run_keystead_command, "upgrade undo", "--data", data)
    with running_keystead(data):
        wait_until(lambda: "not in this version" not in show_status(data).stdout)
        run_twice(run_keystead_command, "upgrade finish", "--yes", "--data", data)
    assert run_keystead_command("upgrade", "undo", "--data", str(data)).returncode == ExitStatus.REFUSED


def test_the_chart_may_roll_only_once_the_upgrade_to_the_last_release_is_finished(tmp_path: Path) -> None:
    data, old = ReleasedInstallation(RELEASES / "12/unfinished.tar.xz", tmp_path).data, install_release(12, tmp_path)
    namespace = Namespace(tmp_path / "kms", data, get_keystead_command(), pod_program=old)
    for role in ("coordinator", "authentication"):
        namespace.add_pod(f"keystead-{role}-0", role, role)
    workloads = namespace.directory / "statefulsets,deployments.--output"
    workloads.write_text(json.dumps({"items": [{"metadata": {"name": "keystead-coordinator"}}]}))
    namespace.put("cronjob", "keystead-backup", {})
    with run_release(old, data):
        status = namespace.run("upgrade", "status", "--json", cwd=tmp_path)
        assert list_codes(status) == ["migration-needed", "nightly-job-ends", "email-not-checked"]
        assert FLOOR_ANNOTATION not in workloads.read_text()
        listing, finishing = read_advice(namespace.run("upgrade", "status", cwd=tmp_path))
        for command in (listing, [*finishing, "--yes"]):
            line = shlex.join(command)
            wait_until(lambda line=line: namespace.run_in_shell(line, tmp_path).returncode == 0)

        assert (
            "next: follow docs/how-to/upgrade.md#on-kubernetes"
            in namespace.run("upgrade", "status", cwd=tmp_path).stdout
        )
        assert f'"{FLOOR_ANNOTATION}": "12"' in workloads.read_text()


def test_the_advised_backup_is_taken_by_the_old_program(tmp_path: Path, other_disk: Path) -> None:
    """The last release stands in for those from 0.5 on, whose programs are not kept."""
    data, old = tmp_path / "data", install_release(12, tmp_path)
    program = ("/usr/bin/env", f"KEYSTEAD_DATA={data}", *old)
    facts = UpgradeFacts(
        level=9, running_level=9, old_program=program, uses_postgresql=True, has_automatic_backups=True
    )
    (step,) = (finding.next_step for finding in forecast_restart(facts) if finding.code == "backup-needed")
    with run_release(old, data):
        setup = ("backup", "setup", "--to", other_disk, "--recovery-key", tmp_path / "recovery.key")
        subprocess.run([*program, *setup], check=True)
        assert "proved" in subprocess.check_output(shlex.split(step.partition(": ")[2]), text=True)
