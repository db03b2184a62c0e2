"""Automatic backups with real processes: the target and the recovery key are all that a new host needs."""

import io
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tarfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from keystead.admin.backup.common.proof import prove_backup
from keystead.admin.backup.restore import from_target
from keystead.admin.backup.settings.continuous import read_s3_settings
from keystead.backup.state.plan import read_backup_plan
from keystead.backup.target.locations import open_target
from keystead.cli.app import run_cli
from keystead.core.backup.catalog import Proof
from keystead.core.protocols.coordination import RotationAction
from keystead.errors import PeerUnavailable
from keystead.host.terminal import ExitStatus
from keystead.output import progress
from keystead.transport import s3
from tests.acceptance.backup.shipped_changes import create_ciphertext, require_decrypted, run, wait_until_shipped
from tests.acceptance.backup.target_bucket import bucket  # noqa: F401 - a fixture
from tests.acceptance.domain_operator import DomainOperator
from tests.acceptance.probes import wait_until
from tests.acceptance.service import (
    REPOSITORY,
    Service,
    call_extension_operation,
    get_postgresql_server,
    modify_repository,
    only_sqlite,
    query_repository,
    read_status_json,
    run_keystead_command,
    running_keystead,
)
from tests.integration.embedded_store import ObjectStore

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), pytest.mark.xdist_group("automatic-backups")]


def fail(status: ExitStatus, *arguments: object) -> str:
    result = run_keystead_command(*map(str, arguments))
    assert result.returncode == status, result.stderr
    return result.stderr


def read_report(data: Path) -> dict[str, Any]:
    return read_status_json(data)["automatic_backup"]


def set_up(service: Service, *options: object) -> tuple[Path, Path]:
    target, key = service.data.parent / "target", service.data.parent / "recovery.key"
    target.mkdir(exist_ok=True)
    run("backup", "setup", "--to", target, "--recovery-key", key, "--data", service.data, "--yes", *options)
    return target, key


def list_full_backups(target: Path) -> list[Path]:
    return sorted(target.glob("*/full-*.age"))


def flip_last_byte(file: Path) -> None:
    content = file.read_bytes()
    file.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))


class LostHost(NamedTuple):
    target: Path
    key: Path
    ciphertexts: list[bytes]
    setup_messages: str
    status: dict[str, Any]
    secrets: list[bytes]

    def restore(self, data: Path) -> tuple[object, ...]:
        return ("restore", "--from", self.target, "--recovery-key", self.key, "--data", data)

    def drill(self) -> tuple[object, ...]:
        return ("backup", "drill", "--from", self.target, "--recovery-key", self.key)


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> LostHost:
    """A host with two full backups, and keys from before, between and after them."""
    directory = tmp_path_factory.mktemp("lost")
    data, target, key = directory / "data", directory / "target", directory / "recovery.key"
    target.mkdir()
    with running_keystead(data) as service:
        ciphertexts = [create_ciphertext(service)]
        service.create_client().create_key(KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")
        result = run_keystead_command(
            *map(str, ("backup", "setup", "--to", target, "--recovery-key", key, "--data", data))
        )
        assert result.returncode == 0, result.stderr
        ciphertexts.append(create_ciphertext(service))
        run("backup", "now", "--data", data)
        wait_until(lambda: read_report(data)["restorable"])
        status = read_status_json(data)
        ciphertexts.append(create_ciphertext(service))
        run("principal", "put", "user/latecomer", "--data", data)
        wait_until_shipped(data)
    secrets = [path.read_bytes() for path in (*data.glob("module-*/root-slot-*"), data / "credentials")]
    shutil.rmtree(data)
    return LostHost(target, key, ciphertexts, result.stderr, status, secrets)


@pytest.fixture
def lost(original: LostHost, tmp_path: Path) -> LostHost:
    return original._replace(target=shutil.copytree(original.target, tmp_path / "target"))


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Service]:
    with running_keystead(tmp_path / "data") as service:
        yield service


@pytest.mark.essential
def test_a_new_host_serves_every_key_from_the_target_and_the_recovery_key(lost: LostHost, tmp_path: Path) -> None:
    report = json.loads(run(*lost.restore(tmp_path / "new"), "--json"))
    assert (report["proof"], report["opened_keys"], report["gaps"]) == ("proved", 4, [])
    assert not (tmp_path / "new" / "backup-writer").exists()
    with running_keystead(tmp_path / "new") as service:
        require_decrypted(service, lost.ciphertexts)
        assert "user/latecomer" in run("principal", "list", "--data", service.data)


