"""Makes changes, waits until they are backed up, and looks for them after a restore."""

import asyncio
import shlex
import shutil
import time
from contextlib import chdir, closing
from pathlib import Path

import boto3

from keystead.admin.backup.status.continuous_status import summarize_continuous_backup
from keystead.host import service_names
from keystead.transport.monitoring import read_reports_from_processes
from keystead.transport.unix import UnixNetwork
from tests.acceptance.faults.chaos import kill_process_tree
from tests.acceptance.probes import SINGLE_ATTEMPT_RETRIES, get_outcome, wait_until
from tests.acceptance.service import Service, run_keystead_command

PAGE = "docs/reference/backups.md"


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
