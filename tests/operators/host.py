"""One host under ``keystead up``, with the accidents that can happen to it."""

import asyncio
import json
import os
import re
import shlex
import shutil
import sqlite3
import subprocess
import time
from contextlib import chdir, closing, contextmanager, suppress
from pathlib import Path
from urllib.parse import urlsplit

import asyncpg
import psutil

from keystead.admin.backup.status.continuous_status import summarize_continuous_backup
from keystead.host.advice import format_command
from keystead.host.data_directory import OBJECT_STORE_DIRECTORY, REGIONS_DIRECTORY, locate_repository
from keystead.host.service_names import format_monitoring_address, read_module_list
from keystead.persistence.engines.engine import is_postgresql_url
from keystead.transport.monitoring import read_reports_from_processes
from keystead.transport.unix import UnixNetwork
from tests.acceptance.probes import SINGLE_ATTEMPT_RETRIES, TIMEOUT_SECONDS, get_outcome, wait_until
from tests.acceptance.service import (
    Service,
    assign_databases,
    get_postgresql_server,
    modify_repository,
    query_repository,
)
from tests.forking.programs import get_keystead_command
from tests.operators.features import Feature
from tests.operators.site import REGIONS, Site
from tests.questions import answer_questions

_COORDINATOR_ADDRESS = format_monitoring_address("coordinator")
_READING_COMMANDS = ("keystead status", "keystead backup drill")
_END_OTHER_SESSIONS_SQL = """
SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity
WHERE datname = current_database() AND pid != pg_backend_pid()
"""
_PRUNE_JOURNAL_SQL = "DELETE FROM journal WHERE position < (SELECT max(position) FROM journal)"
_CLOCK_RECORD_SQL = "SELECT content FROM registers WHERE name = 'clock'"
_CLOCK_RECORD_AGE_SECONDS = 7_200
"""A coordinator renews what is older than this."""


def copy_directory(source: Path, destination: Path) -> None:
    subprocess.run(["/bin/cp", "-a", source, destination], check=True)


class _FailingService(Service):
    """A ``keystead up`` that may end, or go on trying, without ever being ready."""

    def wait_for_line(self, text: str) -> None:
        def has_result():
            return self._process.poll() is not None or re.search(f"{text}|cannot start", "".join(self.lines))

        wait_until(has_result)
        print(*self.lines, sep="")  # noqa: T201