def test_setup_says_what_the_key_opens_and_status_lists_it(original: LostHost) -> None:
    assert "off this host" in original.setup_messages
    assert "without a quorum" in original.setup_messages
    assert original.key.stat().st_mode & 0o777 == 0o600
    report = original.status["automatic_backup"]
    assert report["recipients"][0]["fingerprint"] in original.key.read_text()
    assert (report["proof"], report["proved_at"]) == ("proved", report["taken"])
    assert (original.status["backup"]["encrypted"], original.status["backup"]["proof"]) == (True, "proved")
    assert any("same file system" in warning for warning in original.status["warnings"])


def test_the_target_has_no_secret_and_the_program_age_opens_a_backup(original: LostHost, tmp_path: Path) -> None:
    stored = b"".join(path.read_bytes() for path in original.target.glob("*/*"))
    assert not any(secret in stored for secret in [*original.secrets, b"SQLite format"])
    age = REPOSITORY / ".venv-clients" / "bin" / "age"
    plain = tmp_path / "plain.backup"
    subprocess.run([age, "-d", "-i", original.key, "-o", plain, list_full_backups(original.target)[-1]], check=True)
    assert all(secret in plain.read_bytes() for secret in original.secrets)
    with tarfile.open(plain) as archive:
        assert not [name for name in archive.getnames() if "backup-writer" in name or "full-backups" in name]
    run("backup", "verify", plain)


@pytest.mark.parametrize("pattern", ["module-2/root-slot-*", "authentication/credentials.key*"])
def test_a_changed_secret_fails_the_proof(lost: LostHost, tmp_path: Path, pattern: str) -> None:
    domain = json.loads(run(*lost.restore(tmp_path / "new"), "--json"))["domain"]
    (file,) = (tmp_path / "new").glob(pattern)
    flip_last_byte(file)
    result = prove_backup(tmp_path / "new", domain)
    assert result.proof is Proof.FAILED
    assert file.parent.name in result.problem


