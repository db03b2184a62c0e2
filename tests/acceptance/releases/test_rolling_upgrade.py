"""Every role of the last release is replaced by this version and back, while a client sees no error."""

import asyncio
import os
import socket
import subprocess
import sys
import threading
import time
import tomllib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import Any

import boto3
import pytest

from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.core.protocols.coordination import FormatLevelStatus
from keystead.errors import PeerUnavailable
from keystead.transport.clients.coordinator_client import fetch_format_levels, fetch_status
from keystead.transport.unix import UnixNetwork
from tests.acceptance.released import ReleasedInstallation
from tests.acceptance.service import REPOSITORY, only_sqlite
from tests.release_files import find_last_release_file, unpack_program

RELEASE = find_last_release_file("*/program.tar.xz").parent
REGION = "us-east-1"
MODULE_NAMES = ("module-1", "module-2")
"""The members of the domain in the release's data."""
UPGRADE_ORDER = ("coordinator", "authentication", "cryptography", *MODULE_NAMES)
"""As ``docs/how-to/upgrade.md`` says; the way back is the reverse."""
RESTART_TIMEOUT_SECONDS = 60.0
MODULES = [f"unix:run/{name}.sock" for name in MODULE_NAMES]


def make_configurations(domain: str, listener: int) -> dict[str, str]:
    """Return the configuration files of all roles, as the last release accepts them."""
    known = f'"region" = "{REGION}", "domain_directory" = "domain", "domain" = "{domain}", "modules" = {MODULES}'
    module = 'name = "{0}"\ndirectory = "{0}"\nlisten = "unix:run/{0}.sock"\npin = "{0}/pin"\n'
    return {
        **{name: module.format(name) for name in MODULE_NAMES},
        "coordinator": f'listen = "unix:run/coordinator.sock"\noperator_key = "coordinator/operator_key"\n'
        f'domain_directory = "domain"\ndomain = "{domain}"\nmodules = {MODULES}\nrepository = "repository.sqlite"\n',
        "authentication": f'directory = "authentication"\nlisten = "unix:run/authentication.sock"\n'
        f'operator_key = "authentication/operator_key"\nregions = [{{{known}}}]\n',
        "cryptography": f'operator_key = "cryptography/operator_key"\nauthentication = "unix:run/authentication.sock"\n'
        f'host = "127.0.0.1"\nport = 0\nlistener = {listener}\n'
        f'regions = [{{{known}, "repository" = "repository.sqlite"}}]\n',
    }


class Installation:
    """The last release's data, and its roles in either version. Front ends share a socket, as under a supervisor."""

    def __init__(self, folder: Path) -> None:
        released = ReleasedInstallation(RELEASE / "installation.tar.xz", folder)
        unpack_program(RELEASE / "program.tar.xz", folder)
        self.data = released.data
        self._programs = {True: REPOSITORY / "src", False: folder}
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=128)
        self._credentials = released.then["credentials"]["root"]
        self.coordinator = f"unix:{self.data}/run/coordinator.sock"
        installed = tomllib.loads((self.data / "installation.toml").read_text())
        for made in ("run", "logs"):
            (self.data / made).mkdir(exist_ok=True)
        for role, text in make_configurations(installed["domain"], self._listener.fileno()).items():
            (self.data / "run" / f"{role}.toml").write_text(text)

    def start(self, role: str, *, is_new: bool) -> None:
        """Start a role in the new or the old version."""
        kind = "module" if role.startswith("module") else role
        with (self.data / "logs" / f"{role}.log").open("ab") as log:
            self._processes[role] = subprocess.Popen(
                [sys.executable, "-m", "keystead", "serve", kind, "--config", f"run/{role}.toml"],
                cwd=self.data,
                env=os.environ | {"PYTHONPATH": str(self._programs[is_new])},
                stdout=log,
                stderr=log,
                pass_fds=[self._listener.fileno()] if role == "cryptography" else [],
            )

    def run(self, *arguments: object, is_new: bool) -> None:
        """Run a command of the new or the old version, which must succeed."""
        ended = subprocess.run(
            [sys.executable, "-m", "keystead", *map(str, arguments), "--data", self.data],
            env=os.environ | {"PYTHONPATH": str(self._programs[is_new])},
            capture_output=True,
            text=True,
            check=False,
        )
        assert ended.returncode == 0, ended.stderr

    def replace(self, role: str, *, is_new: bool) -> None:
        """Replace a role by another version, and return once it works."""
        self._processes[role].terminate()
        self._processes[role].wait(RESTART_TIMEOUT_SECONDS)
        self.start(role, is_new=is_new)
        self.wait_until_complete()

    def wait_until_complete(self) -> None:
        """Return once the coordinator reaches both modules, and a request succeeds."""
        client = self.create_client(retries=0)

        def complete() -> bool:
            with suppress(PeerUnavailable):
                modules = asyncio.run(fetch_status(UnixNetwork(), self.coordinator)).modules
                if [one.reachable and one.version is not None for one in modules] == [True, True]:
                    client.generate_random(NumberOfBytes=1)
                    return True
            return False

        self.wait(complete)

    def wait(self, condition: Callable[[], bool]) -> None:
        """Return once the condition holds; errors of requests count as no."""
        begun = time.monotonic()
        while True:
            with suppress(Exception):
                if condition():
                    return
            assert time.monotonic() - begun < RESTART_TIMEOUT_SECONDS, self.read_logs()
            time.sleep(0.05)

    def read_format_levels(self) -> FormatLevelStatus:
        """Return what the coordinator tells of the format level."""
        return asyncio.run(fetch_format_levels(UnixNetwork(), self.coordinator))

    def create_client(self, **retries: int) -> Any:
        """Return a client of the root user, with default retries unless the test says otherwise."""
        host, port = self._listener.getsockname()
        key, secret = self._credentials
        config = boto3.session.Config(retries={"max_attempts": retries["retries"]}) if retries else None
        return boto3.client(
            "kms",
            endpoint_url=f"http://{host}:{port}",
            region_name=REGION,
            aws_access_key_id=key,
            aws_secret_access_key=secret,
            config=config,
        )

    def read_logs(self) -> str:
        """Return the end of each role's log."""
        return "\n".join(f"== {one.name}\n{one.read_text()[-4000:]}" for one in sorted((self.data / "logs").glob("*")))

    def kill_all(self) -> None:
        """Kill every role."""
        for process in self._processes.values():
            process.kill()
            process.wait()
        self._listener.close()


