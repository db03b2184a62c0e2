"""A real installation starts with its clock a year ahead, and the operator follows the advice of the status check."""

import json
import re
import shlex
from contextlib import contextmanager

import botocore.auth
import pytest

from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import get_outcome, wait_until
from tests.acceptance.service import call_extension_operation, read_rotation, run_keystead_command, running_keystead
from tests.acceptance.shifted_clock import shift_clock
from tests.simulators.policies import make_shreddable_policy

pytestmark = [pytest.mark.real_processes, pytest.mark.slow, pytest.mark.timeout(600)]


def run(data, *words, status=ExitStatus.DONE):
    result = run_keystead_command(*map(str, words), "--data", str(data))
    assert result.returncode == status, result.stdout + result.stderr
    return result.stdout


def find_hold(data):
    """Return the failed check that names held keys; empty if there is none."""
    report = json.loads(run_keystead_command("status", "--check", "--json", "--data", str(data)).stdout)
    return "".join(check for check in report["failed_checks"] if "but not destroyed yet" in check)


@contextmanager
def running_ahead(data, days, *options):
    with pytest.MonkeyPatch.context() as monkeypatch:
        environment = shift_clock(data.parent / f"clock-{data.name}-{days}", days * 86_400, monkeypatch)
        monkeypatch.setenv("PYTHONPATH", environment["PYTHONPATH"])
        monkeypatch.setitem(botocore.auth.AUTH_TYPE_MAPS, "v4", botocore.auth.SigV4Auth)
        with running_keystead(data, *options, environment=environment) as service:
            yield service


def create_key_with_rule(service, condition):
    client = service.create_client()
    key = client.create_key(Policy=make_shreddable_policy("000000000000"))["KeyMetadata"]["KeyId"]
    rule = {"KeyId": key, condition: 90}
    call_extension_operation(service.endpoint, service.environment, "PutShreddingRule", rule)
    return key, client.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]


def test_nothing_is_destroyed_until_the_operator_confirms_the_clock(tmp_path):
    data, target, archive = tmp_path / "data", tmp_path / "target", tmp_path / "archive"
    target.mkdir()
    archive.mkdir()
    options = ("--audit-archive", str(archive))
    with running_keystead(data, *options) as service:
        needed, blob = create_key_with_rule(service, "UnusedInDays")
        unneeded, _ = create_key_with_rule(service, "AgeInDays")
        run(data, "backup", "setup", "--to", target, "--recovery-key", tmp_path / "recovery.key", "--keep", 1)
    backups = list(target.glob("*/*.age"))

    with running_ahead(data, 365, *options) as service:
        assert get_outcome(service.create_client().encrypt, KeyId=needed, Plaintext=b"x") == "NotFoundException"
        wait_until(lambda: needed in find_hold(data))
        begun = run_keystead_command("rotation", "begin", "--yes", "--data", str(data))
        assert begun.returncode in {0, 6}, begun.stderr  # the backups may not have caught up with the clock
        wait_until(lambda: read_rotation(data)["stage"] == "resealed")

    with running_keystead(data, *options) as service:
        assert service.create_client().decrypt(CiphertextBlob=blob)["Plaintext"] == b"kept"
        assert not find_hold(data)
        wait_until(lambda: read_rotation(data)["number"] == 2)

    with running_ahead(data, 200, *options) as service:
        wait_until(lambda: find_hold(data))
        undelete, confirm = map(shlex.split, re.findall(r"keystead ([^;]+)", find_hold(data)))
        assert run_keystead_command(*confirm).returncode == ExitStatus.REFUSED
        signing = ("--sign-with", str(data / "operator" / "operator_key"))
        result = run_keystead_command(*undelete[:2], *signing, *undelete[2:-1], needed)
        assert result.returncode == ExitStatus.DONE, result.stderr
        wait_until(lambda: f"not destroyed yet: {unneeded};" in find_hold(data))
        run(data, "backup", "now")
        assert all(file.exists() for file in backups)
        assert "archived part removed" not in service.read_logs()
        assert "keys_ended" not in service.read_logs()

        assert run_keystead_command(*confirm, "--yes").returncode == ExitStatus.DONE
        wait_until(lambda: "keys_ended" in service.read_logs())
        assert not find_hold(data)
        client = service.create_client()
        client.enable_key(KeyId=needed)
        assert client.decrypt(CiphertextBlob=blob)["Plaintext"] == b"kept"
        run(data, "backup", "now")
        wait_until(lambda: not any(file.exists() for file in backups))
        wait_until(lambda: "archived part removed" in service.read_logs())

        restored = tmp_path / "restored"
        run(restored, "restore", "--from", target, "--recovery-key", tmp_path / "recovery.key")

    with running_ahead(restored, 200):
        (report,) = json.loads(run(restored, "repository", "confirm-clock", "--yes", "--json"))["confirmed"]
        assert [gap["is_restore"] for gap in report["gaps"]] == [True]
