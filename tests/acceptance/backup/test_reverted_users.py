"""A host that is reverted to a snapshot never accepts an access key whose revocation is in its backup target."""

import re
import shlex
import shutil
from pathlib import Path

import pytest

from keystead.host.exit_status import ExitStatus
from tests.acceptance.backup.shipped_changes import create_access_key, is_access_key_known, run, wait_until_shipped
from tests.acceptance.service import only_sqlite, run_keystead_command, running_keystead

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), only_sqlite("a snapshot of a host includes its database")]
ENDPOINT_FILE = "run/endpoint.json"


def revert_past_revocation(folder: Path, *later_commands: str) -> tuple[Path, dict[str, str], dict[str, str]]:
    """Return the reverted data directory, the revoked credentials, and valid ones."""
    data, snapshot, target = folder / "data", folder / "snapshot", folder / "target"
    target.mkdir()
    with running_keystead(data):
        leaver, colleague = create_access_key(data, "leaver"), create_access_key(data, "colleague")
        run("backup", "setup", "--to", target, "--recovery-key", folder / "recovery.key", "--data", data)
    shutil.copytree(data, snapshot, ignore=shutil.ignore_patterns("run"))
    with running_keystead(data):
        for command in ("access revoke leaver", *later_commands):
            run(*command.split(), "--data", data)
        wait_until_shipped(data)
    shutil.copy(data / ENDPOINT_FILE, folder / "endpoint")
    shutil.rmtree(data)
    return snapshot.rename(data), leaver, colleague


def test_it_has_the_newer_users_before_its_first_request(tmp_path: Path) -> None:
    data, leaver, colleague = revert_past_revocation(tmp_path)
    with running_keystead(data) as service:
        assert (is_access_key_known(service, leaver), is_access_key_known(service, colleague)) == (False, True)


def test_if_it_cannot_read_them_it_serves_only_after_the_advised_command(tmp_path: Path) -> None:
    data, _, colleague = revert_past_revocation(tmp_path, "principal replace-keys")
    refusal = run_keystead_command("up", "--data", str(data), "--port", "0", "--cores", "1")
    assert (refusal.returncode, "authenticates nobody" in refusal.stderr) == (ExitStatus.REFUSED, True), refusal.stderr
    run(*shlex.split(refusal.stderr.rpartition("revocations: keystead ")[2]), "--yes")
    with running_keystead(data) as service:
        assert is_access_key_known(service, colleague)


def test_up_and_status_advise_a_restore_that_keeps_the_revocation(tmp_path: Path) -> None:
    data, leaver, colleague = revert_past_revocation(tmp_path, "principal replace-keys", "backup now")
    refusal = run_keystead_command("up", "--data", str(data), "--port", "0", "--cores", "1").stderr
    restore = re.search(r"keystead (restore .*) ; or else", refusal)[1]
    assert restore in run_keystead_command("status", "--data", str(data)).stderr
    shutil.copy(tmp_path / "endpoint", data / ENDPOINT_FILE)  # as in a snapshot of a whole machine
    status = run_keystead_command("status", "--data", str(data)).stdout
    assert restore in status
    assert "keystead up" not in status.partition("\n\n")[0]
    restored = run_keystead_command(*shlex.split(restore), cwd=tmp_path)
    assert restored.returncode == ExitStatus.DONE, restored.stderr
    with running_keystead(tmp_path / "data-restored") as service:
        assert (is_access_key_known(service, leaver), is_access_key_known(service, colleague)) == (False, True)


def test_a_missing_target_stops_nothing(tmp_path: Path) -> None:
    data, _, colleague = revert_past_revocation(tmp_path)
    shutil.rmtree(tmp_path / "target")
    with running_keystead(data) as service:
        assert is_access_key_known(service, colleague)
