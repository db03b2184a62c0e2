"""A data directory created by ``keystead up``, whose services the test starts, configures and kills itself."""

import atexit
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import boto3
import msgspec
import psutil
from botocore.config import Config

from keystead.backup.state.copy_mark import PLACE_FILE
from keystead.bootstrap.runtime.service_config import load_operator_identity
from keystead.bootstrap.supervisor.first_start import load_or_create_operator_key
from keystead.host.config import applied
from keystead.host.config.module_schema import ModuleConfiguration
from keystead.host.config.schema import AuditConfiguration, CoordinatorConfiguration, CryptographyConfiguration
from keystead.host.config.toml_io import dump
from keystead.host.data_directory import INSTALLATION_FILE, locate_repository
from keystead.host.endpoint import build_client_environment
from keystead.persistence.engines.engine import is_postgresql_url
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.modules.session_keeper import OperatorIdentity
from tests.acceptance.service import get_postgresql_server, running_keystead
from tests.forking.programs import allow_forked_services, get_service_command, require_real_process

HOST_SERVICES = ("module-1", "module-2", "coordinator", "authentication", "cryptography")
SERVE_COMMANDS = {"module-1": "module", "module-2": "module"}
TIMEOUT_SECONDS = 90.0
"""Only a failing test waits this long. Five services can take 30 seconds to start on a busy machine."""


def make_clock_ahead_program(days: int) -> tuple[str, ...]:
    """Return the program with its clock this many days ahead."""
    if days == 0:
        return get_service_command()
    return sys.executable, str(Path(__file__).with_name("clock_ahead.py")), str(days)


@cache
def create_template_directory() -> Path:
    """Return a data directory made by ``keystead up``, to be copied; its content does not depend on its path."""
    folder = Path(tempfile.mkdtemp())
    atexit.register(shutil.rmtree, folder)
    with allow_forked_services(), running_keystead(folder / "data"):
        return folder / "data"


