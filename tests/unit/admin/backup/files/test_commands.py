"""The unencrypted files of earlier versions restore, but not with a gap that nobody has accepted."""

import shutil
from pathlib import Path

import pytest

from keystead.core.domain.change_request import RenewSealingKey
from keystead.host.exit_status import ExitStatus
from tests.backup_files import write_unencrypted_file
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site = backup_host.site


@pytest.fixture
def host(site):
    host = site.create_host().set_up()
    write_unencrypted_file(host.data, Path("old.backup"), root_slots=True)
    return host


def require_refusal_until_accepted(site, gap, *options):
    restore = ("restore", "old.backup", "--data", "restored", *options)
    for further in ((), ("--dry-run",)):
        site.run_command(*restore, *further, status=ExitStatus.REFUSED)
        assert f"gap: {gap}" in site.messages
        assert "add --accept-gap" in site.messages
        assert not Path("restored").exists()
    site.run_command(*restore, "--accept-gap")
    assert f"gap: {gap}" in site.messages
    assert Path("restored/repository.sqlite").exists()


def test_a_file_with_all_its_changes_has_no_gap(site, host):
    host.create_key()
    host.ship()
    report = site.run_command("restore", "old.backup", "--changes-from", site.target, "--data", "restored")
    assert report["changes"]["key_changes"] == 1


@pytest.mark.parametrize("is_last", [False, True])
def test_a_damaged_segment_is_a_gap(site, host, is_last):
    host.create_key()
    segment = host.ship()
    if not is_last:
        host.create_key()
        host.ship()
    segment.write_bytes(b"damaged")
    require_refusal_until_accepted(site, f"{segment.name} is missing", "--changes-from", site.target)


def test_a_key_that_the_replaced_host_has_and_the_target_lacks_is_a_gap(site, host):
    key_id = host.create_key()
    options = ("--changes-from", site.target, "--against", host.data)
    require_refusal_until_accepted(site, f"the result lacks key {key_id}", *options)


@pytest.mark.parametrize("root_slots", [False, True])
def test_a_module_that_was_renewed_after_the_file_is_a_gap(site, host, root_slots):
    write_unencrypted_file(host.data, Path("old.backup"), root_slots=root_slots)
    backup_host.change_domain(host, RenewSealingKey(host.domain.collect_offers()[0]))
    host.ship()
    site.run_command("restore", "old.backup", "--changes-from", site.target, "--data", "new", status=ExitStatus.REFUSED)
    assert "was renewed after the full backup" in site.messages


def test_a_key_that_does_not_open_is_a_gap(site, host):
    host.execute("DELETE FROM key_tokens")
    write_unencrypted_file(host.data, Path("old.backup"), root_slots=True)
    require_refusal_until_accepted(site, f"key {host.first_key} does not open")


def test_a_file_without_any_way_back_is_restored_but_does_not_succeed(site, host):
    write_unencrypted_file(host.data, Path("old.backup"))
    site.run_command("restore", "old.backup", "--data", "restored", status=ExitStatus.WAITING)
    assert "no key opens without" in site.messages
    assert Path("restored/repository.sqlite").exists()


@pytest.mark.usefixtures("host")
def test_the_advised_setup_has_the_options_that_it_needs(site):
    site.run_command("restore", "old.backup", "--data", "restored")
    assert "keystead backup setup --to TARGET --recovery-key recovery.key --data restored" in site.messages


@pytest.mark.parametrize("source", ["old.backup", "--from target --recovery-key recovery.key"])
@pytest.mark.parametrize(("against", "status"), [("mistyped", ExitStatus.REFUSED), ("damaged", ExitStatus.FAILED)])
def test_a_directory_that_cannot_be_compared_is_not_blamed_on_the_backup(site, host, source, against, status):
    shutil.copytree(host.data, "damaged", ignore=shutil.ignore_patterns("repository.sqlite*"))
    Path("damaged/repository.sqlite").write_text("no database")
    restore = ("restore", *source.split(), "--data", "restored")
    site.run_command(*restore, "--against", against, status=status)
    assert "If it is damaged, omit that option" in site.messages
    site.run_command(*restore)


def test_a_file_from_before_the_continuous_backup_cannot_be_continued(site):
    write_unencrypted_file(site.create_host().data, Path("old.backup"))
    restore = ("restore", "old.backup", "--changes-from", site.target, "--data", "restored")
    site.run_command(*restore, status=ExitStatus.REFUSED)
    assert "continuous backup was off" in site.messages
    assert not Path("restored").exists()
