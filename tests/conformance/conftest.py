"""A client of the service under test.

These tests use only the public protocol. With ``AWS_ENDPOINT_URL_KMS`` in the environment, beside region and
credentials as boto3 finds them, they run against that endpoint; otherwise against a new ``keystead up``.
``AWS_REPLICA_REGION`` names a second region of the same endpoint.
"""

import os
from collections.abc import Callable, Iterator
from typing import Any

import boto3
import pytest
from botocore.config import Config

from tests.acceptance.service import Service, running_keystead
from tests.acceptance.throttling import retry_when_throttled

REPLICA_REGION = os.environ.get("AWS_REPLICA_REGION", "us-west-2")


@pytest.fixture(scope="session")
def local_service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service | None]:
    """Return a service that the tests start, or None if the environment names an endpoint."""
    if "AWS_ENDPOINT_URL_KMS" in os.environ:
        yield None
        return
    folder = tmp_path_factory.mktemp("keystead")
    key_stores_file = folder / "key-stores.toml"  # enables key stores, without any backend
    key_stores_file.touch()
    regions = ("--region", "us-east-1", "--region", REPLICA_REGION)
    with running_keystead(folder / "data", *regions, "--key-stores", str(key_stores_file)) as service:
        yield service


@pytest.fixture(scope="session")
def environment(local_service: Service | None) -> dict[str, str]:
    """Return the variables that configure every AWS client for the service under test."""
    return {**os.environ, **({} if local_service is None else local_service.environment)}


@pytest.fixture(scope="session")
def connect(local_service: Service | None) -> Callable[..., Any]:
    """Return a function that makes a boto3 client with this number of attempts, by default in the first region.

    Parameters are not validated by the client, so that the service has to.
    """

    def make_client(attempts: int, region: str | None = None) -> Any:
        options: dict[str, Any] = {
            "retries": {"mode": "standard", "total_max_attempts": attempts},
            "parameter_validation": False,
        }
        return (
            boto3.client("kms", region, config=Config(**options))
            if local_service is None
            else local_service.create_client(region, **options)
        )

    return make_client


@pytest.fixture(scope="session")
def kms(connect: Callable[..., Any]) -> Any:
    """Return a client that retries: a service may throttle the creation of keys."""
    return connect(10)


@pytest.fixture(scope="session")
def replica_kms(connect: Callable[..., Any]) -> Any:
    """Return a client of the second region."""
    return connect(10, REPLICA_REGION)


@pytest.fixture(scope="session")
def kms_without_retries(connect: Callable[..., Any]) -> Any:
    """Return a client that retries only throttled requests.

    SDKs also retry requests that exceed any other limit.
    """
    return retry_when_throttled(connect(1))
