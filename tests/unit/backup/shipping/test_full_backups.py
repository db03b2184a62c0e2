"""What the coordinator counts as a backup, and what it deletes."""

import shutil

import pytest
from msgspec.structs import replace

from keystead.core.backup.catalog import DAY_MS, Proof
from keystead.errors import PeerUnavailable
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host


def test_expiry_deletes_only_what_no_retained_backup_needs(site, host):
    expired = list(host.stream.iterdir())
    host.idle()
    retained = host.back_up()
    host.create_key()
    needed = host.ship()
    host.idle()
    host.back_up(keep=2, keep_days=0)
    assert not any(file.exists() for file in expired)
    assert needed.exists()
    assert site.drill("--backup", retained.relative_to(site.target))["opened_keys"] == 2


def test_a_failed_backup_neither_counts_nor_displaces_a_good_one(host):
    host.execute("UPDATE key_tokens SET token = zeroblob(length(token))")
    entries = host.run_round(order="again", keep=1, keep_days=0)
    assert [entry.proof for entry in entries] == [Proof.PROVED, Proof.FAILED]
    assert host.execute("SELECT proof FROM backups") == [("proved",)]


def test_an_upload_that_reads_back_differently_fails(host, tmp_path):
    (entry,) = host.run_round()
    (tmp_path / "altered").write_bytes(bytes(entry.size))
    with pytest.raises(PeerUnavailable, match="does not return the same bytes"):
        host.store.upload(replace(entry, name="second.age"), tmp_path / "altered")


def test_a_backup_that_decays_in_the_target_is_replaced(host):
    (file,) = host.stream.glob("*.age")
    file.write_bytes(file.read_bytes()[::-1])
    host.start_coordinator()
    host.ship()
    assert [entry.is_usable for entry in host.run_round()] == [False, True]


def test_a_backup_on_the_data_s_disk_permits_a_drop_only_if_it_was_ordered(host):
    host.back_up()
    assert host.execute("SELECT permits_drop FROM backups ORDER BY taken") == [(0,), (1,)]


def test_a_reverted_host_neither_takes_nor_deletes_backups(host):
    host.back_up()
    before = host.run_round()
    host.undo_revocation()
    host.clock.offset += 30 * DAY_MS
    assert host.run_round(keep=1) == before


def test_a_copy_deletes_no_backup_of_its_original(host):
    copy = host.copy("copy")
    shutil.copytree(host.data / "coordinator/full-backups", copy.data / "coordinator/full-backups")
    copy.set_up().back_up(keep=1, keep_days=0)
    assert list(host.stream.glob("*.age"))