class ServiceProcesses:
    """The services of one host, each a child process of the test. Paths are relative to the data directory."""

    def __init__(self, data: Path, **coordinator: Any) -> None:
        """Copy the template and configure it; ``coordinator`` holds fields of the coordinator's configuration."""
        # Without the record of its place, the directory is an original, and not a copy of the template.
        ignored = shutil.ignore_patterns("*.sock", "*.keeper", PLACE_FILE)
        shutil.copytree(create_template_directory(), data, ignore=ignored)
        if is_postgresql_url(former := locate_repository(data)):
            copied = get_postgresql_server().format_url(
                get_postgresql_server().create_database(urlsplit(former).path.removeprefix("/"))
            )
            for file in (data / INSTALLATION_FILE, *(data / "run").glob("*.toml")):
                file.write_text(file.read_text().replace(former, copied))
        self.environment = build_client_environment(data)
        self.data = data
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.port = find_free_port()
        self.program = get_service_command()
        self.configure_coordinator(**coordinator)
        self._configure("cryptography", CryptographyConfiguration, {"listener": None, "port": self.port})

    def configure_coordinator(self, **changed: Any) -> None:
        """Change fields of the coordinator's configuration, for its next start."""
        self._configure("coordinator", CoordinatorConfiguration, changed)

    def archive_to(self, archive: Path, module: str) -> None:
        """Configure the archiver, and restart a module so that it removes archived audit files at once."""
        load_or_create_operator_key(self.data / "audit" / "operator_key", "audit", SystemRandomness())
        configuration = AuditConfiguration("audit", "run/module-*.audit", "audit/operator_key", [str(archive)])
        (self.data / "run" / "audit.toml").write_text(dump(configuration))
        changed = {"audit_listen": f"unix:run/{module}.audit", "archiver": "audit/operator_key.pub", "audit_keep": 0}
        self._configure(module, ModuleConfiguration, changed)
        self.kill(module)
        self.start(module)
        self.wait_until_served()

    def _configure(self, role: str, kind: Any, changed: Mapping[str, Any]) -> None:
        reconfigure(self.data / "run" / f"{role}.toml", kind, **changed)

    def start(self, role: str, failpoint: str | None = None) -> None:
        """Start a service; it dies or stops at the failpoint, if one is given."""
        armed = {"KEYSTEAD_UNSAFE_FAILPOINTS": "1", "KEYSTEAD_FAILPOINT": failpoint} if failpoint else {}
        with (self.data / "logs" / f"{role}.log").open("ab") as log:
            self.processes[role] = subprocess.Popen(
                [
                    *self.program,
                    "serve",
                    SERVE_COMMANDS.get(role, role),
                    "--config",
                    f"run/{role}.toml",
                ],
                cwd=self.data,
                env=os.environ | armed,
                stdout=log,
                stderr=log,
            )

    def start_all(self) -> None:
        """Start every service, and return once clients are served."""
        for role in HOST_SERVICES:
            self.start(role)
        self.wait_until_served()

    def wait_until_served(self) -> None:
        """Return once a client's request succeeds."""
        client, begun = self.create_client(retries={"total_max_attempts": 1}), time.monotonic()
        while True:
            with suppress(Exception):
                client.generate_random(NumberOfBytes=1)  # needs no key, whose record a test may have altered
                return
            assert time.monotonic() - begun < TIMEOUT_SECONDS, self.read_logs()
            time.sleep(0.1)

    def kill(self, role: str) -> None:
        """Kill a service."""
        require_real_process(self.processes[role].args, role)
        self.processes[role].send_signal(signal.SIGKILL)
        self.processes[role].wait()

    def restart_front_end(self) -> None:
        """Restart the front end, which may cache a record for a second after a direct change of the database."""
        self.kill("cryptography")
        self.start("cryptography")
        self.wait_until_served()

    def wait_until_killed(self, role: str) -> None:
        """Wait until a failpoint has killed the service."""
        assert self.processes[role].wait(TIMEOUT_SECONDS) == -signal.SIGKILL, self.read_logs()

    def wait_until_stopped(self, role: str) -> None:
        """Wait until a failpoint has stopped the service."""
        process, begun = psutil.Process(self.processes[role].pid), time.monotonic()
        while process.status() != psutil.STATUS_STOPPED:
            assert time.monotonic() - begun < TIMEOUT_SECONDS, self.read_logs()
            time.sleep(0.01)

    def resume(self, role: str) -> None:
        """Continue a stopped service."""
        self.processes[role].send_signal(signal.SIGCONT)

    def kill_all(self) -> None:
        """Kill every service."""
        for process in self.processes.values():
            process.kill()
            process.wait()

    def create_client(self, **config: Any) -> Any:
        """Return a boto3 client with the root user's credentials."""
        return boto3.client(
            "kms",
            endpoint_url=f"http://127.0.0.1:{self.port}",
            region_name=self.environment["AWS_DEFAULT_REGION"],
            aws_access_key_id=self.environment["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=self.environment["AWS_SECRET_ACCESS_KEY"],
            config=Config(**config),
        )

    def load_operator(self, name: str = "operator") -> OperatorIdentity:
        """Return the operator identity of the person or of a service."""
        return load_operator_identity(str(self.data / name / "operator_key"))

    @property
    def coordinator(self) -> str:
        """The coordinator's address."""
        return f"unix:{self.data}/run/coordinator.sock"

    def read_logs(self) -> str:
        """Return the end of each service's log."""
        return "\n".join(
            f"== {log_file.name}\n{log_file.read_text()[-4000:]}" for log_file in sorted((self.data / "logs").glob("*"))
        )


@contextmanager
def running_services(data: Path, **coordinator: Any) -> Iterator[ServiceProcesses]:
    """Run all services for the duration of the block."""
    roles = ServiceProcesses(data, **coordinator)
    try:
        roles.start_all()
        yield roles
    finally:
        roles.kill_all()


def reconfigure(path: Path, kind: Any, **changed: Any) -> None:
    """Change fields of a service's configuration, whose type is ``kind``, for its next start."""
    configuration = msgspec.convert(tomllib.loads(path.read_text()), kind)
    path.write_text(dump(msgspec.structs.replace(configuration, **changed)))
    if applied.has_record(path.parent):  # or the check would report the edit
        applied.adopt_file(path, path.read_bytes())


def find_free_port() -> int:
    """Return an unused port of the loopback interface that no other test takes while this process lives.

    The kernel could give an ephemeral port to another socket before the caller binds it, so the port is below that
    range. An abstract Unix socket with its number reserves it against other pytest workers.
    """
    first_ephemeral = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    for port in range(first_ephemeral - 1, 1023, -1):
        with suppress(OSError), socket.socket(socket.AF_UNIX) as reservation, socket.socket() as probe:
            reservation.bind(f"\0keystead-test-port-{port}")
            probe.bind(("127.0.0.1", port))
            reservation.detach()
            return port
    raise AssertionError(f"no port below {first_ephemeral} is free: raise the start of net.ipv4.ip_local_port_range")
