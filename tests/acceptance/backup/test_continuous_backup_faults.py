"""Continuous backup under load, kills, outages, damage and rollbacks, on each engine and each kind of target."""

import json
import re
import shlex
import shutil
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from tests.acceptance.backup.shipped_changes import (
    PAGE,
    create_access_key,
    create_ciphertext,
    destroy,
    is_access_key_known,
    require_decrypted,
    run,
    wait_until_shipped,
)
from tests.acceptance.backup.target_bucket import bucket
from tests.acceptance.guides.transcripts import run_in_one_shell
from tests.acceptance.probes import SINGLE_ATTEMPT_RETRIES, get_outcome, wait_until
from tests.acceptance.service import (
    Service,
    get_postgresql_server,
    only_sqlite,
    read_status_json,
    run_keystead_command,
    running_keystead,
)
from tests.backup_files import start_continuous_backup, write_unencrypted_file
from tests.hosts import pages
from tests.integration.embedded_store import ObjectStore
from tests.simulators.policies import make_shreddable_policy

__all__ = ["bucket"]

pytestmark = [pytest.mark.soak, pytest.mark.real_processes, pytest.mark.slow, pytest.mark.timeout(600)]


def wait_for_report(data: Path, **expected: bool) -> dict:
    """Return the output of ``status`` once its continuous backup has these values."""

    def read_matching() -> dict | None:
        report = read_status_json(data)
        return report if expected.items() <= (report["continuous_backup"] or {}).items() else None

    return wait_until(read_matching)


def rotate_domain_key(data: Path) -> None:
    run("rotation", "begin", "--data", data)
    wait_until(lambda: '"resealed"' in run_keystead_command("rotation", "status", "--json", "--data", str(data)).stdout)


@contextmanager
def interrupt_target(folder: Path, store: ObjectStore | None) -> Iterator[None]:
    """Stop the S3 server within the block, or without one take the directory away."""
    if store is None:
        moved = folder.rename(folder.with_name("unmounted"))
        yield
        moved.rename(folder)
    else:
        store.kill()
        yield
        store.start()


class Writer(threading.Thread):
    """Creates keys and ciphertexts until it is stopped, and notes when each was acknowledged."""

    def __init__(self, service: Service) -> None:
        super().__init__()
        self.service, self.stopping, self.acknowledged = service, threading.Event(), []

    def run(self) -> None:
        while not self.stopping.wait(0.2):
            with suppress(BotoCoreError, ClientError):
                ciphertext = create_ciphertext(self.service)
                self.acknowledged.append((time.time() * 1000, ciphertext))


