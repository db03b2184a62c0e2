"""A real PostgreSQL server for tests. It listens on a Unix socket in a directory of its own, and ends with the test."""

import atexit
import os
import pwd
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from itertools import count
from pathlib import Path
from shutil import chown, disk_usage, rmtree
from tempfile import mkdtemp

import psutil

from tests.programs import FALLBACK_DIRECTORY

_HAS_OWN_USER = any(user.pw_name == "postgres" for user in pwd.getpwall())
USER = ("postgres" if _HAS_OWN_USER else "nobody") if os.geteuid() == 0 else None
"""The server refuses to run as root."""
_numbers = count()
_MEMORY_DIRECTORY = Path("/dev/shm")  # noqa: S108 - for mkdtemp
_MIN_FREE_MEMORY_BYTES = 2 << 30


def find_program_directory() -> Path:
    """Return the ``bin`` directory of Debian's newest PostgreSQL, or else of the one that ``make test`` installs."""
    return max(
        Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: int(path.parent.name), default=FALLBACK_DIRECTORY
    )


class PostgresqlServer:
    """One cluster of databases."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.data = directory / "data"
        self.created_databases: list[str] = []

    def run(self, program: str, *arguments: str) -> None:
        """Run one of the server's programs to its end."""
        command = [find_program_directory() / program, *arguments]
        # With its own option for the user, subprocess would fork this large process instead of using vfork.
        as_user = ["setpriv", "--reuid", USER] if USER else []
        subprocess.run([*as_user, *command], cwd=self.directory, check=True, stdout=subprocess.DEVNULL)

    def start(self, *settings: str) -> None:
        """Start, and return when connections are accepted."""
        options = ["listen_addresses=", f"unix_socket_directories={self.directory}", *settings]
        arguments = " ".join(f"-c {option}" for option in options)
        self.run("pg_ctl", "start", "-w", "-D", str(self.data), "-l", str(self.directory / "log"), "-o", arguments)

    def stop(self, mode: str = "immediate") -> None:
        """Stop; ``immediate`` is like a crash."""
        self.run("pg_ctl", "stop", "-w", "-m", mode, "-D", str(self.data))

    def stop_and_remove(self) -> None:
        """Stop, if it still runs, and remove all files."""
        if (self.data / "postmaster.pid").exists():
            self.stop()
        rmtree(self.directory)

    def query(self, statement: str, database: str = "postgres") -> str:
        """Return the result of a statement."""
        connection_options = ("-h", str(self.directory), "-U", "keystead", "-d", database)
        return subprocess.check_output(
            [find_program_directory() / "psql", *connection_options, "-XAtc", statement], text=True
        ).strip()

    @contextmanager
    def run_standby(self, *settings: str, source: str = "", name: str = "standby") -> Iterator[PostgresqlServer]:
        """Run a standby of this server within the block, which reaches it at the address ``source`` if there is one."""
        standby = PostgresqlServer(_create_directory("keystead-standby-", self.directory.parent))
        primary = f"host={source or self.directory} user=keystead application_name={name}"
        try:
            standby.run("pg_basebackup", "-D", str(standby.data), "-d", primary, "-R", "-C", "-S", name, "-c", "fast")
            standby.start(*(settings or ("fsync=off",)))
            yield standby
        finally:
            standby.stop_and_remove()

    @contextmanager
    def run_wal_archiver(self, directory: Path) -> Iterator[None]:
        """Run ``pg_receivewal`` within the block, as Barman does. Its slot ``archive`` stays."""
        self.query("SELECT pg_create_physical_replication_slot('archive')")
        source = f"host={self.directory} user=keystead application_name=barman_receive_wal"
        command = [find_program_directory() / "pg_receivewal", "-d", source, "-D", directory, "-S", "archive", "-n"]
        with subprocess.Popen(command) as receiver:
            try:
                yield
            finally:
                receiver.kill()

    @contextmanager
    def run_subscriber(self, database: str) -> Iterator[PostgresqlServer]:
        """Run a server whose subscription ``reports`` follows a database of this one. Needs ``wal_level=logical``."""
        self.query("CREATE PUBLICATION nothing", database)
        source = f"host={self.directory} user=keystead dbname={database}"
        with running_server() as subscriber:
            subscriber.query(f"CREATE SUBSCRIPTION reports CONNECTION '{source}' PUBLICATION nothing")
            yield subscriber

    @contextmanager
    def freeze(self) -> Iterator[None]:
        """Suspend the server within the block without closing any connection, like a host that has vanished."""
        first = psutil.Process(int((self.data / "postmaster.pid").read_text().partition("\n")[0]))
        first.suspend()
        processes = [first, *first.children()]
        try:
            for process in processes:
                with suppress(psutil.NoSuchProcess):
                    process.suspend()
            yield
        finally:
            for process in processes:
                with suppress(psutil.NoSuchProcess):
                    process.resume()

    def promote(self) -> None:
        """Make a standby accept writes."""
        self.run("pg_ctl", "promote", "-w", "-D", str(self.data))

    def format_url(self, database: str = "postgres") -> str:
        """Return the URL of a database."""
        return f"postgresql://keystead@/{database}?host={self.directory}"

    def create_database(self, template: str = "template1") -> str:
        """Create a database, and return its name."""
        name = f"test{next(_numbers)}"
        self._create(name, template)
        self.created_databases.append(name)
        return name

    def load(self, name: str, dump: Path) -> None:
        """Run a file of SQL statements in a database."""
        with dump.open("rb") as statements:
            command = [
                find_program_directory() / "psql",
                "-h",
                str(self.directory),
                "-U",
                "keystead",
                "-d",
                name,
                "-Xqv",
                "ON_ERROR_STOP=1",
            ]
            subprocess.run(command, stdin=statements, check=True, stdout=subprocess.DEVNULL)

    def reset_database(self, name: str) -> None:
        """Replace a database by an empty one."""
        self.run("dropdb", "-h", str(self.directory), "-U", "keystead", "--force", name)
        self._create(name, "template1")

    def _create(self, name: str, template: str) -> None:
        self.run("createdb", "-h", str(self.directory), "-U", "keystead", "-T", template, "--strategy=file_copy", name)


def _create_directory(prefix: str, parent: Path | None) -> Path:
    directory = Path(mkdtemp(prefix=prefix, dir=parent))
    if USER is not None:
        chown(directory, USER)
    return directory


def _find_memory_directory() -> Path | None:
    return _MEMORY_DIRECTORY if disk_usage(_MEMORY_DIRECTORY).free >= _MIN_FREE_MEMORY_BYTES else None


@cache
def _create_template_cluster() -> Path:
    """Return the data directory of a server that never runs. Copying it is much quicker than ``initdb``."""
    template = PostgresqlServer(_create_directory("keystead-template-", _find_memory_directory()))
    atexit.register(template.stop_and_remove)
    template.run("initdb", "-D", str(template.data), "-U", "keystead", "-A", "trust", "-N", "-E", "UTF8", "--locale=C")
    return template.data


@contextmanager
def running_server(*settings: str) -> Iterator[PostgresqlServer]:
    """Run a new server within the block. Without settings, fsync is off and its files may be in memory."""
    # Each database has 300 files. Without fsync, putting them on a disk would take long and show nothing.
    server = PostgresqlServer(_create_directory("keystead-postgresql-", None if settings else _find_memory_directory()))
    try:
        subprocess.run(["cp", "--archive", _create_template_cluster(), server.data], check=True)
        server.start(*(settings or ("fsync=off",)))
        yield server
    finally:
        server.stop_and_remove()
