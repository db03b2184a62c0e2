"""The commands for keys and files, repeated as configuration management repeats them."""

import json
import os
import subprocess
import sys
import time
import uuid
from base64 import b64decode
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from keystead.cli.app import run_cli
from keystead.client import bulk_rotation, key_changes
from keystead.client.connection import create_client
from keystead.client.key_import import _send_material
from keystead.host import terminal
from keystead.host.client_options import ConnectionOptions
from keystead.host.terminal import ExitStatus
from keystead.primitives.owner_keys import wrap_for_import
from tests.twice import run_twice

pytestmark = pytest.mark.slow

PEM = serialization.Encoding.PEM
STATEMENT = {"Effect": "Allow", "Principal": {"AWS": "000000000000"}, "Action": ["kms:*"], "Resource": "*"}


@pytest.fixture
def run(service, tmp_path, monkeypatch, capfd):
    for variable in [variable for variable in os.environ if variable.startswith("AWS_")]:
        monkeypatch.delenv(variable)
    for variable, value in {**service.environment, "HOME": str(tmp_path)}.items():
        monkeypatch.setenv(variable, value)
    monkeypatch.chdir(tmp_path)

    def run_command(*words):
        capfd.readouterr()
        return subprocess.CompletedProcess(words, run_cli(list(words)), *capfd.readouterr())

    return run_command


@pytest.fixture
def say(run):
    def run_line(line, status=ExitStatus.DONE):
        finished = run(*line.split())
        assert finished.returncode == status, finished.stderr
        return finished.stderr

    return run_line


@pytest.fixture
def client(run):
    return create_client(ConnectionOptions(), user_agent="test")


@pytest.fixture
def name():
    return f"key-{uuid.uuid4().hex}"


def write_policy(file, *statements):
    Path(file).write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))


def test_each_step_in_the_life_of_a_key_can_be_repeated(run, say, name):
    created, found = run_twice(run, "key create", name, "--if-missing")
    assert found == created | {"changed": False}
    assert "add --if-missing" in say(f"key create {name}", ExitStatus.REFUSED)
    run_twice(run, "key tag", name, "team=red")
    run_twice(run, "key name", name, f"{name}-2")
    for removal in (f"key tag {name} --remove team", f"key name {name} --remove {name}-2"):
        say(removal)
        assert "may already be removed" in say(removal, ExitStatus.NOT_FOUND)
    run_twice(run, "key rotate", name)
    for option in ("--every 90", "--never"):
        assert ["already" in say(f"key rotate {name} {option}") for _ in range(2)] == [False, True]
    run_twice(run, "key disable", name)
    assert "--if-missing" not in say(f"key create {name}", ExitStatus.REFUSED)
    run_twice(run, "key delete", name, "--days", 20)
    assert "already pending deletion, and will be deleted on" in say(f"key delete {name}")
    assert "key undelete" in say(f"key delete {name} --days 7", ExitStatus.REFUSED)
    run_twice(run, "key undelete", name)
    run_twice(run, "key enable", name)
    run_twice(run, "key allow", name, "shred")
    say(f"key create {name} --if-missing")
    run_twice(run, "key shred", created["id"], "--yes")
    for command in ("key shred", "key delete"):
        assert "is already" in say(f"{command} {created['arn']}")
        for unknown in (name, uuid.uuid4()):
            advice = say(f"{command} {unknown}", ExitStatus.NOT_FOUND)
            assert "may already be shredded" in advice
            assert "with the job view" in advice


def test_the_advice_for_an_unknown_name_finds_the_shredded_key(run, say, service, name):
    arn = run("key", "create", name).stdout.strip()
    say(f"key allow {name} shred")
    say(f"key shred {name} --yes")
    advice = say(f"key shred {name} --yes", ExitStatus.NOT_FOUND).rpartition(": keystead ")[2]
    assert arn.rpartition("/")[2] in run(*advice.split(), "--data", str(service.data)).stdout


