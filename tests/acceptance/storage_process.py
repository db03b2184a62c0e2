"""An additional storage service beside ``keystead up --storage``, which the test may kill or point at another store."""

import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Event
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from keystead.host.config.schema import StorageConfiguration
from keystead.host.endpoint import build_client_environment
from tests.acceptance.radosgw import Gateway
from tests.acceptance.service_processes import find_free_port, reconfigure

_START_TIMEOUT_SECONDS = 120


class StorageProcess:
    """Uses the keys and users of the installation in ``data``, and its object store unless a gateway is given."""

    def __init__(self, data: Path, gateway: Gateway | None = None) -> None:
        port = find_free_port()
        self.url = f"http://127.0.0.1:{port}"
        self._data = data
        self._environment = build_client_environment(data)
        self._configuration = data / f"storage-{port}.toml"
        self._configuration.write_text((data / "run" / "storage.toml").read_text())
        fields: dict[str, Any] = {"port": port, "listener": None, "monitoring": None}
        if gateway is not None:
            fields |= {"object_store": gateway.url, "object_store_credentials": str(gateway.credentials)}
        reconfigure(self._configuration, StorageConfiguration, **fields)
        self._process: subprocess.Popen[bytes] | None = None

    def create_s3_client(self, **config: Any) -> Any:
        """Return a boto3 client for the root user."""
        return boto3.client(
            "s3",
            endpoint_url=self.url,
            region_name=self._environment["AWS_DEFAULT_REGION"],
            aws_access_key_id=self._environment["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=self._environment["AWS_SECRET_ACCESS_KEY"],
            config=Config(**config),
        )

    def start(self) -> None:
        """Start the process, and return once it serves requests."""
        command = [sys.executable, "-m", "keystead", "serve", "storage", "--config", self._configuration]
        log = self._data / "logs" / f"{self._configuration.stem}.log"
        with log.open("ab") as file:
            self._process = subprocess.Popen(command, cwd=self._data, stdout=file, stderr=file)
        client, deadline = (
            self.create_s3_client(retries={"total_max_attempts": 1}),
            time.monotonic() + _START_TIMEOUT_SECONDS,
        )
        while True:
            try:
                client.list_buckets()
            except BotoCoreError, ClientError:
                if self._process.poll() is not None or time.monotonic() > deadline:
                    raise AssertionError(f"the storage service did not start:\n{log.read_text()}") from None
                Event().wait(0.1)
            else:
                return

    def kill(self) -> None:
        """End the process at once."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()


@contextmanager
def running_storage(data: Path, gateway: Gateway | None = None) -> Iterator[StorageProcess]:
    """Run an additional storage service within the block."""
    process = StorageProcess(data, gateway)
    try:
        process.start()
        yield process
    finally:
        process.kill()
