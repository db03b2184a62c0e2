"""Each service of the hosts' own database can do its work as its own user, and no more."""

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from keystead.core.keys.attachments import encode_grants
from keystead.core.keys.record import GRANTS_ATTACHMENT, AliasChange, KeyTransaction
from keystead.errors import RepositoryUnavailable
from keystead.persistence import schema
from keystead.persistence.database import Database
from keystead.persistence.domain.domain_progress import SqlDomainStatusReader
from keystead.persistence.engines import engine, postgresql, service_users
from keystead.persistence.keys.key_reader import SqlKeyReader
from keystead.persistence.keys.key_writer import SqlKeyWriter, SqlWriteFenceForDomainKeys
from keystead.persistence.stores.shared_store import IDENTITY_STORE_NAME, EncryptedFileSynchronizer
from keystead.services.database.grants import PrivilegeManager
from tests.postgresql import PostgresqlServer, running_server
from tests.unit.persistence.keys.key_changes import (
    ACCOUNT,
    KEY,
    NAME,
    OLD,
    REGION,
    make_metadata_change,
    make_new_key_change,
)

COORDINATOR_TABLES = {
    "domain_abandonments",
    "domain_releases",
    "domain_key_usage",
    "journal",
    "attachments",
    "rolled_back_keys",
}


def test_each_table_is_granted_or_known_to_be_the_coordinators() -> None:
    """A new table needs its row in ``service_users.GRANTS`` if another service uses it."""
    scripts = "".join(revision.script for revision in schema.load_revisions("postgresql"))
    granted = {table for rights in service_users.PRIVILEGES_BY_SERVICE.values() for table in rights}
    assert set(re.findall(r"CREATE TABLE (\w+)", scripts)) - granted - COORDINATOR_TABLES == set()


def test_a_service_logs_in_as_its_own_user_once_the_agent_enables_it(tmp_path: Path) -> None:
    (tmp_path / "addresses").write_text("host-a:7602\n")
    url = f"postgresql://keystead@hosts/keystead?servers={tmp_path}/addresses&sslcert=/state/storage/database.pem"
    assert postgresql.list_server_urls(url)[0].startswith("postgresql://keystead@host-a:7602/")
    (tmp_path / service_users.SERVICE_USERS_ENABLED_FILE).touch()
    (server,) = postgresql.list_server_urls(url)
    assert server.startswith("postgresql://keystead_storage@host-a:7602/")
    assert server.count("users%2Fstorage.pem") == 2
    assert "database.pem" not in server


@asynccontextmanager
async def log_in(server: PostgresqlServer, role: str) -> AsyncIterator[Database]:
    user = service_users.format_user_name(role)
    async with engine.open_database_context(server.format_url().replace("keystead@", f"{user}@")) as database:
        yield database


@pytest.mark.slow
def test_services_work_with_their_rights_and_cannot_destroy_keys() -> None:
    async def check(server: PostgresqlServer) -> None:
        await engine.upgrade(server.format_url())
        async with engine.open_database_context(f"{server.format_url()}&search_path=pg_catalog") as superuser:
            grants = PrivilegeManager(superuser)
            assert not await grants.has_grants()
            assert [
                await grants.grant_privileges_if_tables_changed(),
                await grants.grant_privileges_if_tables_changed(),
                await grants.has_grants(),
            ] == [True, False, True]
            server.query("CREATE TABLE copy (LIKE aliases INCLUDING ALL); DROP TABLE aliases")
            server.query("ALTER TABLE copy RENAME TO aliases")
            assert await grants.grant_privileges_if_tables_changed()
        async with log_in(server, "coordinator") as database:
            assert [tuple(row) for row in await database.fetch("SELECT CAST(current_user AS TEXT)")] == [("keystead",)]
            await SqlWriteFenceForDomainKeys(database).allow_writes(OLD, 1)
        async with log_in(server, "cryptography") as database:
            await use_as_front_end(database)
        async with log_in(server, "storage") as database:
            assert await SqlKeyReader(database).get_record(KEY) is not None
            assert await SqlKeyReader(database).get_durable_record(KEY) is not None
        for role in ("authentication", "keystores"):
            async with log_in(server, role) as database:
                await EncryptedFileSynchronizer(database, IDENTITY_STORE_NAME, SimpleNamespace()).publish(
                    b"sealed", 1, force=True
                )
        for role in service_users.PRIVILEGES_BY_SERVICE:
            async with log_in(server, role) as database:
                for statement in ("TRUNCATE keys CASCADE", "DELETE FROM keys", "UPDATE domain_keys SET writable = 1"):
                    with pytest.raises(RepositoryUnavailable, match="InsufficientPrivilege"):
                        await database.fetch(statement)

    with running_server() as server:
        asyncio.run(check(server))


async def use_as_front_end(database: Database) -> None:
    writer, first = SqlKeyWriter(database), make_new_key_change()
    await writer.apply(KeyTransaction((first,), (AliasChange(ACCOUNT, REGION, NAME, KEY, None),)))
    second = make_metadata_change(
        b"head 2", first.head, attachments={GRANTS_ATTACHMENT: encode_grants(())}, removed=(1,)
    )
    await writer.apply(KeyTransaction((second,), (AliasChange(ACCOUNT, REGION, NAME, None, KEY),)))
    progress = SqlDomainStatusReader(database)
    await asyncio.gather(
        progress.list_versions(1),
        progress.read_installed_versions(),
        progress.read_last_rotation(),
        progress.read_last_backup(),
        progress.read_last_backup_test(),
    )
    await progress.read_rotation_backlog(SimpleNamespace(old=[OLD], last_rewrap=0))


@pytest.mark.slow
def test_a_standby_that_lacks_the_user_does_not_hide_the_primary() -> None:
    with running_server() as primary, primary.run_standby() as standby:
        standby.query("SELECT pg_wal_replay_pause()")
        primary.query("CREATE USER newcomer")
        url = f"postgresql://newcomer@/postgres?host={standby.directory},{primary.directory}"

        async def connect() -> None:
            await (await postgresql.connect(url)).close()

        asyncio.run(connect())
