"""A service whose repository is in PostgreSQL: from the first start to a backup, and the way there from SQLite."""

import asyncio
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import psutil
import pytest

from keystead.host.terminal import ExitStatus
from keystead.persistence.engines.engine import open_database_context
from tests.acceptance.service import REPOSITORY, run_keystead_command, running_keystead
from tests.backup_files import write_copy
from tests.postgresql import PostgresqlServer, running_server
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("postgresql")]


@pytest.fixture(scope="module")
def server() -> Iterator[PostgresqlServer]:
    """A server for the tests of this file."""
    with running_server() as started:
        yield started


def run_command(*arguments: str) -> str:
    """Run a command that must succeed, and return its output."""
    done = run_keystead_command(*arguments)
    assert done.returncode == ExitStatus.DONE, done.stderr
    return done.stdout


@pytest.mark.timeout(300)
def test_keys_live_in_the_database_and_a_backup_restores_them_anywhere(
    server: PostgresqlServer, tmp_path: Path
) -> None:
    """The restored service starts on SQLite, and its keys then move to another database."""
    data, restored = tmp_path / "data", tmp_path / "restored"
    url, other = server.format_url(server.create_database()), server.format_url(server.create_database())
    with running_keystead(data, "--database", url) as service:
        client = service.create_client()
        key = client.create_key()["KeyMetadata"]["KeyId"]
        client.create_alias(AliasName="alias/kept", TargetKeyId=key)
        sealed = client.encrypt(KeyId="alias/kept", Plaintext=b"kept")["CiphertextBlob"]
        assert json.loads(run_command("status", "--json", "--data", str(data)))["keys"] == 1
        run_command("principal", "put", "user/ada", "--data", str(data))
        backup = write_copy(data, tmp_path)
    assert not (data / "repository.sqlite").exists()
    run_command("restore", *backup, "--data", str(restored), "--against", str(data))
    assert run_twice(run_keystead_command, "repository move", other, "--data", restored)[0]["keys"] == 1
    (restored / "repository.sqlite").unlink()
    extended = other + ("&" if "?" in other else "?")
    for refused in (url, f"{extended}channel_binding=require"):
        assert run_keystead_command("repository", "move", refused, "--data", str(restored)).returncode
    run_command("repository", "move", f"{extended}connect_timeout=10", "--data", str(restored))
    assert "connect_timeout=10" in (restored / "installation.toml").read_text()
    with running_keystead(restored) as service:
        assert service.create_client().decrypt(CiphertextBlob=sealed)["Plaintext"] == b"kept"
        assert service.create_client().describe_key(KeyId="alias/kept")["KeyMetadata"]["KeyId"] == key

    async def stored() -> tuple[int, bool]:
        async with open_database_context(url) as database:
            ((backups,),) = await database.fetch("SELECT count(*) FROM backups")
            ((generation,),) = await database.fetch("SELECT generation FROM registers WHERE name = 'credentials'")
            return backups, generation > 1

    assert asyncio.run(stored()) == (1, True)


@pytest.mark.timeout(300)
def test_an_interrupted_first_start_is_repeated(server: PostgresqlServer, tmp_path: Path) -> None:
    """In the same database, which nobody else may use then."""
    url = server.format_url(server.create_database())
    start = ("up", "--port", "0", "--database", url, "--data")
    held = {"KEYSTEAD_UNSAFE_FAILPOINTS": "1", "KEYSTEAD_FAILPOINT": "after-decision:stop"}
    with subprocess.Popen(
        [sys.executable, "-m", "keystead", *start, str(tmp_path / "data")], cwd=REPOSITORY, env=os.environ | held
    ) as first:
        while True:
            processes = psutil.Process(first.pid).children(recursive=True)
            if any(one.is_running() and one.status() == psutil.STATUS_STOPPED for one in processes):
                break
            time.sleep(0.05)
        first.kill()
        psutil.wait_procs(processes)
    with running_keystead(tmp_path / "data", "--database", url) as service:
        assert service.create_client().create_key()["KeyMetadata"]["Enabled"]
    refused = run_keystead_command(*start, str(tmp_path / "other"))
    assert refused.returncode == ExitStatus.REFUSED
    assert "contains the keys of another Keystead installation" in refused.stdout + refused.stderr


def test_a_password_in_the_database_url_and_a_move_without_data_are_rejected(
    server: PostgresqlServer, tmp_path: Path
) -> None:
    """Neither by a first start nor by a move, and no password is put where other users see it."""
    refused = run_keystead_command(
        "up", "--port", "0", "--data", str(tmp_path / "data"), "--database", "postgresql://one:secret@localhost/k"
    )
    assert refused.returncode == ExitStatus.USAGE
    assert "secret" not in refused.stderr
    refused = run_keystead_command("repository", "move", server.format_url(), "--data", str(tmp_path / "missing"))
    assert refused.returncode == ExitStatus.NOT_FOUND


@pytest.mark.timeout(300)
def test_keys_are_used_from_a_synchronous_standby_until_it_has_taken_over(tmp_path: Path) -> None:
    """With all that was acknowledged: a new key can be used, and a disabled one cannot."""
    with running_server() as primary, primary.run_standby() as standby:
        primary.query("ALTER SYSTEM SET synchronous_standby_names = '*'")
        primary.query("SELECT pg_reload_conf()")
        url = f"postgresql://keystead@/postgres?host={primary.directory},{standby.directory}"
        with running_keystead(tmp_path / "data", "--database", url) as service:
            client = service.create_client(retries={"total_max_attempts": 1})
            disabled, new = (client.create_key()["KeyMetadata"]["KeyId"] for _ in range(2))
            sealed = client.encrypt(KeyId=disabled, Plaintext=b"old")["CiphertextBlob"]
            assert json.loads(run_command("status", "--json", "--data", str(service.data)))["problems"] == []
            client.disable_key(KeyId=disabled)
            client.create_alias(AliasName="alias/new", TargetKeyId=new)
            primary.stop()

            kept = client.encrypt(KeyId="alias/new", Plaintext=b"kept")["CiphertextBlob"]
            assert client.decrypt(CiphertextBlob=kept)["Plaintext"] == b"kept"
            with pytest.raises(client.exceptions.DisabledException):
                client.decrypt(CiphertextBlob=sealed)
            with pytest.raises(client.exceptions.KMSInternalException):
                client.encrypt(KeyId="alias/unknown", Plaintext=b"lost")
            with urlopen(f"{service.endpoint}/readyz") as ready:  # noqa: S310 - this host
                assert json.load(ready)["primary"] is False

            standby.promote()
            client.enable_key(KeyId=disabled)
            assert client.decrypt(CiphertextBlob=sealed)["Plaintext"] == b"old"
