"""``keystead key who`` does not say "nobody" about a time whose events have gone."""

import json
import shutil

import pytest

from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until
from tests.acceptance.service import call_extension_operation, only_sqlite, run_keystead_command, running_keystead

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), only_sqlite("a restore writes a SQLite file")]


def run(data, *words):
    result = run_keystead_command(*map(str, words), "--data", str(data))
    assert result.returncode == 0, result.stderr


def read_gaps(data, key):
    def ask():
        result = run_keystead_command("key", "who", key, "--json", "--data", str(data))
        return result if result.stdout and "of module" not in result.stdout else None

    result = wait_until(ask)
    gaps = json.loads(result.stdout)["gaps"]
    assert result.returncode == (ExitStatus.WAITING if gaps else ExitStatus.DONE)
    return " ".join(gaps)


def test_events_are_complete_only_since_a_restore_or_a_removal(tmp_path):
    old, new, target = tmp_path / "old", tmp_path / "new", tmp_path / "target"
    target.mkdir()
    with running_keystead(old, "--events"):
        run(old, "key", "create", "used")
        run(old, "key", "create", "used-late")
        run(old, "encrypt", "/dev/null", "--key", "used", "-o", tmp_path / "encrypted")
        run(old, "backup", "setup", "--to", target, "--recovery-key", tmp_path / "key")
        shutil.copytree(target, tmp_path / "copy")
        run(old, "encrypt", "/dev/null", "--key", "used-late", "-o", tmp_path / "encrypted-late")
    run(new, "restore", "--from", tmp_path / "copy", "--recovery-key", tmp_path / "key")
    with running_keystead(new, "--events") as service:
        gaps = read_gaps(new, "used")
        assert "complete only since" in gaps
        assert "the key was used at" in gaps
        unused = run_keystead_command("key", "list", "used-late", "--unused", "0", "--data", str(new))
        assert "not recorded" in unused.stdout
        (found,) = call_extension_operation(service.endpoint, service.environment, "SearchKeys", {"Text": "late"})[
            "Keys"
        ]
        assert found["RestoreDate"] > found["KeyMetadata"]["CreationDate"]
        assert "key who KEY" in unused.stderr
        assert "complete only since" in read_gaps(new, "used-late")
        run(new, "key", "create", "later")
        assert not read_gaps(new, "later")

        signer = ("--sign-with", str(new / "operator/operator_key"))
        removal = ("remove-module", "--lost", "module-2")
        removed = run_keystead_command("domain", "request", "--data", str(new), *signer, *removal)
        assert removed.returncode == 0, removed.stderr
        wait_until(lambda: "complete only since" in read_gaps(new, "later"))
        run(new, "key", "create", "last")
        assert not read_gaps(new, "last")
