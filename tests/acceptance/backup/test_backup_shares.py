"""Backups to mount points that behave like NFS and SMB shares. Mounting needs root."""

import os
import subprocess
from contextlib import contextmanager

import pytest

from keystead.admin.backup.settings.stream_directory import create_stream_directory
from tests.acceptance.service import run_keystead_command, running_keystead

pytestmark = [pytest.mark.slow, pytest.mark.soak, pytest.mark.timeout(600)]
COORDINATOR_USER = 54321


@contextmanager
def mounted_share(directory, *options):
    directory.mkdir()
    subprocess.run(["bindfs", "--chown-deny", "--chgrp-deny", *options, directory, directory], check=True)
    try:
        yield directory
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


def test_without_chown_the_coordinator_gets_a_directory_that_a_squashed_root_can_read(tmp_path, monkeypatch):
    tmp_path.chmod(0o755)
    monkeypatch.chdir(tmp_path)  # the coordinator's user cannot enter its parents
    coordinator = tmp_path / "coordinator"
    coordinator.mkdir()
    os.chown(coordinator, COORDINATOR_USER, COORDINATOR_USER)
    with mounted_share(tmp_path / "share") as share:
        share.chmod(0o777)
        create_stream_directory(share.relative_to(tmp_path), "stream", coordinator)
        status = (share / "stream").stat()
    assert (status.st_uid, status.st_mode & 0o777) == (COORDINATOR_USER, 0o755)


def test_every_kind_of_backup_works_on_a_share_with_fixed_modes(tmp_path):
    def back_up(*arguments):
        result = run_keystead_command("backup", *map(str, arguments))
        assert result.returncode == 0, result.stderr
        return result.stderr

    data = ("--data", tmp_path / "data")
    key = ("--recovery-key", tmp_path / "recovery.key")
    with mounted_share(tmp_path / "share", "--chmod-deny", "--perms=a+rX") as share, running_keystead(data[1]):
        (share / "lost+found").mkdir()
        back_up("setup", "--to", share, *key, *data)
        back_up("drill", *key, *data)
        back_up("keygen", *key, "--output", tmp_path / "keys")
        back_up("--to", share, "--encrypt-with", tmp_path / "keys", *data)
        back_up("--to", share, *data)
        assert len(list(share.glob("keystead-*.age"))) == 2
