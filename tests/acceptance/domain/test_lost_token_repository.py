"""A coordinator whose token repository was lost or restored from a backup rebuilds it from the published documents."""

import json
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing, suppress
from pathlib import Path

import psutil
import pytest
from botocore.exceptions import ClientError

from keystead.core.protocols.coordination import RotationAction
from keystead.host.data_directory import SQLITE_FILE
from keystead.host.service_names import FIRST_HUMAN_OPERATOR_NAME, locate_operator_key
from keystead.host.terminal import ExitStatus
from tests.acceptance.backup.ciphertexts import create_key_and_ciphertext, decrypt
from tests.acceptance.domain_operator import DomainOperator
from tests.acceptance.downtime import wait_for_service_process
from tests.acceptance.probes import wait_until
from tests.acceptance.service import (
    Service,
    lose_repository,
    modify_repository,
    only_sqlite,
    query_repository,
    run_keystead_command,
    running_keystead,
)
from tests.acceptance.service_processes import running_services

pytestmark = [pytest.mark.real_processes("coordinator", "cryptography"), pytest.mark.slow]


def delete_tokens_after(service: Service, version: int) -> None:
    """Delete every token after a version from the repository, and kill the coordinator, which is restarted."""
    tokens = "(SELECT hash FROM domain_tokens WHERE version > ?)"
    about_tokens = [
        f"DELETE FROM {table} WHERE token IN {tokens}"  # noqa: S608 - from above
        for table in ("domain_promises", "domain_installations", "domain_abandonments", "domain_releases")
    ]
    statements = (*about_tokens, "DELETE FROM domain_tokens WHERE version > ?")
    coordinator = service.find_process("coordinator")
    modify_repository(service.data, *((statement, (version,)) for statement in statements))
    with suppress(psutil.NoSuchProcess):  # it has noticed the loss, and ended by itself
        coordinator.kill()
    wait_for_service_process(service, "coordinator", other_than=coordinator.pid)
    wait_until(
        lambda: json.loads(run_keystead_command("status", "--data", str(service.data), "--json").stdout)["domain"]
    )


def change(service: Service, *words: str) -> None:
    """Sign and install a change."""
    key = str(service.data / "operator" / "operator_key")
    ended = run_keystead_command("domain", "request", "--data", str(service.data), "--sign-with", key, *words)
    assert ended.returncode == 0, (ended.stderr, service.read_logs())


@pytest.mark.timeout(300)
def test_changes_work_after_the_token_repository_was_lost(tmp_path: Path) -> None:
    """All tokens are deleted, then some, then the whole database."""
    data = tmp_path / "data"
    with running_keystead(data) as service:
        _, ciphertext = create_key_and_ciphertext(service)
        change(service, "add-domain-key")
        delete_tokens_after(service, 0)
        change(service, "add-domain-key")
        delete_tokens_after(service, 1)
        operator = str(data / "operator" / "operator_key")
        shown = (
            run_keystead_command("module", "add", "--data", str(data))
            .stderr.split("its fingerprint is ")[1]
            .splitlines()[0]
        )
        added = run_keystead_command(
            "module", "add", "--data", str(data), "--sign-with", operator, "--fingerprint", shown
        )
        assert added.returncode == 0, (added.stderr, service.read_logs())
        assert (
            DomainOperator(service).state.version == 4
        )  # and the new module installed every version since the genesis
        assert decrypt(service, ciphertext) == b"before the loss"
    lose_repository(data)
    with running_keystead(data) as service:
        assert service.create_client().list_keys()["Keys"] == []
        wait_until(lambda: query_repository(data, "SELECT 1 FROM lost_changes"))
        assert run_keystead_command("repository", "recover", "--yes", "--data", str(data)).returncode == 0
        assert decrypt(service, ciphertext) == b"before the loss"
        _, ciphertext = create_key_and_ciphertext(service)
        assert decrypt(service, ciphertext) == b"before the loss"


@only_sqlite("the database is restored by copying its file")
@pytest.mark.timeout(300)
def test_the_domain_key_needed_by_a_database_from_before_a_rotation_is_reported(tmp_path: Path) -> None:
    """Its keys cannot be used until the operator reinstates that one, as status and health say."""
    with running_services(tmp_path / "data", rotation_settle=0) as roles:
        operator, key = DomainOperator(roles), roles.create_client().create_key()["KeyMetadata"]["KeyId"]
        ciphertext = roles.create_client().encrypt(KeyId=key, Plaintext=b"old")["CiphertextBlob"]
        database = roles.data / SQLITE_FILE
        with closing(sqlite3.connect(database)) as source, closing(sqlite3.connect(tmp_path / "copy")) as copy:
            source.backup(copy)
        operator.send_command(RotationAction.BEGIN)
        operator.wait_for_stage("retired")
        (old,) = operator.read_rotation_status().old

        for role in ("cryptography", "coordinator"):
            roles.kill(role)
        for file in roles.data.glob(f"{SQLITE_FILE}*"):
            file.unlink()
        shutil.copy(tmp_path / "copy", database)
        shutil.rmtree(roles.data / "coordinator" / "journal")  # or the rewrapped keys could simply be recovered
        for role in ("coordinator", "cryptography"):
            roles.start(role)
        roles.wait_until_served()
        with pytest.raises(ClientError):
            roles.create_client(retries={"total_max_attempts": 1}).decrypt(CiphertextBlob=ciphertext)
        advice = (
            f"keystead domain request --data {roles.data} reinstate-domain-key {old.hex()[:16]}, "
            f"then keystead rotation begin --data {roles.data}"
        )
        assert advice in run_keystead_command("status", "--data", str(roles.data)).stdout
        health = subprocess.run(
            [sys.executable, "-m", "keystead", "health", "--config", "run/coordinator.toml"],
            cwd=roles.data,
            capture_output=True,
            text=True,
            check=False,
        )
        assert (health.returncode, advice in health.stdout) == (ExitStatus.WAITING, True)

        request = (
            "domain",
            "request",
            "--data",
            str(roles.data),
            "--sign-with",
            str(roles.data / locate_operator_key(FIRST_HUMAN_OPERATOR_NAME)),
        )
        assert run_keystead_command(*request, "reinstate-domain-key", old.hex()[:16]).returncode == 0
        assert roles.create_client().decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"old"
        assert advice not in run_keystead_command("status", "--data", str(roles.data)).stdout
        assert run_keystead_command("rotation", "begin", "--data", str(roles.data)).returncode == 0
        operator.wait_for_stage("retired")
        patient = roles.create_client(
            retries={"total_max_attempts": 10}
        )  # sessions under the former key end at once here
        assert patient.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"old"
