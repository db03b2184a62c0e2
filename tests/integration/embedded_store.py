"""The embedded object store as a real process."""

import asyncio
import subprocess
import time
from contextlib import ExitStack, chdir, suppress
from pathlib import Path
from typing import Any

import boto3
import psutil
import pytest
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from keystead.host import object_store
from keystead.host.data_directory import OBJECT_STORE_DIRECTORY, OBJECT_STORE_KEY_FILE
from keystead.host.system import HostClock
from keystead.primitives.randomness import SystemRandomness

STARTUP_TIMEOUT_SECONDS = 60.0


class ObjectStore:
    """A running object store."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.start()

    def start(self) -> None:
        """Start it, and return once it answers."""
        with ExitStack() as reservations:
            ports = object_store.reserve_ports(self.folder, reservations)
            self._spawn(ports)
            try:
                self._wait_until_usable(ports)
            except TimeoutError:
                status = self.process.poll()
                self.kill()
                pytest.fail(f"SeaweedFS did not start (exit status {status}):\n{self._read_log()}", pytrace=False)

    def _read_log(self) -> str:
        files = [*(self.folder / OBJECT_STORE_DIRECTORY / "log").glob("*.INFO"), self.folder / "log"]
        return "\n".join(file.read_text()[-3000:] for file in files)

    def _spawn(self, ports: tuple[int, ...]) -> None:
        with chdir(self.folder):
            role = object_store.prepare_object_store(
                object_store.choose_seaweedfs_build(Path(), None), ports, HostClock().now(), SystemRandomness()
            )
        self.remains = role.leftover_files
        with (self.folder / "log").open("ab") as log:
            self.process = subprocess.Popen(
                role.arguments, cwd=self.folder, env=role.environment, stdout=log, stderr=log, umask=0o077
            )

    def _wait_until_usable(self, ports: tuple[int, ...]) -> None:
        with chdir(self.folder):
            asyncio.run(asyncio.wait_for(object_store.wait_until_usable(ports), STARTUP_TIMEOUT_SECONDS))
        self.port = ports[0]
        identifier, secret = (self.folder / OBJECT_STORE_KEY_FILE).read_text().split()
        self.client: Any = boto3.client(
            "s3",
            endpoint_url=f"http://127.0.0.1:{self.port}",
            region_name="us-east-1",
            aws_access_key_id=identifier,
            aws_secret_access_key=secret,
            config=Config(s3={"addressing_style": "path"}, retries={"total_max_attempts": 1}),
        )
        begun = time.monotonic()
        while True:
            with suppress(BotoCoreError, ClientError):
                self.client.list_buckets()
                return
            if time.monotonic() - begun > STARTUP_TIMEOUT_SECONDS:
                raise TimeoutError
            time.sleep(0.1)

    def list_unix_sockets(self) -> list[Path]:
        """Return the Unix sockets that it listens on."""
        found = psutil.Process(self.process.pid).net_connections("unix")
        return [self.folder / entry.laddr for entry in found if entry.laddr]

    def list_tcp_ports(self) -> set[int]:
        """Return the TCP ports that it listens on."""
        found = psutil.Process(self.process.pid).net_connections("tcp")
        return {entry.laddr.port for entry in found if entry.status == psutil.CONN_LISTEN}

    def kill(self) -> None:
        """Kill it, and remove what it leaves outside of its folder."""
        self.process.kill()
        self.process.wait()
        for path in self.remains:
            path.unlink(missing_ok=True)
