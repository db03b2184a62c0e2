"""Continuous backup with real processes: what a host acknowledged before it was lost is there after a restore."""

import asyncio
import shlex
import shutil
import time
from contextlib import chdir, closing
from pathlib import Path

import boto3
import pytest

from keystead.admin.backup.status.continuous_status import summarize_continuous_backup
from keystead.host import service_names
from keystead.transport.monitoring import read_reports_from_processes
from keystead.transport.unix import UnixNetwork
from tests.acceptance.probes import SINGLE_ATTEMPT_RETRIES, get_outcome, wait_until
from tests.acceptance.service import Service, read_status_json, run_keystead_command, running_keystead
from tests.acceptance.test_chaos import kill_process_tree
from tests.acceptance.test_documents import read_transcript_steps, run_in_one_shell, run_transcript, start_as_declared
from tests.forking.programs import allow_forked_services

pytestmark = [pytest.mark.real_processes, pytest.mark.slow, pytest.mark.timeout(600)]
PAGE = "continuous-backup.md"


def run(*arguments: object) -> str:
    result = run_keystead_command(*map(str, arguments))
    assert result.returncode == 0, result.stderr
    return result.stdout


def create_ciphertext(service: Service) -> bytes:
    """Return a ciphertext of ``kept`` under a new key."""
    client = service.create_client(retries=SINGLE_ATTEMPT_RETRIES)
    return client.encrypt(KeyId=client.create_key()["KeyMetadata"]["KeyId"], Plaintext=b"kept")["CiphertextBlob"]


def require_decrypted(service: Service, ciphertexts: list[bytes]) -> None:
    client = service.create_client()
    assert ciphertexts
    for ciphertext in ciphertexts:
        assert client.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"kept"


def wait_until_shipped(data: Path) -> None:
    """Return once the target has everything that has happened so far."""
    begun = time.monotonic()

    def is_shipped() -> bool:
        elapsed = time.monotonic() - begun
        with chdir(data):  # the absolute path may be too long for a socket
            reports = asyncio.run(
                read_reports_from_processes(
                    UnixNetwork(), {"": service_names.format_monitoring_address(service_names.COORDINATOR_SERVICE)}
                )
            )
        report = summarize_continuous_backup(reports[""])
        return report is not None and report.lag_seconds < elapsed

    wait_until(is_shipped)


def destroy(service: Service) -> None:
    """Kill every process at once, and delete the data directory."""
    kill_process_tree(service)
    shutil.rmtree(service.data)


def create_access_key(data: Path, user: str) -> dict[str, str]:
    run("principal", "put", f"user/{user}", "--data", data)
    exported = run("principal", "key", f"user/{user}", "--data", data)
    return dict(word.split("=", 1) for word in shlex.split(exported) if "=" in word)


def is_access_key_known(service: Service, access_key: dict[str, str]) -> bool:
    client = boto3.client(
        "kms",
        endpoint_url=service.endpoint,
        region_name="us-east-1",
        aws_access_key_id=access_key["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=access_key["AWS_SECRET_ACCESS_KEY"],
    )
    with closing(client):
        return {"AccessDeniedException": True, "UnrecognizedClientException": False}[get_outcome(client.list_keys)]


def test_the_page_restores_a_key_and_a_user_from_after_the_full_backup(tmp_path: Path) -> None:
    data, transcript = tmp_path / "keystead-data", read_transcript_steps(f"docs/how-to/{PAGE}")
    first_restore = next(index for index, (command, _) in enumerate(transcript) if "restore" in command)
    with start_as_declared(f"docs/how-to/{PAGE}", tmp_path) as service:
        run_transcript(transcript[:first_restore], tmp_path)
        ciphertext, alice = create_ciphertext(service), create_access_key(data, "alice")
        wait_until_shipped(data)
        assert read_status_json(data)["problems"] == []
        destroy(service)
    printed = run_transcript(transcript[first_restore:], tmp_path)
    assert [line.partition(" 20")[0] for line in printed[0][:3]] == [
        "backup of",
        "keys up to",
        "users and the domain up to",
    ]
    with allow_forked_services(), running_keystead(tmp_path / "restored") as service:
        require_decrypted(service, [ciphertext])
        assert is_access_key_known(service, alice)


@pytest.mark.soak  # unit tests check the printed command and the final upload without processes
def test_the_printed_backup_command_is_enough_to_restore_a_lost_host(tmp_path: Path) -> None:
    data, target = tmp_path / "data", tmp_path / "changes"
    target.mkdir()
    with running_keystead(data) as service:
        enabled = run_keystead_command("backup", "continuous", "--data", str(data), "--to", str(target))
        run_in_one_shell([enabled.stderr.partition("next: ")[2].strip()], tmp_path)
        ciphertext = create_ciphertext(service)
    # The clean stop ships the new key.
    shutil.rmtree(data)
    run("restore", "--from", target, "--recovery-key", tmp_path / "recovery.key", "--data", data)
    with running_keystead(data) as service:
        require_decrypted(service, [ciphertext])
