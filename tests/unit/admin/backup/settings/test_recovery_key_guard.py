"""A domain that has a recovery key gets another one only on purpose."""

import shutil
import socket
from contextlib import chdir
from pathlib import Path

import pytest

from keystead.admin.backup.settings import recovery_key_guard
from keystead.host import service_names
from keystead.host.terminal import ExitStatus
from keystead.transport.unix import parse_socket_path
from tests.simulators import backup_host

site, host = backup_host.site, backup_host.host


def fail_to_set_up(host, *options, status=ExitStatus.REFUSED):
    path = parse_socket_path(service_names.format_socket_address(service_names.COORDINATOR_SERVICE))
    with socket.socket(socket.AF_UNIX) as coordinator:
        with chdir(host.data):
            path.parent.mkdir(exist_ok=True)
            coordinator.bind(str(path))
        coordinator.listen()
        host.site.run_command("backup", "setup", "--to", "target", "--data", host.data, *options, status=status)
    return host.site.messages


def join(host):
    joined = host.copy("joined")
    shutil.rmtree(joined.data / "backup-writer")
    return joined


def restore(host):
    return host.site.restore_host("restored")


@pytest.mark.parametrize("derive", [lambda host: host, join, restore], ids=["same", "joined", "restored"])
def test_a_mistyped_name_creates_no_key(host, derive):
    assert "already has a recovery key" in fail_to_set_up(derive(host), "--recovery-key", "typo.key")
    assert not Path("typo.key").exists()


def test_a_new_host_refuses_a_key_that_opens_no_backup(site, host):
    site.create_writer_keys("other.key")
    assert "opens none" in fail_to_set_up(join(host), "--recovery-key", "other.key")


def test_a_restored_host_takes_no_recipient_from_its_backup(host):
    assert "no current recovery key" in fail_to_set_up(restore(host), status=ExitStatus.USAGE)
    assert "never had one, that file is created" in host.site.messages


def test_keygen_on_a_production_host_creates_another_key_only_on_request(site, host, monkeypatch):
    monkeypatch.setattr(recovery_key_guard, "STATE_DIRECTORY", host.data)
    keygen = ("backup", "keygen", "--recovery-key", "new.key", "--output", "keys")
    site.run_command(*keygen, status=ExitStatus.REFUSED)
    assert not Path("new.key").exists()
    site.run_command(*keygen, "--new-recovery-key")


def test_keygen_beside_a_data_directory_warns(site, host):
    host.copy("keystead-data")
    site.run_command("backup", "keygen", "--recovery-key", "new.key", "--output", "keys")
    assert "already has a recovery key" in site.messages
