"""Creates principals with the command line, and clients for them."""

import json
from typing import Any

import boto3
from botocore.config import Config

from tests.acceptance.service import Service, run_keystead_command


def create_client(service: Service, name: str, credentials: dict[str, str] | None = None) -> Any:
    """Return a client that does not retry, by default for the root user."""
    environment, given = service.environment, credentials or {}
    return boto3.client(
        name,
        endpoint_url=environment[f"AWS_ENDPOINT_URL_{name.upper()}"],
        region_name=environment["AWS_DEFAULT_REGION"],
        aws_access_key_id=given.get("AccessKeyId", environment["AWS_ACCESS_KEY_ID"]),
        aws_secret_access_key=given.get("SecretAccessKey", environment["AWS_SECRET_ACCESS_KEY"]),
        aws_session_token=given.get("SessionToken"),
        config=Config(retries={"total_max_attempts": 1}),
    )


def run_principal_command(service: Service, *arguments: str) -> Any:
    """Return the answer of ``keystead principal``."""
    ended = run_keystead_command("principal", *arguments, "--data", str(service.data))
    assert ended.returncode == 0, ended.stderr
    return json.loads(ended.stdout)