def test_only_a_key_as_requested_counts_as_not_missing(say, name):
    write_policy("own", STATEMENT, STATEMENT | {"Effect": "Deny", "Action": "kms:Sign"})
    write_policy("secret", STATEMENT, STATEMENT | {"Effect": "Deny", "Action": "kms:GetKeyPolicy"})
    create = f"key create {name} --spec hmac_256 --policy own"
    assert say(create).startswith(f"keystead: created the key {name}")
    say(create, ExitStatus.REFUSED)
    assert "key tag" in say(f"{create} --if-missing --tag a=b")
    for options, difference in (
        ("--policy own", "its spec is HMAC_256"),
        ("--spec HMAC_256", "not the default one"),
        ("--spec HMAC_256 --policy secret", "not that of --policy"),
    ):
        assert difference in say(f"key create {name} --if-missing {options}", ExitStatus.REFUSED)
    say(f"key disable {name}")
    assert "its state is Disabled" in say(f"{create} --if-missing", ExitStatus.REFUSED)
    say(create := f"key create {name}-2 --policy secret --if-missing")
    assert "kms:GetKeyPolicy" in say(create, ExitStatus.REFUSED)


def test_a_wrong_choice_gets_the_list(say, name):
    assert "ECC_NIST_EDWARDS25519" in say(f"key create {name} --spec ed25519", ExitStatus.USAGE)
    assert "KEY_AGREEMENT" in say(f"key create {name} --spec ecc_nist_p256 --usage sign", ExitStatus.USAGE)
    say(f"key create {name} --spec ecc_nist_p256 --usage sign_verify")
    Path("file").write_text("text")
    assert "ECDSA_SHA_256" in say(f"sign file -k {name} --algorithm ecdsa", ExitStatus.USAGE)
    say(f"sign file -k {name} --algorithm ecdsa_sha_256")


def test_a_suspension_is_repeated_or_finished_only_with_its_own_file(run, say, client, name):
    arn = run("key", "create", name).stdout.strip()
    say(f"key allow {name} suspend")
    run_twice(run, "key suspend", name, "--sealed-key", "sealed", "--yes")
    assert "but not with other" in say(f"key suspend {name} --sealed-key other", ExitStatus.REFUSED)
    run_twice(run, "key reinstate", name, "--sealed-key", "sealed")
    assert "already exists" in say(f"key suspend {name} --sealed-key sealed --yes", ExitStatus.REFUSED)

    Path("interrupted").write_bytes(b64decode(client.request("Keystead.HandOverKey", KeyId=arn)["SealedKey"]))
    run_twice(run, "key suspend", name, "--sealed-key", "interrupted", "--yes")
    assert client.request("Keystead.DescribeSuspension", KeyId=arn)["IsConfirmed"]
    say(f"key reinstate {name} --sealed-key interrupted")

    public = rsa.generate_private_key(65537, 3072).public_key()
    Path("public").write_bytes(public.public_bytes(PEM, serialization.PublicFormat.SubjectPublicKeyInfo))
    run_twice(run, "key suspend", name, "--public-key", "public", "--yes")


def test_a_name_that_arrives_during_the_question_is_asked_about(say, client, name, monkeypatch):
    say(f"key create {name}")
    say(f"key allow {name} shred")
    arn = key_changes.find_key(client, f"alias/{name}")["Arn"]

    def agree_to_one_name(question):
        if is_first := "Its only name" in question:
            client.request("CreateAlias", AliasName=f"alias/{name}-2", TargetKeyId=arn)
        return is_first

    monkeypatch.setattr(terminal, "confirm", agree_to_one_name)
    assert "It has 2 names" in say(f"key shred {name}", ExitStatus.REFUSED)


