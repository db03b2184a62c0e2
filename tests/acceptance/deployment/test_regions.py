"""One endpoint serves several regions, each with its own domain, modules and key repository."""

import json
import re
import shlex
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from keystead.host.exit_status import ExitStatus
from tests.acceptance.deployment.region_names import FAR, LATER, NEAR
from tests.acceptance.service import (
    SHREDDABLE_POLICY,
    call_extension_operation,
    read_status_json,
    run_keystead_command,
    running_keystead,
)

pytestmark = pytest.mark.slow
REPLICATION_TIMEOUT_SECONDS = 60.0


def read_domain_id(data: Path) -> str:
    """Return the domain id in a region's directory."""
    return str(read_status_json(data)["domain"]["id"])


def test_a_key_is_created_in_the_region_of_the_signature(tmp_path: Path) -> None:
    """Its ARN names the region, and no other region knows the key."""
    data = tmp_path / "data"
    with running_keystead(data, "--region", NEAR, "--region", FAR) as service:
        near, far = service.create_client(NEAR), service.create_client(FAR)
        arns = {one.meta.region_name: one.create_key()["KeyMetadata"]["Arn"] for one in (near, far)}
        assert {region: arn.split(":")[3] for region, arn in arns.items()} == {NEAR: NEAR, FAR: FAR}
        sealed = {one.meta.region_name: _encrypt_region_name(one, arns) for one in (near, far)}
        assert [key["KeyArn"] for key in far.list_keys()["Keys"]] == [arns[FAR]]
        for one, arn in ((far, arns[NEAR]), (near, arns[FAR])):
            with pytest.raises(ClientError, match=r"NotFoundException|InvalidArnException"):
                one.describe_key(KeyId=arn)
            with pytest.raises(ClientError, match="NotFoundException"):
                one.describe_key(KeyId=arn.split("/")[1])
        with pytest.raises(ClientError):
            far.decrypt(CiphertextBlob=sealed[NEAR])
        with pytest.raises(ClientError, match=r"InvalidSignatureException|UnrecognizedClientException"):
            service.create_client(LATER).list_keys()
        further = data / "regions" / FAR
        assert read_domain_id(data) != read_domain_id(further)
        assert read_status_json(data)["further_regions"] == [FAR]
    # A region that comes later leaves what was there as it was.
    with running_keystead(data, "--region", NEAR, "--region", LATER) as service:
        for region, blob in sealed.items():
            assert service.create_client(region).decrypt(CiphertextBlob=blob)["Plaintext"] == region.encode()
        assert service.create_client(LATER).list_keys()["Keys"] == []
        made = service.create_client(LATER).create_key()["KeyMetadata"]["Arn"]
        assert made.split(":")[3] == LATER
        response = run_keystead_command("env", "--data", str(data / "regions" / LATER)).stdout
        assert f"export AWS_DEFAULT_REGION={LATER}" in response


def _encrypt_region_name(one: Any, arns: dict[str, str]) -> bytes:
    region = one.meta.region_name
    blob: bytes = one.encrypt(KeyId=arns[region], Plaintext=region.encode())["CiphertextBlob"]
    return blob


def test_each_region_is_administered_separately(tmp_path: Path) -> None:
    """With the usual commands in its own directory. A module removed from one region stays in the other."""
    data = tmp_path / "data"
    with running_keystead(data, "--region", NEAR, "--region", FAR) as service:
        near, far = service.create_client(NEAR), service.create_client(FAR)
        key = near.create_key()["KeyMetadata"]["Arn"]
        blob = near.encrypt(KeyId=key, Plaintext=b"near")["CiphertextBlob"]
        domain = run_keystead_command("domain", "status", "--json", "--data", str(data / "regions" / FAR))
        assert json.loads(domain.stdout)["version"] == 1
        region = data / "regions" / FAR
        removing = ("module", "remove", "module-2", "--data", str(region))
        signing = ("--sign-with", str(region / "operator" / "operator_key"))
        refused = run_keystead_command(*removing, *signing)
        assert "module-1 is the only member" in refused.stderr
        adding = shlex.split(refused.stderr.partition("HSM: keystead ")[2].partition(";")[0])
        fingerprint = re.findall(r"--fingerprint (\S+)", run_keystead_command(*adding).stderr)[0]
        assert run_keystead_command(*adding, *signing, "--fingerprint", fingerprint).returncode == 0
        ended = run_keystead_command(*removing, *signing)
        assert ended.returncode == 0, ended.stderr
        assert "module-2" not in {one["name"] for one in read_status_json(data / "regions" / FAR)["modules"]}
        assert [one["name"] for one in read_status_json(data)["modules"]] == ["module-1", "module-2"]
        assert far.create_key()["KeyMetadata"]["Enabled"]
        assert near.decrypt(CiphertextBlob=blob)["Plaintext"] == b"near"


