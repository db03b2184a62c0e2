"""Continuous backup with real processes: what a host acknowledged before it was lost is there after a restore."""

import shutil
from pathlib import Path

import pytest

from keystead.admin.backup.common import advice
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
from tests.acceptance.guides.transcripts import (
    read_transcript_steps,
    run_in_one_shell,
    run_transcript,
    start_as_declared,
)
from tests.acceptance.service import read_status_json, running_keystead
from tests.backup_files import start_continuous_backup
from tests.forking.programs import allow_forked_services
from tests.hosts import pages

pytestmark = [pytest.mark.real_processes, pytest.mark.slow, pytest.mark.timeout(600)]


def test_the_page_restores_a_key_and_a_user_from_after_the_full_backup(tmp_path: Path) -> None:
    data = tmp_path / "keystead-data"
    (restoring,) = pages.find_commands("disaster-recovery.md", "Restore a data directory", "--from")
    with start_as_declared(PAGE, tmp_path) as service:
        run_in_one_shell(["mkdir backups && keystead backup setup --to backups --recovery-key recovery.key"], tmp_path)
        ciphertext, alice = create_ciphertext(service), create_access_key(data, "alice")
        wait_until_shipped(data)
        assert read_status_json(data)["problems"] == []
        destroy(service)
    printed = run_transcript([(restoring, []), *read_transcript_steps(PAGE, only="Up to a point in time")], tmp_path)
    assert [line.partition(" 20")[0] for line in printed[0][:3]] == [
        "backup of",
        "keys up to",
        "users and the domain up to",
    ]
    with allow_forked_services(), running_keystead(tmp_path / "restored") as service:
        require_decrypted(service, [ciphertext])
        assert is_access_key_known(service, alice)


@pytest.mark.soak  # unit tests check the printed command and the final upload without processes
def test_the_advised_setup_turns_an_earlier_continuous_backup_into_one_that_restores_a_lost_host(
    tmp_path: Path,
) -> None:
    data, target = tmp_path / "data", tmp_path / "changes"
    target.mkdir()
    with running_keystead(data) as service:
        assert start_continuous_backup(data, target)
        run_in_one_shell([advice.suggest_proved_backup(data)], tmp_path)
        ciphertext = create_ciphertext(service)
    # The clean stop ships the new key.
    shutil.rmtree(data)
    run("restore", "--from", target, "--recovery-key", tmp_path / "recovery.key", "--data", data)
    with running_keystead(data) as service:
        require_decrypted(service, [ciphertext])
