"""Hosts created by ``keystead init`` and ``keystead join``, whose services the test starts and kills itself."""

import asyncio
import json
import os
import re
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import boto3
from botocore.config import Config

from keystead.admin.provision.changes.apply import record_values
from keystead.admin.provision.existing_host import read_settings
from keystead.host.config.applied import has_record, list_edited_files
from keystead.host.config.production import (
    ARCHIVER_SOCKET_DIRECTORY,
    CONTAINER_USER_AND_GROUP_IDS,
    HOSTS_FILE,
    SOCKET_DIRECTORY_FOR_IAM_AUDIT,
    locate_configuration,
)
from keystead.host.config.service_table import SERVICES
from keystead.host.config.settings_file import SETTINGS_FILE, spell_infinity
from keystead.host.config.toml_io import load, read_fields
from keystead.host.service_names import (
    AUDIT_ARCHIVER_SERVICE,
    HOST_LINK_SERVICE,
    IDENTITY_SERVICE,
    METRICS_SERVICE,
    STORAGE_SERVICE,
)
from keystead.transport.monitoring import read_report
from keystead.transport.unix import UnixNetwork
from tests.acceptance.service import run_keystead_command
from tests.acceptance.service_processes import find_free_port, make_clock_ahead_program
from tests.postgresql import running_server

PASSWORD = "one:two\\three\n"
START_TIMEOUT_SECONDS = 60.0
"""Generous, because a host's dozen processes start at once, alongside those of other tests."""


class ProductionHost:
    """A host whose root is a directory, and on which every service runs as the current user."""

    def __init__(self, root: Path, reached_at: str = "127.0.0.1", port: int | None = None) -> None:
        """Use a root directory with a short path, because it contains sockets.

        The link, and by default the front end, use unused ports.
        """
        self.root = root
        self._reached_at = reached_at
        self.state = root / "var" / "lib" / "keystead"
        self.configuration = root / "etc" / "keystead"
        """The files with which its services start."""
        self.port, self.link_port = port or find_free_port(), find_free_port()
        self._further_ports = {STORAGE_SERVICE: find_free_port(), IDENTITY_SERVICE: find_free_port()}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        """By service name."""
        (root / "etc").mkdir(parents=True)
        for file, number in (("passwd", os.getuid()), ("group", os.getgid())):
            (root / "etc" / file).write_text("".join(f"{name}:x:{number}:\n" for name in CONTAINER_USER_AND_GROUP_IDS))

    @property
    def address(self) -> str:
        """The address of its link."""
        return f"{self._reached_at}:{self.link_port}"

    def provision(self, command: str, *arguments: str) -> dict[str, Any]:
        """Make its files, and return what the command reported, with the secret from the file that it names."""
        password = self.root / "password"
        password.write_text(PASSWORD)
        host = ["--root", str(self.root), "--no-strict", "--port", str(self.port)]
        if command == "join" or "--database" in arguments:
            host += ["--database-password-file", str(password)]
        report = run_json_command(command, *arguments, *host)
        if report.get("credentials"):
            report["secret_access_key"] = Path(report["credentials"]).read_text().split()[-1]
        return report

    def start(self, days: int = 0) -> None:
        """Start the services that are not running, with their clocks ``days`` ahead."""
        if not self.processes:
            self._configure()
        for path in self._list_files():
            if path.stem in {HOSTS_FILE.stem, METRICS_SERVICE}:  # metrics have the same port on every host
                continue
            running = self.processes.get(path.stem)
            if running is None or running.poll() is not None:
                role = "module" if path.stem.startswith("module-") else path.stem
                command = [*make_clock_ahead_program(days), "serve", role, "--config", str(path)]
                with (self.root / "log").open("ab") as log:
                    self.processes[path.stem] = subprocess.Popen(command, cwd="/", stderr=log)

    def _configure(self) -> None:
        """Have the configuration name paths in ``root``."""
        run = self.root / "run"
        for folder in (ARCHIVER_SOCKET_DIRECTORY, AUDIT_ARCHIVER_SERVICE, SOCKET_DIRECTORY_FOR_IAM_AUDIT):
            (run / folder).mkdir(parents=True, exist_ok=True)
        for link in (self.state / "run").glob("*.sock"):
            if link.readlink().is_relative_to("/run/keystead"):
                target = run / link.readlink().relative_to("/run/keystead")
                link.unlink()
                link.symlink_to(target)
        for path in self._list_files():
            text = path.read_text()
            for folder in ("/var/lib/keystead", "/etc/keystead"):
                text = text.replace(f'"{folder}', f'"{self.root}{folder}').replace(
                    f"={folder}", f"={self.root}{folder}"
                )
            text = text.replace("/run/keystead", str(run))
            if path.stem in self._further_ports:  # a joined host has inherited the first one's
                text = re.sub(r"(?m)^port = .*\n", "", text)
                text = f"port = {self._further_ports[path.stem]}\n{text}"
            if path.stem == HOST_LINK_SERVICE:
                text = text.replace('"0.0.0.0"', f'"{self._reached_at}"\nport = {self.link_port}')
            path.write_text(text)
            (run / path.stem).mkdir(exist_ok=True)
        self._turn_edits_into_overrides()

    def _list_files(self) -> list[Path]:
        return [path for path in sorted(self.configuration.glob("*.toml")) if path.name != SETTINGS_FILE]

    def _turn_edits_into_overrides(self) -> None:
        if not self.configuration.is_relative_to(self.root / "etc") or not has_record(self.configuration):
            return
        overrides = dict(read_settings(self.root).overrides)
        for file in list_edited_files(self.configuration):
            copy, schema = locate_configuration(file.parent, file.stem), SERVICES[file.stem.partition("-")[0]].schema
            generated, edited = (read_fields(load(path, schema)) for path in (copy, file))
            changed = {field: value for field, value in edited.items() if value != generated[field]}
            overrides[file.stem] = overrides.get(file.stem, {}) | changed
            file.write_bytes(copy.read_bytes())
        record_values(self.root, overrides=spell_infinity(overrides))

    def wait_for_authentication_service(self) -> None:
        """Wait until the service listens. Before that, a new host lacks the users, and serves through other hosts.

        ``keystead host add`` waits for that only under systemd.
        """
        retry_until_success((self.root / "run" / "authentication" / "socket").stat)

    def count_connected_modules(self) -> float:
        """Return how many modules, of any host, accept requests from its front end."""
        reading = read_report(UnixNetwork(), f"unix:{self.root}/run/cryptography/monitoring")
        with ThreadPoolExecutor(1) as other_thread:  # Playwright runs an event loop in this one
            report = other_thread.submit(asyncio.run, reading).result()
        return sum(sample.value for sample in report.samples if sample.metric == "keystead_modules_connected")

    def kill(self) -> None:
        """Kill all its services at once. Forked ones end a moment later, and can write files until then."""
        for process in self.processes.values():
            process.send_signal(signal.SIGKILL)
        for process in self.processes.values():
            process.wait()
        self.processes.clear()

    def create_client(self, credentials: dict[str, Any], service: str = "kms") -> Any:
        """Return a client of its front end, storage service or identity service."""
        ports = {"s3": self._further_ports[STORAGE_SERVICE]} | dict.fromkeys(
            ("iam", "sts"), self._further_ports[IDENTITY_SERVICE]
        )
        return boto3.Session().client(
            service,
            endpoint_url=f"http://127.0.0.1:{ports.get(service, self.port)}",
            region_name=credentials["region"],
            aws_access_key_id=credentials["access_key_id"],
            aws_secret_access_key=credentials["secret_access_key"],
            aws_session_token=credentials.get("session_token"),
            config=Config(retries={"total_max_attempts": 1}, connect_timeout=5, read_timeout=20),
        )


