"""A new volume gets only the recipients that the modules have pinned."""

import dataclasses
import shlex
from pathlib import Path

import pytest

from keystead.admin.backup.pods import keys, objects, recipients
from keystead.admin.backup.pods.recipients import pin_new_volumes
from keystead.admin.backup.settings.key_changes import KeyChange
from keystead.admin.cluster.kubectl import Cluster
from keystead.host.terminal import ExitStatus
from keystead.output.printing import TerminalDialog
from keystead.output.result import Result
from tests.simulators.backup_host import site
from tests.simulators.backup_pods import pods

__all__ = ["pods", "site"]
pytestmark = pytest.mark.slow

SETUP = ("--namespace", "kms", "backup", "setup")


def test_a_replacement_inherits_the_recipients(pods):
    pods.unpin("module-1")
    pin_new_volumes(Cluster("kms"), TerminalDialog())
    assert keys.read_pin(pods.host.data / "module-1") == pods.secret.build_pin("module-1")


def test_a_changed_secret_is_never_pinned(pods, site):
    pods.unpin("module-1")
    pods.put_secret(dataclasses.replace(pods.secret, keys=site.create_writer_keys("other.key")))
    pods.pin("authentication", "authentication-1")
    pin_new_volumes(Cluster("kms"), TerminalDialog())
    site.run_command(*SETUP, status=ExitStatus.REFUSED)
    assert keys.read_pin(pods.host.data / "module-1") is None


def test_the_pins_of_authentication_services_alone_choose_no_recipient(pods, site):
    for module in ("module-1", "module-2"):
        pods.unpin(module)
    pods.put_secret(dataclasses.replace(pods.secret, keys=site.create_writer_keys("other.key")))
    pods.pin("authentication", "authentication-1")
    pin_new_volumes(Cluster("kms"), TerminalDialog())
    assert keys.read_pin(pods.host.data / "module-1") is None


def test_a_secret_that_another_program_made_is_replaced(pods):
    Cluster("kms").apply([objects.build_writer_secret(keys.WriterSecret())])
    assert pods.secret.keys.recipients[0].public_key not in str(Cluster("kms").read_object("secret", keys.SECRET_NAME))


def test_no_pin_changes_if_the_secret_cannot_be_replaced(pods, site):
    pods.namespace.put("secret", keys.SECRET_NAME, objects.build_writer_secret(pods.secret) | {"immutable": True})
    result = pods.namespace.run("backup", "recipient", "replace", "--recovery-key", "new.key", cwd=site.folder)
    assert "immutable" in result.stderr
    assert keys.read_pin(pods.host.data / "module-1") == pods.secret.build_pin("module-1")


def test_a_mistyped_file_becomes_no_second_recovery_key(pods, site):
    site.run_command(*SETUP, "--recovery-key", "typo.key", status=ExitStatus.REFUSED)
    assert not (site.folder / "typo.key").exists()


def test_recipients_do_not_change_while_a_volume_is_away(pods, site):
    words = ("backup", "recipient", "replace", "--recovery-key", "new.key")
    result = pods.namespace.run(*words, cwd=site.folder, pending=["keystead-module-2"])
    assert "no backup container runs in keystead-module-2" in result.stderr
    assert keys.read_pin(pods.host.data / "module-1") == pods.secret.build_pin("module-1")


def test_an_interrupted_change_is_the_writers_problem_until_it_is_repeated(pods, monkeypatch):
    def replace_key():
        change = KeyChange.for_recipients(Path("new.key"), None, yes=False)
        return recipients.change_keys(Cluster("kms"), change, TerminalDialog())

    def replace_key_until(owner, step):
        def press_ctrl_c(*_):
            raise KeyboardInterrupt

        with monkeypatch.context() as patch:
            patch.setattr(owner, step, press_ctrl_c)
            with pytest.raises(KeyboardInterrupt):
                replace_key()
        return read_problem()

    def read_problem():
        pods.put_secret(vars(recipients)["_read_secret"](Cluster("kms")))
        pods.writer.run_round()
        return pods.writer.problem

    pods.start()
    assert "unfinished" in replace_key_until(keys.WriterSecret, "build_pin")
    assert "unfinished" in replace_key_until(recipients, "WaitRequest")
    monkeypatch.setattr(recipients, "_deliver_secret", lambda *_: "")  # there is no kubelet
    for status in (ExitStatus.UNREACHABLE, ExitStatus.DONE):
        monkeypatch.setattr(recipients, "run_in_pod", lambda *_, status=status: status)
        assert replace_key().status == status
        assert bool(read_problem()) == (status != ExitStatus.DONE)


@pytest.mark.parametrize("command", ["setup", "recipient add", "recipient replace"])
def test_a_replaced_key_comes_back_only_with_a_confirmation(pods, site, monkeypatch, command):
    monkeypatch.setattr(recipients, "_finish_with_backup", lambda *_, **__: Result())  # there is no kubelet
    old = pods.secret.keys.recipients[0].public_key
    backup = ("--namespace", "kms", "backup")
    site.run_command(*backup, "recipient", "replace", "--recovery-key", "new.key")

    again = (*backup, *command.split(), "--recovery-key", "recovery.key")
    site.run_command(*again, status=ExitStatus.REFUSED)
    assert old not in keys.read_pin(pods.host.data / "module-1").recipients

    site.run_command(*again, *shlex.split(site.messages.rpartition("To trust this key again, add ")[2]))
    assert old in keys.read_pin(pods.host.data / "module-1").recipients
    site.run_command(*again)


def test_a_key_that_an_earlier_version_has_replaced_is_known_from_the_kept_backups(pods, site):
    pods.start()
    pods.put_secret(pods.secret.replace_keys(site.create_writer_keys("new.key")))
    pods.pin(*pods.services)
    site.run_command(*SETUP, "--recovery-key", "recovery.key", status=ExitStatus.REFUSED)
    assert "has removed the recovery key" in site.messages
