"""Hosts share a register through a database that nobody has to trust."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from shutil import copy

import pytest

from keystead.errors import ConflictError, RepositoryError, SealError, StateMismatch
from keystead.host.system import HostDisk
from keystead.identifiers import AccountId
from keystead.persistence.database import Database
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.locking.lease import LeaseGuardedDatabase
from keystead.persistence.stores.sealed_file import SealedFile
from keystead.persistence.stores.shared_store import (
    IDENTITY_STORE_NAME,
    UPSERT_ENCRYPTED_FILE_IF_NEWER_SQL,
    EncryptedFileSynchronizer,
)
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore
from tests.postgresql import PostgresqlServer

NAME = "users"


def open_identity_store_file(folder: Path) -> SealedFile:
    """Return the register of a host."""
    return SealedFile(HostDisk(folder), NAME, DomainSeparationLabel.CREDENTIALS, SystemRandomness())


@pytest.fixture
def hosts(tmp_path: Path) -> tuple[SealedFile, SealedFile]:
    """Two hosts with the same key; the first has a register."""
    first = open_identity_store_file(tmp_path / "first")
    first.save(b"ada")
    (tmp_path / "second").mkdir()
    copy(tmp_path / "first" / f"{NAME}.key", tmp_path / "second")
    return first, open_identity_store_file(tmp_path / "second")


def run(repository: str, script: Callable[[Database], Awaitable[None]]) -> None:
    """Run a script with the database."""

    async def _run() -> None:
        async with open_database_context(repository) as database:
            await script(database)

    asyncio.run(_run())


def test_each_host_receives_the_changes_of_other_hosts(repository: str, hosts: tuple[SealedFile, SealedFile]) -> None:
    """The first host's register is shared when it first meets the database."""

    async def script(database: Database) -> None:
        one, other = (EncryptedFileSynchronizer(database, NAME, file) for file in hosts)
        await one.synchronize()
        await other.synchronize()
        assert hosts[1].changed  # so that its service reads it
        assert hosts[1].read() == b"ada"
        hosts[1].save(b"ada, ben")
        await other.synchronize()
        await one.synchronize()
        assert hosts[0].read() == b"ada, ben"

    run(repository, script)


def test_a_running_service_knows_the_access_keys_of_other_hosts(repository: str, tmp_path: Path) -> None:
    """It loads the register that it got from the database, as it does after a command on its own host."""
    first = CredentialStore(HostDisk(tmp_path / "first"), SystemRandomness())
    (tmp_path / "second").mkdir()
    copy(tmp_path / "first" / "credentials.key", tmp_path / "second")
    second = CredentialStore(HostDisk(tmp_path / "second"), SystemRandomness())
    access_key_id, _ = first.create_root_user(AccountId("111122223333"))

    async def script(database: Database) -> None:
        for credentials in (first, second):
            await EncryptedFileSynchronizer(database, IDENTITY_STORE_NAME, credentials.file).synchronize()
        second.refresh()
        assert second.find(access_key_id, None) is not None

    run(repository, script)


def test_a_database_that_was_rolled_back_revives_nothing(repository: str, hosts: tuple[SealedFile, SealedFile]) -> None:
    """A host that remembers the newer register keeps it, and stores it again."""

    async def script(database: Database) -> None:
        one, other = (EncryptedFileSynchronizer(database, NAME, file) for file in hosts)
        await one.synchronize()
        old = hosts[0].ciphertext
        hosts[0].save(b"nobody")
        await one.synchronize()
        await other.synchronize()
        await database.write(lambda transaction: transaction.execute("DELETE FROM registers"))
        await database.write(
            lambda transaction: transaction.execute(UPSERT_ENCRYPTED_FILE_IF_NEWER_SQL, (NAME, 9, old))
        )
        await database.write(lambda transaction: transaction.execute("UPDATE registers SET generation = 1"))
        await other.synchronize()
        assert hosts[1].read() == b"nobody"
        await one.synchronize()
        assert hosts[0].read() == b"nobody"

    run(repository, script)