@contextmanager
def run_two_hosts(list_options=lambda: ()):
    """Yield two running hosts that share a database, and the root user's credentials."""
    with TemporaryDirectory(ignore_cleanup_errors=True) as folder, running_server() as server, ExitStack() as stack:
        first, second = (ProductionHost(Path(folder) / name) for name in "ab")
        stack.callback(first.kill)
        stack.callback(second.kill)
        key, invitation = str(first.root / "operator_key"), str(first.root / "invitation.json")
        named = ("--name", "host-a", "--address", first.address, *list_options())
        root = first.provision("init", "--operator-key", key, *named, "--database", server.format_url())
        first.start()
        retry_until_success(first.create_client(root).list_keys)
        run_json_command("host", "invite", invitation, "--root", str(first.root))
        joined = second.provision("join", invitation, "--name", "host-b", "--address", second.address, *list_options())
        second.start()
        request = ("domain", "request", "--data", str(first.state), "--sign-with", key)
        added = run_keystead_command(
            *request, "--fingerprint", joined["host_fingerprint"], "add-host", joined["application"]
        )
        assert added.returncode == 0, added.stderr
        second.wait_for_authentication_service()
        retry_until_success(second.create_client(root).list_keys)
        yield first, second, root


def run_json_command(*command: str) -> dict[str, Any]:
    """Run a command, and return its JSON output."""
    done = run_keystead_command(*command, "--json")
    assert done.returncode == 0, done.stderr
    report: dict[str, Any] = json.loads(done.stdout)
    return report


def retry_until_success(action: Any) -> Any:
    """Retry an action until it succeeds or the timeout expires, and return its result."""
    begun = time.monotonic()
    while True:
        try:
            return action()
        except Exception:
            if time.monotonic() - begun > START_TIMEOUT_SECONDS:
                raise
        time.sleep(0.1)
