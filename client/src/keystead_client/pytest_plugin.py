"""Gives pytest a throwaway Keystead. Turn it on with ``pytest -p keystead_client.pytest_plugin``.

The service starts as soon as pytest loads the plugin, because applications often create their clients at import, before
any fixture runs. With pytest-xdist, each process starts its own service on a free port.
"""

import atexit
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from functools import cache
from pathlib import Path
from typing import Any

import boto3
import botocore.session
import pytest
from botocore.client import BaseClient

_START_TIMEOUT_SECONDS = 120
_HIDDEN_VARIABLE_PREFIXES = (
    *("AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN", "AWS_CREDENTIAL_"),
    *("AWS_ROLE_", "AWS_WEB_IDENTITY_", "AWS_CONTAINER_", "AWS_AUTH_SCHEME_", "KEYSTEAD_"),
    *("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "AWS_USE_FIPS_ENDPOINT", "AWS_USE_DUALSTACK_ENDPOINT"),
)


def _hide_own_settings() -> None:
    """Remove the developer's settings that could lead a test to real keys. The endpoints of other services stay."""
    for name in list(os.environ):
        if name.startswith(_HIDDEN_VARIABLE_PREFIXES):
            del os.environ[name]
    os.environ["AWS_CONFIG_FILE"] = os.devnull
    os.environ["AWS_SHARED_CREDENTIALS_FILE"] = os.devnull
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    boto3.DEFAULT_SESSION = None  # it caches credentials


def _find_program() -> str:
    """Return the program keystead, also from a virtual environment that is not activated."""
    program = shutil.which("keystead") or shutil.which("keystead", path=Path(sys.executable).parent)
    if program is None:
        raise pytest.UsageError("the program keystead is not on the PATH: install the package keystead, on Linux")
    return program


def _start_keystead(program: str) -> None:
    """Run Keystead until this process ends."""
    folder = Path(tempfile.mkdtemp(prefix="keystead-"))
    atexit.register(shutil.rmtree, folder)
    os.environ["KEYSTEAD_DATA"] = str(folder / "data")
    log = folder / "up.log"
    command = [program, "up", "--port", "0", "--cores", "1", "--request-quota", "all=inf"]
    with log.open("w") as output:
        server = subprocess.Popen(command, stdout=output, stderr=output)  # noqa: S603
    atexit.register(server.wait)
    atexit.register(server.terminate)  # the last one runs first
    deadline = time.monotonic() + _START_TIMEOUT_SECONDS
    while "is ready" not in log.read_text():
        if server.poll() is not None or time.monotonic() > deadline:
            raise pytest.UsageError(f"Keystead did not start:\n{log.read_text()}")
        time.sleep(0.1)


def _select_keystead(program: str) -> str:
    """Point new clients at Keystead, as its root user, and return its endpoint."""
    variables: dict[str, str] = json.loads(subprocess.check_output([program, "env", "--json"]))  # noqa: S603
    earlier_keystead = os.environ.get("AWS_ENDPOINT_URL_KEYSTEAD")
    for name in ("AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL_IAM"):
        if os.environ.get(name) not in {None, earlier_keystead}:
            del variables[name]  # another emulator serves it
    os.environ.update(variables)
    return variables["AWS_ENDPOINT_URL_KMS"]


def _forbid_other_key_services(endpoint: str) -> None:
    """Fail before boto3 calls another KMS. A client may be older than this plugin, or have an endpoint of its own."""
    make_call = BaseClient._make_api_call  # noqa: SLF001 - no public hook reaches the clients that already exist

    def make_checked_call(client: BaseClient, operation: str, parameters: dict[str, Any]) -> object:
        if client.meta.service_model.signing_name == "kms" and client.meta.endpoint_url != endpoint:
            pytest.fail(
                f"{operation} would reach {client.meta.endpoint_url} instead of the throwaway Keystead: "
                "create the client after pytest has loaded the plugin, and without an endpoint_url"
            )
        return make_call(client, operation, parameters)

    BaseClient._make_api_call = make_checked_call  # noqa: SLF001 - as above


@cache
def _set_up() -> str:
    """Start Keystead once for this process, and return its endpoint."""
    program = _find_program()
    _hide_own_settings()
    _start_keystead(program)
    endpoint = _select_keystead(program)
    _forbid_other_key_services(endpoint)
    return endpoint


def pytest_plugin_registered() -> None:
    """Start Keystead. Of all hooks, this one runs first, whichever way the plugin is turned on."""
    _set_up()


@pytest.fixture(scope="session")
def keystead() -> str:
    """Return the endpoint of the service."""
    return _set_up()


@pytest.fixture(scope="session")
def kms() -> BaseClient:
    """Return a KMS client."""
    return boto3.client("kms")


@pytest.fixture(scope="session")
def eraser(tmp_path_factory: pytest.TempPathFactory) -> boto3.Session:
    """Return a session that may erase every tenant. As in production, the root user may not."""
    folder = tmp_path_factory.mktemp("eraser")
    policy, profile = folder / "policy.json", folder / "profile"
    actions = ["keystead:ShredKey", "keystead:ShredAccountKey", "kms:DescribeKey"]
    statement = {"Effect": "Allow", "Action": actions, "Resource": "*"}
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    for arguments in (
        ("principal", "put", "user/pytest-eraser", "--policy", str(policy)),
        ("access", "issue", "pytest-eraser", "--output", str(profile)),
    ):
        subprocess.run([_find_program(), *arguments], check=True)  # noqa: S603
    session = botocore.session.Session(profile="pytest-eraser")
    session.set_config_variable("config_file", str(profile))
    return boto3.Session(botocore_session=session)


@pytest.fixture
def key(kms: BaseClient) -> str:
    """Return the ARN of a new key, which no other test uses."""
    return str(kms.create_key()["KeyMetadata"]["Arn"])
