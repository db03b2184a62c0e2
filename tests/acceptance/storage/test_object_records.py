"""Amendments and upload records in the embedded object store: when they may change, and when they are deleted."""

import json
import shlex
import subprocess
import sys
import tomllib
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.acceptance.object_cleanup import (
    Backend,
    check_metadata_updates_follow_their_versions,
    check_uploads_leave_nothing,
    put_object_with_metadata_update,
)
from tests.acceptance.service import Service, run_keystead_command
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("storage")]


@pytest.fixture
def backend(storage: Service) -> Backend:
    """Return direct access to the embedded object store."""
    configuration = tomllib.loads((storage.data / "run" / "storage.toml").read_text())
    return Backend(configuration["object_store"], storage.data / configuration["object_store_credentials"])


def test_metadata_updates_follow_their_versions(storage: Service, backend: Backend) -> None:
    check_metadata_updates_follow_their_versions(storage.create_s3_client(), backend)


def test_uploads_leave_nothing(storage: Service, backend: Backend) -> None:
    check_uploads_leave_nothing(storage.create_s3_client(), backend)


def test_metadata_updates_apply_even_if_their_bucket_has_lost_its_marker(storage: Service, backend: Backend) -> None:
    """Object and amendment are copied to a bucket that never had a mark, so no cache has to expire."""
    client = storage.create_s3_client()
    for bucket in ("mark-kept", "mark-lost"):
        client.create_bucket(Bucket=bucket)
    put_object_with_metadata_update(client, "mark-kept", "key")
    (record,) = backend.list_records("amendments/mark-kept/")
    backend.client.copy_object(Bucket="mark-lost", Key="key", CopySource="mark-kept/key")
    backend.client.copy_object(
        Bucket="keystead-system", Key=record.replace("mark-kept", "mark-lost"), CopySource=f"keystead-system/{record}"
    )
    assert client.get_object_tagging(Bucket="mark-lost", Key="key")["TagSet"]


def test_locked_versions_keep_their_key(storage: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    client, until = storage.create_s3_client(), datetime.now(UTC) + timedelta(days=1)
    client.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
    client.put_object(Bucket="vault", Key="free", Body=b"x")
    client.put_object(Bucket="vault", Key="held", Body=b"x")
    client.put_object_legal_hold(Bucket="vault", Key="held", LegalHold={"Status": "ON"})
    client.put_object(
        Bucket="vault", Key="kept", Body=b"x", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until
    )
    new = storage.create_client().create_key()["KeyMetadata"]["Arn"]
    for name, value in storage.environment.items():
        monkeypatch.setenv(name, value)
    result = run_keystead_command("objects", "rewrap", "vault", "--key-id", new, "--json")
    assert result.returncode == 6
    assert json.loads(result.stdout) == {"bucket": "vault", "prefix": "", "done": 1, "failed": 2, "changed": True}
    summary = run_keystead_command("objects", "rewrap", "vault", "--key-id", new, "--prefix", "held").stdout
    assert "with the prefix 'held' are encrypted under current keys, and 1 still need their old keys" in summary
    assert "a retention period or a legal hold" in result.stderr
    keys = {key: client.head_object(Bucket="vault", Key=key)["SSEKMSKeyId"] for key in ("free", "held", "kept")}
    assert [key for key, arn in keys.items() if arn == new] == ["free"]


def test_a_rewrap_is_unfinished_while_new_objects_get_the_old_key(storage: Service, monkeypatch) -> None:
    client = storage.create_s3_client()
    old, new = (storage.create_client().create_key()["KeyMetadata"] for _ in range(2))
    client.create_bucket(Bucket="moving")
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": old["Arn"]}}
    client.put_bucket_encryption(Bucket="moving", ServerSideEncryptionConfiguration={"Rules": [rule]})
    client.put_object(Bucket="moving", Key="first", Body=b"x")
    for name, value in storage.environment.items():
        monkeypatch.setenv(name, value)
    unfinished = run_keystead_command("objects", "rewrap", "moving", "--key-id", new["Arn"])
    assert unfinished.returncode == 6, unfinished.stderr
    advised = shlex.split(unfinished.stderr.partition("command: aws ")[2])
    subprocess.run([Path(sys.executable).with_name("aws"), *advised], check=True)
    finished = run_keystead_command("objects", "rewrap", "moving", "--key-id", new["KeyId"])
    run_twice(run_keystead_command, "objects rewrap", "moving")
    assert finished.returncode == 0, finished.stderr
