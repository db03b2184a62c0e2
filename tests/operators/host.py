"""One host under ``keystead up``, with the accidents that can happen to it."""

import asyncio
import json
import os
import shlex
import shutil
import sqlite3
import subprocess
import time
from contextlib import chdir, closing, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import urlsplit

import asyncpg

from keystead.admin.backup.status.continuous_status import summarize_continuous_backup
from keystead.host.advice import format_command
from keystead.host.data_directory import locate_repository
from keystead.host.service_names import format_monitoring_address, read_module_list
from keystead.transport.monitoring import read_reports_from_processes
from keystead.transport.unix import UnixNetwork
from tests.acceptance.probes import SINGLE_ATTEMPT_RETRIES, TIMEOUT_SECONDS, get_outcome, wait_until
from tests.acceptance.service import ON_POSTGRESQL, Service, get_postgresql_server, modify_repository
from tests.forking.programs import get_keystead_command

_SOURCE = os.environ.get("KEYSTEAD_TEST_SOURCE")
"""The ``src`` directory of another revision to test."""
_COORDINATOR_ADDRESS = format_monitoring_address("coordinator")
_READING_COMMANDS = ("keystead status", "keystead backup drill")
_END_OTHER_SESSIONS_SQL = """
SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity
WHERE datname = current_database() AND pid != pg_backend_pid()
"""
_PRUNE_JOURNAL_SQL = "DELETE FROM journal WHERE position < (SELECT max(position) FROM journal)"


class Clock:
    """The time of all hosts and clients. A process sees a step only if it starts afterwards."""

    def __init__(self) -> None:
        self.offset_seconds = 0
        self.ship_interval_seconds = 0.5
        """With the real interval, a history spends most of its time waiting for uploads."""

    def read_time(self, *, remove_tzinfo: bool) -> datetime:
        """Stand in for the function with which botocore dates its signatures."""
        assert not remove_tzinfo
        return datetime.now(UTC) + timedelta(seconds=self.offset_seconds)  # noqa: TID251


class Host:
    """A data directory. Commands run in its parent, and are printed so that a failure shows the history."""

    def __init__(self, data: Path, clock: Clock) -> None:
        self.data = data
        self.service = None
        self.may_have_rolled_back_keys = False
        self.changed_at = 0.0
        """The monotonic time of the last event of which the continuous backup must take notice."""
        self._clock = clock
        self._snapshot = data.with_name(f"{data.name}-snapshot")
        self._database_snapshot = ""
        self._log_size_at_start = 0

    def start(self, *options: str) -> None:
        self.changed_at = time.monotonic()
        self._log_size_at_start = len(self._read_whole_log())
        self.service = Service(self.data, *options, environment=self._build_environment())
        self.kms = self.service.create_client()
        self._impatient_kms = self.service.create_client(retries=SINGLE_ATTEMPT_RETRIES)
        print(f"started {self.data.name}")  # noqa: T201

    def _build_environment(self) -> dict[str, str]:
        environment = {
            "KEYSTEAD_TEST_CLOCK_OFFSET_SECONDS": str(self._clock.offset_seconds),
            "KEYSTEAD_TEST_SHIP_INTERVAL_SECONDS": str(self._clock.ship_interval_seconds),
        }
        return environment | ({"PYTHONPATH": _SOURCE} if _SOURCE else {})

    def wait_for_modules(self) -> None:
        """Wait until this host's modules have the newest domain. Until then, some reject requests."""
        names = set(read_module_list(self.data))

        def are_live():
            return {module["state"] for module in self.read_status()["modules"] if module["name"] in names} == {"live"}

        wait_until(are_live)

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
        """Return the lag that ``status`` would show, at a fraction of its cost; 0 if it is unknown."""
        with chdir(self.data):
            reports = asyncio.run(read_reports_from_processes(UnixNetwork(), {"": _COORDINATOR_ADDRESS}))
        report = summarize_continuous_backup(reports[""])
        return 0 if report is None else report.lag_seconds

    def add_data_option(self, command: str) -> str:
        """Name this host in a command that the operator types without having been advised to."""
        return format_command(*shlex.split(command)[1:], data=self.data)

    def run(self, command: str, *, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a command line that begins with ``keystead``. Nothing but its options names the host."""
        began = time.monotonic()
        result = subprocess.run(
            [*get_keystead_command(), *shlex.split(command)[1:]],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            cwd=self.data.parent,
            env={**os.environ, **self._build_environment(), "COLUMNS": "1000"},
        )
        if not command.startswith(_READING_COMMANDS):
            # A backup command changes nothing that it would leave to a later upload.
            self.changed_at = began if command.startswith("keystead backup") else time.monotonic()
        if "--json" not in command:
            print(f"$ {command}\n{result.stdout}{result.stderr}")  # noqa: T201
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

    def read_status(self) -> dict:
        return json.loads(self.run(f"keystead status --json --data {self.data}", check=False).stdout)

    def try_to_decrypt(self, ciphertexts) -> dict[bytes, str]:
        return {blob: get_outcome(self._impatient_kms.decrypt, CiphertextBlob=blob) for blob in ciphertexts}

    def require_outcomes(self, expected: dict[bytes, str], claim: str) -> None:
        """Decrypt with the SDK's retries: after a replayed rotation, services need a moment to renew their sessions."""
        for number, (blob, wanted) in enumerate(expected.items()):
            outcome = get_outcome(self.kms.decrypt, CiphertextBlob=blob)
            assert outcome == wanted, f"{claim}, but ciphertext {number} is {outcome} instead of {wanted}"

    def take_snapshot(self) -> None:
        shutil.rmtree(self._snapshot, ignore_errors=True)
        self.copy_to(self._snapshot)
        if ON_POSTGRESQL:
            self._database_snapshot = get_postgresql_server().create_database(self._get_database_name())

    def revert(self, *, only_database: bool) -> None:
        if ON_POSTGRESQL:
            name = self._get_database_name()
            get_postgresql_server().query(f"DROP DATABASE {name} WITH (FORCE)")
            get_postgresql_server().query(f"CREATE DATABASE {name} TEMPLATE {self._database_snapshot}")
        if not only_database:
            shutil.rmtree(self.data)
            Host(self._snapshot, self._clock).copy_to(self.data)
            return
        for file in self.data.glob("repository.sqlite*"):
            file.unlink()
        for file in self._snapshot.glob("repository.sqlite*"):
            shutil.copy(file, self.data)

    def has_snapshot(self) -> bool:
        return self._snapshot.exists()

    def copy_to(self, directory: Path) -> None:
        subprocess.run(["/bin/cp", "-a", self.data, directory], check=True)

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
        if not ON_POSTGRESQL:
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

    def _get_database_name(self) -> str:
        return urlsplit(locate_repository(self.data)).path.removeprefix("/")
