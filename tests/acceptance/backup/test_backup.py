"""Backups taken under load are complete, and restore everything that was acknowledged before."""

import json
import shutil
import time
from pathlib import Path
from typing import Any

import psutil
import pytest

from keystead.host.terminal import ExitStatus
from tests.acceptance.backup.ciphertexts import create_key_and_ciphertext, decrypt
from tests.acceptance.deployment.region_names import FAR, NEAR
from tests.acceptance.faults.chaos import SEED, kill_process_tree, list_process_tree, run_load
from tests.acceptance.marked_secrets import running_marked_service
from tests.acceptance.probes import wait_until
from tests.acceptance.service import (
    Service,
    is_repository_locked,
    query_repository,
    run_keystead_command,
    running_keystead,
)
from tests.backup_files import write_copy, write_unencrypted_file
from tests.forking.programs import allow_forked_services

pytestmark = pytest.mark.slow


@pytest.mark.timeout(300)
@pytest.mark.real_processes
def test_all_acknowledged_ciphertexts_decrypt_after_every_process_was_killed(tmp_path: Path) -> None:
    """The modules restart on their encrypted files."""
    with running_keystead(tmp_path / "data") as service:
        _, ciphertext = create_key_and_ciphertext(service)
        kill_process_tree(service)
    with allow_forked_services(), running_keystead(tmp_path / "data") as service:
        assert decrypt(service, ciphertext) == b"before the loss"


@pytest.mark.timeout(300)
@pytest.mark.soak  # the backup during a rotation is restored too
def test_a_backup_under_load_is_restored_on_an_empty_directory(tmp_path: Path) -> None:
    """The backup is taken while clients work and a module joins. The restore reports what is missing from it."""
    data = tmp_path / "data"
    with running_marked_service(tmp_path) as service:
        _, ciphertext = create_key_and_ciphertext(service)
        with run_load(service, SEED) as load:
            load.wait_until_served(time.monotonic())
            backup = write_copy(data, tmp_path)
        assert query_repository(data, "SELECT version FROM backups") == [(1,)]
        assert [file.stat().st_mode & 0o777 for file in tmp_path.glob("copy-*/files/*")] == [0o600]
        operator = str(data / "operator" / "operator_key")
        added = run_keystead_command(
            "domain", "request", "--data", str(data), "--sign-with", operator, "add-domain-key"
        )
        assert added.returncode == 0, added.stderr
        service.stop()
    shutil.copytree(data, tmp_path / "lost", ignore=shutil.ignore_patterns("*.sock"))
    response = run_keystead_command("restore", *backup, "--data", str(data), "--against", str(data), "--dry-run")
    assert response.returncode == 0, response.stderr
    assert "a restore loses version 2 of the domain" in response.stderr
    assert (
        run_keystead_command("restore", *backup, "--data", str(data)).returncode == ExitStatus.REFUSED
    )  # it is not empty
    shutil.rmtree(data)
    restored = run_keystead_command("restore", *backup, "--data", str(data))
    assert restored.returncode == 0, restored.stderr
    with running_keystead(data) as service:
        assert decrypt(service, ciphertext) == b"before the loss"
        report = json.loads(run_keystead_command("status", "--json", "--data", str(data)).stdout)
        assert {one["state"] for one in report["modules"]} == {"live"}


def _wait_for_stopped_coordinator(service: Service, region: Path) -> None:
    """Return once the failpoint has stopped the coordinator at a moment when it blocks no other writer."""
    while True:
        (stopped,) = wait_until(
            lambda: [one for one in list_process_tree(service) if one.status() == psutil.STATUS_STOPPED]
        )
        if not is_repository_locked(region):
            return
        stopped.kill()  # its successor stops at the same place
        stopped.wait()


@pytest.mark.timeout(300)
@pytest.mark.real_processes
def test_a_backup_during_a_rotation_restores_every_region(tmp_path: Path) -> None:
    """It names both domain keys. After the restore the keys work and the rotation continues."""
    data, restored = tmp_path / "data", tmp_path / "restored"
    places = {NEAR: Path(), FAR: Path("regions", FAR)}
    held = {"KEYSTEAD_UNSAFE_FAILPOINTS": "1", "KEYSTEAD_FAILPOINT": "before-resealing:stop"}
    with running_keystead(data, "--region", NEAR, "--region", FAR, environment=held) as service:
        sealed_there = {}
        for region in places:
            key = service.create_client(region).create_key()["KeyMetadata"]["KeyId"]
            sealed_there[region] = service.create_client(region).encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]
        _run_rotation_command(data / places[FAR], "begin")
        _wait_for_stopped_coordinator(service, data / places[FAR])
        service.create_client(FAR).create_key()  # under the new domain key; the other one still rests under the former
        needed = {
            region: write_unencrypted_file(data / place, tmp_path / region, root_slots=True).domain_keys
            for region, place in places.items()
        }
        assert {region: len(keys) for region, keys in needed.items()} == {NEAR: 1, FAR: 2}
        kill_process_tree(service)
    response = run_keystead_command(
        "restore", str(tmp_path / NEAR), "--data", str(restored), "--against", str(data), "--dry-run"
    )
    assert f"a restore loses the region {FAR}" in response.stderr
    for region, place in places.items():
        made = run_keystead_command("restore", str(tmp_path / region), "--data", str(restored / place))
        assert made.returncode == 0, made.stderr
        assert f"next: keystead up --data {restored}\n" in made.stderr
    with allow_forked_services(), running_keystead(restored) as service:
        for region, ciphertext in sealed_there.items():
            assert service.create_client(region).decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"kept"
        limit = time.monotonic() + 60
        while _run_rotation_command(restored / places[FAR], "status")["stage"] != "resealed":
            assert time.monotonic() < limit, service.read_logs()
            time.sleep(0.1)


def _run_rotation_command(data: Path, *words: str) -> dict[str, Any]:
    """Send an order about a region's rotation, or return its status."""
    ended = run_keystead_command("rotation", *words, "--data", str(data), "--json")
    assert ended.returncode == 0, ended.stderr
    status: dict[str, Any] = json.loads(ended.stdout)
    return status
