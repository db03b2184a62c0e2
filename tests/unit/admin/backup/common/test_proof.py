"""A backup is proved only if a confined process has opened every key."""

import json
import re
import subprocess
import sys
from base64 import b64decode
from hashlib import sha256
from pathlib import Path
from unittest.mock import Mock

import pytest

from keystead.admin.backup.common.proof import prove_backup
from keystead.bootstrap import backup_proof
from keystead.core.backup.catalog import Proof
from keystead.errors import RecordError
from keystead.primitives.randomness import SystemRandomness
from keystead.services.security_module.backup_proof import ProofInput, open_keys
from keystead.services.security_module.vault.vault import DomainVault
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site = backup_host.site


def prove(host):
    return prove_backup(host.data, host.domain.state.domain.hex())


def test_a_missing_older_version_fails_the_proof(site):
    host = site.create_host()
    host.call("RotateKeyOnDemand", host.first_key)
    assert prove(host).proof is Proof.PROVED
    host.execute("DELETE FROM key_tokens WHERE version = 1")
    result = prove(host)
    assert (result.proof, result.unreadable) == (Proof.FAILED, [host.first_key])


@pytest.mark.parametrize(
    ("pattern", "expected"),
    [("*/root-slot-*", Proof.CHECKED), ("authentication/*.sealed", Proof.FAILED), ("*/module.sealed", Proof.FAILED)],
)
def test_a_backup_without_some_secret_is_not_proved(site, pattern, expected):
    host = site.create_host()
    for file in host.data.glob(pattern):
        file.unlink()
    assert prove(host).proof is expected


def test_a_drill_does_not_count_a_suspended_key_as_opened(site):
    host = site.create_host()
    statement = {"Effect": "Allow", "Principal": "*", "Action": ["kms:*", "keystead:SuspendKey"], "Resource": "*"}
    key = host.create_key(Policy=json.dumps({"Statement": statement}))
    sealed = b64decode(host.call("Keystead.HandOverKey", key)["SealedKey"])
    host.call("Keystead.ConfirmHandover", key, SealedKeyDigest=sha256(sealed).hexdigest())
    host.set_up()
    report = site.drill()
    assert (report["opened_keys"], report["suspended_keys"]) == (1, 1)


def test_a_drill_does_not_count_a_key_that_waits_for_its_import_as_opened(site):
    host = site.create_host()
    host.create_key(Origin="EXTERNAL")
    host.set_up()
    report = site.drill()
    assert report["opened_keys"] == 1
    assert report["keys_pending_import"] == 1


def test_the_record_of_another_key_does_not_count(site):
    host = site.create_host()
    documents = {path.name: path.read_bytes() for path in (host.data / "domain").iterdir()}
    given = ProofInput(host.domain.state.domain, documents, {"module-1": host.domain.hosts[0].disk.snapshot()})
    record = host.run(host.ports.reader.get_record(host.first_key))
    output = open_keys(given, [(host.first_key, record), ("other", record)], SystemRandomness(), 0, {})
    assert (output.opened, output.unreadable) == (1, ["other"])


def test_an_intact_record_whose_material_does_not_decrypt_is_unreadable(site, monkeypatch):
    host = site.create_host()
    documents = {path.name: path.read_bytes() for path in (host.data / "domain").iterdir()}
    given = ProofInput(host.domain.state.domain, documents, {"module-1": host.domain.hosts[0].disk.snapshot()})
    record = host.run(host.ports.reader.get_record(host.first_key))
    monkeypatch.setattr(DomainVault, "rewrap_token", Mock(side_effect=RecordError("its domain key is unknown")))
    output = open_keys(given, [(host.first_key, record)], SystemRandomness(), 0, {})
    assert (output.opened, output.unreadable) == (0, [host.first_key])


def test_the_process_is_confined_before_it_reads_a_secret():
    def count_filters(process):
        return int(re.search(r"Seccomp_filters:\s+(\d+)", Path(f"/proc/{process}/status").read_text())[1])

    command = [sys.executable, "-m", "keystead", backup_proof.COMMAND]
    # The process must run the same source as this one, which may be a copy with a deliberate mistake.
    source = Path(backup_proof.__file__).parents[2]
    with subprocess.Popen(command, stdin=subprocess.PIPE, cwd=source) as process:
        try:
            # This is more than a pipe holds, so the process is then reading, and waits for the last byte.
            process.stdin.write(backup_proof.encode_frame(bytes(2**21))[:-1])
            process.stdin.flush()
            assert count_filters(process.pid) > count_filters("self")
            assert re.search(r"Max open files\s+0\s+0", Path(f"/proc/{process.pid}/limits").read_text())
        finally:
            process.kill()
