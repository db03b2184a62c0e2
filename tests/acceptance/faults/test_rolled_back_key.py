"""A real service in which the row of one key was replaced by an older one."""

import json
import os
import re
from functools import partial
from urllib.request import urlopen

import psutil
import pytest

from keystead.core.domain.change_request import RetireDomainKey
from keystead.core.protocols.coordination import RotationAction
from keystead.errors import DropDenied
from keystead.host.terminal import ExitStatus
from tests.acceptance.domain_operator import DomainOperator
from tests.acceptance.faults.rollback_evidence import run_command
from tests.acceptance.probes import SINGLE_ATTEMPT_RETRIES, get_outcome, wait_until
from tests.acceptance.service import (
    SHREDDABLE_POLICY,
    count_records_under,
    modify_repository,
    query_repository,
    run_keystead_command,
    running_keystead,
    send_raw_request,
)
from tests.acceptance.service_processes import find_free_port
from tests.alerts import list_triggering_metrics
from tests.twice import run_twice

pytestmark = pytest.mark.slow


def is_alert_firing(port):
    with urlopen(f"http://127.0.0.1:{port}/metrics") as response:
        samples = re.findall(r"^(\w+)\S* (\S+)$", response.read().decode(), re.MULTILINE)
    triggers = list_triggering_metrics("KeysteadKeyRolledBack")
    assert triggers <= {name for name, _ in samples}, "increase() misses the first rise of a metric that was absent"
    return any(float(value) > 0 for name, value in samples if name in triggers)


def test_the_key_raises_the_alert_and_blocks_a_rotation_until_the_loss_is_accepted(tmp_path):
    data, port = tmp_path / "data", find_free_port()
    with running_keystead(data, "--metrics-port", str(port)) as service:
        kms = service.create_client()
        key = kms.create_key()["KeyMetadata"]["KeyId"]
        ciphertext = kms.encrypt(KeyId=key, Plaintext=b"payroll")["CiphertextBlob"]
        (old_row,) = query_repository(data, "SELECT head, head_hash FROM keys")
        kms.disable_key(KeyId=key)
        assert not is_alert_firing(port)
    modify_repository(data, ("UPDATE keys SET head = ?, head_hash = ?", old_row))

    with running_keystead(data, "--metrics-port", str(port)) as service:
        wait_until(lambda: is_alert_firing(port))
        operator = DomainOperator(service)
        (old_domain_key,) = operator.state.domain_keys
        assert count_records_under(data, old_domain_key.id)
        operator.send_command(RotationAction.BEGIN)
        wait_until(lambda: key in operator.read_rotation_status().trouble)
        assert query_repository(data, "SELECT head, head_hash FROM keys") == [old_row]
        with pytest.raises(DropDenied, match="repository accept-loss"):
            operator.change(RetireDomainKey(old_domain_key.id))

        kms = service.create_client(retries=SINGLE_ATTEMPT_RETRIES)
        assert get_outcome(kms.decrypt, CiphertextBlob=ciphertext) == "KMSInternalException"
        assert run_command(data, "accept-loss", "--yes")["accepted"]["rolled_back_keys"] == [key]
        assert kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"payroll"
        wait_until(lambda: not is_alert_firing(port))
        wait_until(lambda: not count_records_under(data, old_domain_key.id))


def run_for_data(data, *words):
    return run_keystead_command(*words, "--data", str(data))


def test_restarted_modules_rewrap_no_shredded_key_and_its_backup_ends_the_block(tmp_path):
    def run(*words):
        ended = run_keystead_command(*map(str, words), "--data", str(data))
        assert ended.returncode == ExitStatus.DONE, ended.stderr
        return ended.stdout + ended.stderr

    data, recovery_key = tmp_path / "data", tmp_path / "recovery.key"
    (tmp_path / "target").mkdir()
    with running_keystead(data) as service:
        key = service.create_client().create_key(Policy=SHREDDABLE_POLICY)["KeyMetadata"]["KeyId"]
        (live_row,) = query_repository(data, "SELECT head, head_hash FROM keys")
        send_raw_request(service.endpoint, service.environment, "Keystead.ShredKey", {"KeyId": key})
        run("backup", "setup", "--to", tmp_path / "target", "--recovery-key", recovery_key)
    tokens = query_repository(data, "SELECT token FROM key_tokens")
    # The column that sweeps compare still belongs to the tombstone, so the key is not blocked.
    modify_repository(data, ("UPDATE keys SET head = ?", live_row[:1]))

    with running_keystead(data) as service:
        operator = DomainOperator(service)
        operator.send_command(RotationAction.BEGIN)
        wait_until(lambda: key in operator.read_rotation_status().trouble)
        modify_repository(data, ("UPDATE keys SET head_hash = ?", live_row[1:]))
        wait_until(lambda: "backup fetch" in run("repository", "losses"))
        run_twice(partial(run_for_data, data), "backup fetch", "--recovery-key", recovery_key)
        # The old domain key is retired a minute after the rotation began, which may have passed by now.
        operator.wait_until(lambda: operator.read_rotation_status().stage in {"resealed", "retired"})
    assert query_repository(data, "SELECT token FROM key_tokens") == tokens


@pytest.mark.real_processes("module")
def test_every_command_shows_the_block_and_the_advised_commands_end_it(tmp_path, monkeypatch):
    data = tmp_path / "data"

    def run(*words):
        return run_keystead_command(*words, "--data", str(data))

    def list_states():
        return {entry["id"]: entry["state"] for entry in json.loads(run("key", "list", "--json").stdout)}

    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    with running_keystead(data) as service:
        kms = service.create_client()
        key, other = (kms.create_key()["KeyMetadata"]["KeyId"] for _ in range(2))
        (old_row,) = query_repository(data, "SELECT head, head_hash, key_id FROM keys WHERE key_id = ?", key)
        kms.disable_key(KeyId=key)
    modify_repository(data, ("UPDATE keys SET head = ?, head_hash = ? WHERE key_id = ?", old_row))

    with running_keystead(data):
        wait_until(lambda: list_states() == {key: "RolledBack", other: "Enabled"})
        assert "the database has lost changes" in run("key", "list").stderr
        assert "the database has lost changes" in run("key", "show", key).stderr
        status = run("status")
        assert status.returncode == ExitStatus.UNREACHABLE
        assert "keys can be used, except for 1 that a rollback has blocked" in status.stdout
        recovery = run("repository", "recover", "--yes")
        assert recovery.returncode == ExitStatus.FAILED
        assert "accept-loss" in recovery.stderr

        processes = re.findall(r"kill (\d+)  # module-\d", run("repository", "accept-loss", "--yes").stderr)
        assert len(processes) == 2
        for process in map(psutil.Process, map(int, processes)):
            process.terminate()
            wait_until(lambda process=process: not process.is_running())
            wait_until(lambda: "2 of them live" in run("status").stdout)
        wait_until(lambda: run("key", "show", key).returncode == ExitStatus.DONE)
        assert list_states() == {key: "Enabled", other: "Enabled"}
