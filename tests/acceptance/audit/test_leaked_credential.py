"""One command shows what an access key and its sessions did in AWS KMS, S3, STS and IAM, and what they tried later."""

import json
import os
import subprocess

import boto3
import pytest
from botocore.exceptions import ClientError

from tests.acceptance.probes import wait_until
from tests.acceptance.service import get_keystead_command, run_keystead_command, running_keystead

pytestmark = pytest.mark.slow

ALLOW_ALL = json.dumps({"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}})


@pytest.fixture
def service(tmp_path):
    options = ("--identity", "--identity-port", "0", "--storage", "--storage-port", "0")
    with running_keystead(tmp_path / "data", *options) as started:
        yield started


def connect(service, name, key):
    return boto3.client(
        name,
        endpoint_url=service.endpoint if name == "kms" else service.environment[f"AWS_ENDPOINT_URL_{name.upper()}"],
        region_name=service.environment["AWS_DEFAULT_REGION"],
        aws_access_key_id=key["AccessKeyId"],
        aws_secret_access_key=key["SecretAccessKey"],
        aws_session_token=key.get("SessionToken"),
    )


def read_from_terminal(*arguments):
    reader, writer = os.openpty()
    with os.fdopen(reader, "rb", buffering=0) as screen, os.fdopen(writer, "wb") as output:
        subprocess.run([*get_keystead_command(), *arguments], stdout=output, check=True)
        return screen.read(4096).decode()


def test_a_leaked_access_key_is_traced(service):
    variables = service.environment
    root = {"AccessKeyId": variables["AWS_ACCESS_KEY_ID"], "SecretAccessKey": variables["AWS_SECRET_ACCESS_KEY"]}
    iam = connect(service, "iam", root)
    user = iam.create_user(UserName="web")["User"]["Arn"]
    iam.put_user_policy(UserName="web", PolicyName="all", PolicyDocument=ALLOW_ALL)
    trust = {"Statement": {"Effect": "Allow", "Principal": {"AWS": user.split(":")[4]}, "Action": "sts:AssumeRole"}}
    role = iam.create_role(RoleName="admin", AssumeRolePolicyDocument=json.dumps(trust))["Role"]["Arn"]
    iam.put_role_policy(RoleName="admin", PolicyName="all", PolicyDocument=ALLOW_ALL)
    leaked = iam.create_access_key(UserName="web")["AccessKey"]
    key = service.create_client().create_key()["KeyMetadata"]["Arn"]
    service.create_s3_client().create_bucket(Bucket="files")

    connect(service, "kms", leaked).create_alias(AliasName="alias/payroll", TargetKeyId=key)
    s3 = connect(service, "s3", leaked)
    s3.put_object(Bucket="files", Key="a", Body=b"a", ServerSideEncryption="aws:kms", SSEKMSKeyId=key)
    first = connect(service, "sts", leaked).assume_role(RoleArn=role, RoleSessionName="one")["Credentials"]
    second = connect(service, "sts", first).assume_role(RoleArn=role, RoleSessionName="two")["Credentials"]
    connect(service, "kms", second).create_grant(KeyId=key, GranteePrincipal=user, Operations=["Decrypt"])
    spare = connect(service, "iam", second).create_access_key(UserName="web")["AccessKey"]
    connect(service, "kms", spare).list_aliases()

    iam.update_access_key(UserName="web", AccessKeyId=leaked["AccessKeyId"], Status="Inactive")
    for credentials in ({**leaked, "SecretAccessKey": "wrong"}, leaked, second):
        with pytest.raises(ClientError, match="UnrecognizedClientException"):
            connect(service, "kms", credentials).list_keys()
        with pytest.raises(ClientError, match=r"InvalidAccessKeyId|InvalidToken"):
            connect(service, "s3", credentials).get_object(Bucket="files", Key="a")

    show = ("audit", "show", "--data", str(service.data), "--access-key")

    def list_operations(credentials):
        lines = run_keystead_command(*show, credentials["AccessKeyId"]).stdout.splitlines()
        # A request that conflicts with the record of a last use is repeated under the same ID.
        return list({fields[5]: fields[1] for fields in map(str.split, lines)}.values())

    by_sessions, attempts = ["sts:AssumeRole", "CreateGrant", "iam:CreateAccessKey"], ["kms:ListKeys", "s3:GetObject"]
    wait_until(lambda: "s3:GetObject" in list_operations(second))
    assert list_operations(leaked) == ["CreateAlias", "GenerateDataKey", "sts:AssumeRole", *by_sessions, *attempts * 2]
    assert list_operations(first) == by_sessions + attempts
    notes = run_keystead_command(*show, leaked["AccessKeyId"]).stderr
    assert f"created the access key {spare['AccessKeyId']}" in notes
    assert "only since" not in notes
    line = read_from_terminal(*show, leaked["AccessKeyId"], "--operation", "CreateGrant").split()
    assert line[2:4] == ["assumed-role/admin/two", "payroll"]
    assert line[6:8] == [second["AccessKeyId"], "granteePrincipal=user/web"]
    assert "payroll" in run_keystead_command("usage", "--data", str(service.data)).stdout
