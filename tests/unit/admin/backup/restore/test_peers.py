"""The streams of hosts that share a database are one history."""

import shutil

import pytest

from keystead.host.terminal import ExitStatus
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host


def assert_complete(report, keys):
    assert (report["proof"], report["opened_keys"], report["gaps"], report["left_out"]) == ("proved", keys, [], [])


def test_the_last_key_and_the_last_revocation_can_come_from_different_hosts(site, host):
    second = host.admit("second")
    host.revoke_access_key()
    host.ship()
    second.create_key()
    second.ship()
    assert_complete(site.drill(), 2)
    assert not site.restore_host("restored").open_users().identities[0].keys


def test_a_host_whose_root_secrets_are_damaged_contributes_only_its_changes(site, host):
    second = host.admit("second")
    for file in second.data.glob("module-*/root-slot-*"):
        file.write_bytes(bytes(file.stat().st_size))
    assert not second.run_round(order="again")[-1].is_usable
    second.create_key()
    second.idle()
    assert_complete(site.drill(), 2)


def test_the_changes_of_a_host_without_an_intact_backup_are_restored(site, host):
    second = host.admit("second")
    second.create_key()
    second.idle()
    (file,) = second.stream.glob("*.age")
    file.write_bytes(file.read_bytes()[:-1])
    assert_complete(site.restore(), 2)


def test_a_broken_stream_is_a_gap_only_if_it_has_more_than_the_result(site, host):
    second = host.admit("second")
    missing = second.idle()
    second.idle()
    missing.unlink()
    assert_complete(site.drill(), 1)
    second.create_key()
    missing = second.ship()
    second.idle()
    missing.unlink()
    assert "may have later changes" in site.restore(status=ExitStatus.REFUSED)["gaps"][0]


def test_hosts_with_different_journals_still_need_a_choice(site, host):
    second = host.admit("second")
    for one in (host, second, second):
        one.create_key()
        one.ship()
    site.restore(status=ExitStatus.USAGE)


def test_a_lost_host_s_directory_for_a_former_recovery_key_is_no_gap_unless_it_goes_on(site, host):
    host.run(host.shipper.publish_report(()))
    host.copy("second").set_up("new.key")
    assert_complete(site.restore(recovery_key="new.key"), 1)
    host.idle()
    site.restore(recovery_key="new.key", status=ExitStatus.REFUSED)


def test_each_host_expires_only_its_own_files_and_can_be_restored_alone(site, host):
    second = host.admit("second")
    files = set(host.stream.iterdir())
    second.create_key()
    second.ship()
    second.idle()
    second.back_up(keep=1, keep_days=0)
    assert set(host.stream.iterdir()) == files
    assert_complete(site.drill(), 2)
    shutil.rmtree(host.stream)
    assert_complete(site.drill(), 2)


def test_a_host_reports_its_recovery_keys_only_while_its_last_backup_is_usable(host):
    assert host.backups.list_working_recipients(host.shipper) == host.keys.fingerprints
    host.execute("UPDATE key_tokens SET token = zeroblob(length(token))")
    host.back_up()
    assert host.backups.list_working_recipients(host.shipper) == ()
