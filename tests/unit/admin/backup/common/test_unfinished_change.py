"""A change of the recovery keys that stops halfway is undone, or fails the check until it is repeated."""

import json
import re
import shlex
from contextlib import suppress
from pathlib import Path

import pytest

from keystead.admin.backup.common import predecessors
from keystead.admin.backup.settings import continuous, notices, setup
from keystead.admin.backup.status.automatic_status import check_automatic_backups
from keystead.backup.full import recovery_keys
from keystead.output.printing import TerminalDialog, print_result
from tests.simulators import backup_host
from tests.unit.admin.backup import commanded_host

pytestmark = pytest.mark.slow
site = backup_host.site


host = commanded_host.host


def press_ctrl_c(*_, **__):
    raise KeyboardInterrupt


def interrupt(host, monkeypatch, module, step, new_key, removed):
    with monkeypatch.context() as patch, suppress(KeyboardInterrupt):
        patch.setattr(module, step, press_ctrl_c)
        print_result(setup.change_recipients(host.data, new_key, removed, TerminalDialog()))


def list_problems(host):
    return check_automatic_backups(host.data, None)[1]


def follow_advice(host):
    (problem,) = list_problems(host)
    host.site.run_command(*shlex.split(problem.next_step.partition("keystead ")[2]))
    assert not list_problems(host)


def test_an_unmounted_target_changes_nothing(site, host):
    site.target.rename("unmounted")
    site.run_command("backup", "recipient", "replace", "--recovery-key", "new.key", "--data", host.data, status=5)
    assert recovery_keys.read_writer_keys(host.data / recovery_keys.KEYS_FILE) == host.keys
    assert not Path("new.key").exists()


@pytest.mark.parametrize("step", ["_prepare_target", "apply_settings"])
def test_a_replacement_is_undone_until_the_stream_has_changed(site, host, monkeypatch, step):
    interrupt(host, monkeypatch, continuous, step, Path("new.key"), None)
    host.back_up()
    assert not list_problems(host)
    site.drill("--data", host.data)


@pytest.mark.parametrize(
    ("module", "step"),
    [
        (continuous, "_wait_for_first_segment"),
        (notices, "record_choices"),
        (predecessors, "record_own_streams"),
        (setup, "order_backup"),
        (setup, "warn_about_recovery_key"),
    ],
)
def test_a_later_interruption_fails_the_check_until_the_advice_is_followed(site, host, monkeypatch, module, step):
    notices.record_choices(host.data, None, host.settings, notices.build_choices(str(site.target), host.keys, None))
    interrupt(host, monkeypatch, module, step, Path("new.key"), None)
    follow_advice(host)
    site.run_command("backup", "drill", "--recovery-key", "new.key", "--data", host.data)


def test_an_interrupted_removal_can_be_repeated(host, monkeypatch):
    print_result(setup.change_recipients(host.data, Path("new.key"), [], TerminalDialog()))
    interrupt(host, monkeypatch, setup, "_add_backup", None, list(host.keys.fingerprints))
    follow_advice(host)


@pytest.mark.parametrize("is_key_lost", [False, True])
def test_an_interrupted_addition_can_be_finished_with_or_without_its_key(site, host, monkeypatch, is_key_lost):
    interrupt(host, monkeypatch, setup, "warn_about_recovery_key", Path("new.key"), [])
    (problem,) = list_problems(host)
    finishing, removing = re.findall(r"keystead ([^;]*)", problem.next_step)
    if is_key_lost:
        Path("new.key").unlink()
    site.run_command(*shlex.split(removing if is_key_lost else finishing))
    assert not list_problems(host)
    keys = recovery_keys.read_writer_keys(host.data / recovery_keys.KEYS_FILE)
    assert len(keys.recipients) == (1 if is_key_lost else 2)
    site.drill("--data", host.data)


def test_a_command_without_the_new_key_does_not_confirm_it(site, host, monkeypatch):
    interrupt(host, monkeypatch, setup, "order_backup", Path("new.key"), None)
    site.run_command("backup", "setup", "--to", site.target, "--data", host.data)
    assert list_problems(host)
    print_result(setup.change_recipients(host.data, Path("recovery.key"), None, TerminalDialog(), is_confirmed=True))
    assert not list_problems(host)


def test_an_interrupted_change_of_the_target_fails_the_check(site, host, monkeypatch):
    site.target = site.folder / "second"
    site.target.mkdir()
    with monkeypatch.context() as patch, suppress(KeyboardInterrupt):
        patch.setattr(notices, "record_choices", press_ctrl_c)
        print_result(
            setup.set_up_backups(host.data, setup.SetupOptions(target="second", recovery_key=None), TerminalDialog())
        )
    follow_advice(host)


def test_the_unfinished_change_of_the_last_release_moves_into_the_record(site, host):
    old_file = host.data / "backup-writer/unfinished-change"
    command = ["backup", "recipient", "add", "--recovery-key", "recovery.key"]
    old_file.write_text(json.dumps({"former": {"target": str(site.target)}, "command": command}))
    follow_advice(host)
    assert not old_file.exists()
