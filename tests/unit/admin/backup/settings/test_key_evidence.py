"""No new backup is encrypted for a recovery key that an operator has replaced."""

import re
import shlex
import shutil
from pathlib import Path

import pytest

from keystead.host.exit_status import ExitStatus
from tests.simulators import backup_host
from tests.unit.admin.backup import commanded_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, commanded_host.host


@pytest.fixture
def replaced(site, host):
    """A host that has replaced ``recovery.key``, for which ``old.keys`` encrypts, by ``new.key``."""
    Path("copies").mkdir()
    site.run_command("backup", "keygen", "--recovery-key", "recovery.key", "--output", "old.keys")
    site.run_command("backup", "recipient", "replace", "--recovery-key", "new.key", "--data", host.data)
    return host


def copy(host, *options, status=0):
    return host.site.run_command("backup", "--to", "copies", *options, "--data", host.data, status=status)


def test_a_copy_for_a_replaced_key_is_refused_and_the_advice_works(site, replaced):
    copy(replaced, "--encrypt-with", "old.keys", status=ExitStatus.REFUSED)
    assert not any(Path("copies").iterdir())
    keygen, option = re.search(r"run keystead (.*), and then use (.*)", site.messages).groups()
    site.run_command(*shlex.split(keygen.replace("FILE", "new.key")))
    assert copy(replaced, *option.split())["recipients"] == copy(replaced)["recipients"]
    site.restore("--from", "copies", status=ExitStatus.REFUSED)


def test_a_restored_host_knows_the_replaced_key(site, replaced):
    site.restore("--data", "restored", recovery_key="new.key")
    site.run_command("backup", "--to", "copies", "--encrypt-with", "old.keys", "--data", "restored", status=3)
    assert "has been replaced" in site.messages


def test_a_replacement_that_an_earlier_version_made_is_known_from_the_kept_backups(replaced):
    replaced.execute("DELETE FROM registers WHERE name = 'replaced-recovery-keys'")
    copy(replaced, "--encrypt-with", "old.keys", status=ExitStatus.REFUSED)


def test_a_host_that_is_reverted_past_the_replacement_does_not_copy_for_its_own_key(site, host):
    Path("copies").mkdir()
    revert = host.take_snapshot()
    keys = (host.data / "backup-writer/keys").read_bytes()
    site.run_command("backup", "recipient", "replace", "--recovery-key", "new.key", "--data", host.data)
    revert()
    (host.data / "backup-writer/keys").write_bytes(keys)
    copy(host, status=ExitStatus.REFUSED)
    assert "has been replaced" in site.messages


def test_a_key_whose_backups_are_gone_becomes_a_recipient_only_with_a_confirmation(site, replaced):
    for stream in set(site.target.iterdir()) - {replaced.stream}:
        shutil.rmtree(stream)
    adding = ("backup", "recipient", "add", "--recovery-key", "recovery.key", "--data", replaced.data)
    site.run_command(*adding, status=ExitStatus.REFUSED)
    assert "add --yes" in site.messages
    site.run_command(*adding, "--yes")
    copy(replaced, "--encrypt-with", "old.keys")


def test_a_key_that_the_automatic_backups_never_had_is_accepted(site, replaced):
    site.run_command("backup", "keygen", "--recovery-key", "other.key", "--output", "other.keys")
    copy(replaced, "--encrypt-with", "other.keys")


def test_keygen_refuses_a_replaced_key_and_takes_the_current_one(site, replaced, monkeypatch):
    monkeypatch.setenv("KEYSTEAD_DATA", str(replaced.data))
    keygen = ("backup", "keygen", "--output", "again.keys", "--recovery-key")
    site.run_command(*keygen, "recovery.key", status=ExitStatus.REFUSED)
    assert not Path("again.keys").exists()
    site.run_command(*keygen, "new.key")
