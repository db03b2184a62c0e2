"""Keys fall due by disuse in a real installation, and its operator follows what the commands print."""

import json
import re
import shlex

import pytest

from keystead.core.keys.metadata import DAY_MS
from keystead.host.terminal import ExitStatus
from tests.acceptance.moving_clock import use_moving_clock
from tests.acceptance.probes import get_outcome, wait_until
from tests.acceptance.service import SHREDDABLE_POLICY, call_extension_operation, run_keystead_command, running_keystead

pytestmark = [pytest.mark.real_processes, pytest.mark.slow, pytest.mark.timeout(600)]

FAR = "eu-west-1"


def run(*words, status=ExitStatus.DONE):
    result = run_keystead_command(*map(str, words))
    assert result.returncode == status, result.stdout + result.stderr
    return result.stdout + result.stderr


def put_rule(service, key, days, region="us-east-1"):
    environment = {**service.environment, "AWS_DEFAULT_REGION": region}
    call_extension_operation(service.endpoint, environment, "PutShreddingRule", {"KeyId": key, "UnusedInDays": days})


def test_unused_keys_are_named_and_held_until_they_are_revived_or_shredded(tmp_path, monkeypatch):
    data = tmp_path / "data"

    def read_status():
        return run_keystead_command("status", "--data", str(data)).stdout

    with use_moving_clock(tmp_path / "clock") as clock:
        clock.advance(-8 * DAY_MS)  # client commands sign by the real clock
        with running_keystead(data, "--region", "us-east-1", "--region", FAR) as service:
            near, far = service.create_client(), service.create_client(FAR)
            shared, idle, soon, deleted = (
                near.create_key(Policy=SHREDDABLE_POLICY, MultiRegion=not number)["KeyMetadata"]["KeyId"]
                for number in range(4)
            )
            near.replicate_key(KeyId=shared, ReplicaRegion=FAR, Policy=SHREDDABLE_POLICY)
            blob = near.encrypt(KeyId=shared, Plaintext=b"kept")["CiphertextBlob"]
            put_rule(service, shared, 7, FAR)
            put_rule(service, idle, 7)
            put_rule(service, soon, 10)
            near.schedule_key_deletion(KeyId=deleted)
            clock.advance(8 * DAY_MS)
            wait_until(lambda: get_outcome(near.encrypt, KeyId=idle, Plaintext=b"x") == "NotFoundException")
            for name, value in service.environment.items():
                monkeypatch.setenv(name, value)

            wait_until(lambda: f"{deleted} is pending deletion" in read_status())
            question = run("repository", "confirm-clock", "--data", data, status=ExitStatus.REFUSED)
            run(*re.findall("its owner runs: keystead (.+)", question)[0].split())
            wait_until(lambda: deleted not in read_status())
            assert "apart from keys for which status shows a later date" in read_status()
            confirmation = ("repository", "confirm-clock", "--yes", "--data", data)
            assert "no key waits" not in run(*confirmation)
            assert "no key waits for this confirmation" in run(*confirmation)

            wait_until(lambda: read_status().count("because it may only have been idle") == 2)
            due = json.loads(run("key", "show", soon, "--json"))["shredding_due"]
            assert f"{soon} will be refused from {due}" in read_status()
            shown = run("key", "show", idle)
            (refused,), (marked,) = re.findall(r"shredding due +(\S+)", shown), re.findall(r"least until +(\S+)", shown)
            assert f"{idle} has been refused since {refused}, but is not destroyed before {marked}" in read_status()
            assert "not destroyed" not in run_keystead_command("status", "--check", "--data", str(data)).stdout
            finish = ("shred", "finish", "--yes", "--no-wait", "--output", tmp_path / "receipts", "--data", data)
            assert f"{idle} has been refused" in run(*finish, status=ExitStatus.WAITING)

            revival = shlex.split(re.findall("still need: keystead (.+)", read_status())[-1])
            run(*revival[:2], "--sign-with", data / "regions" / FAR / "operator/operator_key", *revival[2:-1], shared)
            wait_until(lambda: get_outcome(far.enable_key, KeyId=shared) == "served")
            assert far.decrypt(CiphertextBlob=blob)["Plaintext"] == b"kept"

            run("key", "shred", idle, "--yes")
            wait_until(lambda: "may only have been idle" not in read_status())
