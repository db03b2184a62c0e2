"""The password of the database changes while a service runs."""

import asyncio

import pytest

from keystead.core.text import MAX_FILE_BYTES
from keystead.errors import RepositoryUnavailable
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.engines.postgresql_options import PASSWORD_FILE_VARIABLE
from tests.postgresql import running_server


def test_open_connections_serve_until_the_file_has_the_new_password(tmp_path, monkeypatch):
    file = tmp_path / "password"
    file.write_text("old\n")
    monkeypatch.setenv(PASSWORD_FILE_VARIABLE, str(file))

    async def rotate(server):
        async with open_database_context(server.format_url().replace("keystead@", "service@")) as database:
            await database.fetch("SELECT 1")
            server.query(r"ALTER USER service PASSWORD 'n:e\w '")
            await asyncio.gather(*(database.fetch("SELECT 1") for _ in range(4)))
            await database.fetch("SELECT 1")

            server.query("SELECT pg_terminate_backend(pid, 9000) FROM pg_stat_activity WHERE usename = 'service'")
            with pytest.raises(RepositoryUnavailable, match="InvalidPassword"):
                await database.fetch("SELECT 1")
            file.write_bytes(b"x" * (MAX_FILE_BYTES + 1))
            with pytest.raises(RepositoryUnavailable, match="larger than 4 MiB"):
                await database.fetch("SELECT 1")
            file.write_text(r"n:e\w ")
            await database.fetch("SELECT 1")

        file.write_text("n:e\\w \r\n", encoding="utf-16")
        async with open_database_context(server.format_url().replace("keystead@", "service@")) as database:
            await database.fetch("SELECT 1")

    with running_server() as server:
        server.query("CREATE USER service PASSWORD 'old'")
        (server.data / "pg_hba.conf").write_text("local all service scram-sha-256\nlocal all all trust\n")
        server.stop("fast")
        server.start("fsync=off")
        asyncio.run(rotate(server))
