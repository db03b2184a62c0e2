"""How a coordinator tells the authentication service about its backup target, which only the coordinator can read."""

import asyncio
import fcntl
import os
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

from keystead.core.identities.newer_users import NEWER_USERS_CODEC, NewerUsers
from keystead.errors import RepositoryError
from keystead.host.config.production import CONFIGURATION_DIRECTORY
from keystead.host.system import HostDisk
from keystead.persistence.database import Database, Transaction
from keystead.persistence.stores import shared_store

NEWER_USERS_NAME: Final = "newer-users"
FIRST_ROUND_FILE: Final = "backup-compared"
_GENERATION_BYTES: Final = 8
_POLL_INTERVAL_SECONDS: Final = 0.05
_DATABASE_POLL_INTERVAL_SECONDS: Final = 0.25
_COUNT_ROUND_SQL: Final = """
INSERT INTO registers (name, generation, content) VALUES (?, 1, ?)
ON CONFLICT (name) DO UPDATE SET generation = registers.generation + 1"""


class NewerUsersMailbox:
    """Holds the notice with the highest generation. Its methods raise OSError, RepositoryError and FormatError."""

    def __init__(self, place: Database | Path) -> None:
        """``place`` is the shared database if there is one, because pods share no files, or the domain's directory."""
        self._place = place

    async def put(self, notice: NewerUsers) -> None:
        """Store a notice, unless a newer one is stored."""
        content = notice.generation.to_bytes(_GENERATION_BYTES) + NEWER_USERS_CODEC.encode(notice)

        async def write_row(transaction: Transaction) -> None:
            values = (NEWER_USERS_NAME, notice.generation, content)
            await transaction.execute(shared_store.UPSERT_ENCRYPTED_FILE_IF_NEWER_SQL, values)

        if not isinstance(self._place, Path):
            await self._place.write(write_row)
        elif notice.generation > await self.read_generation():
            await asyncio.to_thread(HostDisk(self._place, public=True).write, NEWER_USERS_NAME, content)

    async def read_generation(self) -> int:
        """Return the generation of the notice, or 0, without reading the identity store in it."""
        if not isinstance(self._place, Path):
            return await shared_store.fetch_generation(self._place, NEWER_USERS_NAME)
        with suppress(FileNotFoundError), (self._place / NEWER_USERS_NAME).open("rb") as file:
            return int.from_bytes(file.read(_GENERATION_BYTES))
        return 0

    async def read(self) -> NewerUsers:
        """Return the notice."""
        if isinstance(self._place, Path):
            content = HostDisk(self._place).read(NEWER_USERS_NAME)
        else:
            content = await shared_store.fetch_encrypted_file(self._place, NEWER_USERS_NAME)
        return NEWER_USERS_CODEC.decode((content or b"")[_GENERATION_BYTES:])


class FirstRoundSignal(Protocol):
    """Lets a starting authentication service wait until the coordinator has compared the host with its target."""

    max_wait_seconds: float
    """How long a hanging target, or a stopped coordinator, may delay the start."""

    async def announce(self) -> None:
        """Say that a round has ended, with or without success."""

    async def switch_off(self) -> None:
        """Say that there is no target to wait for."""

    async def wait(self) -> None:
        """Return once backups are off, or the coordinator has tried its target. The caller must set a timeout."""


def is_in_pod() -> bool:
    """Return whether this service runs in a pod of the chart, and so shares no files with the others."""
    return os.path.lexists(CONFIGURATION_DIRECTORY / "role.toml")


class RoundCounter:
    """The signal in pods: a row that exists while backups are on, and counts the coordinator's rounds.

    A snapshot has the row but does not count on, so a reverted cluster does not take an old comparison for new.
    """

    max_wait_seconds = 30.0  # the coordinator's pod may start later

    def __init__(self, database: Database) -> None:
        self._database = database

    async def announce(self) -> None:
        """Count a round."""
        await self._execute(_COUNT_ROUND_SQL, FIRST_ROUND_FILE, b"")

    async def switch_off(self) -> None:
        """Remove the row."""
        await self._execute("DELETE FROM registers WHERE name = ?", FIRST_ROUND_FILE)

    async def wait(self) -> None:
        """Return once the count changes, or there is none. Without the database, no round can end."""
        with suppress(RepositoryError):
            count = at_start = await shared_store.fetch_generation(self._database, FIRST_ROUND_FILE)
            while count and count == at_start:
                await asyncio.sleep(_DATABASE_POLL_INTERVAL_SECONDS)
                count = await shared_store.fetch_generation(self._database, FIRST_ROUND_FILE)

    async def _execute(self, statement: str, *values: str | bytes) -> None:
        # No failpoint, and no error: without this write, a starting pod only waits for its limit.
        with suppress(RepositoryError):
            await self._database.write(lambda transaction: transaction.execute(statement, values))


class FirstRoundLock:
    """The signal on a host: a file that exists while backups are on, and that the coordinator locks after a round.

    A snapshot of the disk has the file but not the lock, so a reverted host does not take an old comparison for new.
    """

    max_wait_seconds = 10.0

    def __init__(self, domain_directory: Path) -> None:
        self._path = domain_directory / FIRST_ROUND_FILE
        self._descriptor: int | None = None

    @property
    def has_target(self) -> bool:
        """Whether the coordinator had a backup target when it last ran."""
        return os.path.lexists(self._path)

    async def announce(self) -> None:
        """Lock the file until this process ends."""
        # If this fails, the next round tries again, and the authentication service waits only for a limited time.
        with suppress(OSError):
            if not self.has_target:
                await self.switch_off()
                HostDisk(self._path.parent, public=True).write(FIRST_ROUND_FILE, b"")
            if self._descriptor is None:
                self._descriptor = os.open(self._path, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW)
            fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)

    async def switch_off(self) -> None:
        """Remove the file, because there is no target to wait for."""
        with suppress(OSError):
            self._path.unlink()
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None

    async def wait(self) -> None:
        """Return once backups are off, or the coordinator has tried its target. The caller must set a timeout."""
        while self._is_pending():  # noqa: ASYNC110 - another process locks it
            await asyncio.sleep(_POLL_INTERVAL_SECONDS)

    def _is_pending(self) -> bool:
        try:
            with self._path.open("rb") as file:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError:
            return False
        return True
