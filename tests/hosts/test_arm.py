"""Keystead on 64-bit Arm, under emulation."""

import shutil
from pathlib import Path

import pytest

from tests.acceptance.service import run_keystead_command, running_keystead
from tests.hosts import arm_job
from tests.hosts.arm_machine import run_on_arm

pytestmark = [pytest.mark.slow, pytest.mark.timeout(7_200)]


def test_arm_serves_keys_and_restores_a_backup_from_x86(tmp_path: Path) -> None:
    job = tmp_path / "job"
    (job / "backups").mkdir(parents=True)
    shutil.copy(arm_job.__file__, job / "job.py")
    with running_keystead(tmp_path / "data") as service:
        kms = service.create_client()
        key = kms.create_key()["KeyMetadata"]["Arn"]
        (job / "ciphertext").write_bytes(kms.encrypt(KeyId=key, Plaintext=arm_job.MESSAGE)["CiphertextBlob"])
        for command in (
            "backup keygen --recovery-key recovery.key --output backup.keys",
            "backup --to backups --encrypt-with backup.keys --data ../data",
        ):
            result = run_keystead_command(*command.split(), cwd=job)
            assert result.returncode == 0, result.stderr

    run_on_arm(job, tmp_path)