@contextmanager
def run_client_load(installation: Installation) -> Iterator[list[tuple[bytes, bytes]]]:
    """Create and list keys, encrypt and decrypt within the block, without an error.

    Yields the plaintexts with their ciphertexts.
    """
    made: list[tuple[bytes, bytes]] = []
    failures: list[Exception] = []
    ended = threading.Event()

    def work(client: Any, name: str) -> None:
        try:
            for number in count():
                if ended.is_set():
                    return
                key = client.create_key()["KeyMetadata"]["KeyId"]
                plaintext = f"{name} {number}".encode()
                blob = client.encrypt(KeyId=key, Plaintext=plaintext)["CiphertextBlob"]
                made.append((plaintext, blob))
                assert client.decrypt(CiphertextBlob=made[number // 2][1])["Plaintext"] == made[number // 2][0]
                listed = client.get_paginator("list_keys").paginate(PaginationConfig={"PageSize": 20})
                assert key in {entry["KeyId"] for page in listed for entry in page["Keys"]}
                ended.wait(0.5)  # an account may create five keys per second
        except Exception as error:  # noqa: BLE001 - the test shows it
            failures.append(error)

    # The default number of retries would limit how long a restart may take on a busy machine.
    client = installation.create_client(retries=10)
    threads = [threading.Thread(target=work, args=(client, name)) for name in ("one", "other")]
    for thread in threads:
        thread.start()
    try:
        yield made
    finally:
        ended.set()
        for thread in threads:
            thread.join()
    assert not failures, f"{failures}\n{installation.read_logs()}"


@only_sqlite("the release's data is in SQLite")
@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.essential
def test_services_are_upgraded_one_by_one_and_rolled_back(tmp_path: Path) -> None:
    """What the new version made in between can be used by the old one, which can take backups again."""
    installation = Installation(tmp_path)
    try:
        for role in UPGRADE_ORDER:
            installation.start(role, is_new=False)
        installation.wait_until_complete()
        with run_client_load(installation) as made:
            for role in UPGRADE_ORDER:
                installation.replace(role, is_new=True)
            installation.wait(
                lambda: all(
                    one.newest == MAX_SUPPORTED_FORMAT_LEVEL for one in installation.read_format_levels().modules
                )
            )
            levels = installation.read_format_levels()
            assert levels.level < MAX_SUPPORTED_FORMAT_LEVEL
            assert {one.name: one.newest for one in levels.services} == dict.fromkeys(
                ("authentication", "coordinator", "cryptography"), MAX_SUPPORTED_FORMAT_LEVEL
            )
            for role in reversed(UPGRADE_ORDER):
                installation.replace(role, is_new=False)
        installation.run("upgrade", "undo", is_new=True)
        installation.run("backup", "--to", tmp_path / "old.age", is_new=False)
        client = installation.create_client()
        for plaintext, blob in made[:: max(1, len(made) // 50)]:
            assert client.decrypt(CiphertextBlob=blob)["Plaintext"] == plaintext
    finally:
        installation.kill_all()