class Host:
    """A data directory. Commands run in its parent, and are printed so that a failure shows the history."""

    def __init__(self, data: Path, site: Site) -> None:
        self.data = data
        self.site = site
        self.service = None
        self.hsm = site.hsm
        self.uses_postgresql = False
        self.may_take_over = True
        """False for a copy that shares its HSM with a running original."""
        self.may_have_rolled_back_keys = False
        self.changed_at = 0.0
        """The monotonic time of the last event of which the continuous backup must take notice."""
        self.printed: list[str] = []
        """What commands have told the operator."""
        self._snapshot = data.with_name(f"{data.name}-snapshot")
        self._database_snapshots: dict[str, str] = {}
        self._log_size_at_start = 0

    @property
    def directories(self) -> dict[str, Path]:
        """The data directory of each region."""
        further = {region: self.data / REGIONS_DIRECTORY / region for region in REGIONS[1:]}
        return {REGIONS[0]: self.data} | {region: path for region, path in further.items() if path.exists()}

    def start(self, *new_regions: str) -> None:
        self.changed_at = time.monotonic()
        self._log_size_at_start = len(self._read_whole_log())
        try:
            self.service = self._launch(Service, new_regions)
        except AssertionError as refusal:
            if "authenticates nobody" in str(refusal):  # after a revert past principal replace-keys
                self.enter("keystead repository accept-loss --yes")
            elif "the original's database" in str(refusal) and self.may_take_over:  # after a revert of a restored host
                self.enter("keystead take-over --yes")
            else:
                raise
            self.service = self._launch(Service, new_regions)
        self.kms = self.service.create_client()
        self._impatient_kms = self.service.create_client(retries=SINGLE_ATTEMPT_RETRIES)
        if Feature.OBJECTS in self.site.features:
            self.s3 = self.service.create_s3_client()
        print(f"started {self.data.name}")  # noqa: T201

    def try_to_start(self) -> None:
        """Start Keystead, and stop it once it is ready or has said that it cannot start."""
        service = self._launch(_FailingService, ())
        service.stop()
        service.kill_all()

    def _launch(self, kind: type[Service], new_regions: tuple[str, ...]) -> Service:
        options = self.site.list_options(is_first_start=not self.data.exists())
        for region in (*self.directories, *new_regions):
            options += ["--region", region]
        databases = assign_databases(self.data, *options) if self.uses_postgresql else {}
        return kind(self.data, *options, environment=self._build_environment() | databases)

    def _build_environment(self) -> dict[str, str]:
        switches = {"AWS_EC2_METADATA_DISABLED": "true", "KEYSTEAD_TEST_MEMORY_IS_A_DISK": "1"}
        switches["KEYSTEAD_TEST_TARGET_FAULTS_FILE"] = str(self.site.target_faults_file)
        return {**self.site.clock.environment, **self.hsm.environment, **switches}

    def wait_for_modules(self) -> None:
        """Wait until this host's modules have the newest domain. Until then, some reject requests."""
        names = set(read_module_list(self.data))

        def are_live():
            return {module["state"] for module in self.read_status()["modules"] if module["name"] in names} == {"live"}

        wait_until(are_live)

    def wait_for_clock(self) -> None:
        """Wait until each region has seen the present time, which then counts as running time."""
        self._wait_for_clock_records(lambda record: record["history"]["seen"])

    def wait_for_sweep(self) -> None:
        """Wait until each region has examined its keys at the present time."""
        self._wait_for_clock_records(lambda record: record.get("held", {}).get("endings", {}).get("checked", 0))

    def _wait_for_clock_records(self, get_time_ms) -> None:
        def is_recent(directory):
            times = [get_time_ms(json.loads(row[0])) / 1000 for row in query_repository(directory, _CLOCK_RECORD_SQL)]
            return times and abs(times[0] - self.site.clock.read_seconds()) <= _CLOCK_RECORD_AGE_SECONDS

        wait_until(lambda: all(map(is_recent, self.directories.values())))

    def restart_device_services(self) -> None:
        """End the connections to the HSM, as its power cut does. The supervisor starts the services again."""
        for process in psutil.Process().children(recursive=True):
            with suppress(psutil.NoSuchProcess):
                is_device_service = re.search(r"device-\d+\.toml", " ".join(process.cmdline()))
                if is_device_service and Path(process.cwd()).is_relative_to(self.data):
                    process.terminate()

    def stop(self) -> None:
        if self.service is not None:
            try:
                self.service.stop()
            finally:
                self.kill()

    def kill(self) -> None:
        service, self.service = self.service, None
        service.kill_all()
        self.check_for_false_alarm()

    def read_log(self) -> str:
        """Return what the coordinator has logged since the start of the host."""
        return self._read_whole_log()[self._log_size_at_start :]

    def _read_whole_log(self) -> str:
        file = self.data / "logs" / "coordinator.log"
        return file.read_text() if file.exists() else ""

    def check_for_false_alarm(self) -> None:
        """The log also shows an alarm that ended before ``status`` could see it."""
        assert self.may_have_rolled_back_keys or "keys_rolled_back" not in self.read_log(), "false rollback alarm"

    def measure_backup_lag(self) -> float:
        """Return the longest lag that ``status`` would show, at a fraction of its cost; 0 if one is unknown."""
        lags = []
        for directory in self.directories.values():
            with chdir(directory):
                reports = asyncio.run(read_reports_from_processes(UnixNetwork(), {"": _COORDINATOR_ADDRESS}))
            report = summarize_continuous_backup(reports[""])
            lags.append(0 if report is None else report.lag_seconds)
        return max(lags) if all(lags) else 0

    def add_data_option(self, command: str) -> str:
        """Name this host in a command that the operator types without having been advised to."""
        return format_command(*shlex.split(command)[1:], data=self.data)

    def sign(self, command: str) -> str:
        """Add the signature of the region's only operator to a request."""
        directory = re.search(r"--data (\S+)", command)
        key = f"{directory[1] if directory else self.data}/operator/operator_key"
        return command.replace("domain request", f"domain request --sign-with {key}")

    def enter(self, command: str, *, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a command for this host, and sign it if it is a request."""
        return self.run(self.sign(self.add_data_option(command)), check=check)

    def confirm(self, command: str) -> None:
        """Enter a command, and say yes if it asks. A host that is no copy takes over if the command advises that."""
        result = self.enter(command, check=False)
        if "keystead take-over" in result.stderr and self.may_take_over:
            self.enter("keystead take-over --yes")
            result = self.enter(command, check=False)
        if result.returncode:
            assert "--yes" in result.stderr, f"{command} failed: {result.stderr}"
            self.enter(f"{command} --yes")

    def run_as_client(self, command: str, *, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a command in a shell with the variables of ``keystead env``."""
        return self.run(command, check=check, variables=self.service.environment)

    def run(self, command: str, *, check: bool = True, variables=None) -> subprocess.CompletedProcess[str]:
        """Run a command line that begins with ``keystead``. Nothing but its options names the host."""
        began = time.monotonic()
        agreed = answer_questions(command).replace("backup setup", "backup setup --yes")
        result = subprocess.run(
            [*get_keystead_command(), *shlex.split(agreed)[1:]],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            cwd=self.data.parent,
            env={**os.environ, **self._build_environment(), **(variables or {}), "COLUMNS": "1000"},
        )
        if not command.startswith(_READING_COMMANDS):
            # A backup command changes nothing that it would leave to a later upload.
            self.changed_at = began if command.startswith("keystead backup") else time.monotonic()
        if "--json" not in command:
            print(f"$ {command}\n{result.stdout}{result.stderr}")  # noqa: T201
        if "--json" not in command and variables is None:
            self.printed.append(result.stdout + result.stderr)
        assert not check or result.returncode == 0, f"{command} failed: {result.stderr}"
        return result

    def list_restored_keys(self) -> set[str]:
        """Return the IDs of the keys in all regions of a directory that a restore has written."""
        key_ids = set()
        for file in self.data.rglob("repository.sqlite"):
            with closing(sqlite3.connect(file)) as connection:
                key_ids |= {key_id for (key_id,) in connection.execute("SELECT key_id FROM keys")}
        return key_ids

    def read_stream_id(self) -> str:
        return json.loads((self.data / "coordinator/continuous-backup.progress").read_text())["stream_id"]

    def read_status(self, region: str = REGIONS[0]) -> dict:
        """Return the status with the result of its check."""
        command = f"keystead status --check --json --data {self.directories[region]}"
        return json.loads(self.run(command, check=False).stdout)

    def list_codes(self) -> list[str]:
        return [finding["code"] for finding in self.read_status()["findings"]]

    def try_to_decrypt(self, ciphertexts) -> dict[bytes, str]:
        return {blob: get_outcome(self._impatient_kms.decrypt, CiphertextBlob=blob) for blob in ciphertexts}

    def require_outcomes(self, expected: dict[bytes, str], claim: str) -> None:
        """Decrypt with the SDK's retries: after a replayed rotation, services need a moment to renew their sessions."""
        for number, (blob, wanted) in enumerate(expected.items()):
            outcome = get_outcome(self.kms.decrypt, CiphertextBlob=blob)
            assert outcome == wanted, f"{claim}, but ciphertext {number} is {outcome} instead of {wanted}"

    def take_snapshot(self) -> None:
        self.delete_snapshot()
        self.copy_to(self._snapshot)
        self._database_snapshots = {
            name: get_postgresql_server().create_database(name) for name in self._list_databases()
        }

    def revert(self, *, only_database: bool) -> None:
        """Go back to the snapshot. The object store has a disk of its own, so it stays as it is."""
        for name, snapshot in self._database_snapshots.items():
            get_postgresql_server().query(f"DROP DATABASE {name} WITH (FORCE)")
            get_postgresql_server().query(f"CREATE DATABASE {name} TEMPLATE {snapshot}")
        if only_database:
            for file in self.data.glob("repository.sqlite*"):
                file.unlink()
            for file in self._snapshot.glob("repository.sqlite*"):
                shutil.copy(file, self.data)
            return
        if (self.data / OBJECT_STORE_DIRECTORY).exists():
            shutil.rmtree(self._snapshot / OBJECT_STORE_DIRECTORY)
            (self.data / OBJECT_STORE_DIRECTORY).rename(self._snapshot / OBJECT_STORE_DIRECTORY)
        shutil.rmtree(self.data)
        copy_directory(self._snapshot, self.data)

    def has_snapshot(self) -> bool:
        return self._snapshot.exists()

    def delete_snapshot(self) -> None:
        shutil.rmtree(self._snapshot, ignore_errors=True)

    def copy_to(self, directory: Path) -> None:
        copy_directory(self.data, directory)

    def expire_journal(self) -> None:
        """Prune the journal and its copy as after a week. The coordinator would begin that only after a minute."""
        modify_repository(self.data, (_PRUNE_JOURNAL_SQL, ()))
        for copy in self.data.glob("coordinator/journal/*.sqlite"):
            with closing(sqlite3.connect(copy)) as connection, connection:
                connection.execute(_PRUNE_JOURNAL_SQL)

    @contextmanager
    def lock_keys(self):
        """Make every change of a key wait within the block."""
        repository = locate_repository(self.data)
        if not is_postgresql_url(repository):
            with closing(sqlite3.connect(repository, timeout=TIMEOUT_SECONDS)) as connection:
                connection.execute("BEGIN IMMEDIATE")
                yield
            return
        with asyncio.Runner() as runner:
            connection = runner.run(asyncpg.connect(repository))
            try:
                runner.run(connection.execute("BEGIN; LOCK TABLE keys IN EXCLUSIVE MODE"))
                yield
                # Otherwise the server would still carry out the statements of clients that have died.
                runner.run(connection.execute(_END_OTHER_SESSIONS_SQL))
            finally:
                runner.run(connection.close())

    def _list_databases(self) -> list[str]:
        urls = filter(is_postgresql_url, map(locate_repository, self.directories.values()))
        return [urlsplit(url).path.removeprefix("/") for url in urls]