@pytest.mark.parametrize("engine", ["sqlite", "postgresql"])
@pytest.mark.parametrize("kind", ["directory", "bucket"])
def test_a_host_is_lost_under_load_after_kills_an_outage_and_a_rotation(
    engine: str, kind: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    data, backup, folder = tmp_path / "keystead-data", tmp_path / "base.backup", tmp_path / "changes"
    environment = {
        "KEYSTEAD_DATABASE": get_postgresql_server().format_url(get_postgresql_server().create_database())
        if engine == "postgresql"
        else ""
    }
    store = request.getfixturevalue("bucket") if kind == "bucket" else None
    folder.mkdir()
    target = [folder] if store is None else ["s3://backups/keystead", "--s3-settings", tmp_path / "s3.toml"]
    with running_keystead(data, environment=environment) as service:
        writer = Writer(service)
        writer.start()
        try:
            revoked = create_access_key(data, "mallory")
            if store is None:
                assert start_continuous_backup(data, folder)
                wait_for_report(data, needs_full_backup=True)
            else:
                run_in_one_shell(pages.read_commands(PAGE, "To an S3 bucket"), tmp_path)
            write_unencrypted_file(data, backup, root_slots=True)
            service.find_process("coordinator").kill()

            with interrupt_target(folder, store):
                report = wait_for_report(data, failing=True, needs_full_backup=False)
                assert report["healthy"]
                assert "continuous backup is failing" in report["problems"][-1]["what"]
                create_ciphertext(service)
                alice = create_access_key(data, "alice")
                run("principal", "revoke", revoked["AWS_ACCESS_KEY_ID"], "--data", data)

            rotate_domain_key(data)
            service.find_process("coordinator").kill()
            rotated_at = time.time() * 1000
            wait_until_shipped(data)
            lost_at = time.time() * 1000
            destroy(service)
        finally:
            writer.stopping.set()
            writer.join()

    changes = json.loads(run("restore", backup, "--data", data, "--json", "--changes-from", *target))["changes"]
    print(f"the restore ends {lost_at - changes['keys_until']:.0f} ms before the loss: {changes}")  # noqa: T201
    assert changes["stopped_by"] is None
    assert changes["domain_version"] >= 2
    assert changes["keys_until"] > rotated_at
    with running_keystead(data) as service:
        require_decrypted(service, [blob for at, blob in writer.acknowledged if at <= changes["keys_until"]])
        assert (is_access_key_known(service, alice), is_access_key_known(service, revoked)) == (True, False)
        require_decrypted(service, [create_ciphertext(service)])
        assert read_status_json(data)["problems"] == []
        rotate_domain_key(data)


def test_a_damaged_bucket_and_replaced_keys_end_the_restore_at_a_state_that_works(
    tmp_path: Path, bucket: ObjectStore
) -> None:
    data, backup = tmp_path / "data", tmp_path / "base.backup"
    target = ["s3://backups", "--s3-settings", tmp_path / "s3.toml"]

    def list_segments() -> list[str]:
        entries = bucket.client.list_objects_v2(Bucket="backups")["Contents"]
        return [entry["Key"] for entry in entries if entry["Key"].endswith(".segment")]

    with running_keystead(data) as service:
        assert start_continuous_backup(data, "s3://backups", tmp_path / "s3.toml")
        write_unencrypted_file(data, backup, root_slots=True)
        first = create_ciphertext(service)
        wait_until_shipped(data)
        intact = len(list_segments())
        second = create_ciphertext(service)
        wait_until_shipped(data)
        run("principal", "replace-keys", "--data", data)
        wait_for_report(data, needs_full_backup=True)
    restoring = ["restore", backup, "--changes-from", *target, "--accept-gap", "--data"]
    assert "replace-keys" in run(*restoring, tmp_path / "before-replacement")
    with running_keystead(tmp_path / "before-replacement") as service:
        require_decrypted(service, [first, second])

    damaged = list_segments()[intact]
    bucket.client.put_object(Bucket="backups", Key=damaged, Body=b"\x01" + bytes(200))
    assert f"{Path(damaged).name} is missing, damaged or forged" in run(*restoring, tmp_path / "before-damage")
    with running_keystead(tmp_path / "before-damage") as service:
        require_decrypted(service, [first])
        assert get_outcome(service.create_client().decrypt, CiphertextBlob=second) != "served"

    bucket.kill()
    assert run_keystead_command(*map(str, [*restoring, tmp_path / "unreachable"])).returncode == 4
    assert not (tmp_path / "unreachable").exists()


@only_sqlite("a snapshot of a single host includes its database")
def test_a_snapshot_of_the_only_host_is_noticed_and_its_keys_come_back_from_the_target(tmp_path: Path) -> None:
    data, snapshot, target = tmp_path / "data", tmp_path / "snapshot", tmp_path / "changes"
    target.mkdir()
    with running_keystead(data) as service:
        assert start_continuous_backup(data, target)
        disabled = service.create_client().create_key()["KeyMetadata"]["KeyId"]
        write_unencrypted_file(data, tmp_path / "base.backup", root_slots=True)
    shutil.copytree(data, snapshot, ignore=shutil.ignore_patterns("run"))
    with running_keystead(data) as service:
        ciphertext = create_ciphertext(service)
        service.create_client().disable_key(KeyId=disabled)
        create_access_key(data, "alice")
        wait_until_shipped(data)
    shutil.rmtree(data)
    snapshot.rename(data)
    with running_keystead(data) as service:
        client = service.create_client(retries=SINGLE_ATTEMPT_RETRIES)
        report = wait_for_report(data, host_rolled_back=True)
        assert not report["healthy"]
        assert get_outcome(client.create_key) != "served"
        wait_until(lambda: get_outcome(client.encrypt, KeyId=disabled, Plaintext=b"x") != "served")
        run("repository", "recover", "--yes", "--data", data)
        wait_until(lambda: get_outcome(client.encrypt, KeyId=disabled, Plaintext=b"x") == "DisabledException")
        require_decrypted(service, [ciphertext])
        wait_for_report(data, failing=False, host_rolled_back=True)
        run("backup", "setup", "--to", target, "--recovery-key", tmp_path / "recovery.key", "--data", data)
        assert wait_for_report(data, host_rolled_back=False)["problems"] == []


@only_sqlite("a clone of a single host includes its database")
def test_the_original_keeps_the_keys_that_its_clone_has_destroyed(tmp_path: Path) -> None:
    data, original, target = tmp_path / "data", tmp_path / "original", tmp_path / "changes"
    target.mkdir()
    with running_keystead(data) as service:
        assert start_continuous_backup(data, target)
        ciphertexts = [create_ciphertext(service) for _ in range(3)]
        shredded, deleted, rotated = (key["KeyId"] for key in service.create_client().list_keys()["Keys"])
        wait_until_shipped(data)
    shutil.copytree(data, original, ignore=shutil.ignore_patterns("run"))
    with running_keystead(data) as clone:
        client = clone.create_client()
        client.put_key_policy(KeyId=shredded, Policy=make_shreddable_policy("000000000000"))
        run("key", "shred", shredded, "--yes", "--data", data)
        client.schedule_key_deletion(KeyId=deleted)
        client.rotate_key_on_demand(KeyId=rotated)
        wait_until_shipped(data)
    shutil.rmtree(data)
    original.rename(data)
    with running_keystead(data) as service:
        client = service.create_client(retries=SINGLE_ATTEMPT_RETRIES)
        wait_until(lambda: get_outcome(client.describe_key, KeyId=shredded) != "served")
        recovery = run_keystead_command("repository", "recover", "--yes", "--yes", "--json", "--data", str(data))
        assert json.loads(recovery.stdout) == {
            "recovered": 2,
            "remaining": 2,
            "unconfirmed_keys": [shredded, deleted],
            "changed": True,
        }
        assert get_outcome(client.describe_key, KeyId=deleted) == "KMSInternalException"
        (advised,) = re.findall(r"keystead (repository accept-loss [^;]*)", recovery.stderr)
        run(*shlex.split(advised), "--yes")
        require_decrypted(service, ciphertexts)


def test_modules_that_came_after_the_full_backup_do_not_keep_its_keys_from_being_used(tmp_path: Path) -> None:
    """The restore has none of their files, so it ends before the last module of the backup is removed."""
    data, backup, target = tmp_path / "keystead-data", tmp_path / "base.backup", tmp_path / "changes"
    target.mkdir()
    signing = "--sign-with keystead-data/operator/operator_key"

    def add_module(name: str) -> None:
        fingerprint = f"$(grep -om1 'SHA256:[A-Za-z0-9+/]*' keystead-data/logs/{name}.log)"
        run_in_one_shell(
            ["keystead module add || true", f'keystead module add {signing} --fingerprint "{fingerprint}"'], tmp_path
        )

    with running_keystead(data) as service:
        assert start_continuous_backup(data, target)
        write_unencrypted_file(data, backup, root_slots=True)
        add_module("module-3")
        add_module("module-4")
        run_in_one_shell([f"keystead domain request {signing} add-domain-key"], tmp_path)
        ciphertext = create_ciphertext(service)
        wait_until_shipped(data)
        run_in_one_shell([f"keystead module remove {name} {signing}" for name in ("module-1", "module-2")], tmp_path)
        wait_until_shipped(data)
        wait_for_report(data, needs_full_backup=True)
        destroy(service)
    assert "all modules of the full backup" in run(
        "restore", backup, "--changes-from", target, "--accept-gap", "--data", data
    )
    with running_keystead(data) as service:
        require_decrypted(service, [ciphertext])
