"""A rehearsal beside the original, with which it shares the tokens of SoftHSM."""

import shlex
import subprocess
from pathlib import Path

import pytest

from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.service import (
    SHREDDABLE_POLICY,
    Service,
    call_extension_operation,
    only_sqlite,
    read_status_json,
    run_keystead_command,
    running_keystead,
)
from tests.backup_files import write_unencrypted_file
from tests.simulators.soft_hsm import LIBRARY, PASSWORD, make_tokens

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(300),
    only_sqlite("a restored directory has its own SQLite file"),
]

ANCHOR = "-----BEGIN CERTIFICATE-----\nanchor\n-----END CERTIFICATE-----\n"
CLUSTER = "cluster-a2b3c4d5e6f"


def run(data: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """Run a command for a data directory."""
    return run_keystead_command(*words, "--data", str(data))


def renew_first_module(data: Path) -> subprocess.CompletedProcess[str]:
    """Have the quorum replace a sealing key, and with it a root secret, as a drop does."""
    options = ("--data", str(data), "--sign-with", str(data / "operator" / "operator_key"))
    return run_keystead_command("domain", "request", *options, "renew-holder", f"unix:{data}/run/module-1.sock")


def create_key_in_store(service: Service) -> str:
    """Return the ID of a key in a new HSM key store."""
    kms = service.create_client()
    retry_until_success(kms.describe_custom_key_stores)
    store = kms.create_custom_key_store(
        CustomKeyStoreName="hsm", CloudHsmClusterId=CLUSTER, KeyStorePassword=PASSWORD, TrustAnchorCertificate=ANCHOR
    )["CustomKeyStoreId"]
    kms.connect_custom_key_store(CustomKeyStoreId=store)
    wait_until(lambda: kms.describe_custom_key_stores()["CustomKeyStores"][0]["ConnectionState"] == "CONNECTED")
    created = kms.create_key(Origin="AWS_CLOUDHSM", CustomKeyStoreId=store, Policy=SHREDDABLE_POLICY)
    return str(created["KeyMetadata"]["KeyId"])


def count_objects(folder: Path) -> int:
    """Return the number of keys in all tokens."""
    return len([path for path in folder.glob("tokens/*/*.object") if path.name != "token.object"])


def test_a_restored_copy_destroys_nothing_in_an_hsm_until_it_takes_over(tmp_path: Path) -> None:
    environment = make_tokens(tmp_path, "modules", "store")
    (tmp_path / "pin").write_text(PASSWORD)
    (tmp_path / "anchor.pem").write_text(ANCHOR)
    device, stores = tmp_path / "device.toml", tmp_path / "stores.toml"
    device.write_text(f'library = "{LIBRARY}"\ntoken = "modules"\npin_file = "pin"\ndomain_keys = false\n')
    stores.write_text(f'[clusters.{CLUSTER}]\nlibrary = "{LIBRARY}"\ntoken = "store"\ntrust_anchor = "anchor.pem"\n')
    original, copy, backup = tmp_path / "original", tmp_path / "copy", str(tmp_path / "backup")
    options = ("--key-stores", str(stores))
    target, recovery_key = tmp_path / "target", ("--recovery-key", str(tmp_path / "recovery.key"))

    devices = ("--device", str(device)) * 2
    with running_keystead(original, *options, *devices, environment=environment) as service:
        key = create_key_in_store(service)
        blob = service.create_client().encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]
        write_unencrypted_file(original, Path(backup))
        target.mkdir()
        run(original, "backup", "setup", "--to", str(target), *recovery_key).check_returncode()
    advice = run(tmp_path / "other", "restore", "--from", str(target), *recovery_key).stderr
    assert f"keystead restore --finish --recovery-key {recovery_key[1]} --data {tmp_path / 'other'}" in advice
    assert f"restored; next: keystead up --data {tmp_path / 'other'}" in advice
    assert f"keystead take-over --data {copy}" in run(copy, "restore", backup).stderr

    with running_keystead(copy, *options, environment=environment) as service:
        retry_until_success(lambda: service.create_client().decrypt(CiphertextBlob=blob))
        call_extension_operation(service.endpoint, service.environment, "ShredKey", {"KeyId": key})
        wait_until(lambda: "end_of_key_unfinished" in service.read_logs())
        finish = run(copy, "shred", "finish", "--yes", "--output", str(tmp_path / "receipts"))
        assert finish.returncode == ExitStatus.WAITING
        assert "a drop would destroy the original's root secrets" in finish.stderr
        assert f"keystead take-over --data {copy}" in renew_first_module(copy).stderr
        (finding,) = (found for found in read_status_json(copy)["findings"] if found["code"] == "not-taken-over")
        assert finding["what"] in run(copy, "status", "--check").stdout

    with running_keystead(original, *options, environment=environment) as service:
        retry_until_success(lambda: service.create_client().decrypt(CiphertextBlob=blob))
        assert "not-taken-over" not in str(read_status_json(original))

    advised = shlex.split(finding["next_step"].partition("run: keystead ")[2])
    assert run_keystead_command(*advised).returncode == ExitStatus.REFUSED
    assert run_keystead_command(*advised, "--yes").returncode == ExitStatus.DONE
    before = count_objects(tmp_path)
    with running_keystead(copy, *options, environment=environment):
        wait_until(lambda: count_objects(tmp_path) == before - 1)
        assert renew_first_module(copy).returncode == ExitStatus.DONE
        assert "not-taken-over" not in str(read_status_json(copy))
