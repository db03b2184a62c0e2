"""The authentication service is killed again and again while it writes down who changed users and took roles."""

import json
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config

from tests.acceptance.service import Service, run_keystead_command, running_keystead

pytestmark = [pytest.mark.real_processes, pytest.mark.slow, pytest.mark.xdist_group("identity")]

RETRY_CONFIG = Config(retries={"mode": "standard", "total_max_attempts": 20})
ACCOUNT_ARN_PREFIX = "arn:aws:iam::000000000000"
NAMES = [f"user-{number}" for number in range(8)]


def create_client(service: Service, name: str, **credentials: str) -> Any:
    """Return a client that tries again, by default that of the root user."""
    root = {
        "aws_access_key_id": service.environment["AWS_ACCESS_KEY_ID"],
        "aws_secret_access_key": service.environment["AWS_SECRET_ACCESS_KEY"],
    }
    endpoint = service.environment[f"AWS_ENDPOINT_URL_{name.upper()}"]
    return boto3.client(
        name, endpoint_url=endpoint, region_name="us-east-1", config=RETRY_CONFIG, **(root | credentials)
    )


def create_user(iam: Any, name: str) -> str:
    """Make a user; return the request id of the answer, empty if an attempt before had made him without an answer."""
    try:
        return str(iam.create_user(UserName=name)["ResponseMetadata"]["RequestId"])
    except iam.exceptions.EntityAlreadyExistsException:
        return ""


@pytest.mark.parametrize("side", ["before", "after"])
def test_every_acknowledged_request_is_in_the_audit_trail(tmp_path: Path, side: str) -> None:
    """Users and sessions. The trail is whole, and goes on after each end."""
    armed = {"KEYSTEAD_UNSAFE_FAILPOINTS": "1", "KEYSTEAD_FAILPOINT": f"{side}-audit:kill:5"}
    with running_keystead(tmp_path / "data", "--identity", "--identity-port", "0", environment=armed) as service:
        iam = create_client(service, "iam")
        answered = {create_user(iam, name) for name in NAMES}
        trust = {
            "Effect": "Allow",
            "Principal": {"AWS": f"{ACCOUNT_ARN_PREFIX}:user/{NAMES[0]}"},
            "Action": "sts:AssumeRole",
        }
        iam.create_role(RoleName="app", AssumeRolePolicyDocument=json.dumps({"Statement": trust}))
        key = iam.create_access_key(UserName=NAMES[0])["AccessKey"]
        own = {"aws_access_key_id": key["AccessKeyId"], "aws_secret_access_key": key["SecretAccessKey"]}
        sts = create_client(service, "sts", **own)
        for _ in NAMES:
            taken = sts.assume_role(RoleArn=f"{ACCOUNT_ARN_PREFIX}:role/app", RoleSessionName="web")
            answered.add(taken["ResponseMetadata"]["RequestId"])
        shown = run_keystead_command("audit", "show", "--data", str(service.data), "--json").stdout.splitlines()
        verified = run_keystead_command("audit", "verify", "--data", str(service.data))
        log = (service.data / "logs" / "authentication.log").read_text()
        users = {user["UserName"] for user in iam.list_users()["Users"]}
    assert verified.returncode == 0, verified.stderr
    assert users == set(NAMES)
    assert answered - {""} <= {event["requestID"] for event in map(json.loads, shown) if "errorCode" not in event}
    assert log.count(f"at the failpoint {side}-audit") >= 3
