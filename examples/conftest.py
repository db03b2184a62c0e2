"""Gives pytest a throwaway Keystead. Copy this file next to your tests; it needs ``keystead`` on the PATH.

With pytest-xdist, each worker starts its own service on a free port, so parallel tests share nothing.
"""

import json
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import boto3
import pytest
from botocore.client import BaseClient

START_TIMEOUT_SECONDS = 120


@pytest.fixture(scope="session")
def keystead(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Run Keystead, and point the KMS clients that are created from now on at it, as its root user."""
    folder = tmp_path_factory.mktemp("keystead")
    log = folder / "up.log"
    with pytest.MonkeyPatch.context() as patch:
        # The developer's own settings must not lead a test to real keys.
        for name in [name for name in os.environ if name.startswith(("AWS_", "KEYSTEAD_"))]:
            patch.delenv(name)
        patch.setenv("AWS_CONFIG_FILE", os.devnull)
        patch.setenv("AWS_SHARED_CREDENTIALS_FILE", os.devnull)
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        patch.setenv("KEYSTEAD_DATA", str(folder / "data"))
        patch.setattr(boto3, "DEFAULT_SESSION", None)  # it caches credentials
        command = ["keystead", "up", "--port", "0", "--cores", "1", "--request-quota", "all=inf"]
        with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as server:
            try:
                wait_until_ready(server, log)
                for name, value in json.loads(subprocess.check_output(["keystead", "env", "--json"])).items():
                    patch.setenv(name, value)
                yield
            finally:
                server.terminate()


def wait_until_ready(server: subprocess.Popen, log: Path) -> None:
    """Return when keys can be used, or fail with the service's output."""
    deadline = time.monotonic() + START_TIMEOUT_SECONDS
    while "is ready" not in log.read_text():
        if server.poll() is not None or time.monotonic() > deadline:
            pytest.fail(f"Keystead did not start:\n{log.read_text()}")
        time.sleep(0.1)


@pytest.fixture(scope="session")
def kms(keystead: None) -> BaseClient:  # noqa: ARG001 - starts the service
    """Return a KMS client."""
    return boto3.client("kms")


@pytest.fixture
def key(kms: BaseClient) -> str:
    """Return the ARN of a new key, which no other test uses."""
    return kms.create_key()["KeyMetadata"]["Arn"]
