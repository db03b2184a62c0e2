"""docs/how-to/move-from-aws.md, with moto on loopback in place of AWS KMS."""

import json
import os
import shlex
import sqlite3
import subprocess
import sys
import uuid
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import aws_encryption_sdk
import boto3
import botocore.session
import pytest
from aws_encryption_sdk.identifiers import EncryptionKeyType, WrappingAlgorithm
from aws_encryption_sdk.internal.crypto.wrapping_keys import WrappingKey
from aws_encryption_sdk.key_providers.raw import RawMasterKey

from benchmarks.ports import wait_for_port
from keystead.cli.app import run_cli
from keystead.host.terminal import ExitStatus
from tests.acceptance.clients.programs import BIN
from tests.acceptance.guides.transcripts import run_in_one_shell
from tests.acceptance.service import REPOSITORY, Service, running_keystead
from tests.acceptance.service_processes import find_free_port
from tests.hosts import pages

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), pytest.mark.xdist_group("moto")]

PAGE = "move-from-aws.md"
CONTEXT = {"tenant": "acme"}


@pytest.fixture(scope="module")
def moto() -> Iterator[dict[str, str]]:
    port = find_free_port()
    command = [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)]
    environment = {"AWS_EC2_METADATA_DISABLED": "true"}
    with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            wait_for_port(port)
            yield {
                "AWS_ENDPOINT_URL_KMS": f"http://127.0.0.1:{port}",
                "AWS_DEFAULT_REGION": "eu-central-1",
                "AWS_ACCESS_KEY_ID": "AKIAMOTO",
                "AWS_SECRET_ACCESS_KEY": "secret",
            }
        finally:
            server.terminate()


def add_profile(name: str, variables: dict[str, str]) -> None:
    with Path(".aws/config").open("a") as file:
        file.write(
            f"[profile {name}]\nregion = {variables['AWS_DEFAULT_REGION']}\n"
            f"endpoint_url = {variables['AWS_ENDPOINT_URL_KMS']}\n"
            f"aws_access_key_id = {variables['AWS_ACCESS_KEY_ID']}\n"
            f"aws_secret_access_key = {variables['AWS_SECRET_ACCESS_KEY']}\n"
        )