def test_the_removal_of_an_operator_is_unfinished_while_another_region_lists_its_key(tmp_path: Path) -> None:
    data = tmp_path / "data"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "ben"], check=True)
    with running_keystead(data, "--region", NEAR, "--region", FAR):
        requests = [
            ("domain", "request", "--data", str(region), "--sign-with", str(region / "operator" / "operator_key"))
            for region in (data / "regions" / FAR, data)
        ]
        adding = ("add-operator", "ben", str(tmp_path / "ben.pub"), "--permission", "govern")
        fingerprint = re.findall(r"--fingerprint (\S+)", run_keystead_command(*requests[0], *adding).stderr)[0]
        for request in requests:
            assert run_keystead_command(*request, "--fingerprint", fingerprint, *adding).returncode == 0
        first, last = (run_keystead_command(*request, "remove-operator", "ben") for request in requests)
    assert (first.returncode, last.returncode) == (ExitStatus.WAITING, ExitStatus.DONE)
    assert f"{NEAR} still lists it" in first.stderr


@pytest.mark.soak
@pytest.mark.real_processes("cryptography")
def test_related_keys_agree_after_the_front_end_was_killed_during_rotations(tmp_path: Path) -> None:
    """A shredded replica can be replicated again afterwards."""
    data = tmp_path / "data"
    with running_keystead(data, "--region", NEAR, "--region", FAR) as service:
        near, far = service.create_client(NEAR), service.create_client(FAR)
        key = near.create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
        near.replicate_key(KeyId=key, ReplicaRegion=FAR, Policy=SHREDDABLE_POLICY)
        blobs = [near.encrypt(KeyId=key, Plaintext=b"0")["CiphertextBlob"]]
        for rotations in range(1, 4):
            near.rotate_key_on_demand(KeyId=key)
            service.find_process("cryptography").kill()
            wait_until(partial(_has_rotation_count, (near, far), key, rotations))
            blobs += [one.encrypt(KeyId=key, Plaintext=b"0")["CiphertextBlob"] for one in (near, far)]
    with running_keystead(data) as service:
        for region in (NEAR, FAR):
            client = service.create_client(region)
            assert [client.decrypt(CiphertextBlob=blob)["Plaintext"] for blob in blobs] == [b"0"] * len(blobs)
        near, far = service.create_client(NEAR), service.create_client(FAR)
        environment = {**service.environment, "AWS_DEFAULT_REGION": FAR}
        call_extension_operation(service.endpoint, environment, "ShredKey", {"KeyId": key})
        with pytest.raises(far.exceptions.NotFoundException):
            far.describe_key(KeyId=key)
        wait_until(lambda: bool(near.replicate_key(KeyId=key, ReplicaRegion=FAR)))
        wait_until(lambda: all(far.decrypt(CiphertextBlob=blob)["Plaintext"] == b"0" for blob in blobs))


def test_a_replica_can_be_shredded_after_its_primary_region_was_lost(tmp_path: Path) -> None:
    """Only an explicit step gives up that region. It is then no partner any more, and nobody waits for it."""
    data = tmp_path / "data"
    with running_keystead(data, "--region", NEAR, "--region", FAR) as service:
        near, far = service.create_client(NEAR), service.create_client(FAR)
        key = far.create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
        far.replicate_key(KeyId=key, ReplicaRegion=NEAR, Policy=SHREDDABLE_POLICY)
        wait_until(lambda: near.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] == "Enabled")
    (data / "regions" / FAR).rename(tmp_path / "lost")
    refused = run_keystead_command("up", "--data", str(data), "--port", "0")
    Path(refused.stderr.partition("run: rm ")[2].strip()).unlink()
    with running_keystead(data) as service:
        response = partial(call_extension_operation, service.endpoint, service.environment)
        response("ShredKey", {"KeyId": key})
        wait_until(lambda: response("DescribeShredding", {"KeyId": key}).get("GivenUpRegion") == FAR)


def _has_rotation_count(clients: tuple[Any, ...], key: str, rotations: int) -> bool:
    return {len(one.list_key_rotations(KeyId=key)["Rotations"]) for one in clients} == {rotations}


def wait_until(holds: Callable[[], bool]) -> None:
    """Wait for a background process of the service, also over a restart."""
    end = time.monotonic() + REPLICATION_TIMEOUT_SECONDS
    while True:
        with suppress(BotoCoreError, ClientError):
            if holds():
                return
        assert time.monotonic() < end
        time.sleep(0.1)
