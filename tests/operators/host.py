"""One host under ``keystead up``, with the accidents that can happen to it."""

import json
import os
import shlex
import shutil
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

from keystead.host.data_directory import locate_repository
from tests.acceptance.probes import get_outcome, wait_until
from tests.acceptance.service import ON_POSTGRESQL, Service, get_postgresql_server, modify_repository
from tests.forking.programs import get_keystead_command

_SOURCE = os.environ.get("KEYSTEAD_TEST_SOURCE")
"""The ``src`` directory of another revision to test."""
_ENVIRONMENT = {"PYTHONPATH": _SOURCE} if _SOURCE else {}
_PRUNE_JOURNAL_SQL = "DELETE FROM journal WHERE position < (SELECT max(position) FROM journal)"


class Host:
    """A data directory. Commands run in its parent, and are printed so that a failure shows the history."""

    def __init__(self, data: Path) -> None:
        self.data = data
        self.service = None
        self._snapshot = data.with_name(f"{data.name}-snapshot")
        self._database_snapshot = ""

    def start(self, clock_offset_seconds: int = 0) -> None:
        environment = dict(_ENVIRONMENT)
        if clock_offset_seconds:
            environment["LD_PRELOAD"] = str(next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1")))
            environment |= {"FAKETIME": f"{clock_offset_seconds:+}", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
        self.service = Service(self.data, environment=environment)
        self.kms = self.service.create_client()
        self._impatient_kms = self.service.create_client(retries={"total_max_attempts": 1})

    def start_restored(self) -> None:
        """Start, and wait for the modules: until it has installed a replayed rotation, a module rejects requests."""
        self.start()
        self.wait_for_modules()

    def wait_for_modules(self) -> None:
        wait_until(lambda: {module["state"] for module in self.read_status()["modules"]} == {"live"})

    def stop(self) -> None:
        service, self.service = self.service, None
        if service is not None:
            try:
                service.stop()
            finally:
                service.kill_all()

    def run(self, command: str, *, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a command line that begins with ``keystead``. Without ``--data``, the environment names this host."""
        result = subprocess.run(
            [*get_keystead_command(), *shlex.split(command)[1:]],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            cwd=self.data.parent,
            env={**os.environ, **_ENVIRONMENT, "KEYSTEAD_DATA": str(self.data), "COLUMNS": "1000"},
        )
        if "--json" not in command:
            print(f"$ {command}\n{result.stdout}{result.stderr}")  # noqa: T201
        assert not check or result.returncode == 0, f"{command} failed: {result.stderr}"
        return result

    def read_status(self) -> dict:
        return json.loads(self.run(f"keystead status --json --data {self.data}", check=False).stdout)

    def try_to_decrypt(self, ciphertexts) -> dict[bytes, str]:
        return {blob: get_outcome(self._impatient_kms.decrypt, CiphertextBlob=blob) for blob in ciphertexts}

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
            Host(self._snapshot).copy_to(self.data)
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
        """Leave the journal and its copy as a week without changes does."""
        modify_repository(self.data, (_PRUNE_JOURNAL_SQL, ()))
        for copy in self.data.glob("coordinator/journal/*.sqlite"):
            with closing(sqlite3.connect(copy)) as connection, connection:
                connection.execute(_PRUNE_JOURNAL_SQL)

    def _get_database_name(self) -> str:
        return urlsplit(locate_repository(self.data)).path.removeprefix("/")
