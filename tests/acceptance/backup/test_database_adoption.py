"""A production host is lost, and its successor goes on with the PostgreSQL database."""

import subprocess
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.acceptance.production_hosts import PASSWORD, ProductionHost, retry_until_success, run_json_command
from tests.acceptance.service import get_postgresql_server, run_keystead_command
from tests.backup_files import write_unencrypted_file
from tests.postgresql import find_program_directory

pytestmark = [pytest.mark.slow, pytest.mark.real_processes, pytest.mark.timeout(300)]


def dump(url: str) -> list[bytes]:
    lines = subprocess.check_output([find_program_directory() / "pg_dump", url]).splitlines()
    return [line for line in lines if b"restrict " not in line]  # these lines are random


def add_domain_key(host: ProductionHost, key: str) -> None:
    done = run_keystead_command("domain", "request", "--data", str(host.state), "--sign-with", key, "add-domain-key")
    assert done.returncode == 0, done.stderr


def test_keys_users_and_domain_keys_from_after_the_backup_survive() -> None:
    url = get_postgresql_server().format_url(get_postgresql_server().create_database())
    with TemporaryDirectory(ignore_cleanup_errors=True) as name, ExitStack() as stack:
        folder = Path(name)
        lost, new = ProductionHost(folder / "a"), ProductionHost(folder / "b")
        stack.callback(lost.kill)
        stack.callback(new.kill)
        operator_key, backup, data = str(folder / "key"), str(folder / "backup"), ("--data", str(lost.state))
        credentials = lost.provision("init", "--operator-key", operator_key, "--database", url)
        lost.start()
        retry_until_success(lost.create_client(credentials).create_key)
        write_unencrypted_file(lost.state, Path(backup), root_slots=True)

        add_domain_key(lost, operator_key)
        credentials |= run_json_command("principal", "key", "root", *data)
        client = lost.create_client(credentials)
        key = retry_until_success(client.create_key)["KeyMetadata"]["KeyId"]
        blob = client.encrypt(KeyId=key, Plaintext=b"late")["CiphertextBlob"]

        restore = ("restore", backup, "--data", str(new.state / "incoming"), "--adopt-database", url)
        restore += ("--database-password-file", str(lost.root / "password"), "--old-modules-are-gone")
        assert "is still used by" in run_keystead_command(*restore).stderr
        lost.kill()
        before = dump(url)
        run_json_command(*restore)
        assert dump(url) == before

        new.provision("init", "--operator-key", operator_key)
        assert (new.state / "coordinator/pgpass").read_text().endswith(PASSWORD)
        assert "passfile=" in (new.root / "etc/keystead/coordinator.toml").read_text()
        new.start()
        client = new.create_client(credentials)
        assert retry_until_success(lambda: client.decrypt(CiphertextBlob=blob))["Plaintext"] == b"late"
        retry_until_success(client.create_key)
        add_domain_key(new, operator_key)
