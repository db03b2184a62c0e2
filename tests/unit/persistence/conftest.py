"""One repository in memory, one in a file and one in a server, behind the same ports."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from keystead.core.domain_key_rotation.repository import KeysToRewrapReader, RewrappedKeyWriter, RotationRepository
from keystead.core.keys.repository import KeyReader, KeyWriter, WriteFenceForDomainKeys
from keystead.persistence.database import Database
from keystead.persistence.domain.rotations import SqlRotationRepository
from keystead.persistence.engines.engine import open_database, upgrade
from keystead.persistence.keys.key_reader import SqlKeyReader
from keystead.persistence.keys.key_writer import SqlKeyWriter, SqlWriteFenceForDomainKeys
from keystead.persistence.keys.rewrapping import SqlKeysToRewrapReader, SqlRewrapWriter
from tests.postgresql import PostgresqlServer, running_server
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.simulators.memory_rotations import MemoryRotationRepository

ENGINES = ("sqlite", pytest.param("postgresql", marks=pytest.mark.slow))


async def close_nothing() -> None:
    """Close a repository in memory."""


@dataclass(frozen=True)
class Ports:
    """The ports of one repository."""

    reader: KeyReader
    writer: KeyWriter
    fence: WriteFenceForDomainKeys
    resting: KeysToRewrapReader
    rewrap: RewrappedKeyWriter
    rotations: RotationRepository
    close: Callable[[], Awaitable[None]] = close_nothing
    """Must be called on the event loop that used the ports."""


@pytest.fixture
def database(tmp_path: Path) -> Path:
    """A new SQLite database with the newest schema."""
    path = tmp_path / "repository.sqlite"
    asyncio.run(upgrade(str(path)))
    return path


@pytest.fixture(scope="session")
def shared_server() -> Iterator[PostgresqlServer]:
    """A server with the newest schema in its template of databases."""
    with running_server() as server:
        asyncio.run(upgrade(server.format_url("template1")))
        yield server


@pytest.fixture
def server(shared_server: PostgresqlServer) -> Iterator[PostgresqlServer]:
    """The shared server. The test's databases are dropped afterwards, before their files cost any disk writes."""
    first = len(shared_server.created_databases)
    yield shared_server
    for name in shared_server.created_databases[first:]:
        shared_server.query(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")


@pytest.fixture(params=ENGINES)
def repository(request: pytest.FixtureRequest) -> str:
    """The name of a new repository with the newest schema, on each engine in turn."""
    if request.param == "sqlite":
        return str(request.getfixturevalue("database"))
    server: PostgresqlServer = request.getfixturevalue("server")
    return server.format_url(server.create_database())


KEY_QUOTA = 1000
"""The quota per account and region; high enough not to affect other tests."""


def make_ports(database: Database) -> Ports:
    """Return the ports of a database."""
    return Ports(
        SqlKeyReader(database),
        SqlKeyWriter(database, KEY_QUOTA),
        SqlWriteFenceForDomainKeys(database),
        SqlKeysToRewrapReader(database),
        SqlRewrapWriter(database),
        SqlRotationRepository(database),
        database.close,
    )


@pytest.fixture(params=["memory", *ENGINES])
def ports(request: pytest.FixtureRequest) -> Ports:
    """Each implementation of the ports in turn."""
    if request.param == "memory":
        rotations = MemoryRotationRepository()
        memory = MemoryKeyRepository(rotations, KEY_QUOTA)
        return Ports(memory, memory, memory, memory, memory, rotations)
    if request.param == "sqlite":
        return make_ports(open_database(str(request.getfixturevalue("database"))))
    server: PostgresqlServer = request.getfixturevalue("server")
    return make_ports(open_database(server.format_url(server.create_database())))
