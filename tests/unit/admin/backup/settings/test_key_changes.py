"""A domain that has a recovery key gets another one only on purpose."""

import shutil
import socket
from contextlib import chdir
from functools import partial
from pathlib import Path

import pytest

from keystead.admin.backup.common import advice
from keystead.admin.backup.files import keygen as keygen_command
from keystead.admin.backup.settings.inheritance import enable_restored_backups
from keystead.backup.full.recovery_keys import compute_fingerprint, read_recovery_key
from keystead.backup.state.continuous_files import read_policy
from keystead.backup.state.known_keys import list_known_fingerprints
from keystead.backup.state.plan import read_backup_plan
from keystead.core.backup.stream_reports import StreamReport
from keystead.errors import ForbiddenError
from keystead.host import service_names
from keystead.host.data_directory import locate_repository
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus
from keystead.output.printing import TerminalDialog
from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.stores.stream_reports import write_stream_report
from keystead.transport.unix import parse_socket_path
from tests.simulators import backup_host
from tests.unit.admin.backup import commanded_host

site, host = backup_host.site, backup_host.host
commanded = commanded_host.host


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
    monkeypatch.setattr(keygen_command, "STATE_DIRECTORY", host.data)
    keygen = ("backup", "keygen", "--recovery-key", "new.key", "--output", "keys")
    site.run_command(*keygen, status=ExitStatus.REFUSED)
    assert not Path("new.key").exists()
    site.run_command(*keygen, "--new-recovery-key")


def test_keygen_beside_a_data_directory_creates_another_key_only_on_request(site, host):
    host.copy("keystead-data")
    keygen = ("backup", "keygen", "--recovery-key", "new.key", "--output", "keys")
    site.run_command(*keygen, status=ExitStatus.REFUSED)
    assert "already has a recovery key" in site.messages
    assert not Path("new.key").exists()
    site.run_command(*keygen, "--new-recovery-key")


@pytest.fixture
def replaced(site, commanded):
    """A host whose ``recovery.key`` was replaced by ``new.key``."""
    site.run_command("backup", "recipient", "replace", "--recovery-key", "new.key", "--data", commanded.data)
    return commanded


@pytest.mark.parametrize("target", ["target", "other-target"])
def test_a_restored_host_refuses_a_replaced_key_and_names_the_current_one(site, replaced, target):
    site.restore("--data", "restored", recovery_key="new.key")
    Path(target).mkdir(exist_ok=True)
    setup = ("backup", "setup", "--to", target, "--recovery-key", "recovery.key", "--data", "restored")
    site.run_command(*setup, status=ExitStatus.REFUSED)
    (current,) = list_known_fingerprints(replaced.data)
    assert f"the file of {current}" in site.messages
    assert "--recovery-key FILE" in advice.format_setup_command(Path("restored"))


def test_a_restored_production_host_refuses_a_replaced_key(site, replaced):
    site.restore("--data", "restored", recovery_key="new.key")
    plan, data = read_backup_plan(replaced.data), Path("restored")
    with pytest.raises(ForbiddenError, match="but not the newest"):
        enable_restored_backups(data, plan, [read_recovery_key(Path("recovery.key"))], TerminalDialog())
    assert read_policy(data) is None


@pytest.mark.parametrize(
    ("command", "override"),
    [("setup --to target", "--new-recovery-key"), ("recipient add", "--yes"), ("recipient replace", "--yes")],
)
def test_a_replaced_key_returns_only_on_request(site, replaced, command, override):
    words = ("backup", *command.split(), "--recovery-key", "recovery.key", "--data", replaced.data)
    site.run_command(*words, status=ExitStatus.REFUSED)
    assert f"add {override}" in site.messages
    site.restore(status=ExitStatus.REFUSED)
    site.run_command(*words, override)
    assert site.restore()["gaps"] == []


def test_a_replaced_key_returns_if_the_operator_agrees(site, replaced, monkeypatch):
    monkeypatch.setattr(TerminalDialog, "confirm", lambda *_: True)
    site.run_command("backup", "recipient", "add", "--recovery-key", "recovery.key", "--data", replaced.data)


def test_a_key_that_a_job_has_replaced_is_refused(site):
    host = site.create_host()
    host.run_job()
    host.run_job(recovery_key="new.key")
    assert "but not the newest" in fail_to_set_up(host, "--recovery-key", "recovery.key")


@pytest.mark.parametrize("action", ["add", "replace"])
def test_a_host_refuses_another_new_key_than_the_other_hosts_have(site, commanded, action):
    site.run_command("backup", "keygen", "--recovery-key", "other.key", "--output", "keys")
    site.run_command("backup", "keygen", "--recovery-key", "shared.key", "--output", "more-keys")
    shared = compute_fingerprint(read_recovery_key(Path("shared.key")).recipient)
    for name, recipients in (("host-a", (shared,)), ("host-b", commanded.keys.fingerprints)):
        report = StreamReport(
            stream_id=name, host=name, segment_number=1, complete_at=HostClock().now(), target="", recipients=recipients
        )
        run_on_database(locate_repository(commanded.data), partial(write_stream_report, report=report))
    words = ("backup", "recipient", action, "--data", commanded.data, "--recovery-key")
    for file in ("new.key", "other.key"):
        site.run_command(*words, file, status=ExitStatus.REFUSED)
        assert f"another host has a newer recovery key ({shared})" in site.messages
    assert not Path("new.key").exists()
    site.run_command(*words, "shared.key")
    assert shared in list_known_fingerprints(commanded.data)