@pytest.fixture
def run(moto, service: Service, tmp_path: Path, monkeypatch, capfd):
    """Return a function that runs a command with the profiles ``old`` and ``new``, and returns what it prints."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.chdir(tmp_path)
    Path(".aws").mkdir()
    add_profile("old", moto)
    add_profile("new", service.environment)

    def run(line: str, status: ExitStatus = ExitStatus.DONE) -> str:
        actual = run_cli(shlex.split(line))
        printed = capfd.readouterr()
        assert actual == status, printed.err
        return printed.out or printed.err

    return run


@pytest.fixture
def old(run):
    return boto3.Session(profile_name="old").client("kms")


@pytest.fixture
def old_key(old) -> str:
    return old.create_key()["KeyMetadata"]["Arn"]


@pytest.fixture
def key(run) -> str:
    name = f"key-{uuid.uuid4().hex}"
    run(f"key create {name} --profile new")
    return name


def create_provider(old_key: str):
    session = botocore.session.Session(profile="old")
    return aws_encryption_sdk.StrictAwsKmsMasterKeyProvider(key_ids=[old_key], botocore_session=session)


@pytest.fixture
def message(old_key: str) -> bytes:
    sdk = aws_encryption_sdk.EncryptionSDKClient()
    message, _ = sdk.encrypt(source=b"anvils", key_provider=create_provider(old_key), encryption_context=CONTEXT)
    Path("a.enc").write_bytes(message)
    return message


def read_script(heading: str, key: str) -> str:
    (block,) = pages.read_blocks(PAGE, heading)
    return pages.substitute(block, {"orders": key}).strip()


def test_files_move_with_their_context_and_back(run, old_key, key, message, service, tmp_path, monkeypatch) -> None:
    run_in_one_shell([read_script("Move files", key)], tmp_path)
    assert run("decrypt a.enc --profile new --context tenant=acme") == "anvils"
    with monkeypatch.context() as patch:
        for name, value in service.environment.items():
            patch.setenv(name, value)
        run(f"reencrypt a.enc --source-profile new --profile old --key {old_key}")
    sdk = aws_encryption_sdk.EncryptionSDKClient()
    plaintext, header = sdk.decrypt(source=Path("a.enc").read_bytes(), key_provider=create_provider(old_key))
    assert (plaintext, header.encryption_context["tenant"]) == (b"anvils", "acme")


def test_a_repeated_move_verifies_what_has_moved(run, key, message, service, monkeypatch) -> None:
    for name, value in service.environment.items():
        monkeypatch.setenv(name, value)
    move = f"reencrypt a.enc b.enc --source-profile old --key {key}"
    Path("b.enc").write_bytes(message[:-1])
    run(move, ExitStatus.WAITING)
    assert Path("b.enc").read_bytes() == message[:-1]
    moved = Path("a.enc").read_bytes()
    Path("b.enc").write_bytes(message)
    assert "a.enc has already moved" in run(move)
    assert Path("a.enc").read_bytes() == moved
    run(f"{move} --context year=1")
    assert run("decrypt b.enc --context year=1") == "anvils"
    Path("b.enc").write_bytes(moved[:-1])
    assert "damaged" in run(move, ExitStatus.WAITING)


def test_a_file_loses_only_the_escrow_key_that_the_user_gives_up(run, old_key, key) -> None:
    algorithm = WrappingAlgorithm.AES_256_GCM_IV12_TAG16_NO_PADDING
    wrapping = WrappingKey(algorithm, os.urandom(32), EncryptionKeyType.SYMMETRIC)
    originals = {}
    for file, name in {"a.enc": b"our safe", "b.enc": b"our safe", "c.enc": b"bank"}.items():
        keys = create_provider(old_key)
        keys.add_master_key_provider(RawMasterKey(provider_id="escrow", key_id=name, wrapping_key=wrapping))
        originals[file], _ = aws_encryption_sdk.EncryptionSDKClient().encrypt(source=b"anvils", key_provider=keys)
        Path(file).write_bytes(originals[file])
    move = f"reencrypt a.enc b.enc c.enc --source-profile old --profile new --key {key}"
    advised = run(move, ExitStatus.REFUSED).partition(", add ")[2].splitlines()[0]
    assert {file: Path(file).read_bytes() for file in originals} == originals
    assert f"no longer opens with {old_key}, escrow/our%20safe" in run(f"{move} {advised}", ExitStatus.WAITING)
    assert run("decrypt b.enc --profile new") == "anvils"
    assert Path("c.enc").read_bytes() == originals["c.enc"]


def test_a_user_who_may_only_encrypt_moves_no_file(run, key, message, service) -> None:
    run(f"access grant {key} --key {key} --job encrypt --data {service.data}")
    run(f"access import {key}.profile")
    move = f"reencrypt a.enc --source-profile old --profile {key} --key {key}"
    assert "you may not decrypt" in run(move, ExitStatus.REFUSED)
    assert Path("a.enc").read_bytes() == message


def test_the_error_for_a_foreign_file_leads_to_its_move(run, key, message) -> None:
    for command in (f"decrypt --key {key}", "reencrypt", "decrypt"):
        said = run(f"{command} a.enc --profile new", ExitStatus.NOT_FOUND)
        assert "AWS KMS" in said
        assert "undelete" not in said
    advised = said.partition("file: keystead ")[2].splitlines()[0]
    run(pages.substitute(advised, {"FILE": "a.enc", "NAME": "old", "KEY": key}))
    assert run("decrypt a.enc --profile new") == "anvils"


def test_the_advice_for_a_mistake_fits_the_other_service(run, old, old_key) -> None:
    said = run("reencrypt a.enc --source-profile new --profile old --key missing", ExitStatus.NOT_FOUND)
    assert "at the destination" in said
    assert "key list" not in said
    assert "only with Keystead" in run("key list --profile old", ExitStatus.FAILED)
    assert "profile: old, new" in run("reencrypt a.enc --source-profile olld --profile new -k a", ExitStatus.NOT_FOUND)
    Path("raw.bin").write_bytes(old.encrypt(KeyId=old_key, Plaintext=b"anvils")["CiphertextBlob"])
    assert "AWS KMS" in run("decrypt raw.bin --profile new", ExitStatus.FAILED)


def test_files_move_between_installations_with_the_same_account_and_region(run, key, tmp_path) -> None:
    Path("plain").write_text("anvils")
    with running_keystead(tmp_path / "data") as other:
        add_profile("other", other.environment)
        run(f"key create {key} --profile other")
        run(f"encrypt plain -o a.enc --key {key} --profile other")
        assert "another installation" in run("decrypt a.enc --profile new", ExitStatus.NOT_FOUND)
        move = f"reencrypt a.enc --profile new --key {key} --source-profile"
        assert "at the source" in run(f"{move} new", ExitStatus.NOT_FOUND)
        assert not json.loads(run(f"{move} other --json"))[0]["error"]
    assert run("decrypt a.enc --profile new") == "anvils"


def test_both_services_decrypt_a_table_after_a_repeated_migration(old, old_key, key, service, tmp_path) -> None:
    Path("examples").symlink_to(REPOSITORY / "examples")
    script = read_script("Move wrapped data keys", key)
    data_keys = [old.generate_data_key(KeyId=old_key, KeySpec="AES_256", EncryptionContext=CONTEXT) for _ in range(3)]
    with closing(sqlite3.connect("shop.db", isolation_level=None)) as table:
        table.execute("CREATE TABLE data_keys (id INTEGER PRIMARY KEY, tenant, old_wrapped, new_wrapped)")
        for tenant, data_key in zip(("acme", "wrong", "acme"), data_keys, strict=True):
            table.execute("INSERT INTO data_keys VALUES (NULL, ?, ?, NULL)", (tenant, data_key["CiphertextBlob"]))
        assert run_in_one_shell([f"! {script}"], tmp_path) == [["rows that remain: 1"]]
        table.execute("UPDATE data_keys SET tenant = 'acme'")
        run_in_one_shell([f"AWS_ENDPOINT_URL_KMS={service.endpoint} {script}"], tmp_path)
        rows = table.execute("SELECT old_wrapped, new_wrapped FROM data_keys ORDER BY id").fetchall()
    for row, data_key in zip(rows, data_keys, strict=True):
        for client, blob in zip((old, service.create_client()), row, strict=True):
            assert client.decrypt(CiphertextBlob=blob, EncryptionContext=CONTEXT)["Plaintext"] == data_key["Plaintext"]


def test_a_sops_file_moves(old_key, key, tmp_path) -> None:
    Path("bin").mkdir()
    Path("bin/sops").symlink_to(BIN / "sops")
    Path("secrets.yaml").write_text("password: hunter2\n")
    commands = [
        f"AWS_PROFILE=old sops encrypt --kms {old_key} --in-place secrets.yaml",
        read_script("Move SOPS files", key),
        "AWS_PROFILE=new sops decrypt secrets.new.yaml",
    ]
    assert run_in_one_shell(commands, tmp_path)[-1] == ["password: hunter2"]