def test_the_process_that_opens_keys_can_open_no_file_or_socket() -> None:
    program = """
import resource, socket
from keystead.bootstrap.backup_proof import confine_process
confine_process()
for attempt in (
    lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (9, 9)),
    lambda: open("/dev/null"),
    lambda: socket.socket(socket.AF_UNIX),
):
    try:
        attempt()
    except (OSError, ValueError):
        print("denied")
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True).split() == ["denied"] * 3


def test_a_missing_segment_fails_the_drill_and_the_restore_unless_accepted(lost: LostHost, tmp_path: Path) -> None:
    assert "proved" in run(*lost.drill())
    flip_last_byte(max(lost.target.glob("*/*.segment")))
    assert ".segment is missing, damaged or forged" in fail(ExitStatus.FAILED, *lost.drill())
    assert "--accept-gap" in fail(ExitStatus.REFUSED, *lost.restore(tmp_path / "new"))
    assert {path.name for path in tmp_path.iterdir()} == {"target", "new.restore-unfinished"}
    assert json.loads(run(*lost.restore(tmp_path / "new"), "--accept-gap", "--json"))["gaps"]


def test_a_target_without_segments_is_a_gap(lost: LostHost) -> None:
    for segment in lost.target.glob("*/*.segment"):
        segment.unlink()
    assert "the newest changes are gone" in fail(ExitStatus.FAILED, *lost.drill())


@pytest.mark.parametrize("lose", [Path.unlink, lambda file: file.write_bytes(b"damaged")], ids=["deleted", "damaged"])
def test_segments_whose_full_backups_are_gone_are_a_gap(lost: LostHost, tmp_path: Path, lose) -> None:
    """They may be those of a host that was restored from the other directory, and went on."""
    (earlier,) = lost.target.iterdir()
    later = shutil.copytree(earlier, lost.target / ("f" * 32))
    for file in later.glob("full-*.age"):
        lose(file)
    refusal = fail(ExitStatus.REFUSED, *lost.restore(tmp_path / "new"))
    assert f"{later.name} has changes but no intact full backup" in refusal
    run(*lost.restore(tmp_path / "new"), *re.findall(r"add (--backup) (\w+)", refusal)[0])


def test_a_target_that_is_given_as_a_file_leads_to_the_right_option(original: LostHost, tmp_path: Path) -> None:
    assert f"--from {original.target}" in fail(ExitStatus.USAGE, "restore", original.target, "--data", tmp_path / "new")


@pytest.mark.soak
def test_a_restored_host_says_that_a_new_recovery_key_replaces_the_earlier_one(lost: LostHost, tmp_path: Path) -> None:
    data = tmp_path / "new"
    run(*lost.restore(data))
    with running_keystead(data):
        setup = ("backup", "setup", "--to", lost.target, "--recovery-key", tmp_path / "other.key", "--data", data)
        assert "already has a recovery key" in fail(ExitStatus.REFUSED, *setup)
        messages = run_keystead_command(*map(str, setup), "--new-recovery-key", "--yes").stderr
        (adding,) = re.findall(r"to add it: \S+ (.+)", messages)
        run(*shlex.split(adding.replace("FILE", str(lost.key))), "--yes")  # a terminal asks whether to trust it again
        run(*lost.drill(), "--data", data)


@pytest.mark.soak
def test_a_deleted_backup_is_replaced_while_the_host_runs(host: Service) -> None:
    target, key = set_up(host)
    for file in list_full_backups(target):
        file.unlink()
    wait_until(lambda: list_full_backups(target))
    wait_until(lambda: read_report(host.data)["restorable"])
    run("backup", "drill", "--recovery-key", key, "--data", host.data)


def test_a_restore_falls_back_to_an_older_backup_but_the_drill_fails(lost: LostHost, tmp_path: Path) -> None:
    older, newest = list_full_backups(lost.target)
    flip_last_byte(newest)
    assert newest.name in fail(ExitStatus.FAILED, *lost.drill())
    report = json.loads(run(*lost.restore(tmp_path / "new"), "--json"))
    assert (Path(report["backup"]).name, report["opened_keys"]) == (older.name, 4)


def test_renaming_an_old_backup_does_not_make_it_the_newest(lost: LostHost) -> None:
    older, newest = list_full_backups(lost.target)
    older.rename(older.with_name(f"full-{'9' * 16}-000001.age"))
    assert newest.name in json.loads(run(*lost.drill(), "--json"))["backup"]


@pytest.mark.parametrize("command", ["drill", "restore"])
def test_each_long_step_shows_its_progress(lost: LostHost, tmp_path: Path, command: str, monkeypatch, capsys) -> None:
    monkeypatch.setattr(progress, "PROGRESS_INTERVAL_SECONDS", 0)
    monkeypatch.setattr(from_target, "disable_memory_dumps", lambda: None)  # this is the test's own process
    arguments = lost.drill() if command == "drill" else lost.restore(tmp_path / "new")
    assert run_cli([*map(str, arguments), "--json"]) == ExitStatus.DONE
    printed = capsys.readouterr()
    assert json.loads(printed.out)["proof"] == "proved"
    for step in ("found 2 backups", "decrypted 0 MB", "applied 1 of", "opened 4 of 4 keys"):
        assert step in printed.err


def test_another_key_restores_nothing(lost: LostHost, tmp_path: Path) -> None:
    run("backup", "keygen", "--recovery-key", tmp_path / "other.key", "--output", tmp_path / "keys")
    other = lost._replace(key=tmp_path / "other.key")
    assert "opens no backup" in fail(ExitStatus.REFUSED, *other.restore(tmp_path / "new"))


@pytest.mark.soak
def test_setup_rejects_bad_input_and_changes_nothing(host: Service, tmp_path: Path) -> None:
    (tmp_path / "notes").write_text("mine")
    (tmp_path / "target").mkdir()
    for status, target, key in [
        (ExitStatus.REFUSED, tmp_path / "target", tmp_path / "notes"),
        (ExitStatus.NOT_FOUND, tmp_path / "absent", tmp_path / "key"),
        (ExitStatus.USAGE, "s3://bucket", tmp_path / "key"),
        (ExitStatus.USAGE, tmp_path / "target", tmp_path / "target" / "key"),
        (ExitStatus.USAGE, tmp_path / "target", host.data / "key"),
    ]:
        fail(status, "backup", "setup", "--to", target, "--recovery-key", key, "--data", host.data)
    assert (tmp_path / "notes").read_text() == "mine"
    assert not [*tmp_path.rglob("key"), *(tmp_path / "target").iterdir()]
    assert "backup setup" in fail(ExitStatus.REFUSED, "backup", "now", "--data", host.data)


@pytest.mark.soak
def test_a_backup_follows_new_identity_keys_and_a_drop_by_itself(host: Service, tmp_path: Path) -> None:
    ciphertexts = [create_ciphertext(host)]
    target, key = set_up(host)
    data = ("--data", host.data)
    run("principal", "replace-keys", *data)
    wait_until(lambda: len(list_full_backups(target)) == 2)
    operator = DomainOperator(host)
    operator.set_min_retirement_time(0)
    operator.send_command(RotationAction.BEGIN)
    while operator.read_rotation_status().stage != "retired":  # takes longer than wait_until allows
        time.sleep(1)
    wait_until(lambda: read_report(host.data)["restorable"])
    assert "there is no backup" in run("rotation", "status", *data), "a backup on this disk must not permit the drop"
    run("backup", "now", *data)
    wait_until(lambda: "there is no backup" not in run("rotation", "status", *data))
    operator.drop(*operator.read_rotation_status().old)
    ciphertexts.append(create_ciphertext(host))
    wait_until(lambda: read_report(host.data)["restorable"])
    host.stop()
    run("restore", "--from", target, "--recovery-key", key, "--data", tmp_path / "new")
    with running_keystead(tmp_path / "new") as service:
        require_decrypted(service, ciphertexts)


def test_a_long_retention_outlasts_a_pause_of_the_backups_and_a_restore(host: Service, tmp_path: Path) -> None:
    """The default retention would delete the earlier backups, although nobody has asked for that."""
    target, key = set_up(host, "--keep", "30", "--keep-days", "365", "--with-root-slots")
    chosen = read_backup_plan(host.data)
    assert (chosen.keep, chosen.keep_days, chosen.root_secrets) == (30, 365, True)
    run("backup", "continuous", "--off", "--data", host.data)
    set_up(host)
    assert read_backup_plan(host.data) == chosen
    host.stop()
    run("restore", "--from", target, "--recovery-key", key, "--data", tmp_path / "new")
    with running_keystead(tmp_path / "new") as restored:
        set_up(restored)
        assert read_backup_plan(restored.data) == chosen
        set_up(restored, "--keep-days", "20")
        assert read_backup_plan(restored.data).keep_days == 20


@pytest.mark.soak
def test_a_replaced_key_keeps_its_last_backup_until_a_drill(host: Service, tmp_path: Path) -> None:
    target, old_key = set_up(host, "--keep", "1", "--keep-days", "0")
    data = ("--data", host.data)
    foreign = target / ("0" * 32) / "full-0000000000000001-000001.age"
    foreign.parent.mkdir()
    foreign.write_text("another host's")
    run("backup", "now", *data)
    wait_until(lambda: len(list_full_backups(target)) == 2)
    _, last_for_old_key = list_full_backups(target)
    old = read_report(host.data)["recipients"][0]["fingerprint"]
    fail(ExitStatus.REFUSED, "backup", "recipient", "remove", old, *data)
    advice = run_keystead_command(
        *map(str, ("backup", "recipient", "replace", "--recovery-key", tmp_path / "new.key", *data))
    )
    assert advice.returncode == 0, advice.stderr
    run("backup", "now", *data)
    assert last_for_old_key.exists()
    trail = run("audit", "show", *data)
    assert trail.count("backup-add-recipient") == 2
    assert trail.count("backup-remove-recipient") == 1
    stale = ("restore", "--from", target, "--recovery-key", old_key, "--dry-run")
    assert "need another recovery key" in fail(ExitStatus.REFUSED, *stale)

    drill = shlex.split(advice.stderr.rpartition("next: keystead")[2])
    run(*drill, *re.findall(r"add (--backup) (\w+)", fail(ExitStatus.FAILED, *drill))[0])
    wait_until(lambda: all(file.match("settings-*") for file in last_for_old_key.parent.iterdir()))
    assert foreign.exists()
    assert [one["drilled"] for one in read_report(host.data)["recipients"]] == [True]


@pytest.mark.soak
def test_a_damaged_backup_is_found_and_replaced_at_the_next_start(tmp_path: Path) -> None:
    with running_keystead(tmp_path / "data") as service:
        target, key = set_up(service)
    flip_last_byte(*list_full_backups(target))
    with running_keystead(tmp_path / "data") as service:
        listing = ("backup", "list", "--data", str(service.data))
        wait_until(lambda: len(json.loads(run_keystead_command(*listing, "--json").stdout)) == 2)
        assert "failed backups: 1 of 2" in fail(ExitStatus.FAILED, *listing)
        run("backup", "drill", "--recovery-key", key, "--data", service.data)


@pytest.mark.soak
def test_a_key_that_does_not_open_fails_the_proof(host: Service) -> None:
    create_ciphertext(host)
    set_up(host)
    ((key_id, token),) = query_repository(host.data, "SELECT key_id, token FROM key_tokens")
    modify_repository(host.data, ("UPDATE key_tokens SET token = ?", (token[:-1] + bytes([token[-1] ^ 1]),)))
    assert key_id in fail(ExitStatus.FAILED, "backup", "now", "--data", host.data)
    report = read_report(host.data)
    assert (report["proof"], report["restorable"]) == ("failed", False)
    assert report["proved_at"] < report["taken"]


@pytest.mark.soak
def test_the_list_shows_which_backups_bring_back_a_shredded_key(host: Service) -> None:
    statement = {
        "Effect": "Allow",
        "Principal": {"AWS": "000000000000"},
        "Action": ["kms:*", "keystead:*"],
        "Resource": "*",
    }
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    key_id = host.create_client().create_key(Policy=policy)["KeyMetadata"]["KeyId"]
    set_up(host)
    call_extension_operation(host.endpoint, host.environment, "ShredKey", {"KeyId": key_id})
    run("backup", "now", "--data", host.data)
    listed = json.loads(run("backup", "list", "--json", "--data", host.data))
    assert [backup["recoverable_keys"] for backup in listed] == [[key_id], [key_id]]


@pytest.mark.soak
def test_with_a_recovery_member_the_root_secrets_stay_out(host: Service, tmp_path: Path) -> None:
    data = ("--data", host.data)
    (tmp_path / "passphrase").write_text("six words that dice have chosen")
    identity = tmp_path / "recovery.identity"
    run("recovery", "make", tmp_path / "medium", "--passphrase-file", tmp_path / "passphrase", "-o", identity, *data)
    signed = ("domain", "request", *data, "--yes", "--sign-with", host.data / "operator" / "operator_key")
    run(*signed, "add-module", "recovery", f"file:{identity}", "--offline")
    target, key = set_up(host)
    report = read_report(host.data)
    assert (report["proof"], report["proved_at"]) == ("checked", None)
    assert "the recovery member recovery" in report["also_needs"]
    assert "opened no key" in fail(ExitStatus.WAITING, "backup", "drill", "--recovery-key", key, *data)
    run("restore", "--from", target, "--recovery-key", key, "--data", tmp_path / "new")
    assert not list((tmp_path / "new").glob("*/root-slot-*"))
    set_up(host, "--with-root-slots")
    assert read_report(host.data)["proof"] == "proved"


@pytest.mark.soak
def test_a_job_writes_encrypted_backups_without_the_coordinator(host: Service, tmp_path: Path) -> None:
    ciphertexts = [create_ciphertext(host)]
    target, key = tmp_path / "target", tmp_path / "recovery.key"
    target.mkdir()
    run("backup", "keygen", "--recovery-key", key, "--output", tmp_path / "keys")
    for _ in range(3):
        run("backup", "--to", target, "--encrypt-with", tmp_path / "keys", "--keep", "2", "--data", host.data)
    _, newest = sorted(target.iterdir())
    assert read_status_json(host.data)["backup"]["proof"] == "proved"
    assert "is encrypted" in fail(ExitStatus.REFUSED, "restore", newest, "--data", tmp_path / "new")
    assert (
        json.loads(run("backup", "drill", "--from", target, "--recovery-key", key, "--json"))["backup"] == newest.name
    )
    run("restore", "--from", target, "--recovery-key", key, "--data", tmp_path / "new")
    run("restore", "--from", newest, "--recovery-key", key, "--dry-run")
    with running_keystead(tmp_path / "new") as service:
        require_decrypted(service, ciphertexts)


@pytest.mark.soak
def test_the_job_of_a_test_copy_neither_deletes_nor_outranks_the_backups_of_the_original(
    host: Service, tmp_path: Path
) -> None:
    target, key, copy = tmp_path / "target", tmp_path / "recovery.key", tmp_path / "copy"
    target.mkdir()
    run("backup", "keygen", "--recovery-key", key, "--output", tmp_path / "keys")
    job = ("backup", "--to", target, "--encrypt-with", tmp_path / "keys", "--keep", "1", "--json", "--data")
    source = ("--from", target, "--recovery-key", key)

    def take_backup(data: Path) -> str:
        return Path(json.loads(run(*job, data))["file"]).name

    first = take_backup(host.data)
    run("restore", *source, "--data", copy)
    with running_keystead(copy) as service:
        of_copy = take_backup(copy)
        assert sorted(file.name for file in target.iterdir()) == [first, of_copy]
        # So far, nothing tells the copy from a replacement.
        assert json.loads(run("backup", "drill", *source, "--json"))["backup"] == of_copy
        create_ciphertext(service)
        take_backup(copy)
        create_ciphertext(host)
        of_original = take_backup(host.data)
        assert "went on separately" in fail(ExitStatus.USAGE, "backup", "drill", *source)
        of_copy = take_backup(copy)
    assert sorted(file.name for file in target.iterdir()) == [of_original, of_copy]
    refusal = fail(ExitStatus.USAGE, "restore", *source, "--data", tmp_path / "new")
    (choice,) = re.findall(r"--backup: (\S+) for the original", refusal)
    report = json.loads(run("restore", *source, "--backup", choice, "--data", tmp_path / "new", "--json"))
    assert (report["backup"], report["opened_keys"]) == (of_original, 1)


@pytest.mark.soak
def test_a_bucket_gets_backups_and_loses_expired_ones(host: Service, tmp_path: Path, bucket: ObjectStore) -> None:  # noqa: F811
    options = ("--s3-settings", tmp_path / "s3.toml", "--recovery-key", tmp_path / "recovery.key")
    run("backup", "setup", "--to", "s3://backups/a/b", *options, "--keep", "1", "--keep-days", "0", "--data", host.data)
    ciphertexts = [create_ciphertext(host)]
    newest = json.loads(run("backup", "now", "--json", "--data", host.data))["file"].removeprefix("s3://backups/")

    def list_backups() -> list[str]:
        keys = [entry["Key"] for entry in bucket.client.list_objects_v2(Bucket="backups")["Contents"]]
        return [key for key in keys if key.endswith(".age")]

    wait_until(lambda: list_backups() == [newest])
    ciphertexts.append(create_ciphertext(host))
    host.stop()
    run("restore", "--from", "s3://backups/a/b", *options, "--data", tmp_path / "new")
    with running_keystead(tmp_path / "new") as service:
        require_decrypted(service, ciphertexts)


@pytest.mark.soak
@only_sqlite("a snapshot of a single host includes its database")
def test_a_reverted_host_takes_no_backup_that_would_hide_the_newer_data(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with running_keystead(data) as service:
        target, key = set_up(service)
    shutil.copytree(data, tmp_path / "snapshot", ignore=shutil.ignore_patterns("*.sock"))
    with running_keystead(data) as service:
        ciphertexts = [create_ciphertext(service)]
        run("backup", "now", "--data", data)
    shutil.rmtree(data)
    (tmp_path / "snapshot").rename(data)
    stored = list_full_backups(target)
    with running_keystead(data):
        assert "repository losses" in fail(ExitStatus.FAILED, "backup", "now", "--data", data)
        assert not read_report(data)["restorable"]
    assert list_full_backups(target) == stored
    run("restore", "--from", target, "--recovery-key", key, "--data", tmp_path / "new")
    with running_keystead(tmp_path / "new") as service:
        require_decrypted(service, ciphertexts)
        set_up(service)
        ciphertexts.append(create_ciphertext(service))
    assert json.loads(run("backup", "drill", "--from", target, "--recovery-key", key, "--json"))["opened_keys"] == 2


@pytest.mark.soak
@only_sqlite("a snapshot of a single host includes its database")
@pytest.mark.parametrize("has_notices", [True, False])
def test_a_host_that_is_reverted_across_a_new_recovery_key_gives_no_stale_restore(
    tmp_path: Path, *, has_notices: bool
) -> None:
    data, second, third = tmp_path / "data", tmp_path / "second.key", tmp_path / "third.key"
    with running_keystead(data) as service:
        target, first = set_up(service)
    shutil.copytree(data, tmp_path / "snapshot", ignore=shutil.ignore_patterns("*.sock"))
    with running_keystead(data):
        run("backup", "recipient", "replace", "--recovery-key", second, "--data", data)
    shutil.rmtree(data)
    (tmp_path / "snapshot").rename(data)
    restore = ("restore", "--dry-run", "--from", target, "--recovery-key")
    setup = ("backup", "setup", "--to", target, "--data", data, "--recovery-key")
    if not has_notices:
        for notice in target.glob("*/settings-*"):
            notice.unlink()
    assert "need another recovery key" in fail(ExitStatus.REFUSED, *restore, first)
    with running_keystead(data) as service:
        if has_notices:
            assert "would hide the later changes" in fail(ExitStatus.REFUSED, *setup, second)
            assert "gone back in time" in fail(ExitStatus.REFUSED, "backup", "now", "--data", data)
            run("repository", "accept-loss", "--yes", "--data", data)
            assert "was removed" in fail(ExitStatus.REFUSED, *setup, first)
            run(*setup, third, "--new-recovery-key")
            wait_until(lambda: not read_status_json(data)["problems"])
            assert len(read_report(data)["recipients"]) == 1
            run(*restore, third)
        else:
            run("backup", "now", "--data", data)
        create_ciphertext(service)
    assert "need another recovery key" in fail(ExitStatus.REFUSED, *restore, second)


@pytest.mark.soak
@only_sqlite("a snapshot of a single host includes its database")
def test_an_incidents_commands_do_not_hide_that_a_revert_has_brought_back_an_operator(tmp_path: Path) -> None:
    """An operator reverts a host after an intrusion, and goes on with the incident guide."""
    data, new_key = tmp_path / "data", tmp_path / "new.key"
    operator_key = data / "operator/operator_key"
    request = ("domain", "request", "--data", data, "--sign-with", operator_key, "--yes")
    with running_keystead(data) as service:
        run("operator", "keygen", tmp_path / "leaver")
        run(*request, "add-operator", "leaver", tmp_path / "leaver.pub", "--permission", "govern")
        target, _ = set_up(service)
    shutil.copytree(data, tmp_path / "snapshot", ignore=shutil.ignore_patterns("*.sock"))
    with running_keystead(data):
        run(*request, "remove-operator", "leaver")
        run("backup", "now", "--data", data)
    shutil.rmtree(data)
    (tmp_path / "snapshot").rename(data)
    stored = list_full_backups(target)
    replace_recovery_key = ("backup", "recipient", "replace", "--recovery-key", new_key, "--data", data)
    with running_keystead(data):
        wait_until(lambda: "gone back in time" in str(read_status_json(data)["problems"]))
        assert "gone back in time" in fail(ExitStatus.REFUSED, *replace_recovery_key)
        trusted = ("operator", "leaver", read_report(data)["recipients"][0]["fingerprint"])
        incident = [f"--exposed-at={time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime())}", f"--data={data}"]
        incident += [f"--not-exposed={name}" for name in trusted]
        refusal = fail(ExitStatus.REFUSED, "host", "replace-keys", *incident, "--key", operator_key, "--yes")
        assert "gone back in time" in refusal
        assert list_full_backups(target) == stored
        run(*request, "remove-operator", "leaver")
        run("backup", "now", "--data", data)
        run(*replace_recovery_key)


@pytest.mark.soak
def test_a_restore_never_prefers_a_test_copy_to_the_original(tmp_path: Path) -> None:
    data, copy = tmp_path / "data", tmp_path / "copy"
    with running_keystead(data) as service:
        target, key = set_up(service)
    source = ("--from", target, "--recovery-key", key)
    # While the original is stopped, nothing tells a test from a real restore.
    run("restore", *source, "--data", copy)
    with running_keystead(copy) as service:
        set_up(service)
        create_ciphertext(service)
    with running_keystead(data) as service:
        ciphertexts = [create_ciphertext(service), create_ciphertext(service)]
    refusal = fail(ExitStatus.USAGE, "restore", *source, "--data", tmp_path / "new")
    (stream_id,) = re.findall(r"--backup: (\w+) for the original", refusal)
    with running_keystead(copy):
        run("backup", "continuous", "--off", "--data", copy)
        refusal = fail(ExitStatus.REFUSED, "backup", "setup", "--to", target, "--recovery-key", key, "--data", copy)
        assert "for a test copy, or to stay with this older state" in refusal
    run("restore", *source, "--backup", stream_id, "--data", tmp_path / "new")
    with running_keystead(tmp_path / "new") as service:
        require_decrypted(service, ciphertexts)
        set_up(service)
        create_ciphertext(service)
    assert json.loads(run("backup", "drill", *source, "--json"))["opened_keys"] == 3


@pytest.mark.soak
def test_a_host_on_postgresql_is_restored_without_its_database(tmp_path: Path) -> None:
    server = get_postgresql_server()
    data = tmp_path / "data"
    with running_keystead(data, environment={"KEYSTEAD_DATABASE": server.format_url(server.create_database())}) as host:
        ciphertexts = [create_ciphertext(host)]
        target, key = set_up(host)
        assert "proved" in run("backup", "drill", "--recovery-key", key, "--data", data)
        ciphertexts.append(create_ciphertext(host))
    modify_repository(data, ("DELETE FROM key_tokens", ()))
    assert json.loads(run("backup", "drill", "--recovery-key", key, "--data", data, "--json"))["opened_keys"] == 2
    run("restore", "--from", target, "--recovery-key", key, "--data", tmp_path / "new")
    run("repository", "move", server.format_url(server.create_database()), "--data", tmp_path / "new")
    with running_keystead(tmp_path / "new") as service:
        require_decrypted(service, ciphertexts)
        set_up(service)
        assert read_status_json(service.data)["problems"] == []


def require_working_without_deletions(host: Service, target: object, *options: object) -> None:
    """Take backups that would expire at once, and restore from them."""
    ciphertexts = [create_ciphertext(host)]
    for _ in range(2):
        run("backup", "now", "--data", host.data)
    wait_until(lambda: any("expired backups stay" in text for text in read_status_json(host.data)["warnings"]))
    wait_until(lambda: read_report(host.data)["restorable"])
    assert read_status_json(host.data)["problems"] == []
    assert len(json.loads(run("backup", "list", "--json", "--data", host.data))) == 3
    ciphertexts.append(create_ciphertext(host))
    host.stop()
    run("restore", "--from", target, *options, "--data", host.data.with_name("new"))
    with running_keystead(host.data.with_name("new")) as service:
        require_decrypted(service, ciphertexts)


@pytest.mark.soak
def test_an_append_only_directory_works(host: Service) -> None:
    target, key = set_up(host, "--keep", "1", "--keep-days", "0")
    subprocess.run(["chattr", "-R", "+a", target], check=True)
    try:
        require_working_without_deletions(host, target, "--recovery-key", key)
    finally:
        subprocess.run(["chattr", "-R", "-a", target], check=True)


@pytest.mark.soak
def test_a_bucket_that_forbids_deletion_works(host: Service, tmp_path: Path, bucket: ObjectStore) -> None:  # noqa: F811
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::backups/*"}
    bucket.client.put_bucket_policy(
        Bucket="backups", Policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]})
    )
    options = ("--s3-settings", tmp_path / "s3.toml", "--recovery-key", tmp_path / "recovery.key")
    run("backup", "setup", "--to", "s3://backups", *options, "--keep", "1", "--keep-days", "0", "--data", host.data)
    require_working_without_deletions(host, "s3://backups", *options)


@pytest.mark.soak
def test_a_large_backup_is_uploaded_in_parts(tmp_path: Path, bucket: ObjectStore, monkeypatch) -> None:  # noqa: F811
    monkeypatch.setattr(s3, "MAX_SINGLE_UPLOAD_BYTES", s3.MIN_PART_BYTES)
    target = open_target("s3://backups", read_s3_settings(tmp_path / "s3.toml"), "stream")
    content = os.urandom(s3.MIN_PART_BYTES + 1)
    target.upload("large", io.BytesIO(content))
    assert bucket.client.head_object(Bucket="backups", Key="stream/large")["ETag"].endswith('-2"')
    with pytest.raises(PeerUnavailable, match="PreconditionFailed"):
        target.upload("large", io.BytesIO(content[::-1]))
    assert b"".join(target.download("large")) == content
    assert not bucket.client.list_multipart_uploads(Bucket="backups").get("Uploads")


@pytest.mark.soak
def test_a_versioned_bucket_keeps_deleted_backups(host: Service, tmp_path: Path, bucket: ObjectStore) -> None:  # noqa: F811
    bucket.client.put_bucket_versioning(Bucket="backups", VersioningConfiguration={"Status": "Enabled"})
    target = ("s3://backups/a", "--s3-settings", tmp_path / "s3.toml", "--recovery-key", tmp_path / "recovery.key")
    run("backup", "setup", "--to", *target, "--data", host.data)
    wait_until(lambda: any("has versioning" in text for text in read_status_json(host.data)["warnings"]))
    assert "has versioning" in run_keystead_command("backup", "list", "--data", str(host.data)).stderr
    host.stop()
    for entry in bucket.client.list_objects_v2(Bucket="backups")["Contents"]:
        bucket.client.delete_object(Bucket="backups", Key=entry["Key"])
    restore = ("restore", "--from", *target, "--data", tmp_path / "new")
    settings = read_s3_settings(tmp_path / "s3.toml")
    message = fail(ExitStatus.NOT_FOUND, *restore)
    assert "delete markers hide" in message
    administrator = {
        "PATH": str(Path(sys.executable).parent),
        "AWS_ACCESS_KEY_ID": settings.access_key_id,
        "AWS_SECRET_ACCESS_KEY": settings.secret_access_key,
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    subprocess.run(["/bin/sh", "-c", re.search("aws s3api.*", message)[0]], env=administrator, check=True)
    run(*restore)
