"""A whole Keystead, started with ``keystead up`` and real processes on an unused port.

With ``KEYSTEAD_TEST_POSTGRESQL=1`` in the environment, every service has its keys in a new PostgreSQL database.
"""

import asyncio
import atexit
import json
import os
import queue
import signal
import sqlite3
import subprocess
import threading
import tomllib
import urllib.request
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import boto3
import psutil
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from msgspec.structs import replace

from keystead.admin.repository.move import move_repository
from keystead.bootstrap.runtime.service_config import load_operator_identity
from keystead.host.config.settings_file import SETTINGS_FILE, read_settings_file, write_settings_file
from keystead.host.data_directory import DEFAULT_REGION, DataDirectory, list_region_directories, locate_repository
from keystead.host.endpoint import build_client_environment
from keystead.host.terminal import ExitStatus
from keystead.persistence.database import Transaction, Value
from keystead.persistence.engines.engine import is_postgresql_url, open_database_context
from keystead.transport.modules.session_keeper import OperatorIdentity
from tests.forking.programs import get_keystead_command, get_service_command, require_real_process, start_aws_cli
from tests.postgresql import PostgresqlServer, running_server
from tests.simulators.policies import make_shreddable_policy

REPOSITORY = Path(__file__).resolve().parents[2]
READY_TIMEOUT_SECONDS = 60.0
SHREDDABLE_POLICY = make_shreddable_policy("000000000000")
"""Lets the root user do everything with a key, including shredding it."""
UNLIMITED_QUOTAS = ("--request-quota", "all=inf")
"""For tests that exceed an account's default request quotas."""
DEFAULT_QUOTAS = ()
ON_POSTGRESQL = os.environ.get("KEYSTEAD_TEST_POSTGRESQL", "") not in {"", "0"}


def only_sqlite(reason: str) -> pytest.MarkDecorator:
    """Mark a test or file that PostgreSQL cannot run, and say why."""
    return pytest.mark.skipif(ON_POSTGRESQL, reason=f"only on SQLite: {reason}")


# A child of multiprocessing clears atexit. Were that the last reference, the child would remove its parent's server.
_process_resources = ExitStack()


@cache
def get_postgresql_server() -> PostgresqlServer:
    """Return this process's PostgreSQL server, which is started on first use and ends with the process."""
    atexit.register(_process_resources.close)
    server = _process_resources.enter_context(running_server())
    server.stop("fast")
    server.start()  # with fsync, without which the status check fails
    return server


def prepare_database_environment(data: Path, *arguments: str) -> dict[str, str]:
    """Return the result of ``assign_databases`` if all tests run on PostgreSQL."""
    return assign_databases(data, *arguments) if ON_POSTGRESQL else {}


def assign_databases(data: Path, *arguments: str) -> dict[str, str]:
    """Return the variable that names each region's database for ``keystead up`` with these arguments.

    Keys in SQLite files, such as a restored backup, are moved into the database.
    """
    regions = [value for option, value in pairwise(arguments) if option == "--region"] or [DEFAULT_REGION]
    urls = []
    for place in list_region_directories(regions):
        directory = data / place.directory
        installation = DataDirectory(directory).read_installation()
        url = None if installation is None else installation.repository
        if url is None:
            url = get_postgresql_server().format_url(get_postgresql_server().create_database())
            if installation is not None:
                move_repository(url, directory)
        urls.append(url)
    return {"KEYSTEAD_DATABASE": " ".join(urls)}


def query_repository(data: Path, statement: str, *values: Value) -> list[tuple[Any, ...]]:
    """Return the rows of a query of a service's repository."""

    async def fetch() -> list[tuple[Any, ...]]:
        async with open_database_context(locate_repository(data)) as database:
            return [tuple(row) for row in await database.fetch(statement, values)]

    return asyncio.run(fetch())


def count_records_under(data: Path, domain_key: bytes) -> int:
    """Return how many records a service's repository has under a domain key."""
    heads = "(SELECT count(*) FROM keys WHERE head_domain_key = ?)"
    tokens = "(SELECT count(*) FROM key_tokens WHERE domain_key = ?)"
    ((count,),) = query_repository(data, f"SELECT {heads} + {tokens}", domain_key, domain_key)
    return int(count)


def modify_repository(data: Path, *changes: tuple[str, Sequence[Value]]) -> None:
    """Change a service's repository as its administrator can, in one transaction."""

    async def change(transaction: Transaction) -> None:
        for statement, values in changes:
            await transaction.execute(statement, values)

    async def write() -> None:
        async with open_database_context(locate_repository(data)) as database:
            await database.write(change)

    asyncio.run(write())


def is_repository_locked(data: Path) -> bool:
    """Return whether a process holds SQLite's write lock, as one does that was stopped while it renewed a lease."""
    repository = locate_repository(data)
    if is_postgresql_url(repository):
        return False
    with closing(sqlite3.connect(repository)) as connection:
        try:
            connection.execute("BEGIN IMMEDIATE")
        except sqlite3.OperationalError:
            return True
    return False