def test_an_import_is_repeated_or_finished_only_with_the_same_material(run, say, client, name):
    for file in ("first", "second", "third"):
        Path(file).write_bytes(os.urandom(32))
    arn = run_twice(run, "key import", name, "first")[0]["arn"]
    say(f"key import {name} second", ExitStatus.REFUSED)
    run_twice(run, "key import", name, "second", "--rotate")
    assert "already has this material" in say(f"key import {name} first")
    _send_material(client, Path("third").read_bytes(), arn, "NEW_KEY_MATERIAL")
    run_twice(run, "key import", name, "third", "--rotate")

    for file in ("own", "other"):
        layout = (PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        Path(file).write_bytes(ec.generate_private_key(ec.SECP256K1()).private_bytes(*layout))
    run_twice(run, "key import", f"{name}-2", "own")
    assert "already exists" in say(f"key import {name}-2 other", ExitStatus.REFUSED)


def test_material_that_will_expire_does_not_pass_for_a_repeated_import(say, client, name):
    """Its owner imports it again to keep it, and could discard the file after a success."""
    Path("own").write_bytes(material := os.urandom(32))
    say(f"key import {name} own")
    arn = key_changes.find_key(client, f"alias/{name}")["Arn"]
    wrapping = {"WrappingAlgorithm": "RSA_AES_KEY_WRAP_SHA_256", "WrappingKeySpec": "RSA_2048"}
    parameters = client.request("GetParametersForImport", KeyId=arn, **wrapping)
    client.request(
        "ImportKeyMaterial",
        KeyId=arn,
        ImportToken=parameters["ImportToken"],
        EncryptedKeyMaterial=wrap_for_import(material, b64decode(parameters["PublicKey"])),
        ValidTo=int(time.time()) + 86_400,
    )
    assert "expires" in say(f"key import {name} own", ExitStatus.REFUSED)
    say(f"key import {name} own --rotate", ExitStatus.REFUSED)


def test_an_output_that_matches_stays_and_any_other_is_refused(run, say, name):
    say(f"key create {name}")
    say(f"key create {name}-2 --spec ECC_SECG_P256K1")
    Path("plain").write_text("text")
    run_twice(run, "encrypt", "plain", "-k", name, "-o", "sealed")
    run_twice(run, "decrypt", "sealed", "-o", "opened")
    run_twice(run, "sign", "plain", "-k", f"{name}-2")
    run_twice(run, "encrypt", "plain", "-k", name, "--output-dir", "many")
    run_twice(run, "reencrypt", "sealed")
    run_twice(run, "client-model")
    assert "another context" in say(f"encrypt plain -k {name} -o sealed --context a=b", ExitStatus.REFUSED)
    Path("plain").write_text("text, and more")
    for line in (f"encrypt plain -k {name} -o sealed", "decrypt sealed -o plain", f"sign plain -k {name}-2"):
        assert "--force" in say(line, ExitStatus.REFUSED)


def test_a_period_for_all_keys_lengthens_none_and_puts_off_no_rotation(run, say, client, name, monkeypatch):
    periods = {"none": 0, "short": 90, "long": 400, "due": 400}
    for key, days in periods.items():
        say(f"key create {name}-{key}")
        if days:
            say(f"key rotate {name}-{key} --every {days}")
    say(f"key create {name}-mac --spec HMAC_256")
    search = bulk_rotation.search_keys

    def search_own_keys(client):
        for key in search(client):
            if key.name == f"{name}-due":
                key.schedule["NextDate"] -= 390 * 86_400
            if key.name.startswith(name):  # other tests share the account
                yield key

    monkeypatch.setattr(bulk_rotation, "search_keys", search_own_keys)
    assert run("key", "rotate", "--all", "--every", "365").stdout == "keys: 3 scheduled, 2 skipped, 0 failed\n"
    assert run("key", "rotate", "--all", "--every", "365").stdout == "keys: 0 scheduled, 5 skipped, 0 failed\n"
    shown = [json.loads(run("key", "show", f"{name}-{key}", "--json").stdout) for key in periods]
    assert [(key["rotation_days"], len(key["rotations"])) for key in shown] == [(365, 0), (90, 0), (365, 0), (365, 1)]

    say(f"key delete {name}-long")
    assert "skipped, because they cannot rotate: 2" in say("key rotate --all")
    say(f"key rotate {name}-mac {name}-none", ExitStatus.WAITING)
    say(f"key disable {name}-none")
    say("key rotate --all", ExitStatus.WAITING)
    say("key rotate --all --every 90", ExitStatus.WAITING)


def test_the_shell_completes_names_but_never_signs_in(say, service, name, monkeypatch):
    def complete(line):
        # Another test's load must not count as a service that does not respond.
        code = "from keystead.cli import app, completion; completion._MAX_WAIT_SECONDS = 60; "
        code += "app.build_cli()([], 'keystead')"
        words = {"COMP_WORDS": f"keystead {line}", "COMP_CWORD": str(len(line.split()))}
        variables = os.environ | words | {"_KEYSTEAD_COMPLETE": "complete_bash"}
        ended = subprocess.run([sys.executable, "-c", code], env=variables, capture_output=True, text=True, check=True)
        assert not ended.stderr
        return ended.stdout.split()

    say(f"key create {name}")
    start = name[:-1]
    assert complete(f"key show {start}") == complete(f"access who --data {service.data} {start}") == [name]
    Path("config").write_text(f"[profile sso]\nendpoint_url = {service.endpoint}\ncredential_process = touch asked\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", "config")
    assert complete(f"encrypt --profile sso --key {start}") == []
    assert not Path("asked").exists()
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    assert complete(f"audit show --data {service.data} --key {start}") == [name]