def test_an_unauthenticated_identity_store_is_rejected(repository: str, hosts: tuple[SealedFile, SealedFile]) -> None:
    """So is one whose generation was raised."""

    async def script(database: Database) -> None:
        shared = EncryptedFileSynchronizer(database, NAME, hosts[0])
        await shared.synchronize()
        sealed = hosts[0].ciphertext or b""
        raised = sealed[:1] + (7).to_bytes(8, "big") + sealed[9:]
        await database.write(
            lambda transaction: transaction.execute(UPSERT_ENCRYPTED_FILE_IF_NEWER_SQL, (NAME, 7, raised))
        )
        with pytest.raises(SealError):
            await shared.synchronize()
        assert hosts[0].read() == b"ada"

    run(repository, script)


def test_of_two_changes_at_the_same_time_one_wins(repository: str, hosts: tuple[SealedFile, SealedFile]) -> None:
    """The other is reported, and undone when the command is repeated."""

    async def script(database: Database) -> None:
        one, other = (EncryptedFileSynchronizer(database, NAME, file) for file in hosts)
        await one.synchronize()
        await other.synchronize()
        hosts[0].save(b"ada, ben")
        hosts[1].save(b"ada, cyd")
        await one.synchronize()
        with pytest.raises(StateMismatch):
            await other.synchronize()
        await other.synchronize(adopt=True)
        assert hosts[1].read() == b"ada, ben"

    run(repository, script)


def test_a_writer_that_was_overtaken_learns_of_it(
    repository: str, hosts: tuple[SealedFile, SealedFile], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another host stored its register between the look and the write."""

    async def script(database: Database) -> None:
        shared = EncryptedFileSynchronizer(database, NAME, hosts[0])
        await shared.synchronize()
        hosts[0].save(b"ada, ben")
        fetch = database.fetch

        async def overtaken(*arguments: object) -> object:
            rows = await fetch(*arguments)
            await database.write(
                lambda transaction: transaction.execute(UPSERT_ENCRYPTED_FILE_IF_NEWER_SQL, (NAME, 5, b"newer"))
            )
            return rows

        monkeypatch.setattr(database, "fetch", overtaken)
        with pytest.raises(ConflictError):
            await shared.synchronize()

    run(repository, script)


@pytest.mark.slow
def test_a_database_user_limited_to_the_identity_store_suffices(
    server: PostgresqlServer, hosts: tuple[SealedFile, SealedFile]
) -> None:
    """With the grants that the manual names. This user cannot read the keys."""
    name = server.create_database()
    server.query("CREATE USER keystead_users", name)
    server.query("GRANT SELECT, INSERT, UPDATE ON registers, writers TO keystead_users", name)

    async def script(database: Database) -> None:
        one, other = (EncryptedFileSynchronizer(database, NAME, file) for file in hosts)
        await one.synchronize()
        await other.synchronize()
        assert hosts[1].read() == b"ada"
        with pytest.raises(RepositoryError):
            await database.fetch("SELECT * FROM keys")

    run(server.format_url(name).replace("//keystead@", "//keystead_users@"), script)


@pytest.mark.slow
def test_a_key_store_service_needs_few_database_privileges(
    server: PostgresqlServer, hosts: tuple[SealedFile, SealedFile]
) -> None:
    """The grants that the manual names let it take over and share its register."""
    name = server.create_database()
    server.query("CREATE USER keystead_key_stores", name)
    server.query("GRANT SELECT, INSERT, UPDATE ON registers, leases, writers TO keystead_key_stores", name)

    async def script(database: Database) -> None:
        for number, file in enumerate(hosts):
            lease = LeaseGuardedDatabase(database, NAME, f"host {number}", is_contended=False)
            await lease.acquire()
            await EncryptedFileSynchronizer(lease, NAME, file).synchronize()
        assert hosts[1].read() == b"ada"
        with pytest.raises(RepositoryError):
            await database.fetch("SELECT * FROM keys")

    run(server.format_url(name).replace("//keystead@", "//keystead_key_stores@"), script)
