"""Gives pytest a throwaway Keystead. Copy this file next to your tests; it needs ``keystead`` on the PATH.

The service starts when pytest loads this file, because applications often create their clients at import, before any
fixture runs. With pytest-xdist, each process starts its own service on a free port, so parallel tests share nothing.
"""

import atexit
import json
import os
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

import boto3
import pytest
from botocore.client import BaseClient

START_TIMEOUT_SECONDS = 120
HIDDEN_VARIABLE_PREFIXES = (
    *("AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN", "AWS_CREDENTIAL_"),
    *("AWS_ROLE_", "AWS_WEB_IDENTITY_", "AWS_CONTAINER_", "AWS_AUTH_SCHEME_", "KEYSTEAD_"),
    *("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "AWS_USE_FIPS_ENDPOINT", "AWS_USE_DUALSTACK_ENDPOINT"),
)


def hide_own_settings() -> None:
    """Remove the developer's settings that could lead a test to real keys. The endpoints of other services stay."""
    for name in list(os.environ):
        if name.startswith(HIDDEN_VARIABLE_PREFIXES):
            del os.environ[name]
    os.environ["AWS_CONFIG_FILE"] = os.devnull
    os.environ["AWS_SHARED_CREDENTIALS_FILE"] = os.devnull
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    boto3.DEFAULT_SESSION = None  # it caches credentials


def start_keystead() -> None:
    """Run Keystead until this process ends."""
    folder = Path(tempfile.mkdtemp(prefix="keystead-"))
    atexit.register(shutil.rmtree, folder)
    os.environ["KEYSTEAD_DATA"] = str(folder / "data")
    log = folder / "up.log"
    command = ["keystead", "up", "--port", "0", "--cores", "1", "--request-quota", "all=inf"]
    with log.open("w") as output:
        server = subprocess.Popen(command, stdout=output, stderr=output)
    atexit.register(server.wait)
    atexit.register(server.terminate)  # the last one runs first
    deadline = time.monotonic() + START_TIMEOUT_SECONDS
    while "is ready" not in log.read_text():
        if server.poll() is not None or time.monotonic() > deadline:
            pytest.fail(f"Keystead did not start:\n{log.read_text()}")
        time.sleep(0.1)


def select_keystead() -> str:
    """Point new clients at Keystead, as its root user, and return its endpoint."""
    variables = json.loads(subprocess.check_output(["keystead", "env", "--json"]))
    earlier_keystead = os.environ.get("AWS_ENDPOINT_URL_KEYSTEAD")
    for name in ("AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL_IAM"):
        if os.environ.get(name) not in {None, earlier_keystead}:
            del variables[name]  # another emulator serves it
    os.environ.update(variables)
    return variables["AWS_ENDPOINT_URL_KMS"]


def forbid_other_key_services(endpoint: str) -> None:
    """Fail before boto3 calls another KMS. A client may be older than this file, or have an endpoint of its own."""
    make_call = BaseClient._make_api_call  # noqa: SLF001 - no public hook reaches the clients that already exist

    def make_checked_call(client: BaseClient, operation: str, parameters: dict) -> dict:
        if client.meta.service_model.service_name in {"kms", "keystead"} and client.meta.endpoint_url != endpoint:
            pytest.fail(
                f"{operation} would reach {client.meta.endpoint_url} instead of the throwaway Keystead: "
                "create the client after conftest.py has started it, and without an endpoint_url"
            )
        return make_call(client, operation, parameters)

    BaseClient._make_api_call = make_checked_call  # noqa: SLF001 - as above


hide_own_settings()
start_keystead()
ENDPOINT = select_keystead()
forbid_other_key_services(ENDPOINT)
# If this file needs your application, import it below this line.


@pytest.fixture(scope="session")
def keystead() -> str:
    """Return the endpoint of the service."""
    return ENDPOINT


@pytest.fixture(scope="session")
def kms() -> BaseClient:
    """Return a KMS client."""
    return boto3.client("kms")


@pytest.fixture
def key(kms: BaseClient) -> str:
    """Return the ARN of a new key, which no other test uses."""
    return kms.create_key()["KeyMetadata"]["Arn"]