def lose_repository(data: Path) -> None:
    """Empty the database or delete its file. The installation must be stopped."""
    repository = locate_repository(data)
    if is_postgresql_url(repository):
        get_postgresql_server().reset_database(urlsplit(repository).path.removeprefix("/"))
    else:
        for file in data.glob(f"{Path(repository).name}*"):
            file.unlink()


def read_kept_settings(data: Path) -> dict[str, Any]:
    """Return the values in the settings file of ``keystead up`` that are not false; nothing if it is invalid."""
    with suppress(OSError, ValueError):
        if not (data / SETTINGS_FILE).exists():  # the start migrates the options of an older version
            return {word.removeprefix("--"): {} for word in (data / "run/options").read_text().split()}
        values = tomllib.loads((data / SETTINGS_FILE).read_text())
        return {name: value for name, value in values.items() if value is not False}
    return {}


def change_settings(data: Path, **values: Any) -> None:
    """Edit the settings file of ``keystead up``. ``overrides`` are added to those that it has."""
    settings = read_settings_file(data / SETTINGS_FILE)
    added = values.pop("overrides", {})
    overrides = settings.overrides | {name: settings.overrides.get(name, {}) | added[name] for name in added}
    write_settings_file(data / SETTINGS_FILE, replace(settings, **values, overrides=overrides))


