"""An answer about a multi-Region key says that it covers only one region."""

import json

import pytest

from keystead.cli.app import run_cli
from keystead.client import key_rotation
from keystead.client.key_changes import find_key
from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until
from tests.acceptance.service import running_keystead

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]


def deny_describing(client, key):
    policy = json.loads(client.get_key_policy(KeyId=key)["Policy"])
    policy["Statement"].append({"Effect": "Deny", "Principal": "*", "Action": "kms:DescribeKey", "Resource": "*"})
    client.put_key_policy(KeyId=key, Policy=json.dumps(policy))


def test_commands_claim_nothing_for_other_regions(tmp_path, capsys, monkeypatch):
    data = tmp_path / "data"

    def run(line, status=ExitStatus.DONE):
        assert run_cli([*line.split(), "--data", str(data)]) == status
        return capsys.readouterr().err

    with running_keystead(data, "--region", "us-east-1", "--region", "eu-west-1", "--events") as service:
        primary, replica = service.create_client(), service.create_client("eu-west-1")
        keys = [primary.create_key(MultiRegion=True)["KeyMetadata"]["KeyId"] for _ in range(4)]
        key, other, hidden, hidden_later = keys
        assert "related keys" not in run(f"key enable {key}")
        for replicated in keys:
            primary.replicate_key(KeyId=replicated, ReplicaRegion="eu-west-1")
        wait_until(lambda: all(replica.describe_key(KeyId=one)["KeyMetadata"]["Enabled"] for one in keys))

        assert "is rotated" in run(f"key rotate {key}")
        assert len(primary.list_key_rotations(KeyId=key)["Rotations"]) == 1
        deny_describing(primary, hidden)
        assert "was not checked" in run(f"key rotate {hidden}", ExitStatus.WAITING)
        wait_until(lambda: primary.list_key_rotations(KeyId=hidden)["Rotations"])
        for command in ("who", "disable"):
            assert "related keys in eu-west-1" in run(f"key {command} {key}")
        assert "lost, unless a related key remains" in run(f"key delete {key} --yes --region eu-west-1")
        run(f"key undelete {key} --region eu-west-1")
        run(f"key allow {key} shred --region eu-west-1")
        assert "related keys in us-east-1" in run(f"key shred {key} --yes --region eu-west-1")
        service.stop()

    (data / "regions/eu-west-1").rename(tmp_path / "lost")
    (data / "has-region-eu-west-1").unlink()
    monkeypatch.setattr(key_rotation, "_MAX_CHECKS", 1)
    with running_keystead(data, "--events") as service:
        assert "is rotated" not in run(f"key rotate {other}", ExitStatus.WAITING)

        def find_key_and_lose_access(client, key_id):
            found = find_key(client, key_id)
            deny_describing(service.create_client(), key_id)
            return found

        monkeypatch.setattr(key_rotation, "find_key", find_key_and_lose_access)
        assert "is rotated" not in run(f"key rotate {hidden_later}", ExitStatus.WAITING)
