"""``keystead init`` pins the recovery key in the first files, and keeps it out of the cluster."""

import json
import shutil
import subprocess
from base64 import b64decode

import msgspec
import pytest

from keystead.admin.backup.pods import keys
from keystead.admin.backup.pods.objects import Objects, store_objects
from keystead.backup.full.recovery_keys import read_recovery_key
from keystead.primitives import age
from tests.acceptance.namespace import Namespace
from tests.acceptance.service import get_postgresql_server, running_keystead
from tests.backup_files import write_unencrypted_file
from tests.forking.programs import get_keystead_command

INIT = "init --layout kubernetes --root objects --no-strict --operator-key operator_key --recovery-key recovery.key"


def read_secret_files(objects):
    secrets = [item for item in json.loads(objects)["items"] if item["kind"] == "Secret"]
    return {name: b64decode(text) for secret in secrets for name, text in secret["data"].items()}


@pytest.mark.slow
def test_a_new_installation_is_ready_for_backups(tmp_path):
    command = [*get_keystead_command(), *INIT.split(), "--database", "postgresql://keystead@db.example/keystead"]
    messages = subprocess.run(command, cwd=tmp_path, check=True, capture_output=True, text=True).stderr
    assert "status --data" not in messages
    identity = read_recovery_key(tmp_path / "recovery.key")
    files = read_secret_files((tmp_path / "objects/keystead.json").read_text())
    secret = msgspec.json.decode(files[keys.SECRET_FILE], type=keys.WriterSecret)
    for service in ("module-1", "module-2", "authentication", "authentication-1"):
        pin = msgspec.json.decode(files[f"keystead-{service}.{keys.PIN_FILE}"], type=keys.Pin)
        assert (pin, pin.recipients) == (secret.build_pin(service), {identity.recipient})
    assert identity.format().encode() not in b"".join(files.values())


@pytest.mark.slow
def test_root_secrets_stay_out_after_a_recovery(tmp_path, capfd):
    def run(words):
        subprocess.run([*get_keystead_command(), *words.split()], cwd=tmp_path, check=True)

    key = "data/operator/operator_key"
    (tmp_path / "words").write_text("six words that dice have chosen")
    with running_keystead(tmp_path / "data"):
        run("recovery make medium --data data --passphrase-file words")
        run(f"domain request --data data --yes --sign-with {key} add-module recovery file:recovery.identity --offline")
        write_unencrypted_file(tmp_path / "data", tmp_path / "file")
    run("restore file --data new")
    for module in tmp_path.glob("new/module-*"):  # as in a backup of pods
        shutil.rmtree(module)
    store_objects(tmp_path / "new", Objects({}, {}))
    run("recovery begin --data new --output it")
    run(f"operator sign it --key {key}")
    run("operator gather it it.sig --data new")
    # The recovery member is in no state of the domain but the newest.
    assert "next: keystead recovery finish it.approved" in capfd.readouterr().err
    run("recovery finish it.approved medium --data new --passphrase-file words")
    (tmp_path / "recovery.key").write_text(age.Identity(bytes(age.SEED_BYTES)).format())
    server = get_postgresql_server()
    options = ("--recovery-key", "recovery.key", "--database", server.format_url(server.create_database()))
    result = Namespace(tmp_path / "kms", tmp_path, get_keystead_command()).run("restore", "new", *options, cwd=tmp_path)
    assert result.returncode == 0, result.stderr
    files = read_secret_files(result.stdout)
    for host in ("keystead-module-1", "keystead-module-2"):
        assert any(name.startswith(f"{host}.root-slot-") for name in files)
        assert msgspec.json.decode(files[f"{host}.{keys.PIN_FILE}"], type=keys.Pin).root_secrets is False
