"""A restore under ``keystead up`` in three commands, each of which can be repeated."""

import json
from pathlib import Path

import pytest

from keystead.backup.state.continuous_files import read_policy
from keystead.host.config.applied import read_applied_settings
from keystead.host.exit_status import ExitStatus
from tests.acceptance.probes import wait_until
from tests.acceptance.service import run_keystead_command, running_keystead
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture
def key_option(tmp_path: Path) -> tuple[str, str]:
    return "--recovery-key", str(tmp_path / "recovery.key")


def run_in(data: Path):
    return lambda *words: run_keystead_command(*words, "--data", str(data))


def list_files(*directories: Path) -> list[Path]:
    return sorted(path for directory in directories for path in directory.rglob("*"))


def check_once_archived(run) -> dict:
    """Return the first check that does not find the archiver still copying the files that it found at its start."""

    def check() -> dict | None:
        report = json.loads(run("status", "--check", "--json").stdout)
        return None if "audit-archive-behind" in [finding["code"] for finding in report["findings"]] else report

    return wait_until(check)


def test_a_rehearsal_becomes_the_original_and_passes_the_check(tmp_path, other_disk, key_option):
    original, restored = tmp_path / "original", tmp_path / "restored"
    run, source = run_in(restored), ("--from", str(other_disk), *key_option)
    archive = tmp_path / "archive"
    archive.mkdir()
    with running_keystead(original, "--audit-archive", str(archive)) as service:
        key = service.create_client().create_key()["KeyMetadata"]["KeyId"]
        blob = service.create_client().encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]
        run_in(original)("backup", "setup", "--to", str(other_disk), *key_option, "--keep", "3").check_returncode()
    before = list_files(other_disk, archive)

    run_twice(run, "restore", *source)
    assert run("restore", "--finish", *key_option, "--take-over").returncode == ExitStatus.UNREACHABLE
    with running_keystead(restored) as service:
        assert run("restore", "--finish", *key_option, "--yes").returncode == ExitStatus.USAGE
        rehearsal = run("restore", "--finish", *key_option, "--json")
        assert (rehearsal.returncode, json.loads(rehearsal.stdout)["is_rehearsal"]) == (0, True), rehearsal.stderr
        assert f"the audit archive {archive}" in rehearsal.stderr
        assert not read_applied_settings(restored).audit_archives
        assert list_files(other_disk, archive) == before

        unmounted = archive.rename(tmp_path / "unmounted")
        early = run("restore", "--finish", *key_option, "--take-over")
        assert (early.returncode, f"cannot use {archive}" in early.stderr) == (ExitStatus.WAITING, True), early.stderr
        unmounted.rename(archive)

        run_twice(run, "restore", "--finish", *key_option, "--take-over")
        failed = check_once_archived(run)["failed_checks"]
        assert not failed, failed
        assert read_policy(restored).keep == 3
        assert read_applied_settings(restored).audit_archives == (str(archive),)
        assert service.create_client().decrypt(CiphertextBlob=blob)["Plaintext"] == b"kept"
        run_twice(run, "backup drill", *key_option)
    repeated = run("restore", *source)
    assert (repeated.returncode, "a restore would destroy" in repeated.stderr) == (ExitStatus.REFUSED, True)


def test_a_pending_deletion_leaves_the_clock_to_the_operator(tmp_path, other_disk, key_option):
    original, restored = tmp_path / "original", tmp_path / "restored"
    run = run_in(restored)
    with running_keystead(original) as service:
        key = service.create_client().create_key()["KeyMetadata"]["KeyId"]
        service.create_client().schedule_key_deletion(KeyId=key, PendingWindowInDays=7)
        run_in(original)("principal", "put", "user/ada").check_returncode()
        run_in(original)("backup", "setup", "--to", str(other_disk), *key_option).check_returncode()
    run_in(original)("principal", "remove", "user/ada").check_returncode()
    source = ("--from", str(other_disk), *key_option, "--against", str(original), "--accept-gap")
    run("restore", *source).check_returncode()

    with running_keystead(restored):
        run_twice(run, "take-over", "--yes")
        for _ in range(2):
            waiting = run("restore", "--finish", *key_option)
            assert waiting.returncode == ExitStatus.WAITING, waiting.stderr
            assert f"{key} is pending deletion" in waiting.stderr
            assert "lost: the removal of arn:aws:iam::000000000000:user/ada" in waiting.stderr
            assert f"keystead repository confirm-clock --data {restored}" in waiting.stderr
        run("repository", "confirm-clock", "--yes").check_returncode()
        assert "the restore is finished" in run("restore", "--finish", *key_option).stderr
