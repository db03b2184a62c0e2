"""Backups of production hosts are restored where everything else was lost: several hosts, or all root secrets."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from keystead.host.config.production import INSTALL_STAGING_DIRECTORY
from tests.acceptance.production_hosts import ProductionHost, retry_until_success, run_json_command
from tests.acceptance.service import run_keystead_command
from tests.backup_files import write_copy
from tests.effort import choose_repetitions
from tests.postgresql import running_server

pytestmark = [
    pytest.mark.soak,
    pytest.mark.real_processes,
    pytest.mark.slow,
    pytest.mark.timeout(choose_repetitions(600, 1_200)),
]


@pytest.fixture
def hosts() -> Iterator[list[ProductionHost]]:
    """Return three hosts without files."""
    with TemporaryDirectory() as folder, ExitStack() as stack:
        made = [ProductionHost(Path(folder) / name) for name in "abc"]
        for host in made:
            stack.callback(host.kill)
        yield made


def encrypt_with_new_key(host: ProductionHost, report: dict[str, Any]) -> bytes:
    """Return a ciphertext under a new key."""
    key = retry_until_success(host.create_client(report).create_key)["KeyMetadata"]["KeyId"]
    ciphertext: bytes = host.create_client(report).encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]
    return ciphertext


def decrypt_when_serving(host: ProductionHost, report: dict[str, Any], ciphertext: bytes) -> bytes:
    """Return the plaintext, once the host serves."""
    plaintext: bytes = retry_until_success(lambda: host.create_client(report).decrypt(CiphertextBlob=ciphertext))[
        "Plaintext"
    ]
    return plaintext


def run_successfully(*command: str) -> None:
    """Run a command, which must succeed."""
    ended = run_keystead_command(*command)
    assert ended.returncode == 0, (command, ended.stderr)


def test_one_new_host_takes_the_place_of_several(hosts: list[ProductionHost]) -> None:
    """Their database is lost too. The domain goes on with the modules that were in the backup."""
    first, second, new = hosts
    key = str(first.root / "operator_key")
    with running_server() as server:
        begun = ("init", "--operator-key", key, "--name", "host-a")
        report = first.provision(*begun, "--database", server.format_url())
        first.start()
        invitation = str(first.root / "invitation.json")
        run_json_command("host", "invite", invitation, "--root", str(first.root), "--address", first.address)
        joined = second.provision("join", invitation, "--name", "host-b", "--address", second.address)
        second.start()
        run_json_command("host", "accept", joined["application"], "--root", str(first.root))
        run_successfully(
            "domain",
            "request",
            "--data",
            str(first.state),
            "--yes",
            "--sign-with",
            key,
            "add-host",
            joined["application"],
        )
        ciphertext = encrypt_with_new_key(second, report)
        backup = write_copy(first.state, first.root)
        first.kill()
        second.kill()

        run_json_command("restore", *backup, "--data", str(new.state / INSTALL_STAGING_DIRECTORY))
        new.provision(*begun, "--database", server.format_url(server.create_database()))
        new.start()
        assert decrypt_when_serving(new, report, ciphertext) == b"kept"
        left = ("host-a-module-1", "host-a-module-2")
        run_successfully("domain", "request", "--data", str(new.state), "--yes", "--sign-with", key, "recover", *left)
        encrypt_with_new_key(new, report)


def test_a_recovery_member_brings_a_host_back_to_production(hosts: list[ProductionHost], tmp_path: Path) -> None:
    """The backup has no root secrets, and the operator's key is not in it."""
    lost, new, _ = hosts
    key = str(lost.root / "operator_key")
    (tmp_path / "passphrase").write_text("six words that dice have chosen")
    medium = (str(tmp_path / "medium"), "--passphrase-file", str(tmp_path / "passphrase"))
    report = lost.provision("init", "--operator-key", key)
    lost.start()
    identity, request = str(tmp_path / "recovery.identity"), str(tmp_path / "recover.request")
    ciphertext = encrypt_with_new_key(lost, report)
    run_successfully("recovery", "make", *medium, "--data", str(lost.state), "--output", identity)
    sign = ("domain", "request", "--data", str(lost.state), "--yes", "--sign-with", key)
    run_successfully(*sign, "add-module", "recovery", f"file:{identity}", "--offline")
    backup = write_copy(lost.state, tmp_path)
    lost.kill()

    data = ("--data", str(new.state / INSTALL_STAGING_DIRECTORY))
    run_json_command("restore", *backup, *data)
    run_successfully("recovery", "begin", *data, "--output", request)
    run_successfully("operator", "sign", request, "--key", key)
    run_successfully("operator", "gather", request, f"{request}.sig", *data)
    run_successfully("recovery", "finish", f"{request}.approved", *medium, *data)
    new.provision("init", "--operator-key", key)
    new.start()
    assert decrypt_when_serving(new, report, ciphertext) == b"kept"