class Service:
    """A running ``keystead up``.

    ``environment`` has what ``keystead env`` exports.
    """

    def __init__(
        self,
        data: Path,
        *arguments: str,
        quotas: Sequence[str] = UNLIMITED_QUOTAS,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        """Start the service, by default without quotas on requests, and return once it is ready."""
        self.data = data
        self.lines: list[str] = []
        self._queue: queue.Queue[str | None] = queue.Queue()
        given = {str(argument).partition("=")[0] for argument in arguments}
        defaults = {"--port": "0", "--cores": "2"}  # the same processes on every machine
        kept = read_kept_settings(data)  # a port of 0 is not kept, and tests run side by side
        services = ("storage", "identity", "kmip")
        ports = {
            "storage": kept.get("storage_port"),
            "identity": kept.get("identity_port"),
            "kmip": kept.get("kmip", {}).get("port"),
        }
        defaults |= {f"--{name}-port": "0" for name in services if name in kept and not ports[name]}
        added = [word for option in defaults.items() if option[0] not in given for word in option]
        self._process = subprocess.Popen(
            [*get_service_command(), "up", "--data", str(data), *added, *quotas, *arguments],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            cwd=REPOSITORY,
            env={**os.environ, **prepare_database_environment(data, *arguments), **(environment or {})},
        )
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()
        try:
            self.wait_for_line("ready")
            self.environment = build_client_environment(data)
        except BaseException:
            self.kill_all()
            raise

    def _read(self) -> None:
        if self._process.stdout is not None:
            for line in self._process.stdout:
                self.lines.append(line)
                self._queue.put(line)
        self._queue.put(None)

    def wait_for_line(self, text: str, timeout: float = READY_TIMEOUT_SECONDS) -> str:
        """Return the next line of output that contains the text; fails if the output ends first."""
        while True:
            try:
                line = self._queue.get(timeout=timeout)
            except queue.Empty:
                line = None
            if line is None:
                message = (
                    f"keystead exited or timed out before printing {text!r}:\n{''.join(self.lines)}\n{self.read_logs()}"
                )
                raise AssertionError(message)
            if text in line:
                return line

    @property
    def process(self) -> subprocess.Popen[str]:
        """The outermost process."""
        require_real_process(self._process.args)
        return self._process

    @property
    def endpoint(self) -> str:
        """The URL for clients."""
        return self.environment["AWS_ENDPOINT_URL_KMS"]

    def create_client(self, region: str | None = None, **config: Any) -> Any:
        """Return a boto3 client for the root user, by default in the service's first region."""
        return boto3.client(
            "kms",
            endpoint_url=self.endpoint,
            region_name=region or self.environment["AWS_DEFAULT_REGION"],
            aws_access_key_id=self.environment["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=self.environment["AWS_SECRET_ACCESS_KEY"],
            config=Config(**config),
        )

    def create_s3_client(self, **config: Any) -> Any:
        """Return a boto3 client of the storage service for the root user."""
        return boto3.client(
            "s3",
            endpoint_url=self.environment["AWS_ENDPOINT_URL_S3"],
            region_name=self.environment["AWS_DEFAULT_REGION"],
            aws_access_key_id=self.environment["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=self.environment["AWS_SECRET_ACCESS_KEY"],
            config=Config(**config),
        )

    def find_process(self, name: str) -> psutil.Process:
        """Return the process of a service, or of ``supervise``."""
        require_real_process(self._process.args, name)
        for process in self._list_real_processes():
            with suppress(psutil.NoSuchProcess):  # it has ended, and may be a zombie
                command = " ".join(process.cmdline())
                if f"{name}.toml" in command or (name == "supervise" and " supervise" in command):
                    return process
        message = f"no process is running for {name}\n{self.read_logs()}"
        raise AssertionError(message)

    def find_object_store(self) -> psutil.Process:
        """Return the process of the embedded object store, which the fork server never starts."""
        found = []
        for process in psutil.Process().children(recursive=True):
            with suppress(psutil.NoSuchProcess):
                if process.name() == "weed" and Path(process.cwd()) == self.data.resolve():
                    found.append(process)
        assert len(found) == 1, f"{len(found)} object stores are running\n{self.read_logs()}"
        return found[0]

    def _list_real_processes(self) -> Iterator[psutil.Process]:
        yield from psutil.Process(self._process.pid).children(recursive=True)
        # The children of a forked supervisor descend from the fork server.
        for process in psutil.Process().children(recursive=True):
            with suppress(psutil.NoSuchProcess):
                if f"-Xdirectory={self.data}" in process.cmdline():
                    yield process

    @property
    def coordinator(self) -> str:
        """The coordinator's address."""
        return f"unix:{self.data}/run/coordinator.sock"

    def load_operator(self, name: str = "operator") -> OperatorIdentity:
        """Return the operator identity of the person or of a service."""
        return load_operator_identity(str(self.data / name / "operator_key"))

    def read_logs(self) -> str:
        """Return the services' logs."""
        return "\n".join(
            f"== {path.name}\n{path.read_text()[-4000:]}" for path in sorted((self.data / "logs").glob("*"))
        )

    def stop(self) -> int:
        """Stop the service as Ctrl-C does, and return its exit status."""
        if self._process.poll() is None:
            self._process.send_signal(signal.SIGINT)
        return self._process.wait(30)

    def kill_all(self) -> None:
        """Kill everything that is left of the service."""
        family = psutil.Process(self._process.pid).children(recursive=True) if self._process.poll() is None else []
        self._process.kill()
        self._process.wait(30)
        for process in family:
            with suppress(psutil.NoSuchProcess):  # it has ended with its parent
                process.kill()
        self._reader.join(30)
        if self._process.stdout is not None:
            self._process.stdout.close()


@contextmanager
def running_keystead(
    data: Path, *arguments: str, quotas: Sequence[str] = UNLIMITED_QUOTAS, environment: Mapping[str, str] | None = None
) -> Iterator[Service]:
    """Run ``keystead up`` for the duration of the block."""
    service = Service(data, *arguments, quotas=quotas, environment=environment)
    try:
        yield service
        service.stop()
    except Exception:
        print(service.read_logs())  # noqa: T201 - shown when the test fails
        raise
    finally:
        service.kill_all()


def call_extension_operation(
    endpoint: str, environment: Mapping[str, str], operation: str, members: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the response to a signed request for a Keystead operation that AWS clients do not have."""
    return send_raw_request(endpoint, environment, f"Keystead.{operation}", members)


def send_raw_request(
    endpoint: str, environment: Mapping[str, str], target: str, members: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the members of a response, unaltered by any SDK; raises HTTPError."""
    names = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
    credentials = Credentials(*(environment.get(name) for name in names))
    headers = {"Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": target}
    request = AWSRequest("POST", f"{endpoint}/", headers, json.dumps(members).encode())
    SigV4Auth(credentials, "kms", environment["AWS_DEFAULT_REGION"]).add_auth(request)
    sent = urllib.request.Request(str(request.url), request.data, dict(request.headers))  # noqa: S310 - this host
    with urllib.request.urlopen(sent) as answer:  # noqa: S310 - this host
        body: dict[str, Any] = json.loads(answer.read() or b"{}")
    return body


def run_keystead_command(*arguments: str, cwd: Path = REPOSITORY) -> subprocess.CompletedProcess[str]:
    """Run a command to its end."""
    return subprocess.run([*get_keystead_command(), *arguments], capture_output=True, text=True, check=False, cwd=cwd)


def make_management_only_policy(arn: str) -> str:
    """Return a policy that lets an account manage a key, but denies using it."""
    root = {"AWS": f"arn:aws:iam::{arn.split(':')[4]}:root"}
    use = ["kms:Encrypt", "kms:Decrypt", "kms:GenerateDataKey", "kms:Sign"]
    statements = [
        {"Effect": "Allow", "Principal": root, "Action": "kms:*", "Resource": "*"},
        {"Effect": "Deny", "Principal": root, "Action": use, "Resource": "*"},
    ]
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def run_aws_command(service: Service, *arguments: str, of: str = "kms") -> subprocess.CompletedProcess[str]:
    """Run an AWS CLI command with the variables of ``keystead env``."""
    environment = {**os.environ, **service.environment, "AWS_PAGER": ""}
    return subprocess.run(
        [start_aws_cli() / "aws", of, *arguments], capture_output=True, text=True, check=False, env=environment
    )


def read_status_json(data: Path) -> dict[str, Any]:
    """Return the output of ``keystead status --json``."""
    content: dict[str, Any] = json.loads(run_keystead_command("status", "--json", "--data", str(data)).stdout)
    return content


def read_rotation(data: Path) -> dict[str, Any]:
    """Return the status of the latest rotation, which may wait for a module that has only just started."""
    result = run_keystead_command("rotation", "status", "--json", "--data", str(data))
    assert result.returncode in {ExitStatus.DONE, ExitStatus.WAITING}, result.stderr
    return json.loads(result.stdout)
