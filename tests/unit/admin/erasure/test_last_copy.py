"""The claim that the last copy of a key is gone needs a record of each backup, and a listing of each place."""

import shutil
from pathlib import Path

import pytest

from keystead.admin.erasure.last_copy import list_possible_copies
from keystead.backup.state import copy_mark
from keystead.core.domain.change_request import AddDomainKey
from keystead.host.system import HostClock
from tests.backup_files import write_unencrypted_file
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host


def list_copies(host, completed=0):
    """Treat the domain's newest version as the drop."""
    state = host.domain.state
    return "; ".join(list_possible_copies(host.data, state, state.version, completed))


def share_report(sender, receiver):
    sender.run(sender.shipper.publish_report((), backups=sender.backups.entries))
    for row in sender.execute("SELECT name, generation, content FROM registers WHERE name LIKE 'backup/%'"):
        receiver.execute("INSERT OR REPLACE INTO registers (name, generation, content) VALUES (?, ?, ?)", *row)


def test_a_backup_from_before_the_drop_counts_until_it_expires_and_if_it_returns(site, host):
    (old,) = host.stream.glob("*.age")
    content = old.read_bytes()
    backup_host.change_domain(host, AddDomainKey())
    host.back_up()
    assert "automatic backups from before the drop: 1" in list_copies(host)
    host.back_up(keep=1, keep_days=0)
    assert list_copies(host) == ""
    old.write_bytes(content)
    assert old.name in list_copies(host)
    old.unlink()
    site.target.rename(site.folder / "unmounted")
    site.target.mkdir()
    assert "cannot be listed" in list_copies(host)


def test_another_host_must_report_that_its_backups_are_later(host):
    joined = host.admit("joined")
    assert joined.stream.name in list_copies(host)
    share_report(joined, host)
    assert list_copies(host) == ""
    backup_host.change_domain(host, AddDomainKey())
    host.back_up(keep=1, keep_days=0)
    assert joined.stream.name in list_copies(host)
    shutil.rmtree(joined.stream)  # as if each host had its own disk under that path
    assert "the backups of joined" in list_copies(host)


def test_an_extra_copy_counts_until_its_directory_shows_that_it_is_gone(site, host):
    extra = site.folder / "extra"
    extra.mkdir()
    site.run_command("backup", "--to", extra / "copy.age", "--data", host.data)
    assert list_copies(host) == ""
    now = HostClock().now()
    assert "copy.age" in list_copies(host, now)
    shutil.rmtree(extra)
    assert "cannot be listed" in list_copies(host, now)
    extra.mkdir()
    assert list_copies(host, now) == ""


def test_an_unencrypted_file_counts_also_while_its_directory_is_away(site, host):
    nightly = site.folder / "nightly"
    nightly.mkdir()
    write_unencrypted_file(host.data, nightly / "old.backup", root_slots=True)
    site.run_command("backup", "--to", nightly, "--data", host.data)
    assert "old.backup" in list_copies(host)
    nightly.rename(site.folder / "unmounted")
    assert f"{nightly} cannot be listed" in list_copies(host)


def test_an_extra_copy_counts_although_the_database_has_forgotten_it(site, host):
    nightly = site.folder / "nightly"
    nightly.mkdir()
    recorded = Path(site.run_command("backup", "--to", nightly, "--data", host.data)["file"])
    revert = host.take_snapshot()
    forgotten = Path(site.run_command("backup", "--to", nightly, "--data", host.data)["file"])
    revert()
    recorded.unlink()
    (nightly / "keystead-20200101T000000Z.0123456789abcdef-0-01234567.age").touch()  # of another domain
    assert list_copies(host) == ""
    assert f"1, such as {forgotten}" in list_copies(host, HostClock().now() + 2_000)


def test_the_source_of_a_restore_counts_while_it_is_away(site, host):
    shutil.copytree(site.target, usb := site.folder / "usb")
    shutil.rmtree(host.stream)
    restored = site.restore_host("restored", "--from", usb)
    copy_mark.take_over(restored.data)
    restored.set_up()
    assert str(usb) in list_copies(restored)
    usb.rename(site.folder / "unplugged")
    assert f"{usb} cannot be listed" in list_copies(restored)
    usb.mkdir()
    assert str(usb) not in list_copies(restored)


def test_a_restored_copy_cannot_speak_for_its_original(host):
    copy_mark.mark_as_restored(host.data)
    assert "the original may have the key" in list_copies(host)


def test_no_record_means_unknown(site):
    assert "unknown" in list_copies(site.create_host())
