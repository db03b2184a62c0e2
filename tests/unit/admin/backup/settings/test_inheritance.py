"""Admitted and restored hosts get the installation's backups."""

import dataclasses
import shutil

import pytest

from keystead.admin.backup.settings import inheritance
from keystead.backup.full import recovery_keys
from keystead.backup.state import continuous_files, state_files
from keystead.backup.state.plan import read_backup_plan
from keystead.core.backup.notices import BackupChoices, Notice
from keystead.errors import ForbiddenError, OperatorError
from keystead.host.system import HostDisk
from keystead.output.printing import TerminalDialog
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host

CERTIFICATE = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"


def take_over(site, restored, plan):
    HostDisk(restored.data / "authentication").write(
        "operator_key", OperatorKey.generate(SystemRandomness(), "").dump()
    )
    identity = recovery_keys.read_recovery_key(site.folder / "recovery.key")
    return inheritance.enable_restored_backups(restored.data, plan, [identity], TerminalDialog())


def test_the_first_recovery_key_restores_a_host_that_an_admitted_host_has_admitted(site, host):
    third = host.admit("second").admit("third")
    third.create_key()
    third.ship()
    report = site.drill()
    assert (report["opened_keys"], report["gaps"]) == (2, [])
    assert report["backup"].startswith(third.stream.name)


def test_a_repeated_admission_keeps_the_stream(site, host):
    second = host.admit("second")
    assert inheritance.enable_inherited_backups(second.data, inheritance.export_backups(host.data), TerminalDialog())
    assert set(site.target.iterdir()) == {host.stream, second.stream}


def test_an_admission_does_not_bring_back_a_recovery_key_that_the_host_has_replaced(host, capsys):
    second = host.copy("second").set_up("new.key")
    assert not inheritance.enable_inherited_backups(
        second.data, inheritance.export_backups(host.data), TerminalDialog()
    )
    assert recovery_keys.read_writer_keys(second.data / recovery_keys.KEYS_FILE) == second.keys
    assert "keeps its own backups" in capsys.readouterr().err


def test_nothing_is_written_into_an_empty_mount_point(site, host, capsys):
    inherited = inheritance.export_backups(host.data)
    second = host.copy("second")
    unmounted = host.stream.rename(site.folder / "unmounted")
    assert not inheritance.enable_inherited_backups(second.data, inherited, TerminalDialog())
    assert not list(site.target.iterdir())
    assert "may not be mounted" in capsys.readouterr().err
    unmounted.rename(host.stream)
    assert inheritance.enable_inherited_backups(second.data, inherited, TerminalDialog())


def test_a_copy_passes_on_no_backups(site, host):
    with pytest.raises(ForbiddenError, match="copied or moved"):
        inheritance.export_backups(shutil.copytree(host.data, site.folder / "copy"))


def test_a_reverted_host_passes_on_no_backups(host):
    newer = state_files.NewerNotice(host.stream.name, Notice(9, BackupChoices("elsewhere")))
    continuous_files.write_state_file(host.data, state_files.NEWER_NOTICE_FILE, newer)
    with pytest.raises(ForbiddenError, match="gone back in time"):
        inheritance.export_backups(host.data)


def test_only_the_certificates_of_a_ca_bundle_are_passed_on(site, host):
    bundle = site.folder / "bundle.pem"
    bundle.write_text(f"a secret\n{CERTIFICATE}")
    s3 = state_files.S3Settings("id", "secret", "us-east-1", ca_bundle=str(bundle))
    continuous_files.write_state_file(host.data, state_files.SETTINGS_FILE, dataclasses.replace(host.settings, s3=s3))
    assert read_backup_plan(host.data).ca_certificates == CERTIFICATE


def test_a_restored_host_takes_over_the_target_and_passes_it_on(site, host, capsys):
    restored = site.restore_host("restored")
    assert take_over(site, restored, read_backup_plan(host.data))
    assert "the original's backups can bring back keys" in capsys.readouterr().err
    second = restored.start_backups().admit("second")
    second.create_key()
    second.ship()
    assert site.drill()["opened_keys"] == 2


def test_a_restored_host_stays_out_of_the_target_while_any_host_of_the_original_runs(site, host):
    second = host.admit("second")
    restored = site.restore_host("restored")
    second.idle()
    with pytest.raises(ForbiddenError, match="the original has written"):
        take_over(site, restored, read_backup_plan(host.data))
    assert read_backup_plan(restored.data) is None


def test_a_restored_host_needs_a_recovery_key(site, host):
    with pytest.raises(OperatorError, match="need a recovery key"):
        inheritance.enable_restored_backups(
            site.restore_host("restored").data, read_backup_plan(host.data), [], TerminalDialog()
        )
