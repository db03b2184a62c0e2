"""Rules of access control that take several real processes, with boto3."""

import json
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from tests.acceptance.principal_clients import create_client, run_principal_command
from tests.acceptance.service import Service, running_keystead

pytestmark = [pytest.mark.essential, pytest.mark.slow]

IDENTITY_OPTIONS = ("--identity", "--identity-port", "0")


def read_status(call: Any, **members: Any) -> int:
    """Return the HTTP status of a request that fails."""
    with pytest.raises(ClientError) as refused:
        call(**members)
    return int(refused.value.response["ResponseMetadata"]["HTTPStatusCode"])


@pytest.mark.xdist_group("storage")
def test_a_session_with_only_object_permissions_uses_the_default_key_and_learns_no_names(
    storage: Service, tmp_path: Path
) -> None:
    bucket, policy = "session-for-objects", tmp_path / "policy.json"
    storage.create_s3_client().create_bucket(Bucket=bucket)
    policy.write_text(json.dumps({"Statement": {"Effect": "Allow", "Action": "s3:*Object*", "Resource": "*"}}))
    run_principal_command(storage, "put", "role/objects", "--policy", str(policy), "--json")
    session = run_principal_command(
        storage, "session", "role/objects", "--name", "job", "--policy", str(policy), "--json"
    )
    limited = create_client(storage, "s3", session)
    limited.put_object(Bucket=bucket, Key="there", Body=b"content")
    assert limited.get_object(Bucket=bucket, Key="there")["Body"].read() == b"content"
    assert (
        read_status(create_client(storage, "kms", session).generate_data_key, KeyId="alias/aws/s3", NumberOfBytes=32)
        == 400
    )
    for s3, status in ((limited, 403), (storage.create_s3_client(), 404)):
        for call in (s3.get_object, s3.head_object, s3.get_object_tagging):
            assert read_status(call, Bucket=bucket, Key="missing") == status
        assert read_status(s3.copy_object, Bucket=bucket, Key="copy", CopySource=f"{bucket}/missing") == status


def test_the_use_of_an_access_key_outlasts_a_restart_and_iam_has_the_configured_quota(tmp_path: Path) -> None:
    with running_keystead(tmp_path / "data", *IDENTITY_OPTIONS) as service:
        iam = create_client(service, "iam")
        iam.create_user(UserName="busy")
        key = iam.create_access_key(UserName="busy")["AccessKey"]
        assert read_status(create_client(service, "kms", key).list_keys) == 400
    with running_keystead(tmp_path / "data", *IDENTITY_OPTIONS, "--request-quota", "IamChanges=0.001") as service:
        iam = create_client(service, "iam")
        iam.create_user(UserName="first")
        with pytest.raises(ClientError, match="Throttling"):
            iam.create_user(UserName="second")
        used = iam.get_access_key_last_used(AccessKeyId=key["AccessKeyId"])["AccessKeyLastUsed"]
        assert (used["ServiceName"], used["LastUsedDate"] >= key["CreateDate"]) == ("kms", True)
