"""One command brings back a deleted key, on the host itself and on one that is restored from its backups."""

import json
import re
import shlex

import botocore.auth
import pytest

from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import get_outcome, wait_until
from tests.acceptance.service import run_keystead_command, running_keystead
from tests.acceptance.shifted_clock import shift_clock
from tests.backup_files import write_copy
from tests.simulators.policies import make_shreddable_policy
from tests.twice import run_twice

pytestmark = [pytest.mark.real_processes, pytest.mark.slow, pytest.mark.timeout(300)]


def run(data, *words, status=ExitStatus.DONE):
    result = run_keystead_command(*map(str, words), "--data", str(data))
    assert result.returncode == status, result.stderr
    return result.stdout


def undelete(data, *keys):
    options = ("--data", str(data), "--json", "--sign-with", str(data / "operator" / "operator_key"))
    return run_keystead_command("domain", "request", *options, "undelete-keys", *keys)


def create_pending_key(client):
    arn = client.create_key(Policy=make_shreddable_policy("000000000000"))["KeyMetadata"]["Arn"]
    blob = client.encrypt(KeyId=arn, Plaintext=b"kept")["CiphertextBlob"]
    client.schedule_key_deletion(KeyId=arn)
    return arn, blob


def test_a_restored_host_undeletes_the_key_that_every_backup_has_as_overdue(tmp_path, monkeypatch):
    original, data = tmp_path / "original", tmp_path / "restored"
    with running_keystead(original) as service:
        arn, blob = create_pending_key(service.create_client())
        shredded, _ = create_pending_key(service.create_client())
        run(original, "key", "shred", shredded, "--yes")
        assert f"keystead key undelete {arn}" in undelete(original, arn).stderr
        (advised,) = re.findall(
            r"keystead (audit .*)", undelete(original, "11111111-1111-8111-8111-111111111111").stderr
        )
        assert arn.rpartition("/")[2] in run_keystead_command(*shlex.split(advised)).stdout
        backup = write_copy(original, tmp_path)
    run(data, "restore", *backup)

    environment = shift_clock(tmp_path / "clock", 31 * 86400, monkeypatch)
    monkeypatch.setenv("PYTHONPATH", environment["PYTHONPATH"])
    monkeypatch.setitem(botocore.auth.AUTH_TYPE_MAPS, "v4", botocore.auth.SigV4Auth)
    with running_keystead(data, environment=environment) as service:
        client = service.create_client()
        run(data, "repository", "confirm-clock", "--yes")
        wait_until(lambda: "keys_ended" in (data / "logs" / "coordinator.log").read_text())
        assert undelete(data, arn, shredded).returncode == ExitStatus.REFUSED
        assert get_outcome(client.describe_key, KeyId=arn) == "NotFoundException"

        revived = {"key": arn, "aliases": [], "grants": {}, "age_limit": "", "unused_from": ""}
        request, key = tmp_path / "request", data / "operator" / "operator_key"
        run_keystead_command("domain", "request", f"--data={data}", f"--output={request}", "undelete-keys", arn)
        run(data, "operator", "sign", request, "--key", key)
        reports = run_twice(lambda *_: undelete(data, arn), "domain request undelete-keys")
        assert reports[0] == {"undeleted": [arn], "keys": [revived], "changed": True}
        assert not json.loads(run(data, "domain", "install", request, f"{request}.sig", "--json"))["changed"]
        assert get_outcome(client.decrypt, CiphertextBlob=blob) == "DisabledException"
        client.enable_key(KeyId=arn)
        assert client.decrypt(CiphertextBlob=blob)["Plaintext"] == b"kept"
        assert json.loads(undelete(data, arn).stdout) == {"undeleted": [], "changed": False}
        assert json.loads(run(data, "repository", "losses", "--json"))["rolled_back_keys"] == []
    search = ("audit", "show", "--operation", "Keystead.UndeleteKey", "--key", arn, "--json")
    event = json.loads(run(data, *search, status=ExitStatus.WAITING))  # the trails from before the restore are missing
    assert "errorCode" not in event
