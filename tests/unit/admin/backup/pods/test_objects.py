"""``keystead init`` pins the recovery key in the first files, and keeps it out of the cluster."""

import json
import subprocess
from base64 import b64decode

import msgspec
import pytest

from keystead.admin.backup.pods import keys
from keystead.admin.backup.pods.objects import prepare_backups
from keystead.backup.full.recovery_keys import read_recovery_key
from keystead.primitives import age
from tests.acceptance.service import running_keystead
from tests.forking.programs import get_keystead_command

INIT = "init --layout kubernetes --root objects --no-strict --operator-key operator_key --recovery-key recovery.key"


@pytest.mark.slow
def test_a_new_installation_is_ready_for_backups(tmp_path):
    command = [*get_keystead_command(), *INIT.split(), "--database", "postgresql://keystead@db.example/keystead"]
    subprocess.run(command, cwd=tmp_path, check=True)
    identity = read_recovery_key(tmp_path / "recovery.key")
    secrets = [one for one in json.loads((tmp_path / "objects/keystead.json").read_text())["items"] if "type" in one]
    files = {name: b64decode(text) for secret in secrets for name, text in secret["data"].items()}
    secret = msgspec.json.decode(files[keys.SECRET_FILE], type=keys.WriterSecret)
    for service in ("module-1", "module-2", "authentication", "authentication-1"):
        pin = msgspec.json.decode(files[f"keystead-{service}.{keys.PIN_FILE}"], type=keys.Pin)
        assert (pin, pin.recipients) == (secret.build_pin(service), {identity.recipient})
    assert identity.format().encode() not in b"".join(files.values())


@pytest.mark.slow
def test_root_secrets_stay_out_after_a_recovery(tmp_path):
    def run(words):
        subprocess.run([*get_keystead_command(), *words.split()], cwd=tmp_path, check=True)

    key = "data/operator/operator_key"
    (tmp_path / "words").write_text("six words that dice have chosen")
    with running_keystead(tmp_path / "data"):
        run("recovery make medium --data data --passphrase-file words")
        run(f"domain request --data data --sign-with {key} add-module recovery file:recovery.identity --offline")
        run("backup --data data --to file")
    run("restore file --data new")
    run("recovery begin --data new --output it")
    run(f"operator sign it --key {key}")
    run("operator gather it it.sig --data new")
    run("recovery finish it.approved medium --data new --passphrase-file words")
    prepare_backups(tmp_path / "new", [age.Identity(bytes(age.SEED_BYTES))])
    assert keys.read_pin(tmp_path / "new/module-3").root_secrets is False
